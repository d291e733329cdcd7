//! What the author of a lock should do, in the words of its store. Each remedy must give one holder if it is followed
//! literally, also by a program with several threads.

use crate::driver::Driver;
use crate::strategy::kind::Store;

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
        let place = match driver.store {
            Store::Redis => Place::Redis,
            Store::Nodes => Place::Nodes,
            Store::Postgres if driver.found.ends_with_connection => Place::Connection,
            Store::Postgres => Place::Table,
            _ => Place::Session,
        };
        let advice = self.advice(place);
        let template = match place {
            Place::Redis => "redis",
            Place::Table => "postgres",
            Place::Nodes | Place::Connection | Place::Session => return advice.to_owned(),
        };
        format!("{advice} See `{}` in `lock-bench template {template}`.", self.function())
    }

    const fn function(self) -> &'static str {
        match self {
            Self::WakeUp => "acquire",
            Self::ReleaseOnlyOwn | Self::EndHold => "release",
            Self::Renew | Self::RenewInTime | Self::RenewOnlyOwn | Self::RenewAfterError | Self::HeedRefusal => "renew",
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
                "Make the name a primary key, and take the lock with one `INSERT ... ON CONFLICT DO UPDATE ... WHERE` \
                 the row has expired. Check that it has written a row."
            }
            (Self::TakeOverAtomically, Redis | Nodes) => {
                "Take the lock only with `SET key owner NX PX lease`, so that Redis removes an expired entry. Never \
                 delete or overwrite one yourself."
            }
            (Self::TakeAtomically | Self::TakeOverAtomically, _) => {
                "Check and take the lock in one atomic step, and check its result."
            }
            (Self::FailClosed, _) => {
                "Count only the store's positive answer as a grant. After an error, report it, and do not run the work."
            }
            (Self::UseClockOfStore, Table) => {
                "Compute and compare the expiry in SQL, with `clock_timestamp()`. Never pass the client's time."
            }
            (Self::UseClockOfStore, _) => {
                "Let the store end the lease by a ttl. Do not let a client take over an entry that looks old."
            }
            (Self::UseLease | Self::CreateWithTtl, Table) => {
                "Store an expiry in the statement that writes the row, and let that statement take over an expired row."
            }
            (Self::UseLease | Self::CreateWithTtl | Self::CheckEachTtl, Connection) => {
                "Let the connection alone hold the lock, and store nothing that a crashed holder would leave behind."
            }
            (Self::UseLease, _) => {
                "Give each entry the lease as its ttl, in the request that creates it. Check the unit, and pass a \
                 duration, not a date."
            }
            (Self::CreateWithTtl, Redis | Nodes) => {
                "Create each key together with its ttl, as `SET key owner NX PX lease` does."
            }
            (Self::CreateWithTtl, _) => "Tie each entry to a lease or session in the request that creates it.",
            (Self::CheckEachTtl, _) => {
                "Check each step that sets the expiry. A renewal must use the right unit, and a refused attempt must \
                 not extend the lock."
            }
            (Self::FindOwnEntry | Self::CountOnce, Connection) => {
                "Give each acquire its own connection, and close it after an error."
            }
            (Self::FindOwnEntry, _) => {
                "Draw a new random owner for each acquire, never one for the whole process. After an error, send a \
                 release that compares it. If a request can be repeated, let it accept an entry with that owner and \
                 restart the lease."
            }
            (Self::CountOnce, _) => "Let a repeated request count once, by a new random id for each acquire.",
            (Self::CountTokens, _) => {
                "Take the token in the same step as the grant, from a counter that outlives the lock."
            }
            (Self::SurviveServer, Nodes) => "Ask all servers, and count a grant only if a majority has agreed.",
            (Self::SurviveServer, _) => {
                "Keep the lock in data that the store writes to its disk, and that outlives a connection."
            }
            (Self::WakeUp, _) => {
                "Sleep no longer than the holder's remaining ttl, or try again at least once a second."
            }
            (Self::ReleaseOnlyOwn, Redis | Nodes) => {
                "Store a new random owner at each acquire, and compare and delete in one Lua script."
            }
            (Self::ReleaseOnlyOwn, Table) => {
                "Store a new random owner at each acquire, and release with one statement whose `WHERE` compares it."
            }
            (Self::ReleaseOnlyOwn, _) => {
                "Store a new random owner at each acquire, and compare and delete in one atomic step."
            }
            (Self::EndHold, Connection) => {
                "Keep one connection from the acquire until the release, and take the lock on it only once. Close it \
                 if the unlock returns false."
            }
            (Self::EndHold, _) => {
                "Stop the renewals before the release, and let a renewal extend only an entry that has your owner."
            }
            (Self::RenewOnlyOwn, Redis | Nodes) => {
                "Store a new random owner at each acquire, and compare and extend in one Lua script. If the key is \
                 gone or has another owner, stop the work."
            }
            (Self::RenewOnlyOwn, Table) => {
                "Store a new random owner at each acquire, and renew with one `UPDATE` whose `WHERE` compares it. If \
                 it changes no row, stop the work."
            }
            (Self::RenewOnlyOwn, _) => {
                "Store a new random owner at each acquire, and compare and extend in one atomic step. If the entry is \
                 gone or has another owner, stop the work."
            }
            (Self::Renew | Self::RenewInTime, Connection) => {
                "Send a statement on the lock's connection after each third of its idle timeout, until the release."
            }
            (Self::Renew, _) => {
                "After each third of the lease, compare the owner and extend the lock in one atomic step. Go on after \
                 an error. If a task does that already, do not block its event loop on standard input."
            }
            (Self::RenewInTime, _) => {
                "Renew after each third of the lease until the release, and check the key, the unit and the reply."
            }
            (Self::RenewAfterError, _) => {
                "Catch the error, connect again, and go on renewing. Stop the work once a whole lease has passed \
                 since you sent the last successful renewal."
            }
            (Self::HeedRefusal, _) => {
                "Check the reply of each renewal. If it has extended nothing, count the lock as lost for good, and \
                 stop the work."
            }
            (Self::NoticeLoss, Connection) => {
                "Ask the server on the lock's own connection, and never on a new one. After an error or a timeout, \
                 count the lock as lost for good."
            }
            (Self::NoticeLoss, _) => {
                "Count the lock as lost for good if a renewal is refused, or once a whole lease has passed since you \
                 sent the last successful one. Or compare the owner in the store, and take an error for a loss."
            }
        }
    }
}
