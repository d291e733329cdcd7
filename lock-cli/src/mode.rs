//! `--shared` and `--permits`: with whom a command shares its lock.

use clap::Args;
use lock_any::input;
use lock_core::Mode;
use lock_core::backend::Backend;

use crate::failure::Failure;

#[derive(Clone, Debug, Args)]
pub(crate) struct ModeOptions {
    /// Hold KEY as a reader: together with other readers, but never with a command that holds it exclusively.
    #[arg(long, short, group = "mode")]
    shared: bool,
    /// Hold KEY together with other commands, at most N at a time. N is 1 to 1000.
    #[arg(long, value_name = "N", value_parser = parse_permits, group = "mode", allow_negative_numbers = true)]
    permits: Option<Mode>,
}

impl ModeOptions {
    /// Returns the mode. If the store does not support the mode, the error says what to do instead.
    pub(crate) fn on(&self, backend: &dyn Backend, has_min_replicas: bool) -> Result<Mode, Failure> {
        let mode = if self.shared { Mode::Shared } else { self.permits.unwrap_or_default() };
        if mode.is_exclusive() || backend.supports(mode) {
            return Ok(mode);
        }
        let name = backend.name();
        let remedy = match name {
            _ if has_min_replicas => {
                "no Redis lock with ?min-replicas has them, so use PostgreSQL, etcd or ZooKeeper, or remove it and \
                 use ?strategy=fair, for all clients of the key"
            }
            "redis-token" | "redis-fair" if !Mode::permit(1).is_ok_and(|permit| backend.supports(permit)) => {
                "upgrade the server to Redis 6.2 or newer"
            }
            "redis-token" | "redis-reentrant" => {
                "use ?strategy=fair in the URL of the store, for all clients of the key"
            }
            "postgres-lease" => "connect to the server itself instead of the pooler, for all clients of the key",
            _ => "use Redis with ?strategy=fair, PostgreSQL, etcd or ZooKeeper",
        };
        let lacked = if self.shared { "shared locks" } else { "permits" };
        Err(Failure::usage(format!("this store ({name}) has no {lacked}; {remedy}")))
    }
}

fn parse_permits(text: &str) -> Result<Mode, String> {
    let mode = input::clean(text).parse().ok().and_then(|of| Mode::permit(of).ok());
    mode.ok_or_else(|| {
        format!("write a number from 1 to {}; for any number of holders, use --shared", Mode::MAX_PERMITS)
    })
}
