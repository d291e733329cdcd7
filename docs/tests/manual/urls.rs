//! Checks `urls.md` against `lock-any`. That crate has no list of its parameters, so these tests read its source.

use std::collections::BTreeSet;
use std::path::Path;

use crate::repository::{files, read};

const PAGE: &str = "docs/urls.md";

/// What precedes the name of a parameter, or a list of such names, in the source. Add any new way to read one.
const BEFORE_NAMES: [&str; 8] = [
    "take(",
    "take_word(",
    "take_duration(",
    "has(",
    "check_parameters(&[",
    "for name in [",
    "USERS: [&str; 2] = [",
    "PASSWORDS: [&str; 2] = [",
];

/// The parameters of `psql` that `lock-any` reads itself. The page leaves them to the page of PostgreSQL.
const OF_PSQL: [&str; 6] = ["connect_timeout", "dbname", "host", "hostaddr", "port", "sslmode"];

#[test]
fn the_page_has_exactly_the_parameters_that_the_code_reads() {
    let (in_code, on_page) = (parameters_in_code(), parameters_on_page());
    let missing = Vec::from_iter(in_code.difference(&on_page).filter(|name| !OF_PSQL.contains(&name.as_str())));
    assert!(missing.is_empty(), "{PAGE} lacks {missing:?}");
    let unknown = Vec::from_iter(on_page.difference(&in_code));
    assert!(unknown.is_empty(), "lock-any does not read {unknown:?}");
}

#[test]
fn the_page_has_all_schemes() {
    let (page, source) = (read(PAGE), read("lock-any/src/store/url/scheme.rs"));
    let arms = source.lines().filter(|line| line.trim_start().starts_with('"'));
    let schemes: Vec<_> = arms.flat_map(|arm| enclosed(arm, '"')).collect();
    assert!(schemes.contains(&"redis"), "the schemes have moved");
    for scheme in schemes {
        assert!(enclosed(&page, '`').any(|code| code.split(':').next() == Some(scheme)), "{PAGE} lacks `{scheme}`");
    }
}

#[test]
fn the_page_has_all_features() {
    let (page, manifest) = (read(PAGE), read("lock-any/Cargo.toml"));
    let section = manifest.split_once("\n[features]\n").unwrap().1.split("\n[").next().unwrap();
    for (feature, _) in section.lines().filter_map(|line| line.split_once(" = [")) {
        assert!(enclosed(&page, '`').any(|code| code == feature), "{PAGE} lacks the feature `{feature}`");
    }
}

fn parameters_in_code() -> BTreeSet<String> {
    let sources = files(Path::new("lock-any/src")).into_iter().filter(|file| !file.ends_with("tests.rs"));
    let source: String = sources.map(read).collect();
    let calls = BEFORE_NAMES.iter().flat_map(|before| source.split(before).skip(1));
    let arguments = calls.flat_map(|rest| rest.split([')', ']']).next().unwrap().split(','));
    arguments.filter_map(|argument| text_of(argument.trim(), &source)).map(str::to_owned).collect()
}

/// The text of an argument that is a string or a constant of `source`. `None` for any other argument.
fn text_of<'a>(argument: &'a str, source: &'a str) -> Option<&'a str> {
    let definition = source.split_once(&format!("const {argument}: &str = "));
    let literal = definition.map_or(argument, |(_, value)| value);
    literal.strip_prefix('"')?.split('"').next()
}

/// The names in the first column of each table of parameters.
fn parameters_on_page() -> BTreeSet<String> {
    let page = read(PAGE);
    let tables = page.split("\n\n").filter(|block| block.starts_with("| parameter |"));
    let first_cells = tables.flat_map(str::lines).map(|row| row.split('|').nth(1).unwrap());
    first_cells.flat_map(|cell| enclosed(cell, '`')).map(str::to_owned).collect()
}

/// The parts of `text` that stand between two of these quotes.
fn enclosed(text: &str, quote: char) -> impl Iterator<Item = &str> {
    text.split(quote).skip(1).step_by(2)
}
