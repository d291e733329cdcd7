//! `sslmode`, and the settings that go with it.

use std::env;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use lock_core::Login;
use sqlx::postgres::PgSslMode::{self, Allow, Disable, Prefer, Require, VerifyCa, VerifyFull};
use tokio_postgres::config::ChannelBinding;

use super::file::File;
use super::parameters::Parameters;

pub(crate) struct Security {
    pub(crate) mode: PgSslMode,
    pub(crate) channel_binding: ChannelBinding,
    /// The only CA certificates to trust. If set, the server's certificate is checked even with `require`.
    pub(crate) ca: Option<File>,
    pub(crate) certificate: Option<File>,
    /// If `None`, the key is in the certificate's file.
    key: Option<File>,
    last_usable: Mutex<Option<Login>>,
}

impl Security {
    pub(super) fn read(parameters: &Parameters, is_socket: bool) -> Result<Self, String> {
        // Programs pass `/dev/null` to sqlx to trust only the system's CAs, so treat it as no file.
        let ca = parameters.value("sslrootcert", "PGSSLROOTCERT").filter(|file| file != "/dev/null");
        let (mode, ca) = match (mode(parameters)?, ca) {
            // A socket has no TLS, whatever the mode is.
            (mode, _) if is_socket || matches!(mode, Some(Disable)) => (Disable, None),
            (None | Some(Require | VerifyCa | VerifyFull), Some(file)) if file == "system" => (VerifyFull, None),
            (mode @ (None | Some(Allow | Prefer)), _) => {
                if parameters.written("sslrootcert").is_some() {
                    let name = if matches!(mode, Some(Allow)) { "allow" } else { "prefer" };
                    tracing::warn!("`sslrootcert` has no effect with sslmode={name}; write sslmode=verify-full");
                }
                (mode.unwrap_or(Prefer), None)
            }
            (Some(Require), Some(file)) if !file.contains("-----BEGIN") && !Path::new(&file).exists() => {
                tracing::warn!(
                    "the server's certificate is not checked, because `{file}` does not exist; correct `sslrootcert`"
                );
                (Require, None)
            }
            (Some(mode), file) => {
                if file.is_none() && env::home_dir().is_some_and(|home| home.join(".postgresql/root.crt").exists()) {
                    tracing::warn!("~/.postgresql/root.crt is not read; name it in `sslrootcert`");
                }
                (mode, file)
            }
        };
        let file = |name, variable| parameters.value(name, variable).map(File::path_or_pem);
        Ok(Self {
            mode,
            // Treat `prefer` as `disable`. It would stop no attacker, who can ask for the plain password instead, and
            // it would fail behind a proxy that terminates TLS.
            channel_binding: match parameters.word("channel_binding", "PGCHANNELBINDING").as_deref() {
                Some("require") => ChannelBinding::Require,
                _ => ChannelBinding::Disable,
            },
            ca: ca.map(File::path_or_pem),
            certificate: file("sslcert", "PGSSLCERT"),
            key: file("sslkey", "PGSSLKEY"),
            last_usable: Mutex::default(),
        })
    }

    pub(crate) const fn may_read_files(&self) -> bool {
        self.ca.is_some() || self.certificate.is_some() || matches!(self.mode, VerifyCa | VerifyFull)
    }

    pub(crate) const fn needs_tls(&self) -> bool {
        matches!(self.mode, Require | VerifyCa | VerifyFull)
    }

    /// Reads the current certificates, and returns them with the result of `build`. It blocks the thread. It falls back
    /// to the last usable certificates, because a rotation may write the key later than its certificate.
    pub(crate) fn prepare<T>(
        &self,
        login: Login,
        build: impl Fn(&Login) -> Result<T, String>,
    ) -> Result<(Login, T), String> {
        let build = |login| build(&login).map(|built| (login, built));
        let last = || self.last_usable.lock().unwrap_or_else(PoisonError::into_inner);
        let current = self.add_files(login).and_then(build);
        current.inspect(|(login, _)| *last() = Some(login.clone())).or_else(|problem| {
            let Some(login) = last().clone() else { return Err(problem) };
            tracing::warn!("{problem} (the last certificates stay in use)");
            build(login)
        })
    }

    /// Reads from the files those certificates that `login` does not have already.
    fn add_files(&self, mut login: Login) -> Result<Login, String> {
        let read = |file: &File, name| file.read().map_err(|error| format!("cannot use {file} of `{name}`: {error}"));
        if let (None, Some(file)) = (login.authority(), &self.ca) {
            login = login.with_authority(read(file, "sslrootcert")?);
        }
        if let (None, Some(file)) = (login.certificate(), &self.certificate) {
            let certificate = read(file, "sslcert")?;
            let key = self.key.as_ref().map(|file| read(file, "sslkey")).transpose()?;
            login = login.with_certificate(&certificate, key.as_ref().unwrap_or(&certificate));
        }
        Ok(login)
    }
}

fn mode(parameters: &Parameters) -> Result<Option<PgSslMode>, String> {
    let mode = match parameters.word("sslmode", "PGSSLMODE").map(|mode| mode.parse()) {
        Some(Ok(mode)) => Some(mode),
        // An empty `sslmode` is an error too, because it may come from an unset variable in a script.
        _ if parameters.all("sslmode").next().is_some() => {
            return Err("`sslmode` must be disable, allow, prefer, require, verify-ca or verify-full".to_owned());
        }
        Some(Err(_)) => {
            tracing::warn!("PGSSLMODE has an unknown value, and has no effect; write verify-full");
            None
        }
        None => None,
    };
    let is_on = |name| parameters.written(name).is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
    if (is_on("ssl") || is_on("requiressl")) && !matches!(mode, Some(VerifyCa | VerifyFull)) {
        return Ok(Some(Require));
    }
    if mode.is_none() && parameters.variable("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) {
        tracing::warn!("PGREQUIRESSL has no effect; write sslmode=verify-full");
    }
    Ok(mode)
}
