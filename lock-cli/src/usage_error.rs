//! Errors of the command line, as one sentence that names the fix.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, ErrorKind};

use crate::log::{masked, passwords_in};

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
    let message = match (error.kind(), invalid.or_else(|| error.get(ContextKind::InvalidSubcommand))) {
        _ if arguments.last().is_some_and(|last| last.as_encoded_bytes().ends_with(b"\r")) && !has_command => {
            "the last argument ends with a CR; convert the line ends of the script with `dos2unix`".to_owned()
        }
        // It may be a part of a password, so it is not shown.
        (ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand, Some(ContextValue::String(word)))
            if !word.starts_with('-') && (word.contains(['@', '=']) || word.contains("://")) =>
        {
            "an argument looks like the URL of a store, or a part of one; write --store 'URL', in quotes".to_owned()
        }
        (ErrorKind::InvalidSubcommand, Some(ContextValue::String(word)))
            if ["lock", "acquire", "exec"].contains(&&**word) =>
        {
            format!("there is no command `{word}`; write: hasp run KEY -- COMMAND, or hasp hold KEY")
        }
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) if of_flock(word).is_some() => {
            format!("`{word}` is an option of flock: {}", of_flock(word).unwrap_or_default())
        }
        (ErrorKind::ValueValidation, Some(ContextValue::String(option)))
            if variable(option, subcommand, arguments).is_some() =>
        {
            let variable = variable(option, subcommand, arguments).unwrap_or_default();
            without_usage(&error.render().to_string()).replacen(&format!("'{option}'"), &variable, 1)
        }
        (ErrorKind::UnknownArgument, Some(ContextValue::String(word))) if name == "run" && !word.starts_with('-') => {
            if has_command {
                format!("`{word}` is one word too many before `--`; write a key with spaces in quotes")
            } else {
                format!("write `--` before the command: hasp run KEY -- {word}")
            }
        }
        (ErrorKind::MissingRequiredArgument, Some(ContextValue::Strings(missing)))
            if missing.iter().any(|name| name.contains("--keep") || name.contains("-once")) =>
        {
            "--keep and either --at-most-once or --at-least-once belong together; write both, such as: \
             --at-most-once 2026-12-01 --keep 2d"
                .to_owned()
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
    format!("{}; see `{help}`", shortened(&message, arguments))
}

/// Leaves out the middle of a message that quotes a long argument. It first masks the passwords, because the log would
/// not recognise a part of one.
fn shortened(message: &str, arguments: &[OsString]) -> String {
    const LONGEST: usize = 500;
    const START: usize = 100;
    const END: usize = 200;

    let passwords: Vec<_> = arguments.iter().flat_map(|argument| passwords_in(&argument.to_string_lossy())).collect();
    let chars: Vec<_> = masked(message, &passwords).chars().collect();
    if chars.len() <= LONGEST {
        return message.to_owned();
    }
    format!("{}...{}", String::from_iter(&chars[..START]), String::from_iter(&chars[chars.len() - END..]))
}

/// What to do instead of an option of `flock` that `hasp` lacks.
fn of_flock(option: &str) -> Option<&'static str> {
    Some(match option {
        "-x" | "-e" | "--exclusive" => "the locks of hasp are exclusive by default, so leave it out",
        "-o" | "--close" | "-F" | "--no-fork" => "the command of hasp never inherits the lock, so leave it out",
        "-u" | "--unlock" => "hasp releases its lock by itself, and `hasp unlock` takes one away from its holder",
        _ => return None,
    })
}

/// The variable that has supplied the value of an option such as `--store <URL>`.
fn variable(option: &str, command: Option<&clap::Command>, arguments: &[OsString]) -> Option<String> {
    let name = option.split(' ').next()?;
    let definition = command?.get_arguments().find(|known| known.get_long() == name.strip_prefix("--"))?;
    let is_typed = arguments.iter().any(|argument| argument.as_encoded_bytes().starts_with(name.as_bytes()));
    definition.get_env().filter(|_| !is_typed).map(|variable| variable.to_string_lossy().into_owned())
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
