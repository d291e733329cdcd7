//! Runs tests with another text of a script, without building them again.
//!
//! `include_str!` puts a script into the test program as it is. So a text of the same length can replace it in a copy
//! of that program, and the libraries need no hook.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use lock_testkit::support::TEST_LIMIT;
use lock_testkit::{PostgresServer, Process, TempFolder};
use serde_json::Value;

use super::script::Script;
use crate::failure::Failure;

const TICK: Duration = Duration::from_millis(3);

/// A private copy of a test program.
pub(super) struct Program {
    original: Vec<u8>,
    folder: TempFolder,
    crate_folder: PathBuf,
    postgres: Option<PostgresServer>,
}

/// The tests of one script.
pub(super) struct Tests<'a> {
    program: &'a Program,
    /// Where the script is in the program. It may be a part of several texts.
    offsets: Vec<u64>,
    names: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed,
    Hung,
}

impl Program {
    /// Builds with the features of `./x test`, because others would compile all dependencies again.
    pub(super) fn build(
        crate_folder: &Path,
        package: &str,
        name: &str,
        postgres: Option<PostgresServer>,
    ) -> Result<Self, Failure> {
        let built = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["test", "--workspace", "--all-features", "--no-run", "--test", name])
            .arg("--message-format=json-render-diagnostics")
            .current_dir(crate_folder)
            .stderr(Stdio::inherit())
            .output()?;
        let manifest = format!("/{package}/Cargo.toml");
        let path = String::from_utf8_lossy(&built.stdout)
            .lines()
            .filter_map(|line| serde_json::from_str::<Value>(line).ok())
            .filter(|message| message["manifest_path"].as_str().is_some_and(|path| path.ends_with(&manifest)))
            .filter(|message| message["target"]["name"] == name)
            .find_map(|message| message["executable"].as_str().map(PathBuf::from))
            .ok_or_else(|| format!("cargo has not built the test `{name}` of {package}; see its messages above"))?;
        let folder = TempFolder::new("hasp-mutants-")?;
        let program = Self { original: fs::read(&path)?, folder, crate_folder: crate_folder.to_owned(), postgres };
        fs::copy(path, program.path())?;
        Ok(program)
    }

    /// Finds the tests in `module`, and checks that they pass.
    pub(super) fn tests_of(&self, script: &Script, module: &str) -> Result<Tests<'_>, Failure> {
        let list = String::from_utf8(self.command().args([module, "--list", "--skip", "full::"]).output()?.stdout)?;
        let names: Vec<_> = list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect();
        let offsets = offsets(&self.original, script.text.as_bytes());
        if names.is_empty() || offsets.is_empty() {
            return Err(format!("no test in `{module}*` uses {}; write one", script.path).into());
        }
        let mut tests = Tests { program: self, offsets, names };
        tests.check(script)?;
        Ok(tests)
    }

    fn run(&self, test: &str) -> io::Result<Outcome> {
        let log = File::create(self.log())?;
        let mut child = self.command().args(["--exact", test]).stdout(log.try_clone()?).stderr(log).spawn()?;
        let began = Instant::now();
        while began.elapsed() < TEST_LIMIT {
            match child.try_wait()? {
                Some(status) => return Ok(if status.success() { Outcome::Passed } else { Outcome::Failed }),
                None => thread::sleep(TICK),
            }
        }
        child.kill()?;
        child.wait()?;
        Ok(Outcome::Hung)
    }

    fn command(&self) -> Command {
        let mut command = Process::command(self.path());
        command.current_dir(&self.crate_folder).env_remove("HASP_FULL").env("RUST_BACKTRACE", "0");
        command.envs(self.postgres.iter().map(|server| ("HASP_MUTANTS_POSTGRES", server.url())));
        command
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("tests")
    }

    fn log(&self) -> PathBuf {
        self.folder.path().join("log")
    }
}

impl Tests<'_> {
    /// Runs one test after another with `text` in place of the script, until one does not pass.
    pub(super) fn run(&mut self, text: &str) -> io::Result<Outcome> {
        self.write(text)?;
        for place in 0..self.names.len() {
            let outcome = self.program.run(&self.names[place])?;
            if outcome != Outcome::Passed {
                // This test is the most likely to find the next mutant, too.
                self.names[..=place].rotate_right(1);
                return Ok(outcome);
            }
        }
        Ok(Outcome::Passed)
    }

    /// Checks that the tests pass with [`Script::control`], and restores the script.
    pub(super) fn check(&mut self, script: &Script) -> Result<(), Failure> {
        if self.run(&script.control()?)? != Outcome::Passed {
            let (path, log) = (&script.path, fs::read_to_string(self.program.log())?);
            return Err(format!("a test fails although only the comments and brackets of {path} differ:\n{log}").into());
        }
        Ok(self.write(&script.text)?)
    }

    fn write(&self, text: &str) -> io::Result<()> {
        let file = File::options().write(true).open(self.program.path())?;
        self.offsets.iter().try_for_each(|offset| file.write_all_at(text.as_bytes(), *offset))
    }
}

/// Horspool's search. Without optimisation, a look at each byte of a program takes seconds.
fn offsets(bytes: &[u8], wanted: &[u8]) -> Vec<u64> {
    let (mut steps, last) = ([wanted.len(); 256], wanted.len() - 1);
    for (place, byte) in wanted[..last].iter().enumerate() {
        steps[usize::from(*byte)] = last - place;
    }
    let (mut offsets, mut at) = (Vec::new(), 0);
    while let Some(window) = bytes.get(at..=at + last) {
        offsets.extend((window == wanted).then_some(at as u64));
        at += steps[usize::from(window[last])];
    }
    offsets
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_copy_of_a_script_is_found() {
        assert_eq!(super::offsets(b"abc\0ababcabc", b"abc"), [0, 6, 9]);
    }
}
