//! Errors of the command line, as one sentence that names the fix.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

/// Turns an error of clap into a sentence. `arguments` are those before the first `--`.
pub(crate) fn sentence(error: &clap::Error, definition: &clap::Command, arguments: &[OsString]) -> String {
    let mut subcommands = arguments.iter().filter_map(|argument| definition.find_subcommand(argument));
    let subcommand = subcommands.next();
    let (name, help) = match subcommand {
        Some(subcommand) => (subcommand.get_name(), format!("hasp {} --help", subcommand.get_name())),
        None => ("", "hasp --help".to_owned()),
    };
    let invalid = error.get(ContextKind::InvalidArg);
    let has_command = std::env::args_os().any(|argument| argument == "--");
    let message = match (error.kind(), invalid) {
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) if name == "run" && !word.starts_with('-') => {
            if has_command {
                format!("`{word}` is one word too many before `--`; write a key with spaces in quotes")
            } else {
                format!("write `--` before the command: hasp run KEY -- {word}")
            }
        }
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(missing))) if name == "run" => {
            let missing =
                missing.iter().map(|name| if name == "<KEY>" { "the name of the lock" } else { "the command" });
            let missing: Vec<_> = missing.collect();
            let verb = if missing.len() == 1 { "is" } else { "are" };
            format!("{} {verb} missing; write: hasp run KEY -- COMMAND", missing.join(" and "))
        }
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(_))) if name == "status" => {
            "the name of the lock is missing; write: hasp status KEY, or hasp status --all".to_owned()
        }
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(missing))) => {
            format!("{} is missing", missing.join(" "))
        }
        _ => without_usage(&error.render().to_string()),
    };
    format!("{message}; see `{help}`")
}

/// Returns the message and the tips of clap, in one line.
fn without_usage(text: &str) -> String {
    let paragraphs = text.trim_start_matches("error: ").split("\n\n");
    let paragraphs = paragraphs.take_while(|text| !text.starts_with("Usage:") && !text.starts_with("For more"));
    let sentences = paragraphs.filter_map(|text| {
        // This tip would turn an option with a typing error into a part of the command.
        let lines = text.lines().filter(|line| !line.contains("tip: to pass "));
        let words: Vec<_> = lines.flat_map(str::split_whitespace).collect();
        (!words.is_empty()).then(|| words.join(" ").replacen("tip: ", "", 1))
    });
    sentences.collect::<Vec<_>>().join("; ")
}
