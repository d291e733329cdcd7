//! Results on standard output.

use std::io::{self, ErrorKind, Write};

use crate::failure::Failure;

/// The result could not be written. `EX_IOERR` of sysexits.h.
const IO_ERROR: u8 = 74;
/// The program that reads the output, such as `head`, has ended. A shell reports SIGPIPE with the same code.
const NO_READER: u8 = 141;

/// Writes and flushes `text`, so that a script can read it while `hasp` is still running.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    let mut output = io::stdout().lock();
    output.write_all(text.as_bytes()).and_then(|()| output.flush()).map_err(|error| explain(&error))
}

pub(crate) fn explain(error: &io::Error) -> Failure {
    match error.kind() {
        ErrorKind::BrokenPipe => Failure::silent(NO_READER),
        _ => Failure::new(IO_ERROR, format!("cannot write to standard output: {error}; check its redirection")),
    }
}
