use std::fs;
use std::path::PathBuf;

use clap::Args;
use lock_lab::failure::Failure;

use crate::comparison::file;
use crate::exit::Misuse;
use crate::report::html::overview_picture::picture;

/// Write the reports of an earlier comparison again.
///
/// `compare` and `faults` write a JSON file, and next to it a report as HTML and as Markdown. This command
/// writes these reports again from the JSON file, for example with a newer version of Hasp.
#[derive(Debug, Args)]
pub(crate) struct Report {
    /// The JSON file of the earlier run, such as target/hasp/compare-1.json. It may have up to 64 MiB.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Also draw the overview into this file, as SVG.
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
}

impl Report {
    pub(crate) fn run(self) -> Result<u8, Failure> {
        let run = file::read(&self.file)?;
        let results = fs::canonicalize(&self.file)?;
        let pages = super::pages(&run).into_iter().map(|(kind, _)| self.file.with_extension(kind));
        if pages.chain(self.svg.clone()).any(|page| fs::canonicalize(page).is_ok_and(|page| page == results)) {
            return Err(Misuse(format!("a report would replace {}; choose another name", self.file.display())).into());
        }
        println!("{}", super::write_pages(&run, &self.file)?);
        if let Some(path) = &self.svg {
            super::write(path, &picture(&run))?;
            println!("Overview written to {}", path.display());
        }
        Ok(0)
    }
}
