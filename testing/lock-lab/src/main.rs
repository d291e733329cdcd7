//! The contender of this package's tests: a process that reads commands from the lab, and uses locks as they say.

use std::env;

use lock_lab::contender::process;
use lock_lab::failure::Failure;

fn main() -> Result<(), Failure> {
    process::run(env::args().any(|argument| argument == process::CURRENT_THREAD))
}
