//! The secrets of etcd and ZooKeeper, whose libraries take the user only together with the password.

use lock_core::{Login, Secrets};

use super::secrets;
use super::tls::Files;
use super::url::Url;

/// The [secrets](secrets::read) of `url` with its user; none if it has no login and no files.
pub(super) fn read(url: &Url, files: &Files) -> Result<Option<Secrets>, String> {
    let mut login = secrets::read_certificates(files)?;
    if !url.user.is_empty() {
        login = login.with_user(&url.user).with_password("");
    }
    Ok(Some(secrets::reloading(url, files, login))
        .filter(|secrets| url.secrets.is_some() || secrets.current() != Login::new()))
}
