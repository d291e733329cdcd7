//! The commands, options, variables and exit codes that a program's help names.

use std::collections::BTreeSet;
use std::process::Command;

use crate::output::{Output, Result};

/// Reads the help of a program, and that of each command which it lists.
pub(crate) fn lines(name: &str, program: impl Fn() -> Command) -> Result<Vec<String>> {
    let overview = Output::text(program().arg("--help"))?;
    let mut lines = Vec::from_iter(of_command(name, &overview));
    for (command, _) in overview.lines().filter_map(|line| line.strip_prefix("  ")?.split_once("  ")) {
        if command.starts_with(char::is_lowercase) && !command.contains(' ') {
            lines.extend(of_command(&format!("{name} {command}"), &Output::text(program().args([command, "--help"]))?));
        }
    }
    Ok(lines)
}

fn of_command(command: &str, help: &str) -> BTreeSet<String> {
    let usage = help.lines().find(|line| line.starts_with("Usage:")).unwrap_or_default();
    let required: Vec<_> = usage.split(' ').filter(|word| word.starts_with("--") && *word != "--").collect();
    let mut facts = vec![format!("requires the options {required:?}")];
    let words = help.split(|char: char| !char.is_alphanumeric() && char != '_');
    facts.extend(words.filter(|word| word.starts_with("HASP_")).map(|name| format!("has the variable {name}")));
    let mut position = 0;
    for (section, entry) in entries(help) {
        let head = entry.split("  ").next().unwrap_or_default();
        if section == "Exit codes:" {
            facts.push(format!("may exit with {head}"));
        } else if section == "Arguments:" {
            position += 1;
            facts.extend(of_argument(&format!("argument {position}"), head, &entry));
        } else if head.starts_with('-') {
            let flags = head.split([',', ' ']).filter(|word| word.starts_with('-'));
            let value = if head.contains('<') { " VALUE" } else { "" };
            facts.extend(flags.flat_map(|flag| of_argument(&format!("{flag}{value}"), head, &entry)));
        }
    }
    facts.iter().map(|fact| format!("{command} {fact}")).collect()
}

/// Each indented line with the heading above it, joined with the description below it.
fn entries(help: &str) -> Vec<(&str, String)> {
    let (mut section, mut entries) = ("", Vec::<(&str, String)>::new());
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        match (line.len() - line.trim_start().len(), entries.last_mut()) {
            (0, _) => section = line,
            (7.., Some((_, entry))) => entry.push_str(line),
            _ => entries.push((section, line.trim().to_owned())),
        }
    }
    entries
}

fn of_argument(name: &str, head: &str, entry: &str) -> Vec<String> {
    let entry = entry.split_whitespace().collect::<Vec<_>>().join(" ");
    let note = |label: &str| Some(entry.split_once(label)?.1.split_once(']')?.0);
    let mut facts = vec![name.to_owned()];
    facts.extend(head.starts_with('[').then(|| format!("{name} is optional")));
    facts.extend(head.ends_with("...").then(|| format!("{name} may be repeated")));
    // A default of several words is a description.
    facts.extend(
        note("[default: ").filter(|text| !text.contains(' ')).map(|value| format!("{name} defaults to {value}")),
    );
    facts.extend(
        note("[env: ").and_then(|text| text.split('=').next()).map(|variable| format!("{name} reads {variable}")),
    );
    let described = entry.split_once("Possible values:").map_or("", |(_, list)| list).split(" - ").skip(1);
    let values = described.chain(note("[possible values: ").into_iter().flat_map(|list| list.split(", ")));
    facts
        .extend(values.filter_map(|value| value.split([':', ' ']).next()).map(|value| format!("{name} takes {value}")));
    facts
}
