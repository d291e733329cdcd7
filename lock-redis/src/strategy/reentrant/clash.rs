//! Recognises a hash of the application that has the name of a lock. `clash.lua` does the same for an acquisition.
//!
//! When in doubt, a hash counts as a held lock. It is data only if it is *unknown* and has no ttl. The script refuses
//! every unknown hash, and the client then reads the ttl. So it can tell a waiter of the possible clash.
//!
//! A hash is unknown if its first page of `HSCAN` has none of these fields:
//!
//! | field | value | whose it is |
//! | --- | --- | --- |
//! | contains `<uuid>:<number>` | a count | an owner of Redisson or of this crate |
//! | contains `:<number>`, and more pages follow | a count | one of many readers with ids of another form |
//! | the only one, if it has a digit or the hash has a ttl | a count | an owner with an id of another form |
//! | `claim:<32 hex digits>` | any | a hold of this crate |
//! | `mode` | `read` or `write` | Redisson's read-write lock |
//! | any | contains `<uuid>:<number>` | Redisson's multi-lock |

use lock_core::{Effect, Error, ErrorKind, LockKey};
use redis::{Cmd, RedisResult, Value};

use super::NAME;
use crate::error::{Failure, UNKNOWN_HASH};
use crate::strategy::keys::ID_DIGITS;
use crate::wire::request::typed;

/// The fields of claims begin with this.
pub(super) const CLAIM: &str = "claim:";

/// Describes an unknown hash with a ttl to people. It shows no field, because that may be private data.
pub(super) const UNKNOWN: &str = "a hash of another program (its lock, or data with the same name)";

/// The reply to PTTL for a key without a ttl.
pub(super) const NO_TTL: i64 = -1;

/// How many bytes of a field and of its value the rules read.
const EXAMINED: usize = 256;

/// How many fields the first page asks for.
const PAGE_SIZE: usize = 32;

/// The cursor with which a scan starts. The server returns it again with the last page.
const START: &str = "0";

/// How a hash is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    /// Cheap for a hash of any size, but the permission for HSCAN is optional.
    FirstPage,
    Whole,
}

impl Read {
    pub(super) fn command(self, key: &LockKey) -> Cmd {
        match self {
            Self::FirstPage => redis::cmd("HSCAN").arg(key.as_str()).arg(START).arg("COUNT").arg(PAGE_SIZE).to_owned(),
            Self::Whole => redis::cmd("HGETALL").arg(key.as_str()).to_owned(),
        }
    }

    pub(super) fn page(self, reply: RedisResult<Value>) -> Result<Page, Failure> {
        let reply = reply.map_err(Failure::from);
        match self {
            Self::FirstPage => {
                typed(reply).map(|(cursor, fields): (String, _)| Page { fields, is_whole: cursor == START })
            }
            Self::Whole => typed(reply).map(|fields| Page { fields, is_whole: true }),
        }
    }
}

/// Fields of a hash, with their values.
pub(super) struct Page {
    pub(super) fields: Vec<(Vec<u8>, Vec<u8>)>,
    pub(super) is_whole: bool,
}

impl Page {
    /// Whether the hash is clearly not a lock. `pttl` is the reply to PTTL, if there is one.
    pub(super) fn is_data(&self, pttl: Option<i64>) -> bool {
        pttl == Some(NO_TTL) && self.is_unknown(pttl)
    }

    /// Whether the hash has no known format of a lock.
    pub(super) fn is_unknown(&self, pttl: Option<i64>) -> bool {
        let has_digit = |text: &str| text.contains(|c: char| c.is_ascii_digit());
        let may_be_owner = |field: &str| {
            has_owner_id(field)
                || (!self.is_whole && before_numbers(field).next().is_some())
                || (self.fields.len() == 1 && (pttl != Some(NO_TTL) || has_digit(field)))
        };
        let may_be_of_lock = |(field, value): &(Vec<u8>, Vec<u8>)| {
            let [field, value] = [field, value].map(|all| String::from_utf8_lossy(&all[..all.len().min(EXAMINED)]));
            let counts_entries = is_count(&value) && may_be_owner(&field);
            let is_our_claim = field.strip_prefix(CLAIM).is_some_and(|id| id.len() == ID_DIGITS && is_hex(id));
            let is_mode_of_read_write_lock = field == "mode" && (value == "read" || value == "write");
            counts_entries || is_our_claim || is_mode_of_read_write_lock || has_owner_id(&value)
        };
        !self.fields.is_empty() && !self.fields.iter().any(may_be_of_lock)
    }
}

/// Whether the text contains `<uuid>:<number>`.
pub(super) fn has_owner_id(text: &str) -> bool {
    const HYPHENS: usize = 4;

    let ends_with_uuid = |id: &str| id.matches('-').count() >= HYPHENS && id.rsplit('-').take(HYPHENS).all(is_hex);
    before_numbers(text).any(ends_with_uuid)
}

/// Whether the acquire script has refused an unknown hash.
pub(super) fn is_refusal(failure: &Failure) -> bool {
    failure.is_server_code(UNKNOWN_HASH)
}

/// The error for a hash that is not a lock. It has the same words as that of `force_release.lua`.
pub(super) fn error(operation: &'static str, key: &LockKey) -> Error {
    let message = "WRONGTYPE This hash is not a lock; the key holds data of another program, so use another name";
    Error::new(ErrorKind::Rejected, Effect::None, NAME, operation, message).with_key(key)
}

/// Warns of an unknown hash with a ttl. A caller that does not wait would otherwise skip its work in silence.
pub(super) fn warn() {
    tracing::warn!("a lock counts as held, because its key holds {UNKNOWN}; if that is data, use another name");
}

/// The parts of the text that are followed by a colon and a digit.
fn before_numbers(text: &str) -> impl Iterator<Item = &str> {
    let pairs = text.split(':').zip(text.split(':').skip(1));
    pairs.filter(|(_, next)| next.starts_with(|c: char| c.is_ascii_digit())).map(|(part, _)| part)
}

fn is_count(text: &str) -> bool {
    matches!(text.as_bytes(), [b'1'..=b'9', rest @ ..] if rest.iter().all(u8::is_ascii_digit))
}

fn is_hex(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}
