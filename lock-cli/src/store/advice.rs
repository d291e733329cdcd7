//! Advice for a failed connection that depends on where the URL and the password came from.

use std::env;

use lock_any::advice::{for_urls, remedy};
use lock_any::store::url::{Scheme, Url};
use lock_core::{Error, ErrorKind, Remedy};

use super::Store;
use crate::failure::Failure;

/// `hasp run` sets this variable for its command.
const KEY: &str = "HASP_KEY";

/// Explains why connecting to `store` has failed.
pub(super) fn explain(store: &Store, error: Error) -> Failure {
    let kind = error.kind();
    let failure = Failure::from(match about_login(store, &error) {
        Some(advice) => error.with_advice(advice),
        None => for_urls(error, &store.urls),
    });
    if kind == ErrorKind::InvalidInput { store.sources.blame_url(failure) } else { failure }
}

fn about_login(store: &Store, error: &Error) -> Option<String> {
    if error.kind() != ErrorKind::Rejected || remedy(error) != Some(Remedy::Login) {
        return None;
    }
    Some(if store.urls.iter().any(Url::lacks_password) && env::var_os(KEY).is_some() {
        "`hasp run` hides its password from its command, so give this `hasp` one with --password-file".to_owned()
    } else if store.urls.iter().any(Url::may_have_password_as_user) {
        "the URL has no password, so write :PASSWORD@HOST with the colon or USER:PASSWORD@HOST, or use --password-file"
            .to_owned()
    } else if store.urls.iter().all(|url| !url.password.is_empty()) {
        let url = &store.sources.url;
        let password = &store.sources.password;
        let extras = store.cleaned_login().map_or_default(|login| format!(" ({})", login.extras));
        let other = if store.scheme() == Scheme::RedisSentinel { ", or ?sentinel-password" } else { "" };
        format!("check the user in {url}, and the password in {password}{extras}{other}")
    } else {
        return None;
    })
}
