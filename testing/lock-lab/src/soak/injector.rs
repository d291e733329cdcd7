//! Injects the faults of a schedule. Each starts when a contender reaches a certain step.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::select_all;
use lock_testkit::fault::{Armed, Direction, Proxy, Request};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::schedule::{Fault, PlannedFault, StepOfTurn, majority_from, name};
use super::servers::Servers;
use crate::contender::Contender;
use crate::failure::Failure;
use crate::lab::Lab;
use crate::mutex::lock;

/// Injects faults into contenders, their network and their servers, and logs them.
pub(super) struct FaultInjector {
    pub(super) lab: Arc<Lab>,
    pub(super) servers: Arc<Servers>,
    pub(super) contenders: Vec<PausableContender>,
    pub(super) ttl: Duration,
    faults: Vec<PlannedFault>,
    running: Mutex<JoinSet<Result<(), Failure>>>,
    /// Set when the contenders have finished. Then the faults that still wait for a request end.
    over: watch::Sender<bool>,
    now: Box<dyn Fn() -> u64 + Send + Sync>,
    log: Mutex<Vec<LogEntry>>,
}

/// Something that happened in a round, with its time on the lab clock.
#[derive(Clone, Debug)]
pub(super) struct LogEntry {
    pub(super) t_ns: u64,
    pub(super) text: String,
    /// The fault, if this entry is the start of one.
    pub(super) fault: Option<PlannedFault>,
}

/// A contender that several faults can pause at the same time.
pub(super) struct PausableContender {
    pub(super) contender: Contender,
    state: tokio::sync::Mutex<PauseState>,
}

#[derive(Default)]
struct PauseState {
    /// How many faults pause the process now.
    pauses: usize,
    is_dead: bool,
}

impl PausableContender {
    pub(super) fn new(contender: Contender) -> Self {
        Self { contender, state: tokio::sync::Mutex::default() }
    }

    /// Whether a fault has killed it.
    pub(super) async fn is_dead(&self) -> bool {
        self.state.lock().await.is_dead
    }

    async fn pause(&self) -> Result<(), Failure> {
        let mut state = self.state.lock().await;
        state.pauses += 1;
        if state.pauses == 1 && !state.is_dead { self.contender.stop() } else { Ok(()) }
    }

    async fn resume(&self) -> Result<(), Failure> {
        let mut state = self.state.lock().await;
        state.pauses -= 1;
        if state.pauses == 0 && !state.is_dead { self.contender.cont() } else { Ok(()) }
    }

    async fn kill(&self) -> Result<(), Failure> {
        let mut state = self.state.lock().await;
        if state.is_dead {
            return Ok(());
        }
        state.is_dead = true;
        self.contender.kill()
    }
}

/// When it is dropped, the faults that still wait for a request end. If a round is cancelled, their tasks would
/// otherwise keep the contenders alive.
pub(super) struct EndFaultsOnDrop(pub(super) Arc<FaultInjector>);

impl Drop for EndFaultsOnDrop {
    fn drop(&mut self) {
        self.0.over.send_replace(true);
    }
}

/// Reports that a fault has taken effect. The contender whose step has triggered the fault waits for this.
struct Started(Option<oneshot::Sender<()>>);

impl Started {
    fn report(&mut self) {
        // If the contender has been cancelled in the meantime, nothing receives this.
        let _ = self.0.take().map(|waiting| waiting.send(()));
    }
}

impl FaultInjector {
    pub(super) fn new(
        lab: &Arc<Lab>,
        servers: &Arc<Servers>,
        contenders: Vec<PausableContender>,
        ttl: Duration,
        faults: Vec<PlannedFault>,
    ) -> Self {
        Self {
            lab: Arc::clone(lab),
            servers: Arc::clone(servers),
            contenders,
            ttl,
            faults,
            running: Mutex::default(),
            over: watch::Sender::new(false),
            now: Box::new(lab.now()),
            log: Mutex::default(),
        }
    }

