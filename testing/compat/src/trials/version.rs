use std::fmt;
use std::process::Command;

use lock_testkit::Process;

/// The source from which a program was built.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Version {
    Released(&'static str),
    Today,
}

impl Version {
    /// Whether it has what 0.1.1 added: the local store, records of runs, readers and permits.
    pub(crate) fn is_after_0_1_0(self) -> bool {
        !matches!(self, Self::Released("0.1.0"))
    }

    pub(crate) fn has_store(self, store: &str) -> bool {
        match (self, store) {
            (Self::Released(release), "kubernetes") => !["0.1.0", "0.1.1"].contains(&release),
            (Self::Released(release), "mysql") => !["0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4"].contains(&release),
            _ => true,
        }
    }

    /// The program of this name in cargo's directory, without the user's variables.
    pub(crate) fn program(self, name: &str) -> Command {
        let file = match self {
            Self::Released(release) => format!("{name}-{}", release.replace('.', "_")),
            Self::Today => name.to_owned(),
        };
        let mut command = Process::command(std::env::current_exe().unwrap().with_file_name(file));
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        command
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Released(release) => release,
            Self::Today => "today",
        })
    }
}
