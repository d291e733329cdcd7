//! Makes messages harmless, whichever code has written them and whatever they quote.

use std::env;
use std::fmt::Write as _;
use std::io::{self, Write};

use crate::failure::for_users;
use crate::input;

/// Writes lines without the passwords in the arguments, and with escapes for what a terminal would obey or not show.
/// It also words the libraries' advice [for users](for_users).
///
/// Each call of `write` must contain one whole line. The escapes are those of JSON, so a line of JSON stays valid.
pub(super) struct Harmless<W> {
    output: W,
    passwords: Vec<(String, String)>,
}

impl<W> Harmless<W> {
    pub(super) fn new(output: W) -> Self {
        let arguments: Vec<_> = env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
        let in_json = arguments.iter().map(|argument| {
            let quoted = serde_json::Value::from(argument.as_str()).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        });
        let passwords = arguments.iter().cloned().chain(in_json).flat_map(|text| input::passwords_in(&text)).collect();
        Self { output, passwords }
    }
}

impl<W: Write> Write for Harmless<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(line));
        let mut harmless = String::new();
        for char in for_users(&input::masked(&text, &self.passwords)).chars() {
            match char {
                '\n' | '\r' | '\t' => harmless.extend(char.escape_default()),
                _ if char != ' ' && input::is_invisible(char) => {
                    let _ = write!(harmless, "\\u{:04x}", u32::from(char));
                }
                _ => harmless.push(char),
            }
        }
        harmless.push('\n');
        self.output.write_all(harmless.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_of_a_library_names_the_option() {
        let mut log = Harmless::new(Vec::new());
        log.write_all(b"a node is down (error: raise the request limit)\n").unwrap();
        assert_eq!(log.output, b"a node is down (error: raise --request-limit)\n");
    }
}
