//! `hasp completions` and `hasp man`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use clap_complete::Shell;
use clap_mangen::Man;
use clap_mangen::roff::{Roff, roman};

use crate::failure::Failure;
use crate::output;

const COMPLETIONS_HELP: &str = "\
Install them:
  mkdir -p ~/.local/share/bash-completion/completions
  hasp completions bash > ~/.local/share/bash-completion/completions/hasp
  hasp completions zsh > \"${fpath[1]}/_hasp\"
  hasp completions fish > ~/.config/fish/completions/hasp.fish";

/// Print the completions for a shell
#[derive(Debug, Args)]
#[command(after_help = COMPLETIONS_HELP)]
pub(crate) struct Options {
    /// The shell
    #[arg(value_enum)]
    shell: Shell,
}

const MAN_HELP: &str = "\
Examples:
  hasp man run | man -l -                      # read a page
  hasp man --write ~/.local/share/man/man1     # install all pages";

/// Print a manual page, or write all of them
#[derive(Debug, Args)]
#[command(after_help = MAN_HELP)]
pub(crate) struct ManOptions {
    /// The command whose page to print [default: the page of hasp]
    command: Option<String>,
    /// Write the pages of all commands into this directory
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "command")]
    write: Option<PathBuf>,
}

/// `hasp` is the definition of the command line, without hidden commands.
pub(crate) fn run(options: &Options, mut hasp: clap::Command) -> Result<u8, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut hasp, "hasp", &mut script);
    output::print(&String::from_utf8_lossy(&script))?;
    Ok(0)
}

pub(crate) fn write_man_pages(options: &ManOptions, mut hasp: clap::Command) -> Result<u8, Failure> {
    hasp.build();
    if let Some(directory) = &options.write {
        let refused = |error| {
            Failure::usage(format!(
                "cannot write to {}: {error}; choose another directory for --write",
                directory.display()
            ))
        };
        fs::create_dir_all(directory).map_err(refused)?;
        for command in std::iter::once(&hasp).chain(hasp.get_subcommands()) {
            write_page(command, directory).map_err(refused)?;
        }
        return Ok(0);
    }
    let command = match &options.command {
        None => &hasp,
        Some(name) => hasp.find_subcommand(name).ok_or_else(|| {
            Failure::usage(format!("there is no command `{name}`, so it has no page; see `hasp --help`"))
        })?,
    };
    output::print(&page(command).text)?;
    Ok(0)
}

fn write_page(command: &clap::Command, directory: &Path) -> std::io::Result<()> {
    let Page { file_name, text } = page(command);
    fs::write(directory.join(file_name), text)
}

struct Page {
    file_name: String,
    text: String,
}

fn page(command: &clap::Command) -> Page {
    let man = Man::new(command.clone()).manual("Hasp").source(concat!("hasp ", env!("CARGO_PKG_VERSION")));
    let mut text = Vec::new();
    let mut write = || {
        man.render_title(&mut text)?;
        man.render_name_section(&mut text)?;
        // The synopsis of clap_mangen lacks the `--` before a command.
        let usage = command.clone().render_usage().to_string();
        verbatim(&format!("Synopsis:\n{}", usage.trim_start_matches("Usage: "))).to_writer(&mut text)?;
        man.render_description_section(&mut text)?;
        man.render_options_section(&mut text)?;
        if command.has_subcommands() {
            man.render_subcommands_section(&mut text)?;
        }
        // clap_mangen would join the lines of the examples into a paragraph.
        if let Some(notes) = command.get_after_long_help().or_else(|| command.get_after_help()) {
            verbatim(&notes.to_string()).to_writer(&mut text)?;
        }
        Ok::<_, std::io::Error>(())
    };
    write().expect("writing to memory does not fail");
    Page { file_name: man.get_filename(), text: String::from_utf8_lossy(&text).into_owned() }
}

/// Writes a text with its line breaks. A line such as `Exit codes:` becomes the heading of a section.
fn verbatim(text: &str) -> Roff {
    let mut roff = Roff::new();
    let mut is_open = false;
    for line in text.lines() {
        if let Some(heading) = line.strip_suffix(':').filter(|line| !line.starts_with(' ')) {
            if is_open {
                roff.control("fi", []);
            }
            roff.control("SH", [heading.to_uppercase().as_str()]).control("nf", []);
            is_open = true;
        } else {
            roff.text([roman(line)]);
        }
    }
    if is_open {
        roff.control("fi", []);
    }
    roff
}
