//! Tables for people. They are valid Markdown, so that they can be pasted into a document.

use std::io::{IsTerminal, stdout};

use comfy_table::presets::ASCII_MARKDOWN;
use comfy_table::{Attribute, Cell, CellAlignment, Color, ContentArrangement, Table};

/// Where a text is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Medium {
    /// On standard output. On a terminal, tables are wrapped to its width, and their cells may be coloured.
    Output,
    /// In a file.
    File,
}

impl Medium {
    /// A text that this medium shows as it is: without control characters other than line feeds on a terminal, and
    /// without markup in a file.
    pub(crate) fn escape(self, text: &str) -> String {
        let letters: Vec<_> = text.chars().collect();
        let is_in_word = |at: usize| {
            at > 0
                && letters[at - 1].is_alphanumeric()
                && letters.get(at + 1).is_some_and(|next| next.is_alphanumeric())
        };
        let escaped = letters.iter().enumerate().map(|(at, letter)| match (self, letter) {
            (Self::File, '\n') => " ".to_owned(),
            (_, control) if control.is_control() && *control != '\n' => {
                self.escape(&control.escape_debug().to_string())
            }
            (Self::File, '<') => "&lt;".to_owned(),
            (Self::File, '&') => "&amp;".to_owned(),
            (Self::File, '_') if !is_in_word(at) => r"\_".to_owned(),
            (Self::File, '\\' | '`' | '*' | '[' | ']' | '{' | '|' | '#' | '~' | '^' | '$') => format!("\\{letter}"),
            _ => letter.to_string(),
        });
        escaped.collect()
    }

    /// As [`escape`](Self::escape), for the beginning of a line, where more is markup: `- a`, `1. a`, `> a`, `===`.
    pub(crate) fn escape_line(self, text: &str) -> String {
        let mut line = self.escape(text.trim());
        let digits = line.bytes().take_while(u8::is_ascii_digit).count();
        let markers: &[char] = if digits == 0 { &['-', '+', '>', '=', ':'] } else { &['.', ')'] };
        if self == Self::File && line[digits..].starts_with(markers) {
            line.insert(digits, '\\');
        }
        line
    }

    /// An empty table.
    pub(crate) fn table(self, header: impl IntoIterator<Item = impl Into<Cell>>) -> Table {
        let mut table = Table::new();
        table.load_style(ASCII_MARKDOWN).set_content_arrangement(ContentArrangement::Dynamic);
        table.set_header(header.into_iter().map(Into::into).collect::<Vec<Cell>>());
        let width = table.width().filter(|_| self == Self::Output);
        if self == Self::File || !wants_colours() {
            // On a terminal the table would use colours and its width. So tell it that there is none.
            table.force_no_tty();
            if let Some(width) = width {
                table.set_width(width);
            }
        }
        table
    }
}

/// An empty table for standard output.
pub(crate) fn table(header: impl IntoIterator<Item = impl Into<Cell>>) -> Table {
    Medium::Output.table(header)
}

/// Whether standard output shows colours: on a terminal, unless `NO_COLOR` is set (no-color.org).
pub(crate) fn wants_colours() -> bool {
    stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// A cell for a correct result.
pub(crate) fn good(text: impl Into<String>) -> Cell {
    Cell::new(text.into()).fg(Color::Green)
}

/// A cell for a documented weakness.
pub(crate) fn weak(text: impl Into<String>) -> Cell {
    Cell::new(text.into()).fg(Color::Yellow)
}

/// A cell for an error.
pub(crate) fn wrong(text: impl Into<String>) -> Cell {
    Cell::new(text.into()).fg(Color::Red).add_attribute(Attribute::Bold)
}

/// A cell for a number, aligned to the right.
pub(crate) fn number(text: impl Into<String>) -> Cell {
    Cell::new(text.into()).set_alignment(CellAlignment::Right)
}

/// A figure with three significant digits, and separators in a long one.
pub(crate) fn figure(value: f64) -> String {
    if value >= 100.0 {
        thousands(value.round() as u64)
    } else if value >= 10.0 {
        format!("{value:.1}")
    } else {
        format!("{value:.2}")
    }
}

fn thousands(value: u64) -> String {
    let digits = value.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_markdown_without_colours_if_it_is_not_on_a_terminal() {
        let mut table = table(["name", "us"]);
        table.add_row([Cell::new("a"), wrong("1,234")]);
        assert_eq!(table.to_string(), "| name | us    |\n|------|-------|\n| a    | 1,234 |");
    }

    #[test]
    fn figures_have_three_significant_digits() {
        for (value, text) in [
            (0.0, "0.00"),
            (1.2345, "1.23"),
            (45.67, "45.7"),
            (128.4, "128"),
            (215_000.0, "215,000"),
            (1e6, "1,000,000"),
        ] {
            assert_eq!(figure(value), text);
        }
    }
}
