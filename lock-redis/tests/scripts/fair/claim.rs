//! The claims of the tests, and their requests.

use std::fmt::Display;
use std::sync::LazyLock;

use lock_core::Mode;
use lock_redis::lab::{FAIR_SCRIPTS, HOLD_SCRIPTS, HoldScripts, Scripts};

use crate::data::{FENCE, LOCK};
use crate::server::Request;

pub(super) const QUEUE: &str = "queue";
pub(super) const ALIVE: &str = "alive";
pub(super) const HOLDS: &str = "holds";

/// The ttl of a lock that is handed over.
pub(super) const PICKUP_TTL: i64 = 20;

/// How many waiters a script looks at. A few claims could not reach the real limit.
pub(super) const LIMIT: usize = 2;

static OF_WRITER: LazyLock<Scripts<&str>> = LazyLock::new(|| FAIR_SCRIPTS.map(with_limit));
static OF_HOLD: LazyLock<HoldScripts<&str>> = LazyLock::new(|| HOLD_SCRIPTS.map(with_limit));

fn with_limit(script: &str) -> &'static str {
    script.replace("LIMIT = 32", &format!("LIMIT = {LIMIT}")).leak()
}

/// A claim, which is its entry in the queue: `<version>:<push or poll>:<id>:<client>:<ttl>[~size][:label]`. The ttl has
/// two digits, and the other numbers have one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim<'a>(pub(super) &'a str);

impl Claim<'_> {
    pub(super) fn is_of_later_version(self) -> bool {
        !self.0.starts_with('1')
    }

    /// `None` if the claim polls.
    pub(super) fn channel(self) -> Option<String> {
        (&self.0[2..6] == "push").then(|| format!("granted:{}", &self.0[9..10]))
    }

    /// The message that wakes the claim.
    pub(super) fn message(self) -> String {
        format!("{} 0 0", &self.0[7..8])
    }

    pub(super) fn value(self) -> String {
        format!("{}{}", &self.0[7..8], &self.0[13..])
    }

    pub(super) fn ttl(self) -> i64 {
        self.0[11..13].parse().unwrap()
    }

    pub(super) fn fence_ttl(self) -> i64 {
        3 * self.ttl()
    }

    pub(super) fn mode(self) -> Mode {
        Mode::from_stored_size(self.0[13..].strip_prefix('~').map(|size| size[..1].parse().unwrap()))
    }

    pub(super) fn is_writer(self) -> bool {
        self.mode().is_exclusive()
    }

    /// Without a ticket the claim does not wait; zero is a new ticket.
    pub(super) fn acquire(self, publish: &str, life: i64, ticket: Option<i64>) -> Request {
        let script = if self.is_writer() { OF_WRITER.acquire } else { OF_HOLD.acquire };
        let ticket = ticket.map_or_default(|ticket| ticket.to_string());
        self.request(script, publish, &[&self.ttl(), &life, &ticket])
    }

    pub(super) fn renew(self, ttl: i64, is_last: bool) -> Request {
        let script = if self.is_writer() { OF_WRITER.renew } else { OF_HOLD.renew };
        Request::new(script, &[LOCK, FENCE, HOLDS], &[&self.value(), &ttl, &self.fence_ttl(), &u8::from(is_last)])
    }

    pub(super) fn release(self, publish: &str) -> Request {
        if self.is_writer() {
            self.request(OF_WRITER.release, publish, &[])
        } else {
            self.request(OF_HOLD.release, publish, &[&"released"])
        }
    }

    /// The forced release of this claim. Only that of a hold has the key of the holds.
    pub(super) fn force_release(self, publish: &str) -> Request {
        self.request(OF_WRITER.force_release, publish, &[&self.value(), &"", &self.value()])
    }

    fn request(self, script: &'static str, publish: &str, more: &[&dyn Display]) -> Request {
        let keys = &[LOCK, FENCE, QUEUE, ALIVE, HOLDS][..if self.is_writer() { 4 } else { 5 }];
        let args: &[&dyn Display] = &[&self.value(), &self.0, &self.fence_ttl(), &publish, &"granted:", &PICKUP_TTL];
        Request::new(script, keys, &[args, more].concat())
    }
}