    /// Injects the faults that are planned for this step of a contender. Returns when they have taken effect.
    pub(super) async fn reach(self: &Arc<Self>, step: StepOfTurn) {
        for planned in self.faults.iter().filter(|planned| planned.at == step) {
            let duration = planned.duration.of(self.ttl);
            self.record(format!("{step}: {}", planned.fault.describe(duration)), Some(planned.clone()));
            let (started, has_started) = oneshot::channel();
            let (injector, fault) = (Arc::clone(self), planned.fault);
            lock(&self.running).spawn(async move { injector.inject(fault, duration, Started(Some(started))).await });
            // A fault that fails, or ends at once, drops the sender without a report. Its task returns the result.
            let _ = has_started.await;
        }
    }

    /// Waits until every fault has ended. The contenders must have finished.
    pub(super) async fn finish(&self) -> Result<(), Failure> {
        self.over.send_replace(true);
        let mut running = std::mem::take(&mut *lock(&self.running));
        while let Some(fault) = running.join_next().await {
            fault??;
        }
        Ok(())
    }

    pub(super) fn log(&self, text: String) {
        self.record(text, None);
    }

    pub(super) fn entries(&self) -> Vec<LogEntry> {
        lock(&self.log).clone()
    }

    fn record(&self, text: String, fault: Option<PlannedFault>) {
        let t_ns = (self.now)();
        lock(&self.log).push(LogEntry { t_ns, text, fault });
    }

    async fn inject(&self, fault: Fault, duration: Duration, mut started: Started) -> Result<(), Failure> {
        match fault {
            Fault::Stop { contender } => {
                self.contenders[contender].pause().await?;
                started.report();
                tokio::time::sleep(duration).await;
                self.contenders[contender].resume().await
            }
            Fault::Kill { contender } => self.contenders[contender].kill().await,
            Fault::PassTime => self.pass_time(duration).await,
            Fault::JumpWall { contender, seconds } => {
                let clocks = self.contenders[contender].contender.slot();
                let by = Duration::from_secs(seconds.unsigned_abs().into());
                let jump = |forward| if forward { clocks.step_wall_forward(by) } else { clocks.step_wall_back(by) };
                jump(seconds > 0)?;
                started.report();
                tokio::time::sleep(duration).await;
                Ok(jump(seconds < 0)?)
            }
            Fault::Delay { .. } | Fault::BlackHole { .. } | Fault::Partition { .. } | Fault::Cut { .. } => {
                self.disturb_network(fault, duration, started).await
            }
            Fault::KillWhile { contender, command, .. }
            | Fault::HoldRequest { contender, command }
            | Fault::HoldReply { contender, command }
            | Fault::LoseReply { contender, command }
            | Fault::CutAt { contender, command } => {
                let armed = self.arm(contender, command, fault);
                started.report();
                if self.wait_for(&armed, contender, command).await {
                    self.complete_request_fault(fault, contender, command, duration).await?;
                }
                Ok(())
            }
            Fault::StopServer { server }
            | Fault::RestartServer { server }
            | Fault::KillClients { server }
            | Fault::FlushScripts { server } => {
                // A server has one fault at a time, so this one may have to wait. The contender does not wait for it.
                started.report();
                match fault {
                    Fault::StopServer { .. } => self.servers.stop(server, duration).await,
                    Fault::RestartServer { .. } => self.servers.restart(server, duration).await,
                    Fault::KillClients { .. } => self.servers.close_connections(server).await,
                    _ => self.servers.command(server, &["SCRIPT", "FLUSH"]).await,
                }
            }
        }
    }

    /// Advances every clock while all contenders are paused.
    async fn pass_time(&self, duration: Duration) -> Result<(), Failure> {
        for contender in &self.contenders {
            contender.pause().await?;
        }
        self.lab.clocks().step(duration)?;
        for contender in &self.contenders {
            contender.resume().await?;
        }
        Ok(())
    }

