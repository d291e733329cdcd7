//! Lists everything that programs may rely on, one line for each thing, so that a break shows in a diff.
//!
//! `compat-interface TARGET DIR` reads the workspace in the current directory, with the docs and the programs that
//! cargo has built in `TARGET`, and writes the listings into `DIR`.

mod hasp;
mod help;
mod json;
mod library;
mod manifest;
mod metrics;
mod output;
mod x;

use std::path::Path;
use std::process::ExitCode;
use std::{env, fs};

use crate::manifest::Manifest;
use crate::output::Result;

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let result = match arguments.as_slice() {
        [target, folder] => list(target.as_ref(), folder.as_ref()),
        _ => Err("usage: compat-interface TARGET DIR".into()),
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
