//! Lists everything that programs may rely on, one line for each thing, and compares such listings.
//!
//! `compat-interface list TARGET DIR` reads the workspace in the current directory, with the docs and the programs that
//! cargo has built in `TARGET`. `compat-interface compare RELEASED DIR` fails if a released line no longer holds.

mod hasp;
mod help;
mod json;
mod library;
mod manifest;
mod metrics;
mod output;
mod promise;
mod x;

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use crate::manifest::Manifest;
use crate::output::Result;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let result = match arguments.as_slice() {
        [command, target, folder] if command == "list" => list(target.as_ref(), folder.as_ref()),
        [command, released, folder] if command == "compare" => compare(released.as_ref(), folder.as_ref()),
        _ => Err("usage: compat-interface list TARGET DIR | compare RELEASED DIR".into()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("{error}");
    ExitCode::FAILURE
}

fn list(target: &Path, folder: &Path) -> Result<()> {
    fs::create_dir_all(folder)?;
    let write = |name: &str, lines: Vec<String>| fs::write(folder.join(format!("{name}.txt")), lines.join("\n") + "\n");
    for manifest in Manifest::of_published_crates()? {
        let name = manifest.name().replace('-', "_");
        let items = if manifest.is_library() { library::lines(&target.join("doc"), &name)? } else { Vec::new() };
        write(manifest.name(), [manifest.lines(&items), items].concat())?;
    }
    write("hasp", hasp::lines(&target.join("debug/hasp"))?)?;
    write("x", x::lines(&target.join("debug/lock-bench"))?)?;
    Ok(write("metrics", metrics::lines()?)?)
}

fn compare(released: &Path, folder: &Path) -> Result<()> {
    let mut broken = Vec::new();
    for file in fs::read_dir(released)? {
        let file = file?;
        let today = folder.join(file.file_name());
        let today = if today.exists() { fs::read_to_string(today)? } else { String::new() };
        let lines = promise::broken(&fs::read_to_string(file.path())?, &today);
        broken.extend(lines.iter().map(|line| format!("{}: {line}\n", file.path().display())));
    }
    if broken.is_empty() {
        return Ok(());
    }
    let advice = "These lines were released, and no longer hold. Restore them: add and deprecate, but never remove or \
                  change (CONTRIBUTING.md, \"Keep the promises\").";
    Err(format!("{}\n{advice}", broken.concat()).into())
}
