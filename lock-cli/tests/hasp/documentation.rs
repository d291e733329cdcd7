//! The shell commands in the documentation. Each block marked `sh` runs; one marked `text` does not.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use lock_testkit::{RedisServer, TempFolder};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

use crate::program::{outcome, program};

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// A block of shell commands.
struct Block {
    /// Its page and line.
    place: String,
    /// The lines that run.
    script: String,
    /// The lines that call `./x` or `cargo`. They take minutes, so the tests only check that they are valid.
    builds: Vec<String>,
}

#[test]
fn every_shell_block_of_the_documentation_runs() {
    let blocks = blocks();
    let runs = blocks.iter().filter(|block| !block.script.trim().is_empty());
    let failures: Vec<_> = runs.filter_map(|block| Some(format!("{}: {}", block.place, run(block).err()?))).collect();
    assert!(failures.is_empty(), "mark a block that cannot run here as `text`\n{}", failures.join("\n"));
}

#[test]
fn every_build_command_of_the_documentation_is_valid() {
    let blocks = blocks();
    let lines = blocks.iter().flat_map(|block| block.builds.iter().map(move |line| (&block.place, line)));
    let failures: Vec<_> =
        lines.filter_map(|(place, line)| Some(format!("{place}: `{line}`: {}", check(line).err()?))).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// All shell blocks of all pages.
fn blocks() -> Vec<Block> {
    let mut blocks = Vec::new();
    for page in files(Path::new(ROOT), "md") {
        let text = fs::read_to_string(&page).unwrap();
        let mut events = Parser::new(&text).into_offset_iter();
        while let Some((event, range)) = events.next() {
            let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) = event else { continue };
            let page = page.strip_prefix(ROOT).unwrap().display();
            let place = format!("{page}:{}", text[..range.start].lines().count() + 1);
            assert!(
                !matches!(&*language, "bash" | "shell"),
                "{place}: write `sh` instead of `{language}`, so that it runs"
            );
            if &*language == "sh" {
                let lines = events.by_ref().map_while(|(event, _)| match event {
                    Event::Text(lines) => Some(lines.into_string()),
                    _ => None,
                });
                let lines = lines.collect::<String>();
                let (builds, script): (Vec<_>, Vec<_>) = lines.lines().partition(|line| is_build(line));
                let builds = builds.into_iter().map(str::to_owned).collect();
                blocks.push(Block { place, script: script.join("\n"), builds });
            }
        }
    }
    blocks
}

/// The files below a directory with this extension, except for what cargo and git keep there.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().and_then(OsStr::to_str).unwrap();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            found.push(path);
        }
    }
    found
}

/// The words of a command without its comment, and without the variables that it sets.
fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split_whitespace().take_while(|word| !word.starts_with('#')).skip_while(|word| word.contains('='))
}

fn is_build(line: &str) -> bool {
    matches!(words(line).next(), Some("./x" | "cargo"))
}

/// Runs a block in a directory of its own, with a private Redis instead of the one on localhost.
fn run(block: &Block) -> Result<(), String> {
    let redis = RedisServer::start().unwrap();
    let directory = TempFolder::new("docs").unwrap();
    // Blocks run programs that readers have and this test lacks, such as `./deploy.sh`. Here they do nothing.
    let programs = block.script.split_whitespace().filter_map(|word| word.strip_prefix("./"));
    for name in programs.filter(|name| *name != "x") {
        directory.write_script(name, "#!/bin/sh\n").unwrap();
    }
    let script = block.script.replace("redis://localhost", &redis.url());
    let script = script.replace("redis-cli", &format!("redis-cli -e -u {}", redis.url()));
    let script = script.replace("/tmp", ".");
    let mut command = program("timeout");
    command.args(["60", "bash", "-euo", "pipefail", "-c", &script]).current_dir(directory.path());
    command.env("HASP_STORE", redis.url()).stdin(Stdio::null());
    let ended = outcome(&mut command);
    if ended.code == 0 { Ok(()) } else { Err(format!("exit code {}\n{}{}", ended.code, ended.output, ended.messages)) }
}

