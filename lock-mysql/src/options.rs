use std::time::Duration;

use lock_core::{Result, Secrets};

use crate::error::invalid;

/// Options of [`MySql`](crate::MySql).
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> lock_core::Result<()> {
/// use lock_mysql::{MySql, MySqlOptions};
///
/// let options = MySqlOptions::new().with_prefix("jobs");
/// let mysql = MySql::connect_with("mysql://app:password@db.internal/shop", options).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct MySqlOptions {
    /// The prefix of the table; `hasp` unless set, as in `hasp_lease`. It has 1 to 32 lower-case letters, digits and
    /// underscores, and does not begin with a digit.
    pub prefix: String,
    /// The request timeout; 1.5 s unless set, because the server may wait a second for a row. A request that is not
    /// answered in this time fails with unknown effect. Keep the timeout well below a third of the shortest ttl in use.
    ///
    /// Unless it is set, it [grows](lock_core::backend::RequestLimit) while the store is slow.
    pub request_limit: Duration,
    is_request_limit_set: bool,
    /// The timeout for a new connection and its login; 10 s unless set, and never less than the request timeout.
    pub connect_limit: Duration,
    /// Credentials that the program rotates: a user, a password or certificates; none unless set. Each new connection
    /// uses the latest credentials instead of those of the URL or the pool. After the first successful login, a refused
    /// login counts as an outage. With a CA, the client verifies the server, unless `ssl-mode` is `disabled`.
    pub secrets: Option<Secrets>,
}

impl MySqlOptions {
    pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_millis(1_500);

    /// Returns the default options.
    #[must_use]
    pub fn new() -> Self {
        Self {
            prefix: "hasp".to_owned(),
            request_limit: Self::REQUEST_TIMEOUT,
            is_request_limit_set: false,
            connect_limit: Duration::from_secs(10),
            secrets: None,
        }
    }

    /// Sets [`prefix`](field@Self::prefix).
    #[must_use]
    pub fn with_prefix(self, prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..self }
    }

    /// Sets [`request_limit`](field@Self::request_limit).
    #[must_use]
    pub fn with_request_limit(self, limit: Duration) -> Self {
        Self { request_limit: limit, is_request_limit_set: true, ..self }
    }

    /// Sets [`connect_limit`](field@Self::connect_limit).
    #[must_use]
    pub fn with_connect_limit(self, limit: Duration) -> Self {
        Self { connect_limit: limit, ..self }
    }

    /// Sets [`secrets`](field@Self::secrets).
    #[must_use]
    pub fn with_secrets(self, secrets: Secrets) -> Self {
        Self { secrets: Some(secrets), ..self }
    }

    pub(crate) fn has_default_request_limit(&self) -> bool {
        !self.is_request_limit_set && self.request_limit == Self::REQUEST_TIMEOUT
    }

    /// The name of the table, which needs no quotes once the options are [checked](Self::check).
    pub(crate) fn table(&self) -> String {
        format!("{}_lease", self.prefix)
    }

    pub(crate) fn check(&self) -> Result<()> {
        let is_allowed = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || char == '_';
        let begins_well = self.prefix.starts_with(|first: char| !first.is_ascii_digit());
        if !begins_well || self.prefix.len() > 32 || !self.prefix.chars().all(is_allowed) {
            let advice = "use 1 to 32 lower-case letters, digits and underscores, and begin with no digit";
            return Err(invalid(format!("the prefix {:?} cannot be part of a table's name", self.prefix), advice));
        }
        for (name, limit) in [("request", self.request_limit), ("connect", self.connect_limit)] {
            if limit.is_zero() {
                return Err(invalid(format!("the {name} timeout is zero"), "set a longer one, or keep the default"));
            }
        }
        Ok(())
    }
}

impl Default for MySqlOptions {
    fn default() -> Self {
        Self::new()
    }
}
