//! What the author of a lock should do, in the words of its store. Each remedy must give one holder if it is followed
//! literally, also by a program with several threads.

use crate::driver::Driver;
use crate::strategy::kind::Store;

/// With one owner for a process or for a shared object, its threads could release or enter each other's lock.
const NEW_OWNER: &str = "Draw a new random owner for each acquire, and keep it in no field that threads share.";

#[derive(Clone, Copy, Debug)]
pub(super) enum Remedy {
    TakeAtomically,
    TakeOverAtomically,
    FailClosed,
    UseClockOfStore,
    UseLease,
    CreateWithTtl,
    CheckEachTtl,
    FindOwnEntry,
    CountOnce,
    CountTokens,
    SurviveServer,
    WakeUp,
    ReleaseOnlyOwn,
    EndHold,
    Renew,
    RenewInTime,
    RenewOnlyOwn,
    RenewAfterError,
    HeedRefusal,
    NoticeLoss,
}

/// Where a lock is kept, as far as the advice depends on it.
#[derive(Clone, Copy, Debug)]
enum Place {
    Redis,
    Nodes,
    Table,
    Connection,
    Session,
}

impl Remedy {
    /// The advice, and the function of a template that follows it.
    pub(super) fn for_lock(self, driver: &Driver) -> String {
        // The check cannot see how a lock ends that excludes nobody.
        let only_selects = driver.found.excludes_nobody && driver.found.acquire.iter().all(|sent| sent == "SELECT");
        let place = match driver.store {
            Store::Redis => Place::Redis,
            Store::Nodes => Place::Nodes,
            Store::Postgres if driver.found.ends_with_connection || only_selects => Place::Connection,
            Store::Postgres => Place::Table,
            _ => Place::Session,
        };
        let advice = if self.needs_an_owner(place) {
            format!("{NEW_OWNER} {}", self.advice(place))
        } else {
            self.advice(place).to_owned()
        };
        let template = match place {
            Place::Redis => "redis",
            Place::Table => "postgres",
            Place::Nodes | Place::Connection | Place::Session => return advice,
        };
        format!("{advice} See `{}` in `lock-bench template {template}`.", self.function())
    }

    const fn needs_an_owner(self, place: Place) -> bool {
        match self {
            Self::FindOwnEntry | Self::CountOnce | Self::HeedRefusal => !matches!(place, Place::Connection),
            Self::ReleaseOnlyOwn | Self::RenewOnlyOwn => true,
            _ => false,
        }
    }

