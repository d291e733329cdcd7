//! What the program `hasp` needs to connect as the locks do. A released `hasp` may be built with a later version of
//! this crate, so these items stay, although they are not meant for other programs.

use std::io;

use crate::{ZooKeeperOptions, sessions};

/// The answer of one server to a four letter word, such as `conf`.
pub async fn ask(host: &str, word: &str, options: &ZooKeeperOptions) -> io::Result<String> {
    sessions::report(host, word, options).await
}
