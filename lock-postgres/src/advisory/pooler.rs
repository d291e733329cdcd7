//! Recognises a pooler in transaction mode, which would keep a lock in a session that its holder no longer has.
//!
//! A pooler does not report its mode. But in session mode each connection keeps one server process, and no two
//! connections share one. So the check never refuses session mode, although it may miss transaction mode.

use lock_core::{Advice, Effect, Error, ErrorKind, Remedy};

use super::NAME;
use super::algorithm::SessionLocks;
use super::session::Session;
use crate::error::Failure;

/// Resets the name for this statement only. A direct login makes its own name the default, whereas a pooler sets the
/// name after its login.
const IS_DIRECT: &str = "/* hasp pooler */ SELECT set_config('application_name', NULL, true) = 'hasp'";

const PROCESS: &str = "/* hasp pooler */ SELECT pg_backend_pid()";

/// Which of two connections asks for its process. Each asks twice in a row, because a pooler may use its sessions in
/// turn.
const TURNS: [usize; 12] = [0, 0, 1, 1, 0, 0, 1, 1, 0, 0, 1, 1];

/// One of the two connections.
struct Probe {
    session: Session,
    /// The server process that gave its first answer.
    first_process: Option<i32>,
}

/// Whether the server process of `first` changes, or also serves a second connection.
pub(super) async fn shares_sessions(locks: &SessionLocks, mut first: Session) -> Result<bool, Failure> {
    if first.ask(IS_DIRECT).await? {
        return Ok(false);
    }
    let mut probes = [first, locks.open().await?].map(|session| Probe { session, first_process: None });
    for turn in TURNS {
        let probe = &mut probes[turn];
        let process: i32 = probe.session.run(PROCESS).await?.first().ok_or(sqlx::Error::RowNotFound)?.try_get(0)?;
        let has_changed = *probe.first_process.get_or_insert(process) != process;
        let is_shared = probes.iter().all(|probe| probe.first_process == Some(process));
        if has_changed || is_shared {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The error of a constructor.
pub(super) fn refused(locks: &SessionLocks) -> Error {
    let problem = format!("a pooler in transaction mode would give the lock's session away ({})", locks.server);
    error(ErrorKind::InvalidInput, "connect", problem)
}

/// The error of a holder whose request has reached another session.
pub(super) fn moved(kind: ErrorKind, operation: &'static str) -> Error {
    let problem = "a pooler has given the lock's session away, so the lock may stay held until that session ends";
    error(kind, operation, problem.to_owned())
}

fn error(kind: ErrorKind, operation: &'static str, problem: String) -> Error {
    let advice = "connect to the server itself or in session mode{, or use `Lease` with \
                  `LeaseOptions::with_pooler(true)`}";
    Error::new(kind, Effect::None, NAME, operation, problem).with_advice(Advice::about(Remedy::Code, advice))
}
