use std::time::Duration;

use lock_testkit::RedisServer;
use lock_testkit::fault::Request;
use tokio::time::sleep;

use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::contender::setup::Setup;
use crate::deployment::Deployment;
use crate::driver::{AFTERMATH, let_run};
use crate::failure::Failure;
use crate::lab::Clocked;
use crate::scenario::case::Case;
use crate::scenario::requests::count;
use crate::strategy::kind::Store;

/// Private Redis servers of a scenario, of which one is faulty. Redlock has two more servers.
pub(super) struct Servers {
    pub(super) faulty: Clocked<RedisServer>,
    pub(super) others: Vec<Clocked<RedisServer>>,
}

impl Servers {
    /// Starts as many servers as the strategy needs. Only the faulty one gets this configuration.
    pub(super) fn start(case: &Case<'_>, config: &[(&str, &str)]) -> Result<Self, Failure> {
        let others = if case.store() == Store::Nodes { 2 } else { 0 };
        let others = (0..others).map(|_| case.lab.own_redis(&[])).collect::<Result<_, _>>()?;
        Ok(Self { faulty: case.lab.own_redis(config)?, others })
    }

    pub(super) fn deployment(&self) -> Deployment {
        self.with(&self.faulty.server)
    }

    /// The servers, with `server` in the place of the faulty one.
    pub(super) fn with(&self, server: &RedisServer) -> Deployment {
        let others = self.others.iter().map(|other| &other.server);
        let store = if self.others.is_empty() { Store::Redis } else { Store::Nodes };
        Deployment::redis(store, [server].into_iter().chain(others))
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Clocked<RedisServer>> {
        [&self.faulty].into_iter().chain(&self.others)
    }

    /// A client. Of Redlock's three servers it reaches two, including the faulty one, so it needs both of them.
    pub(super) async fn client(&self, case: &Case<'_>, name: &str) -> Result<Contender, Failure> {
        let client = case.contender_at(name, &self.deployment(), Setup::lenient()).await?;
        match client.proxies().get(2) {
            // A driver may have no timeout, and would wait for a silent server for ever.
            Some(third) if case.is_driver() => {
                third.refuse_connections();
                third.cut_connections();
            }
            Some(third) => third.black_hole(),
            None => {}
        }
        Ok(client)
    }

    /// A, which holds the lock with a long lease.
    pub(super) async fn holder(&self, case: &Case<'_>) -> Result<Contender, Failure> {
        let a = self.client(case, "a").await?;
        a.acquire(case.long()).await?;
        Ok(a)
    }

    /// The same, but A cannot connect to the faulty server again once that has ended.
    pub(super) async fn holder_that_is_cut_off(&self, case: &Case<'_>) -> Result<Contender, Failure> {
        let a = self.holder(case).await?;
        a.proxies()[0].refuse_connections();
        Ok(a)
    }

    /// A client that reaches every server, and has the lock delay.
    pub(super) async fn delaying_client(&self, case: &Case<'_>, name: &str) -> Result<Contender, Failure> {
        case.contender_at(name, &self.deployment(), Setup::lenient().with_lock_delay()).await
    }
}

/// Runs `steps`, and records when `holder` reports the loss of its lock meanwhile. It is asked only after it has sent a
/// request about that lock by itself, because the question might make a driver read the store.
pub(super) async fn while_holder_listens(
    case: &Case<'_>,
    holder: &Contender,
    held: &RemoteHold,
    steps: impl Future<Output = Result<(), Failure>>,
) -> Result<(), Failure> {
    const PAUSE: Duration = Duration::from_millis(20);

    let_run(AFTERMATH).await;
    let sent = || count(holder.proxies(), &Request::any().with_part(case.key.clone()));
    let before = sent();
    let can_tell = case.driver().is_none_or(|driver| driver.found.has_held);
    let listening = async {
        while !(can_tell && sent() > before && held.reports_loss().await?) {
            sleep(PAUSE).await;
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        ended = steps => ended,
        failed = listening => failed,
    }
}
