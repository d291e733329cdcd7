//! What the program `hasp` needs to connect as the locks do. It may change in any release.

use std::io;

use crate::{ZooKeeperOptions, sessions};

/// The answer of one server to a four letter word, such as `conf`.
pub async fn ask(host: &str, word: &str, options: &ZooKeeperOptions) -> io::Result<String> {
    sessions::report(host, word, options).await
}
