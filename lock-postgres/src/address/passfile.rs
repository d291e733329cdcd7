//! Finds a password in `.pgpass`, whose lines are `host:port:database:user:password`.

use std::path::PathBuf;
use std::sync::{Arc, Once};
use std::{env, io};

use super::file::File;
use super::hosts::Host;
use super::parameters::Parameters;

pub(crate) struct Passfiles {
    files: Vec<File>,
    database: Option<String>,
    /// The host under which sqlx looks up a socket.
    default_host: String,
    warning: Once,
}

impl Passfiles {
    pub(super) fn new(parameters: &Parameters, default_host: &str) -> Self {
        let mut paths: Vec<PathBuf> = parameters.written("passfile").map(PathBuf::from).into_iter().collect();
        paths.extend(env::var_os("PGPASSFILE").map(PathBuf::from));
        if cfg!(windows) {
            // sqlx uses the first directory, and psql the second.
            let data = PathBuf::from(env::var_os("APPDATA").unwrap_or_default());
            paths.extend(["postgres", "postgresql"].map(|directory| data.join(directory).join("pgpass.conf")));
        } else {
            paths.extend(env::home_dir().map(|home| home.join(".pgpass")));
        }
        Self {
            files: paths.into_iter().map(File::at).collect(),
            database: parameters.value("dbname", "PGDATABASE"),
            default_host: default_host.to_owned(),
            warning: Once::new(),
        }
    }

    /// Returns the password that sqlx would find, and then that of `psql` if it differs. It blocks the thread.
    ///
    /// Unlike `psql`, sqlx keeps backslashes and colons in a password, and does not know the default database.
    pub(crate) fn find(&self, host: &Host, user: &str) -> Vec<String> {
        let texts: Vec<_> = self.files.iter().filter_map(|file| self.read(file)).collect();
        let port = host.port.to_string();
        let find = |hosts: &[&str], database: &str| {
            let mut lines = texts.iter().flat_map(|text| text.lines());
            lines.find_map(|line| hosts.iter().find_map(|host| after([host, &port, database, user], line)))
        };
        let in_brackets = format!("[{}]", host.target);
        let (hosts_of_sqlx, hosts_of_psql): (&[&str], &[&str]) = match host.is_socket() {
            true => (&[&self.default_host], &[&host.name, "localhost"]),
            false => (&[&host.target, &in_brackets], &[&host.name]),
        };
        let of_sqlx = find(hosts_of_sqlx, self.database.as_deref().unwrap_or_default()).map(str::to_owned);
        let of_psql = find(hosts_of_psql, self.database.as_deref().unwrap_or(user));
        let of_psql = of_psql.map(field).map(|(password, _rest)| password);
        let mut passwords: Vec<_> = of_sqlx.into_iter().chain(of_psql).collect();
        passwords.dedup();
        passwords
    }

    fn read(&self, file: &File) -> Option<Arc<str>> {
        let warn = |error: &io::Error| {
            if error.kind() != io::ErrorKind::NotFound {
                self.warning.call_once(|| tracing::warn!("the passwords in {file} are not used: {error}"));
            }
        };
        #[cfg(target_os = "linux")]
        if let Ok(found) = file.path.as_ref()?.metadata()
            && std::os::unix::fs::MetadataExt::mode(&found) & 0o77 != 0
        {
            warn(&io::Error::other("other users have access to it; run `chmod 600` on it"));
            return None;
        }
        file.read().inspect_err(warn).ok()
    }
}

/// The rest of the line, if it begins with these fields or with `*` for them.
fn after<'a>(wanted: [&str; 4], line: &'a str) -> Option<&'a str> {
    wanted.into_iter().try_fold(line, |line, wanted| {
        let (found, rest) = field(line);
        rest.filter(|_| found == "*" || found == wanted)
    })
}

/// The first field, and what follows its colon.
fn field(line: &str) -> (String, Option<&str>) {
    let mut field = String::new();
    let mut chars = line.chars();
    loop {
        match chars.next() {
            Some('\\') => field.push(chars.next().unwrap_or('\\')),
            Some(':') => return (field, Some(chars.as_str())),
            Some(char) => field.push(char),
            None => return (field, None),
        }
    }
}
