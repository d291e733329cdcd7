//! The secrets of etcd and ZooKeeper, whose libraries take the user only together with the password.

use lock_core::{Login, Secrets};
use tokio::runtime::Builder;

use super::secrets;
use super::tls::Files;
use super::url::Url;
use crate::failure::Failure;

/// The [secrets](secrets::read) of `url` with its user; none if it has no login and no files.
pub(super) fn read(url: &Url, files: &Files) -> Result<Option<Secrets>, Failure> {
    let (secrets, user) = (secrets::read(url, files)?, url.user.clone());
    if user.is_empty() {
        return Ok((secrets.current() != Login::new()).then_some(secrets));
    }
    let complete =
        move |login: Login| login.clone().with_user(&user).with_password(login.password().unwrap_or_default());
    let first = Secrets::new(complete(secrets.current()));
    let reload = move || Ok(complete(Builder::new_current_thread().enable_time().build()?.block_on(secrets.reload())));
    Ok(Some(first.with_reload(reload)))
}
