//! Five candidates, each behind its own proxy, whose leader is killed, stopped or cut off again and again. Their
//! wall clocks are an hour apart.
//!
//! Two candidates must never lead together, and a new term must begin within the ttl plus 2 s.

use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use std::{env, fs, thread};

use lock_clock::{Clock, Clocks, Slot};
use lock_core::{ErrorKind, Lazy, Lease, Locks, Options};
use lock_stores::Failure;
use lock_testkit::fault::Proxy;
use lock_testkit::history::{Anomaly, Event, History, Hold, Op, Phase};
use lock_testkit::tier::quick_or_full;
use lock_testkit::{Process, TempFolder};
use serde::{Deserialize, Serialize};

use crate::neighbour;
use crate::pace::judged;
use crate::store::{Client, Servers};
use crate::worker::{Fleet, report};

pub(crate) const ROLE: &str = "--stand";

const CANDIDATES: usize = 5;
const KEY: &str = "leader";
const HOUR: Duration = Duration::from_secs(3_600);
const TTL: Duration = Duration::from_secs(2);
const REQUEST_LIMIT: Duration = Duration::from_millis(500);
const UNAVAILABLE_AFTER: Duration = Duration::from_secs(1);
/// The longest time without a leader that a fault may cause.
const TAKEOVER: Duration = TTL.saturating_add(Duration::from_secs(2));
/// After an outage, the proxies deliver all delayed requests of all candidates at once. With etcd that takes about
/// twenty times as long as one free lock, and it must fit into `TAKEOVER`.
const TOO_SLOW: Duration = Duration::from_millis(200);
/// Long enough for the leader to lose its lease, to pause, and to fail for `UNAVAILABLE_AFTER`.
const OUTAGE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Stop,
    CutOffLeader(Cut),
    CutOffAll(Cut),
}

#[derive(Clone, Copy, Debug)]
enum Cut {
    BlackHole,
    Refusal,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    client: Client,
    candidate: usize,
    /// What its wall clock shows at the start of the test.
    wall: Duration,
    /// Each leader resigns once this file exists.
    resign: PathBuf,
}

struct Election {
    fleet: Fleet<Event>,
    setups: Vec<Setup>,
    processes: Vec<Process>,
    proxies: Vec<Vec<Proxy>>,
    slots: Vec<Slot>,
}

/// `HASP_ROUNDS` sets how often each fault is played.
pub(crate) fn test(servers: &Servers) -> Result<(), Failure> {
    let rounds = env::var("HASP_ROUNDS").map_or_else(|_| Ok(quick_or_full(1, 2)), |rounds| rounds.parse())?;
    let folder = TempFolder::new("hasp-fleet-")?;
    let _neighbour = neighbour::compete_for(&servers.client(), &[KEY])?;
    let resign = folder.path().join("resign");
    let (clocks, fleet) = (Clocks::start()?, Fleet::new(ROLE)?);
    let mut election = Election { fleet, setups: vec![], processes: vec![], proxies: vec![], slots: vec![] };
    for candidate in 0..CANDIDATES {
        let proxies = servers.deployment.proxies()?;
        let client = Client { limit: REQUEST_LIMIT, ..servers.client_through(&proxies) };
        let slot = clocks.slot()?;
        slot.step_wall_back(HOUR * 2)?;
        slot.step_wall_forward(HOUR * u32::try_from(candidate)?)?;
        let setup = Setup { client, candidate, wall: slot.now(Clock::Wall)?, resign: resign.clone() };
        election.processes.push(election.fleet.start(&setup, Some(&slot))?);
        election.slots.push(slot);
        election.setups.push(setup);
        election.proxies.push(proxies);
    }

    let cuts = [Cut::BlackHole, Cut::Refusal];
    let faults = [[Fault::Kill, Fault::Stop], cuts.map(Fault::CutOffLeader), cuts.map(Fault::CutOffAll)].concat();
    let mut longest = vec![Duration::ZERO; faults.len()];
    for _ in 0..rounds {
        let mut order: Vec<_> = (0..faults.len()).collect();
        fastrand::shuffle(&mut order);
        for at in order {
            longest[at] = longest[at].max(judged(servers, TOO_SLOW, || election.play(faults[at]))?);
        }
    }

    // Only a candidate that still stands can lead and resign.
    fs::write(resign, "")?;
    election.fleet.wait_for("each candidate leads once more", |events| {
        (events.iter().filter(|event| event.op == Op::Release).count() == CANDIDATES).then_some(())
    })?;
    let events = election.fleet.end(election.processes);
    for anomaly in [Anomaly::InLeaseOverlap, Anomaly::TokenRegression] {
        assert_eq!(anomaly.find(&events), []);
    }
    let longest: Vec<_> = faults.iter().zip(longest).map(|(fault, time)| format!("{fault:?} {time:.2?}")).collect();
    println!("{}: the longest takeovers are {}", servers.client().strategy, longest.join(", "));
    Ok(())
}

