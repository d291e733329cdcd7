//! Removes passwords and control characters from all messages, including those of libraries.

use std::env;
use std::fmt::Write as _;
use std::io::{self, Write};

use lock_any::input;

/// Writes lines without the passwords in the arguments, and with escapes for what a terminal would interpret or hide.
///
/// Each call of `write` must contain one whole line. The escapes are those of JSON, so a line of JSON stays valid.
pub(super) struct Sanitiser<W> {
    output: W,
    passwords: Vec<Password>,
}

/// A password with the characters around it, and what a message shows instead.
pub(crate) struct Password {
    text: String,
    mask: String,
}

impl<W> Sanitiser<W> {
    pub(super) fn new(output: W) -> Self {
        let arguments: Vec<_> = env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect();
        let in_json = arguments.iter().map(|argument| {
            let quoted = serde_json::Value::from(argument.as_str()).to_string();
            quoted[1..quoted.len() - 1].to_owned()
        });
        let passwords = arguments.iter().cloned().chain(in_json).flat_map(|text| passwords_in(&text)).collect();
        Self { output, passwords }
    }
}

impl<W: Write> Write for Sanitiser<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line.strip_suffix(b"\n").unwrap_or(line));
        let mut sanitised = String::new();
        for char in masked(&text, &self.passwords).chars() {
            match char {
                '\n' | '\r' | '\t' => sanitised.extend(char.escape_default()),
                _ if char != ' ' && input::is_invisible(char) => {
                    let _ = write!(sanitised, "\\u{:04x}", u32::from(char));
                }
                _ => sanitised.push(char),
            }
        }
        sanitised.push('\n');
        self.output.write_all(sanitised.as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// The parts of a text that look like the password of a URL or a connection string, each with its replacement.
pub(crate) fn passwords_in(text: &str) -> Vec<Password> {
    let mut found = Vec::new();
    for url in text.split("://").skip(1) {
        if let Some((_user, password)) = url.rsplit_once('@').and_then(|(login, _)| login.split_once(':')) {
            found.push(Password { text: format!(":{password}@"), mask: ":***@".to_owned() });
        }
    }
    let lower = text.to_ascii_lowercase();
    for name in ["password=", "pass="] {
        for (at, _) in lower.match_indices(name) {
            // Masks the whole rest of the text, because the password may contain a separator.
            found.push(Password { text: text[at..].to_owned(), mask: format!("{name}***") });
        }
    }
    found
}

/// The text with `***` for each of these [passwords](passwords_in).
pub(crate) fn masked(text: &str, passwords: &[Password]) -> String {
    passwords.iter().fold(text.to_owned(), |text, password| text.replace(&password.text, &password.mask))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_place_of_a_password_is_masked() {
        for (text, expected) in [
            ("redis://:hunter2@a", "redis://:***@a"),
            ("psql postgres://u:hun/ter@2@a/db -c x", "psql postgres://u:***@a/db -c x"),
            ("redlock:redis://:one@a,redis://:two@b", "redlock:redis://:***@a,redis://:***@b"),
            ("unix:/a?pass=hun&ter2", "unix:/a?pass=***"),
            ("host=a Password='hunter 2'", "host=a password=***"),
            ("İß pass=ü", "İß pass=***"),
            ("jobs:alice@example.org", "jobs:alice@example.org"),
            ("redis://user@a:1", "redis://user@a:1"),
        ] {
            assert_eq!(masked(text, &passwords_in(text)), expected);
        }
    }
}
