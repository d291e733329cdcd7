use std::fs;
use std::path::Path;

use super::for_users;

/// Parts of the messages that `hasp` cannot cause, because it does not use that item or checks the input first.
/// SQL is no message.
const UNREACHABLE: &[&str] = &[
    "`Locks`",
    "`Lazy`",
    "`Unlock::Watch`",
    "`min_replicas`",
    "`with_owner`",
    "`with_pubsub`",
    "`Options::keeper_on`",
    "`lock_postgres::Lease`",
    "`Locks::shutdown`",
    "`try_acquire`",
    "`try_run`",
    "`at_most_once`",
    "`release_after`",
    "named variable",
    "` is zero",
    "`client_name`",
    "`max_retry_delay`",
    "`set_automatic_resubscription`",
    "this strategy has no",
    "one particular grant",
    "own client",
    "SELECT ",
    "need the feature `tls`",
    "the feature `tls` of",
];

/// Settings of servers and parameters of URLs that look like items of Rust.
const SETTINGS: &[&str] = &["search_path", "channel_binding", "target_session_attrs", "connect_timeout"];

/// The string literals in a file or folder, without those of comments and tests.
fn literals(path: &Path) -> Vec<String> {
    if ["tests", "deprecated", "lab"].iter().any(|name| path.file_stem().unwrap() == *name) {
        return Vec::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().flat_map(|entry| literals(&entry.unwrap().path())).collect();
    }
    let source =
        if path.extension() == Some("rs".as_ref()) { fs::read_to_string(path).unwrap() } else { String::new() };
    let lines = source.lines().map(str::trim_start).take_while(|line| *line != "mod tests {");
    let code = Vec::from_iter(lines.filter(|line| !line.starts_with("//"))).join("\n");
    let code = ["\\\\", "\\\n", "\\\"", "'\"'"].iter().fold(code, |code, escape| code.replace(escape, ""));
    code.split('"').skip(1).step_by(2).map(str::to_owned).collect()
}

fn is_for_programmers(message: &str) -> bool {
    let is_item = |word: &str| {
        let has_form = word.contains("::") || word.contains('_') || word.starts_with(char::is_uppercase);
        has_form && word.contains(char::is_lowercase) && !word.contains(['{', '=', ' ']) && !SETTINGS.contains(&word)
    };
    let phrases =
        ["raise the request", "raise the connect", "longer limit", "longer ttl", "the options", "feature `", "crate"];
    message.split('`').skip(1).step_by(2).any(is_item) || phrases.iter().any(|phrase| message.contains(phrase))
}

#[test]
fn no_message_of_a_library_names_what_a_user_of_hasp_cannot_set() {
    let libraries = ["core", "etcd", "kubernetes", "local", "postgres", "redis", "redlock", "zookeeper"];
    let folders = libraries.map(|name| Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../lock-{name}/src")));
    let mut messages: Vec<_> =
        folders.iter().flat_map(|folder| literals(folder)).map(|text| for_users(&text)).collect();
    assert!(messages.iter().any(|message| message.contains("raise --request-limit")));
    messages.retain(|message| is_for_programmers(message) && !UNREACHABLE.iter().any(|part| message.contains(part)));
    assert!(messages.is_empty(), "add these to WORDS or to UNREACHABLE: {messages:#?}");
}
