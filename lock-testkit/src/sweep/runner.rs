use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{fs, io, thread};

use futures_util::future::{join_all, select_all, try_join_all};
use lock_core::{Locks, Moment, Options};
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::case::{Case, Disturbance};
use super::network::{Fault, reserve_ports, route};
use super::plot::{Plot, Step};
use super::run::{Outcome, Run};
use super::target::Target;
use crate::fault::{Proxy, Scripts};
use crate::system;

/// Shared by all sweeps, because a client sends only the digest of a script that an earlier sweep has loaded.
static SCRIPTS: LazyLock<Scripts> = LazyLock::new(Scripts::default);

/// Plays cases on one target. They share its servers, and the rival's connections.
pub(super) struct Runner {
    pub(super) target: Arc<dyn Target>,
    pub(super) scripts: Scripts,
    rival: Locks,
    proxies: Vec<Proxy>,
    /// Locked by the run that starts next, or by one that cannot connect.
    turn: Mutex<()>,
}

impl Runner {
    pub(super) async fn start(target: Arc<dyn Target>) -> io::Result<Arc<Self>> {
        // The proxies need more files than the usual limit of 1,024 allows.
        system::raise_file_limit()?;
        let scripts = SCRIPTS.clone();
        let mut proxies = Vec::new();
        for server in target.servers() {
            let proxy = Proxy::start_with(server, target.protocol().kind())?;
            let scripts = scripts.clone();
            proxy.on_message(move |message| scripts.learn(message));
            proxies.push(proxy);
        }
        let rival = target.connect(proxies.iter().map(Proxy::addr).collect(), Duration::from_secs(5)).await;
        let rival = rival.map_err(io::Error::other)?;
        reserve_ports(&proxies, &rival);
        let rival = Locks::with_options(rival, Options::new().with_label("rival"));
        Ok(Arc::new(Self { target, scripts, rival, proxies, turn: Mutex::new(()) }))
    }

    pub(super) fn backend_name(&self) -> &str {
        self.rival.backend().name()
    }

    /// What the plot needs and the backend lacks, if anything.
    pub(super) fn lacks_for(&self, plot: &Plot) -> Option<String> {
        let backend = self.rival.backend();
        if plot.has_record() && !backend.guarantees().outlives_client {
            return Some("a store that keeps a lock without its client".to_owned());
        }
        if matches!(plot.steps[0], Step::Enter(_)) && !backend.guarantees().reentrant {
            return Some("a re-entrant backend".to_owned());
        }
        (!backend.supports(plot.mode)).then(|| format!("a backend that supports the mode `{}`", plot.mode))
    }

    /// Plays a case without a planned event.
    pub(super) async fn play(self: Arc<Self>, case: Case) -> io::Result<Outcome> {
        let run = self.connect(case).await?;
        Arc::clone(&run).play().await;
        run.finish().await
    }

    /// Plays cases that have the same planned event. An event affects every run on the servers, so no others may run.
    pub(super) async fn play_with(self: &Arc<Self>, event: &str, cases: &[Case]) -> io::Result<Vec<Outcome>> {
        let runs = try_join_all(cases.iter().map(|case| self.connect(case.clone()))).await?;
        // A client may treat a new connection differently from one that has been in use.
        sleep(Duration::from_secs(1)).await;
        let mut plays = join_all(runs.iter().map(|run| tokio::spawn(Arc::clone(run).play())));
        let mut ahead: Vec<_> = runs.iter().collect();
        let played = loop {
            if ahead.is_empty() {
                break plays.await;
            }
            tokio::select! {
                played = &mut plays => break played,
                _ = select_all(ahead.iter().map(|run| Box::pin(arrival(run)))) => {}
            }
            // One event serves all runs that reach their positions soon after the first one.
            drop(timeout(Duration::from_millis(400), join_all(ahead.iter().map(|run| arrival(run)))).await);
            let arrived = ahead.extract_if(.., |run| events(run).any(|fault| fault.armed.times_seen() > 0));
            let arrived: Vec<_> = arrived.cloned().collect();
            let runner = Arc::clone(self);
            let event = event.to_owned();
            let runs = runs.clone();
            spawn_blocking(move || runner.cause(&event, &runs, &arrived)).await??;
        };
        played.into_iter().collect::<Result<(), _>>()?;
        try_join_all(runs.into_iter().map(Run::finish)).await
    }

    fn cause(&self, event: &str, runs: &[Arc<Run>], arrived: &[Arc<Run>]) -> io::Result<()> {
        runs.iter().for_each(|run| run.timeline.note("", format_args!("EVENT: {event}")));
        let mut resume = || {
            let servers = self.target.servers();
            route(&self.proxies, &servers);
            runs.iter().for_each(|run| run.network.route(&servers));
            arrived.iter().flat_map(|run| events(run)).for_each(|fault| fault.armed.release());
        };
        self.target.cause(event, &mut resume)?;
        resume();
        Ok(())
    }

    async fn connect(&self, case: Case) -> io::Result<Arc<Run>> {
        let turn = self.turn.lock().await;
        idle_core().await?;
        drop(turn);
        Run::new(case, Arc::clone(&self.target), self.rival.clone(), &self.scripts, &self.turn).await.map(Arc::new)
    }
}

/// Pauses up to 25 times, until the machine and this runtime have time for another run. Otherwise the requests would
/// time out, and their retries would keep the runtime overloaded.
async fn idle_core() -> io::Result<()> {
    const PAUSE: Duration = Duration::from_millis(20);

    let cores = thread::available_parallelism()?.get();
    for _ in 0..25 {
        let late_at = Moment::now().saturating_add(PAUSE * 2);
        sleep(PAUSE).await;
        // A runtime has only one thread for each core, however many of its tasks wait for one.
        if Moment::now() > late_at {
            continue;
        }
        // The fourth field counts the threads that can run, including this one (proc(5)).
        let running =
            fs::read_to_string("/proc/loadavg")?.split([' ', '/']).nth(3).and_then(|count| count.parse().ok());
        if running.is_none_or(|running: usize| running <= cores + 1) {
            break;
        }
    }
    Ok(())
}

fn events(run: &Run) -> impl Iterator<Item = &Fault> {
    run.network.faults.iter().filter(|fault| matches!(fault.disturbance, Disturbance::Event(_)))
}

/// Waits until the run has reached the position of its event.
async fn arrival(run: &Run) {
    select_all(events(run).map(|fault| Box::pin(fault.armed.seen()))).await;
}