    /// Injects a fault that affects whole connections.
    async fn disturb_network(&self, fault: Fault, duration: Duration, mut started: Started) -> Result<(), Failure> {
        match fault {
            Fault::Delay { contender, replies } => {
                let direction = if replies { Direction::ToClient } else { Direction::ToServer };
                let set = |delay| self.proxies(contender).iter().for_each(|proxy| proxy.set_delay(direction, delay));
                set(duration);
                started.report();
                tokio::time::sleep(duration * 4).await;
                set(Duration::ZERO);
                Ok(())
            }
            Fault::BlackHole { contender, server } => {
                let proxy = &self.proxies(contender)[server];
                proxy.black_hole();
                started.report();
                tokio::time::sleep(duration).await;
                proxy.heal();
                Ok(())
            }
            Fault::Partition { contender, server } => {
                let majority: Vec<_> = majority_from(server).collect();
                let cut: Vec<_> = (0..self.contenders.len())
                    .flat_map(|other| self.proxies(other).iter().enumerate().map(move |(at, proxy)| (other, at, proxy)))
                    .filter(|(other, at, _)| majority.contains(at) == (*other == contender))
                    .map(|(.., proxy)| proxy)
                    .collect();
                cut.iter().for_each(|proxy| proxy.black_hole());
                started.report();
                tokio::time::sleep(duration).await;
                cut.iter().for_each(|proxy| proxy.heal());
                Ok(())
            }
            Fault::Cut { contender, server } => {
                let proxy = &self.proxies(contender)[server];
                proxy.refuse_connections();
                proxy.cut_connections();
                started.report();
                tokio::time::sleep(duration).await;
                Ok(proxy.accept_connections()?)
            }
            _ => unreachable!("the caller passes only faults of connections"),
        }
    }

    fn proxies(&self, contender: usize) -> &[Proxy] {
        self.contenders[contender].contender.proxies()
    }

    /// Prepares a fault for the contender's next request with this command, at the proxies of all servers.
    fn arm(&self, contender: usize, command: &str, fault: Fault) -> Vec<Armed> {
        let arm = |proxy: &Proxy| {
            let when = proxy.when(Request::command(command));
            match fault {
                Fault::HoldReply { .. } => when.hold_reply(),
                Fault::LoseReply { .. } => when.lose_reply(),
                Fault::CutAt { .. } => when.cut(),
                _ => when.hold_request(),
            }
        };
        self.proxies(contender).iter().map(arm).collect()
    }

    /// Waits until the request has arrived at a proxy. Returns false if the contenders finish before that.
    async fn wait_for(&self, armed: &[Armed], contender: usize, command: &str) -> bool {
        let mut over = self.over.subscribe();
        let seen = select_all(armed.iter().map(|armed| armed.seen().boxed()));
        tokio::select! {
            biased;
            _ = seen => {
                self.log(format!("{}'s {command} arrives at the proxy", name(contender)));
                true
            }
            _ = over.wait_for(|over| *over) => false,
        }
    }

    /// Completes a fault whose request has arrived at a proxy. The proxy holds the request or its reply until the
    /// caller drops the armed fault.
    async fn complete_request_fault(
        &self,
        fault: Fault,
        contender: usize,
        command: &str,
        duration: Duration,
    ) -> Result<(), Failure> {
        match fault {
            Fault::KillWhile { arrives, .. } => {
                self.contenders[contender].kill().await?;
                self.log(format!("{} is dead", name(contender)));
                if arrives {
                    tokio::time::sleep(duration).await;
                } else {
                    self.proxies(contender).iter().for_each(Proxy::cut_connections);
                }
            }
            Fault::HoldRequest { .. } | Fault::HoldReply { .. } => {
                tokio::time::sleep(duration).await;
                let what = if let Fault::HoldReply { .. } = fault { "the reply to " } else { "" };
                self.log(format!("{what}{}'s {command} is delivered", name(contender)));
            }
            _ => {}
        }
        Ok(())
    }
}