    const fn function(self) -> &'static str {
        match self {
            Self::WakeUp => "acquire",
            Self::ReleaseOnlyOwn | Self::EndHold => "release",
            Self::Renew | Self::RenewInTime | Self::RenewOnlyOwn | Self::RenewAfterError | Self::HeedRefusal => "renew",
            Self::CheckEachTtl => "renew",
            Self::NoticeLoss => "is_held",
            _ => "try_acquire",
        }
    }

    const fn advice(self, place: Place) -> &'static str {
        use Place::{Connection, Nodes, Redis, Table};

        match (self, place) {
            (Self::TakeAtomically, Redis) => {
                "Use one key for all clients, take it with `SET key owner NX PX lease`, and check the reply."
            }
            (Self::TakeAtomically, Nodes) => {
                "Send `SET key owner NX PX lease` to all servers, and require `OK` from more than half of them."
            }
            (Self::TakeAtomically | Self::TakeOverAtomically, Table) => {
                "Make the name a primary key. Send one `INSERT ... ON CONFLICT DO UPDATE` that sets the owner and the \
                 expiry `WHERE` the stored row has expired, and check that it has written a row."
            }
            (Self::TakeAtomically, Connection) => {
                "Check and take the lock in one atomic step, and check its result. For an advisory lock, give each \
                 acquire its own connection, which only its caller keeps. Compute the same key in all processes. Keep \
                 a transaction's lock in an open transaction until the release."
            }
            (Self::TakeOverAtomically, Redis | Nodes) => {
                "Take the lock only with `SET key owner NX PX lease`, so that Redis removes an expired entry. Never \
                 delete or overwrite one yourself."
            }
            (Self::TakeAtomically | Self::TakeOverAtomically, _) => {
                "Check and take the lock in one atomic step, and check its result."
            }
            (Self::FailClosed, _) => {
                "Count only the store's positive answer as a grant. After an error, report it, and do not run the \
                 work."
            }
            (Self::UseClockOfStore, Table) => {
                "Keep the expiry in a `timestamptz` column, and compute and compare it with `clock_timestamp()`. \
                 Never pass the client's time."
            }
            (Self::UseClockOfStore, _) => {
                "Let the store end the lease by a ttl. Do not let a client take over an entry that looks old."
            }
            (Self::UseLease | Self::CreateWithTtl, Table) => {
                "Store an expiry in the statement that writes the row, and let that statement take over an expired \
                 row."
            }
            (Self::UseLease | Self::CreateWithTtl | Self::CheckEachTtl, Connection) => {
                "Let the connection alone hold the lock, and store nothing that a crashed holder would leave behind."
            }
            (Self::UseLease, _) => {
                "Give the lock's entry the lease as its ttl, in the request that creates it. Check the unit, and pass \
                 a duration, not a date."
            }
            (Self::CreateWithTtl, Redis | Nodes) => {
                "Create the lock's key together with its ttl, as `SET key owner NX PX lease` does. A counter of \
                 tokens must have no ttl."
            }
            (Self::CreateWithTtl, _) => "Tie each entry to a lease or session in the request that creates it.",
            (Self::CheckEachTtl, _) => {
                "Check each step that sets the expiry. A renewal must use the right unit, and a refused attempt must \
                 not extend the lock."
            }
            (Self::FindOwnEntry | Self::CountOnce, Connection) => {
                "Give each acquire its own connection, which only its caller keeps. Close it after an error."
            }
            (Self::FindOwnEntry, _) => {
                "After an error, connect again and release that owner's entry. A library may repeat a request, so let \
                 the acquire accept its own entry and restart the lease, in one atomic step."
            }
            (Self::CountOnce, _) => {
                "If the entry already has that owner, restart the lease in the same atomic step, and grant the lock \
                 without counting again."
            }
            (Self::CountTokens, Connection) => {
                "Draw the token after you have the lock, on the same connection, from a counter that outlives the \
                 lock."
            }
            (Self::CountTokens, _) => {
                "Take the token in the same step as the grant, from a counter that outlives the lock."
            }
            (Self::SurviveServer, Nodes) => "Ask all servers, and count a grant only if a majority has agreed.",
            (Self::SurviveServer, Table) => {
                "Keep the lock in a table that is neither `UNLOGGED` nor temporary, and commit with \
                 `synchronous_commit` on."
            }
            (Self::SurviveServer, _) => {
                "Keep the lock in data that the store writes to its disk, and that outlives a connection."
            }
            (Self::WakeUp, _) => {
                "Sleep no longer than the holder's remaining ttl, or try again at least once a second."
            }
            (Self::ReleaseOnlyOwn, Redis | Nodes) => "Compare it and delete in one Lua script.",
            (Self::ReleaseOnlyOwn, Table) => "Release with one statement whose `WHERE` compares it.",
            (Self::ReleaseOnlyOwn, _) => "Compare it and delete in one atomic step.",
            (Self::EndHold, Connection) => {
                "Give each acquire its own connection, which only its caller keeps. Take the lock on it once, and \
                 close it at the release."
            }
            (Self::EndHold, _) => {
                "Stop the renewals before the release, and let a renewal extend only an entry that has your owner."
            }
            (Self::RenewOnlyOwn, Redis | Nodes) => {
                "Compare it and extend in one Lua script. If the key is gone or has another owner, stop the work."
            }
            (Self::RenewOnlyOwn, Table) => {
                "Renew with one `UPDATE` whose `WHERE` compares it. If that changes no row, stop the work."
            }
            (Self::RenewOnlyOwn, _) => {
                "Compare it and extend in one atomic step. If the entry is gone or has another owner, stop the work."
            }
            (Self::Renew | Self::RenewInTime, Connection) => {
                "Send a statement on the lock's connection after each third of its idle timeout. After an error, stop \
                 the work, and do not connect again."
            }
            (Self::Renew, _) => {
                "After each third of the lease, compare the owner and restart the lease in one atomic step. Let the \
                 work itself stop if that is refused, or a whole lease after you sent the acquire or the last \
                 successful renewal. Give each acquire its own deadline, in no field that threads share. If a task \
                 renews already, do not block its event loop on standard input."
            }
            (Self::RenewInTime, _) => {
                "Renew after each third of the lease until the release, and check the key, the unit and the reply."
            }
            (Self::RenewAfterError, _) => {
                "Catch the error, connect again, and retry after a tenth of the lease. Let the work itself stop a \
                 whole lease after you sent the acquire or the last successful renewal. Give each acquire its own \
                 deadline, in no field that threads share."
            }
            (Self::HeedRefusal, _) => {
                "Check the reply of each renewal. If it has extended nothing, count the lock as lost for good, and \
                 stop the work. Give each acquire its own flag for the loss, in no field that threads share."
            }
            (Self::NoticeLoss, Connection) => {
                "Ask on the lock's own connection, with a timeout in the client, and never on a new one. After an \
                 error or that timeout, count the lock as lost for good."
            }
            (Self::NoticeLoss, _) => {
                "Keep a deadline, one lease after you sent the acquire or the last successful renewal. Let the work \
                 check it, because a renewal can hang. After the deadline or a refusal, the lock is lost for good. \
                 Give each acquire its own deadline and its own flag for the loss, in no field that threads share."
            }
        }
    }
}