impl Election {
    /// The time by the clock of the histories.
    fn now(&self) -> Result<u64, Failure> {
        Ok(self.slots[0].now(Clock::Boottime)?.as_nanos().try_into()?)
    }

    /// Returns how long it took until the next term began. After an outage of all, that counts from its end.
    fn play(&mut self, fault: Fault) -> Result<Duration, Failure> {
        // The worst moment is just after a renewal, when the whole ttl is left.
        let since = self.now()?;
        let term = self.fleet.wait_for("the leader renews its lease", |events| {
            let term = last_term(events)?;
            let mut renewals = events.iter().rev().take_while(|event| event.t_ns > since);
            renewals.any(|event| event.op == Op::Affirm && event.hold == term.hold).then(|| term.clone())
        })?;
        let leader: usize = term.actor.parse()?;
        let mut since = self.now()?;
        let mut token = term.token;
        match fault {
            Fault::Kill => {
                self.processes[leader].kill()?;
                self.processes[leader] = self.fleet.start(&self.setups[leader], Some(&self.slots[leader]))?;
            }
            Fault::Stop => self.processes[leader].stop()?,
            Fault::CutOffLeader(cut) => self.proxies[leader].iter().for_each(|proxy| cut.begin(proxy)),
            Fault::CutOffAll(cut) => {
                self.proxies.iter().flatten().for_each(|proxy| cut.begin(proxy));
                thread::sleep(OUTAGE);
                (since, token) = (self.now()?, last_term(self.fleet.reports()).and_then(|term| term.token));
                self.proxies.iter().flatten().try_for_each(|proxy| cut.end(proxy))?;
            }
        }
        let next = self.fleet.wait_for(&format!("another term begins after {fault:?}"), |events| {
            events.iter().find(|event| begins_term(event) && event.token > token).map(|event| event.t_ns)
        });
        match fault {
            Fault::Stop => self.processes[leader].cont()?,
            Fault::CutOffLeader(cut) => self.proxies[leader].iter().try_for_each(|proxy| cut.end(proxy))?,
            Fault::Kill | Fault::CutOffAll(_) => {}
        }
        if !matches!(fault, Fault::Kill) {
            self.fleet.wait_for(&format!("the former leader's body is dropped after {fault:?}"), |events| {
                events.iter().any(|event| event.op == Op::Stop && event.hold == term.hold).then_some(())
            })?;
        }
        let takeover = Duration::from_nanos(next?.saturating_sub(since));
        if takeover > TAKEOVER {
            return Err(format!("the next term began {takeover:?} after {fault:?}").into());
        }
        Ok(takeover)
    }
}

impl Cut {
    fn begin(self, proxy: &Proxy) {
        match self {
            Self::BlackHole => proxy.black_hole(),
            Self::Refusal => {
                proxy.refuse_connections();
                proxy.cut_connections();
            }
        }
    }

    fn end(self, proxy: &Proxy) -> std::io::Result<()> {
        match self {
            Self::BlackHole => proxy.heal(),
            Self::Refusal => proxy.accept_connections()?,
        }
        Ok(())
    }
}

/// The program of a candidate. If `elect` ends before the leader resigns, the test fails.
pub(crate) async fn stand(Setup { client, candidate, wall, resign }: Setup) -> Result<(), Failure> {
    assert!(UNIX_EPOCH.elapsed()?.abs_diff(wall) < HOUR / 2, "the candidate does not read the clock of its slot");
    let history = History::new();
    history.on_event(report);
    let actor = history.actor(candidate.to_string());
    // A candidate may start during an outage.
    let backend = Lazy::new(move || {
        let client = client.clone();
        async move { client.backend().await }
    });
    let options = Options::new().with_lease(Lease::renewed(TTL)).with_unavailable_after(UNAVAILABLE_AFTER);
    let locks = Locks::with_options(backend, options);
    let leadership = locks.lock(KEY)?;
    let terms = leadership.elect(async |guard| {
        let mut deadline = guard.deadline();
        let term = Term(actor.acquiring(KEY).granted(guard.fencing_token(), deadline));
        while !resign.exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
            if guard.deadline() != deadline {
                deadline = guard.deadline();
                term.0.affirmed(deadline);
            }
        }
        term.0.releasing();
    });
    terms.await?;
    match locks.shutdown().await {
        // With this request timeout it gives up after a second, which a busy machine can take. The lease then expires.
        Err(error) if error.kind() == ErrorKind::Unavailable => Ok(()),
        ended => Ok(ended?),
    }
}

/// Reports the end of a body.
struct Term(Hold);

impl Drop for Term {
    fn drop(&mut self) {
        self.0.stopped();
    }
}

/// A busy candidate may report its term after the next one.
fn last_term(events: &[Event]) -> Option<&Event> {
    events.iter().filter(|event| begins_term(event)).max_by_key(|event| event.t_ns)
}

fn begins_term(event: &Event) -> bool {
    (event.op, event.phase) == (Op::Acquire, Phase::Ok)
}
