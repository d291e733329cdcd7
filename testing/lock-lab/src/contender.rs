//! A contender, seen from the lab: a child process with a proxy in front of each server that it uses. The code that
//! runs in that process is [`process`], or a [driver](crate::driver).

pub(crate) mod client;
pub(crate) mod handles;
pub mod holder;
pub(crate) mod link;
pub mod process;
pub(crate) mod protocol;
pub(crate) mod prove;
pub(crate) mod resource;
pub(crate) mod row;
pub(crate) mod setup;

use std::io::ErrorKind;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use lock_clock::{Slot, Snapshot};
use lock_testkit::fault::Proxy;
use lock_testkit::history::History;

use self::client::RemoteClient;
use self::link::{Link, PendingAnswer};
use self::protocol::Command;
use self::setup::{Role, Setup};
use crate::deployment::Deployment;
use crate::driver::Program;
use crate::driver::translator::Translator;
use crate::failure::Failure;
use crate::lab::Lab;
use crate::transcript::{Transcript, log_action_on};

/// A child process with one client of the same name; [`client`](Contender::client) adds more. Dropping it kills the
/// process.
pub(crate) struct Contender {
    link: Arc<Link>,
    proxies: Arc<[Proxy]>,
    client: RemoteClient,
    slot: Slot,
}

impl Deref for Contender {
    type Target = RemoteClient;

    fn deref(&self) -> &RemoteClient {
        &self.client
    }
}

impl Drop for Contender {
    fn drop(&mut self) {
        // The handles of its locks share the link, so the process would otherwise live as long as they do.
        drop(self.link.kill());
    }
}

impl Contender {
    /// Starts the process and connects its client. `history` gets its events, and `transcript` its messages.
    pub(crate) async fn start(
        lab: &Lab,
        deployment: &Deployment,
        setup: Setup,
        role: Role<'_>,
        history: &History,
        transcript: Option<&Transcript>,
    ) -> Result<Self, Failure> {
        let proxies: Arc<[Proxy]> = deployment.proxies()?.into();
        if let Some(transcript) = transcript {
            transcript.record(role.name, &proxies, &deployment.urls());
        }
        let slot = lab.slot()?;
        slot.step_wall_forward(setup.clock_ahead)?;
        let urls = deployment.urls_through(&proxies);
        let link = Arc::new(match role.strategy.driver() {
            Some(driver) => {
                let program = Program::start(driver, &urls, setup.driver_lease, Some(&slot)).await?;
                let actor = history.actor(role.name);
                Link::to_driver(Translator::new(program, actor, setup.driver_lease, setup.is_successor), history)
            }
            None => Link::start(lab.program(), Some(&slot), setup, history, role.name)?,
        });
        let client = RemoteClient::connect(&link, role, urls, setup.limits).await?;
        Ok(Self { link, proxies, client, slot })
    }

    /// The proxy in front of the first server.
    pub(crate) fn proxy(&self) -> &Proxy {
        &self.proxies[0]
    }

    /// The proxies in front of all servers, in the order of the servers.
    pub(crate) fn proxies(&self) -> &[Proxy] {
        &self.proxies
    }

    /// The clocks of the process.
    pub(crate) const fn slot(&self) -> &Slot {
        &self.slot
    }

    /// Looks at each of its processes. None if one belongs to another user. One that has just ended is left out.
    pub(crate) fn snapshots(&self) -> Result<Option<Vec<Snapshot>>, Failure> {
        let mut snapshots = Vec::new();
        for pid in self.link.pids()? {
            match Snapshot::of(pid) {
                Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(None),
                running => snapshots.extend(running),
            }
        }
        Ok(Some(snapshots))
    }

    /// Another client in the same process, with its own connections through the same proxies.
    pub(crate) async fn client(&self, name: &str) -> Result<RemoteClient, Failure> {
        self.client.another(name).await
    }

    /// Stops every thread of the process (SIGSTOP).
    pub(crate) fn stop(&self) -> Result<(), Failure> {
        self.log_action("is paused (SIGSTOP)");
        self.link.stop()
    }

    /// Lets the stopped process continue (SIGCONT).
    pub(crate) fn cont(&self) -> Result<(), Failure> {
        self.log_action("continues (SIGCONT)");
        self.link.cont()
    }

    /// Kills the process (SIGKILL). Messages that have reached a proxy are still delivered.
    pub(crate) fn kill(&self) -> Result<(), Failure> {
        self.log_action("is killed (SIGKILL)");
        self.link.kill()?;
        self.link.history.ended(self.name());
        Ok(())
    }

    /// Whether a driver has ended by itself.
    pub(crate) fn has_ended(&self) -> Result<bool, Failure> {
        self.link.has_ended()
    }

    fn log_action(&self, what: &str) {
        log_action_on(self.name(), what);
    }

    /// Blocks the thread that runs the command. The process must have no other one (`Setup::on_one_thread`).
    pub(crate) fn block(&self, time: Duration) -> Result<PendingAnswer, Failure> {
        self.log_action(&format!("blocks its only thread for {time:?}"));
        self.link.begin(Command::Block { time })
    }
}
