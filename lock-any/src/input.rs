//! The rule for text that people type, paste or save: URLs, keys, durations, passwords and the names of files.
//!
//! Editors, `.env` files and chats put line ends, spaces, a BOM or quotes around a value. [`clean`] removes them, so
//! that the value means what it looks like. But a text that is part of a lock's name keeps them, because other clients
//! may hold the lock under exactly that name. [`warn_of_extras`] points them out instead.
//!
//! - A URL, its hosts, a duration and the name of a file are cleaned. The case of schemes and units is ignored.
//! - A key, a prefix on Redis or etcd, a chroot, and a database or schema of PostgreSQL are part of a lock's name. They
//!   lose only a final line end. A schema keeps even that, and a database usually loses trailing spaces too.
//! - A password is tried as written. If the store rejects it, `hasp` tries it again cleaned, with a warning.
//!   ZooKeeper accepts any password, so there `hasp` only warns.
//! - A password that changes in its file is cleaned if the first password needed that. Otherwise `hasp` warns.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

const BOM: char = '\u{feff}';

/// Each opening quote with its closing one.
const QUOTES: [(char, char); 5] = [('"', '"'), ('\'', '\''), ('`', '`'), ('“', '”'), ('‘', '’')];

/// Whether a reader cannot see the character, or a terminal interprets it as a command.
pub fn is_invisible(char: char) -> bool {
    char.is_whitespace()
        || char.is_control()
        // A soft hyphen, characters without a width, and those that change the direction of text.
        || matches!(char, '\u{ad}' | '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}')
        || matches!(char, '\u{2060}'..='\u{2069}' | BOM)
}

pub fn is_quote(char: char) -> bool {
    QUOTES.iter().any(|(opening, closing)| char == *opening || char == *closing)
}

/// The text without invisible characters and quotes around it.
pub fn clean(text: &str) -> &str {
    clean_start(text).trim_end_matches(is_invisible)
}

/// Like [`clean`], but keeps invisible characters at the end, because they may be part of a lock's name.
pub fn clean_start(mut text: &str) -> &str {
    while let Some(inner) = unquoted(text.trim_matches(is_invisible)) {
        text = inner;
    }
    text.trim_start_matches(is_invisible)
}

/// Removes only final line ends. A name may end with a space, but never with a control character.
pub fn without_line_end(text: &str) -> &str {
    text.trim_end_matches(['\r', '\n'])
}

fn unquoted(text: &str) -> Option<&str> {
    QUOTES.iter().find_map(|(opening, closing)| text.strip_prefix(*opening)?.strip_suffix(*closing))
}

/// Describes the invisible characters or surrounding quotes of a text, as in "ends with a space".
pub fn extras(text: &str) -> Option<String> {
    // Emoji and some scripts need the joiners.
    let is_odd = |char: &char| is_invisible(*char) && !matches!(char, ' ' | '\u{200c}' | '\u{200d}');
    if let Some(first) = text.chars().next().filter(|char| is_invisible(*char)) {
        Some(format!("begins with {}", name_of(first)))
    } else if let Some(last) = text.chars().next_back().filter(|char| is_invisible(*char)) {
        Some(format!("ends with {}", name_of(last)))
    } else if let Some(inner) = text.chars().find(is_odd) {
        Some(format!("contains {}", name_of(inner)))
    } else {
        unquoted(text).map(|_| "is in quotes".to_owned())
    }
}

/// Warns if a part of a lock's name has [`extras`]. `what` is, for example, "the key".
pub fn warn_of_extras(what: &str, text: &str) {
    if let Some(extras) = extras(text) {
        tracing::warn!(
            "{what} `{text}` {extras}, so it selects another lock; unless that is intended, correct it for all \
             clients at the same time"
        );
    }
}

/// The name of an invisible character or a quote.
pub fn name_of(char: char) -> String {
    match char {
        ' ' => "a space".to_owned(),
        '\t' => "a tab".to_owned(),
        '\r' | '\n' => "a line end".to_owned(),
        BOM => "a byte order mark (BOM)".to_owned(),
        _ if is_quote(char) => "a quote".to_owned(),
        _ => format!("the invisible character U+{:04X}", u32::from(char)),
    }
}

/// Reads a file of text, but never more than `limit` bytes. If no file has this name, it tries the clean name.
pub fn read_file(path: &Path, limit: usize) -> io::Result<String> {
    let file = File::open(path).or_else(|error| match path.to_str() {
        Some(name) if error.kind() == io::ErrorKind::NotFound => File::open(clean(name)),
        _ => Err(error),
    })?;
    let mut bytes = Vec::new();
    file.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        return Err(io::Error::other(format!("it is larger than {} KiB", limit / 1024)));
    }
    String::from_utf8(bytes).map_err(|error| match error.as_bytes() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => io::Error::other("it is saved as UTF-16, and must be UTF-8"),
        _ => io::Error::other("it is not UTF-8 text"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stands_around_a_value_is_removed_and_named() {
        for (text, expected) in [
            ("a b\r\n", "ends with a line end"),
            (" a b", "begins with a space"),
            ("\u{feff}a b", "begins with a byte order mark (BOM)"),
            ("a b\u{a0}", "ends with the invisible character U+00A0"),
            ("\"a b\"", "is in quotes"),
            ("“a b”", "is in quotes"),
            ("\"'a b' \"\r", "ends with a line end"),
        ] {
            assert_eq!((clean(text), extras(text).as_deref()), ("a b", Some(expected)), "{text:?}");
        }
        assert_eq!(extras("a\u{200b}b").unwrap(), "contains the invisible character U+200B");
        for text in ["a b", "\"", "it's", "\"a", "größe", "👩\u{200d}🔧", ""] {
            assert_eq!((clean(text), extras(text)), (text, None));
        }
    }
}