/// Checks a line that calls `./x` or `cargo`.
fn check(line: &str) -> Result<(), String> {
    let words: Vec<_> = words(line).collect();
    match *words {
        ["./x", "test", "--stores" | "--full" | "--tools", ..] => check_x("test", &words[2..]),
        ["./x", "test", ref arguments @ ..] | ["cargo", "test" | "run" | "bench", ref arguments @ ..] => {
            check_cargo(arguments)
        }
        ["./x", command, ref arguments @ ..] => check_x(command, arguments),
        ["cargo", "install", "--path", directory] if Path::new(ROOT).join(directory).join("Cargo.toml").exists() => {
            Ok(())
        }
        ["cargo", "install", "--path", directory, "--no-default-features", "--features", features] => {
            let manifest = fs::read_to_string(Path::new(ROOT).join(directory).join("Cargo.toml")).unwrap();
            let unknown = features.split(',').find(|feature| !manifest.contains(&format!("\n{feature} = [")));
            unknown.map_or(Ok(()), |feature| Err(format!("there is no feature `{feature}`")))
        }
        _ => Err("lock-cli/tests/hasp/documentation.rs cannot check this; extend it".to_owned()),
    }
}

/// Checks a command of `./x`: its help must have the options, and the generated tables the strategies and faults.
fn check_x(command: &str, arguments: &[&str]) -> Result<(), String> {
    let help = outcome(Command::new("./x").args([command, "--help"]).current_dir(ROOT));
    if help.code != 0 {
        return Err(help.messages);
    }
    // A test of `lock-lab` checks that the table of this page is complete.
    let tables = fs::read_to_string(Path::new(ROOT).join("benches/faults.md")).unwrap();
    // The lab does not run MySQL, so the table lacks it.
    let takes_mysql = ["sweep", "bench"].contains(&command);
    let is_strategy = |name: &str| tables.contains(&format!("| `{name}` |")) || (takes_mysql && name == "mysql");
    for (index, argument) in arguments.iter().enumerate() {
        let exists = if argument.starts_with('-') {
            help.output.split_whitespace().any(|word| word == *argument)
        } else if index > 0 && arguments[index - 1] == "--strategy" {
            argument.split(',').all(is_strategy)
        } else {
            !argument.starts_with('S') || tables.contains(&format!(" ({argument}) |"))
        };
        if !exists {
            return Err(format!("there is no `{argument}`"));
        }
    }
    Ok(())
}

/// Checks the arguments of `cargo test`, `run` and `bench`: the crate, and the file or the tests that they select.
fn check_cargo(arguments: &[&str]) -> Result<(), String> {
    let mut arguments = arguments.iter().take_while(|argument| **argument != "--");
    let mut directory = PathBuf::from(ROOT);
    while let Some(argument) = arguments.next() {
        let exists = match *argument {
            "--all-features" | "--lib" => true,
            "-p" => {
                let name = format!("[package]\nname = \"{}\"\n", arguments.next().unwrap_or(&""));
                let is_named = |manifest: &PathBuf| fs::read_to_string(manifest).unwrap().starts_with(&name);
                let manifest = files(Path::new(ROOT), "toml").into_iter().find(is_named);
                directory = manifest.iter().filter_map(|manifest| manifest.parent()).collect();
                manifest.is_some()
            }
            "--test" | "--example" => {
                let file = directory.join(format!("{}s", &argument[2..])).join(arguments.next().unwrap_or(&""));
                file.with_extension("rs").exists() || file.join("main.rs").exists()
            }
            filter => !filter.starts_with('-') && files(&directory, "rs").iter().any(|file| has_test(file, filter)),
        };
        if !exists {
            return Err(format!("`{argument}` selects nothing"));
        }
    }
    Ok(())
}

/// Whether the name of a test in this file may contain `filter`. The name includes the modules.
fn has_test(file: &Path, filter: &str) -> bool {
    let functions = fs::read_to_string(file).unwrap();
    let mut functions = functions.lines().filter(|line| line.trim_start().starts_with("fn "));
    file.strip_prefix(ROOT).unwrap().to_str().unwrap().contains(filter)
        || functions.any(|function| function.contains(filter))
}
