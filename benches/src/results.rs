//! The files with the results of the runs. A run never overwrites the file of an earlier run.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use lock_lab::failure::Failure;

/// Where the results of a run go.
#[derive(Debug, Args)]
pub(crate) struct Output {
    /// The directory for the results. Each run adds files with the next number [default: target/hasp].
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Print JSON on standard output instead of tables.
    #[arg(long)]
    pub(crate) json: bool,
}

/// The directory for the results of a run.
#[derive(Debug)]
pub(crate) struct Results(PathBuf);

impl Output {
    /// Creates the directory, and checks that files can be created there. Call this before the run, which may take
    /// minutes.
    ///
    /// # Errors
    ///
    /// If no file can be created there.
    pub(crate) fn open(&self) -> Result<Results, Failure> {
        let default =
            || PathBuf::from(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into())).join("hasp");
        let folder = self.out.clone().unwrap_or_else(default);
        fs::create_dir_all(&folder).and_then(|()| tempfile::tempfile_in(&folder)).map_err(|error| {
            format!("cannot write results to {}: {error}; choose a directory with --out", folder.display())
        })?;
        Ok(Results(folder))
    }
}

impl Results {
    /// Creates the empty file `NAME-NUMBER.EXTENSION`, with the number after the highest existing one.
    ///
    /// # Errors
    ///
    /// If the file cannot be created.
    pub(crate) fn create(&self, name: &str, extension: &str) -> Result<(File, PathBuf), Failure> {
        let mut number = 1 + last_number(&self.0, name)?;
        loop {
            let path = self.0.join(format!("{name}-{number}.{extension}"));
            match File::create_new(&path) {
                Ok(file) => return Ok((file, path)),
                // Another run has just created the file with this number.
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
                Err(error) => return Err(format!("cannot write results to {}: {error}", path.display()).into()),
            }
        }
    }
}

/// The highest number of a file of this name, with any extension: a run writes several files with the same number.
fn last_number(folder: &Path, name: &str) -> io::Result<u32> {
    let mut last = 0;
    for entry in fs::read_dir(folder)? {
        let file = PathBuf::from(entry?.file_name());
        let stem = file.file_stem().and_then(|stem| stem.to_str());
        let number = stem.and_then(|stem| stem.strip_prefix(name)?.strip_prefix('-')?.parse().ok());
        last = last.max(number.unwrap_or(0));
    }
    Ok(last)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_gets_the_next_number_and_keeps_what_exists() {
        let folder = tempfile::tempdir().unwrap();
        let output = Output { out: Some(folder.path().join("new/folder")), json: false };
        let names: Vec<_> = ["compare", "compare", "bench", "compare"]
            .iter()
            .map(|name| output.open().unwrap().create(name, "json").unwrap().1.file_name().unwrap().to_owned())
            .collect();
        assert_eq!(names, ["compare-1.json", "compare-2.json", "bench-1.json", "compare-3.json"]);
        fs::remove_file(folder.path().join("new/folder/compare-1.json")).unwrap();
        let (_, path) = output.open().unwrap().create("compare", "json").unwrap();
        assert!(path.ends_with("compare-4.json"), "{path:?}");
        // Its other files stay if only one of them is deleted.
        fs::rename(&path, path.with_extension("html")).unwrap();
        let (_, path) = output.open().unwrap().create("compare", "json").unwrap();
        assert!(path.ends_with("compare-5.json"), "{path:?}");
    }
}
