//! Hasp's strategies for one Redis, with one changed line in a script.

use std::sync::Arc;

use lock_core::Result;
use lock_redis::lab::{self, Scripts};
use lock_redis::{Fair, FairOptions, Reentrant, Token};
use lock_stores::flawed::{SharedBackend, failed};
use lock_stores::redis::connect;

use crate::strategy::endpoint::Endpoint;
use crate::strategy::kind::Kind;

/// A strategy and the texts of its scripts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scripted {
    kind: Kind,
    texts: Scripts<&'static str>,
}

pub(super) const TOKEN: Scripted = Scripted { kind: Kind::Token, texts: lab::TOKEN_SCRIPTS };
pub(super) const REENTRANT: Scripted = Scripted { kind: Kind::Reentrant, texts: lab::REENTRANT_SCRIPTS };
pub(super) const FAIR: Scripted = Scripted { kind: Kind::Fair, texts: lab::FAIR_SCRIPTS };

impl Scripted {
    pub(super) fn with_acquire(mut self, line: &str, changed: &str) -> Self {
        self.texts.acquire = change(self.texts.acquire, line, changed);
        self
    }

    pub(super) fn with_renew(mut self, line: &str, changed: &str) -> Self {
        self.texts.renew = change(self.texts.renew, line, changed);
        self
    }

    pub(super) fn with_release(mut self, line: &str, changed: &str) -> Self {
        self.texts.release = change(self.texts.release, line, changed);
        self
    }

    /// Changes the part that the scripts of `Fair` share.
    pub(super) fn with_queue(self, line: &str, changed: &str) -> Self {
        self.with_acquire(line, changed).with_release(line, changed)
    }

    /// Connects the strategy with these scripts.
    pub(super) async fn backend(self, endpoint: &Endpoint) -> Result<SharedBackend> {
        let loaded = load(endpoint.url(), [self.texts.acquire, self.texts.renew, self.texts.release]).await;
        loaded.map_err(|error| failed("connect", error))?;
        let redis = connect::connection(endpoint).await?;
        Ok(match self.kind {
            Kind::Reentrant => Arc::new(lab::reentrant_with_scripts(
                Reentrant::from_connection(redis, connect::reentrant(endpoint)).await?,
                self.texts,
            )),
            Kind::Fair => {
                Arc::new(lab::fair_with_scripts(Fair::from_connection(redis, FairOptions::new()).await?, self.texts))
            }
            _ => Arc::new(lab::token_with_scripts(
                Token::from_connection(redis, connect::token(endpoint)).await?,
                self.texts,
            )),
        })
    }
}

/// Loads these scripts into the server, so that it does not refuse the first request of each.
async fn load(url: &str, scripts: [&str; 3]) -> redis::RedisResult<()> {
    let mut redis = redis::Client::open(url)?.get_multiplexed_async_connection().await?;
    for script in scripts {
        redis::cmd("SCRIPT").arg("LOAD").arg(script).exec_async(&mut redis).await?;
    }
    Ok(())
}

/// # Panics
///
/// If the script does not contain the line exactly once. Then the script has changed, and the mutant must be adapted.
fn change(script: &str, line: &str, changed: &str) -> &'static str {
    assert_eq!(script.matches(line).count(), 1, "the script must contain `{line}` exactly once:\n{script}");
    script.replace(line, changed).leak()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "must contain `return 7` exactly once")]
    fn changing_a_missing_line_panics() {
        let _ = TOKEN.with_release("return 7", "return 8");
    }
}
