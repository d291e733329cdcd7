//! The password and the certificates of a store, which may be replaced while the program runs.

use lock_core::{Login, Secrets};

use super::password::PasswordFile;
use super::regular::is_regular;
use super::tls::{ClientCertificate, Files};
use super::url::Url;
use crate::input;

/// The password of `url`, and what `files` contain. Regular files are read again for each login.
pub(super) fn read(url: &Url, files: &Files) -> Result<Secrets, String> {
    Ok(reloading(url, files, read_certificates(files)?))
}

/// Reads the files for TLS. URLs that share their files call this only once, because a pipe cannot be read again.
pub(super) fn read_certificates(files: &Files) -> Result<Login, String> {
    with_files(Login::new(), files)
}

/// Combines `certificates` with the password of `url`, and reads the regular files again for each login.
pub(super) fn reloading(url: &Url, files: &Files, certificates: Login) -> Secrets {
    let login = if url.password.is_empty() { certificates } else { certificates.with_password(&url.password) };
    let secrets = Secrets::new(login.clone());
    let mut reader = Reader::new(url, files, login);
    let secrets = if reader.parts.is_empty() { secrets } else { secrets.with_reload(move || Ok(reader.read())) };
    match url.secrets.clone() {
        Some(own) => own.with_fallback(secrets),
        None => secrets,
    }
}

/// Reads the files of a login again.
struct Reader {
    parts: Vec<ReloadedPart>,
    login: Login,
}

struct ReloadedPart {
    part: Part,
    /// The error of the last read, so that an error is logged only once.
    reported: Option<String>,
}

impl Reader {
    fn new(url: &Url, files: &Files, login: Login) -> Self {
        let ca = Files { ca: files.ca.clone(), ..Files::default() };
        let client = Files { ca: None, ..files.clone() };
        let tls = [ca, client].into_iter().filter(|files| *files != Files::default() && are_regular(files));
        let parts = tls.map(Part::Tls).chain(url.password_file.clone().map(Part::Password));
        Self { parts: parts.map(|part| ReloadedPart { part, reported: None }).collect(), login }
    }

    /// A part that cannot be used keeps its last value, because another program may be writing it.
    fn read(&mut self) -> Login {
        for ReloadedPart { part, reported } in &mut self.parts {
            let problem = part.read(self.login.clone()).map(|login| self.login = login).err();
            if problem != *reported
                && let Some(problem) = &problem
            {
                tracing::warn!("{problem} (its last content stays in use)");
            }
            *reported = problem;
        }
        self.login.clone()
    }
}

/// A part of the login that is reloaded as a whole.
enum Part {
    Password(PasswordFile),
    /// The CA certificate, or the client certificate with its key.
    Tls(Files),
}

impl Part {
    fn read(&self, login: Login) -> Result<Login, String> {
        match self {
            Self::Password(file) => {
                let Some(password) = file.read_again()? else { return Ok(login) };
                let is_new = login.password() != Some(&password);
                if is_new && let Some(extras) = input::extras(&password) {
                    tracing::warn!("the new password in its file {extras}; unless that is intended, correct the file");
                }
                Ok(login.with_password(password))
            }
            Self::Tls(files) if are_regular(files) => with_files(login, files),
            Self::Tls(_) => Ok(login),
        }
    }
}

fn are_regular(files: &Files) -> bool {
    [&files.ca, &files.certificate, &files.key].into_iter().flatten().all(is_regular)
}

fn with_files(mut login: Login, files: &Files) -> Result<Login, String> {
    let certificates = files.read()?;
    if let Some(ca) = certificates.ca {
        login = login.with_authority(ca);
    }
    if let Some(ClientCertificate { certificate, key }) = certificates.client {
        login = login.with_certificate(certificate, key);
    }
    Ok(login)
}
