//! The task that gives a running session each new password.

use std::sync::{Arc, Weak};
use std::time::Duration;

use lock_core::Secrets;
use tokio::time::sleep;
use zookeeper_client::{Acl, AuthId, Error as ClientError};

use super::Session;
use crate::ZooKeeperOptions;
use crate::error::Failure;
use crate::sessions::logins::DIGEST;

/// How often the secrets are reloaded if nodes admit only their creator. The old password still works then, so no
/// refusal triggers a reload. But clients that have only the new password need [`extend_acls`] to run.
const RELOAD_INTERVAL: Duration = Duration::from_secs(3);

/// The number of levels below the prefix: the locks, and their claims.
const DEPTH: usize = 2;

/// Follows the secrets until the session ends. Reloads them when the connection changes or a request is denied.
pub(super) async fn follow(session: Weak<Session>, secrets: Secrets, options: ZooKeeperOptions) {
    let signals = session.upgrade().map(|session| (session.states.clone(), Arc::clone(&session.denied)));
    let Some((mut states, denied)) = signals else { return };
    let of_creator: Vec<_> = options.acls.into_iter().filter(|acl| *acl.auth_id() == AuthId::authed()).collect();
    // Without a prefix, locks cannot be distinguished from the nodes of other programs.
    let extends = !of_creator.is_empty() && !options.prefix.is_empty();
    let mut login = secrets.current();
    // How many of our digests the ACLs admit. They admit the first without our help.
    let mut admitted_count = 1;
    while let Some(session) = session.upgrade() {
        session.dialer.logins.add(&login);
        let digest_count = session.present_digests();
        if extends && digest_count > admitted_count {
            match extend_acls(&session, &options.prefix, &of_creator).await {
                Ok(()) => {
                    tracing::info!("the ACLs admit a new password; the earlier ones stay until they are removed");
                    admitted_count = digest_count;
                }
                Err(error) => tracing::debug!(?error, "not all ACLs admit the new password yet; trying again later"),
            }
        }
        drop(session);
        login = tokio::select! {
            login = secrets.changed(&login) => login,
            state = states.changed() => match state {
                Ok(()) => secrets.reload().await,
                Err(_ended) => return,
            },
            () = denied.notified() => secrets.reload().await,
            () = sleep(RELOAD_INTERVAL), if extends => secrets.reload().await,
        };
    }
}

/// Adds the session's digests to the ACLs of existing nodes, so that a client with only the newest digest has access.
async fn extend_acls(session: &Session, prefix: &str, of_creator: &[Acl]) -> Result<(), Failure> {
    let mut pending = vec![(prefix.to_owned(), 0)];
    while let Some((path, depth)) = pending.pop() {
        let visit = async {
            extend_acl(session, &path, of_creator).await?;
            if depth < DEPTH { session.call().await?.known_children(&path).await } else { Ok(None) }
        };
        let children = match visit.await {
            // The node is gone, or belongs to another user.
            Err(Failure::Client(ClientError::NoNode | ClientError::NoAuth)) => None,
            children => children?,
        };
        pending.extend(children.into_iter().flatten().map(|child| (format!("{path}/{child}"), depth + 1)));
    }
    Ok(())
}

/// Changes only a node that names one of our users. It removes nothing, because other clients may still need an entry.
async fn extend_acl(session: &Session, path: &str, of_creator: &[Acl]) -> Result<(), Failure> {
    let call = session.call().await?;
    let (acls, stat) = call.reply(call.client().get_acl(path)).await?;
    let is_ours = |acl: &Acl| {
        let user = acl.id().split(':').next();
        acl.scheme() == DIGEST && session.dialer.logins.digests().iter().any(|ours| ours.split(':').next() == user)
    };
    if acls.iter().any(is_ours) {
        call.reply(call.client().set_acl(path, &[&acls, of_creator].concat(), Some(stat.aversion))).await?;
    }
    Ok(())
}
