//! How an administrator can inspect and change a lock that depends on a session.

use std::io;
use std::net::SocketAddr;

use lock_testkit::fault::Request;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::contender::Contender;
use crate::contender::setup::STEP_LIMIT;
use crate::failure::Failure;
use crate::scenario::case::Case;
use crate::strategy::kind::Store;
use crate::transcript::log_action_on_store;

/// The number of the lock's entries in the store. The holder and each waiter have one.
pub(super) async fn entries(case: &Case<'_>) -> Result<usize, Failure> {
    Ok(sessions(case).await?.len())
}

async fn sessions(case: &Case<'_>) -> Result<Vec<i64>, Failure> {
    case.consensus()?.sessions(&case.servers()?.deployment().urls(), &case.key).await
}

/// Waits until the lock has this many entries.
pub(super) async fn until_entries(case: &Case<'_>, count: usize) -> Result<(), Failure> {
    let waiting = async {
        while entries(case).await? != count {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        Ok(())
    };
    tokio::time::timeout(STEP_LIMIT, waiting)
        .await
        .map_err(|_| format!("the lock did not have {count} entries within {STEP_LIMIT:?}"))?
}

/// Ends the lease or the session of `contender`, whose entry has this place in the lock's queue. With `cut_off`, no
/// message from the store reaches the contender any more, so it cannot learn of this.
pub(super) async fn end_session(
    case: &Case<'_>,
    contender: &Contender,
    place: usize,
    cut_off: bool,
) -> Result<(), Failure> {
    if case.store() == Store::Postgres {
        if cut_off {
            contender.proxy().black_hole();
        }
        log_action_on_store(&format!("an administrator ends the session of {}", contender.name().to_uppercase()));
        let holders = "SELECT pg_terminate_backend(pid, 5000) FROM pg_locks WHERE locktype = 'advisory'";
        return Ok(case.lab.postgres()?.query(holders).map(drop)?);
    }
    if case.store() == Store::Etcd {
        if cut_off {
            contender.proxy().black_hole();
        }
        let lease = *sessions(case).await?.get(place).ok_or("the lock has no entry at this place of its queue")?;
        log_action_on_store(&format!("an administrator revokes the lease of {}", contender.name().to_uppercase()));
        case.lab.etcd()?.member(0).call("/v3/lease/revoke", &json!({ "ID": lease }))?;
        return Ok(());
    }
    // A session can be closed with its id and password. The client sends both when it reconnects.
    let resumed = contender.proxy().when(Request::command("connect")).hold_reply();
    contender.proxy().cut_connections();
    resumed.seen().await;
    if cut_off {
        contender.proxy().black_hole();
    }
    let resumption = resumption(contender).ok_or("the client reconnected, but sent no session id")?;
    log_action_on_store(&format!("an administrator closes the session of {}", contender.name().to_uppercase()));
    close(case.lab.zookeeper()?.addr(0), &resumption).await?;
    Ok(())
}

/// Deletes the parent path of the lock's nodes. It must be empty.
pub(super) async fn delete_path(case: &Case<'_>) -> Result<(), Failure> {
    let urls = case.servers()?.deployment().urls();
    log_action_on_store("an administrator deletes the lock's empty path");
    case.consensus()?.clean_up(&urls, &case.key).await
}

/// The request with which the contender's client resumed its session.
fn resumption(contender: &Contender) -> Option<Vec<u8>> {
    /// The session id follows the version, the last zxid and the timeout.
    const SESSION_ID: std::ops::Range<usize> = 16..24;

    let requests = contender.proxy().recent().into_iter().rev();
    let mut connects =
        requests.filter(|arguments| arguments[0] == "connect").filter_map(|arguments| Some(arguments.last()?.to_vec()));
    connects.find(|body| body.get(SESSION_ID).is_some_and(|id| id.iter().any(|byte| *byte != 0)))
}

/// Resumes the session on another connection, and closes it.
async fn close(server: SocketAddr, resumption: &[u8]) -> io::Result<()> {
    /// The number of the request, and the code of `closeSession`.
    const CLOSE: [u8; 8] = [0, 0, 0, 1, 0xFF, 0xFF, 0xFF, 0xF5];

    let mut stream = TcpStream::connect(server).await?;
    for request in [resumption, &CLOSE] {
        let length = u32::try_from(request.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes(), request].concat()).await?;
        let length = stream.read_u32().await?;
        let mut reply = vec![0; usize::try_from(length).map_err(io::Error::other)?];
        stream.read_exact(&mut reply).await?;
    }
    Ok(())
}
