//! Five machines with wrong clocks run the same schedule, and are killed at random and at the worst moments.

mod machine;

use std::path::PathBuf;
use std::time::Duration;

use lock_clock::{Clock, Clocks, Slot};
use lock_stores::Failure;
use lock_testkit::{Process, TempFolder};
use serde::{Deserialize, Serialize};

pub(crate) use self::machine::work;
use self::machine::{Mishap, Step};
use crate::neighbour;
use crate::store::{Client, Servers};
use crate::worker::Fleet;

pub(crate) const ROLE: &str = "--cron";

const KEY: &str = "job";
const RUNS: u32 = 200;
const INTERVAL: Duration = Duration::from_millis(50);
/// How many milliseconds each wall clock is behind the first. Two machines race, and the last is 60 runs late. All are
/// about an hour ahead of the store.
const SKEWS: [u64; 5] = [0, 1, 330, 1_210, 3_000];
/// The mean number of reports between two random kills.
const KILL_EVERY: usize = 150;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Method {
    AtMostOnce,
    AtLeastOnce,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    client: Client,
    method: Method,
    machine: usize,
    /// The time of the first run, since 1970.
    epoch: Duration,
    /// A machine that restarts begins with the run in which it was killed.
    next: u32,
    /// For the marks of the mishaps that have happened.
    folder: PathBuf,
}

#[derive(Debug, Serialize, Deserialize)]
struct Report {
    machine: usize,
    run: u32,
    step: Step,
}

pub(crate) fn test(servers: &Servers, method: Method) -> Result<(), Failure> {
    let _neighbour = neighbour::compete_for(&servers.client(), &[KEY])?;
    let (reports, kills) = play(servers, method)?;
    let count = |wanted: Step| reports.iter().filter(|report| report.step == wanted).count();
    let (mut happened, mut repeated, mut done_twice) = (0, 0, 0);
    for run in 0..RUNS {
        let of_run: Vec<_> = reports.iter().filter(|report| report.run == run).collect();
        let count = |step| of_run.iter().filter(|report| report.step == step).count();
        let first = |step| of_run.iter().position(|report| report.step == step).unwrap_or(usize::MAX);
        match method {
            Method::AtMostOnce => assert!(count(Step::Began) <= 1, "a run is repeated: {of_run:?}"),
            Method::AtLeastOnce => assert!(first(Step::Worked) < first(Step::Skipped), "a run is missed: {of_run:?}"),
        }
        happened += u32::from(count(Step::Began) > 0);
        repeated += u32::from(count(Step::Began) > 1);
        done_twice += u32::from(count(Step::Done) > 1);
    }
    let (skips, errors) = (count(Step::Skipped), count(Step::Error));
    let mishaps = Mishap::ALL.map(|mishap| count(Step::Mishap(mishap)));
    println!(
        "{}, {method:?}: {happened} of {RUNS} runs, {repeated} repeated, {done_twice} done twice, {skips} skips, \
         {errors} errors, {kills} kills, mishaps {mishaps:?}",
        servers.client().strategy,
    );
    // A call also succeeds if its record cannot be written, but that takes a stall of a whole lease.
    assert!(done_twice <= RUNS / 20, "the record does not keep other machines from repeating a run");
    assert!(happened > RUNS * 3 / 4 && skips > 2 * RUNS as usize, "too little has happened to show anything");
    assert!(!mishaps.contains(&0), "one of {:?} has never happened", Mishap::ALL);
    Ok(())
}

/// Returns when each machine has passed each run, with all reports and the number of kills.
fn play(servers: &Servers, method: Method) -> Result<(Vec<Report>, usize), Failure> {
    let folder = TempFolder::new("hasp-fleet-")?;
    let clocks = Clocks::start_in(folder.path())?;
    let slots = SKEWS.iter().map(|_| clocks.slot()).collect::<Result<Vec<_>, _>>()?;
    slots.iter().zip(SKEWS).try_for_each(|(slot, skew)| slot.step_wall_back(Duration::from_millis(skew)))?;
    let epoch = slots[0].now(Clock::Wall)? + Duration::from_secs(1);
    let start = |fleet: &mut Fleet<Report>, machine: usize| {
        let (client, next) = (servers.client(), next_run(fleet.reports(), machine));
        let setup = Setup { client, method, machine, epoch, next, folder: folder.path().to_owned() };
        boot(fleet, &setup, &slots[machine])
    };
    let mut fleet = Fleet::new(ROLE)?;
    let mut machines = (0..SKEWS.len()).map(|machine| start(&mut fleet, machine)).collect::<Result<Vec<_>, _>>()?;

    let (mut kills, mut next_kill) = (0, KILL_EVERY);
    loop {
        let seen = fleet.reports().len();
        let mut busy: Vec<_> = (0..SKEWS.len()).collect();
        busy.retain(|machine| next_run(fleet.reports(), *machine) < RUNS);
        let Some(&victim) = fastrand::choice(&busy) else { return Ok((fleet.end(machines), kills)) };
        if seen >= next_kill {
            machines[victim].kill()?;
            next_kill = seen + fastrand::usize(1..2 * KILL_EVERY);
        }
        let is_dead = |machines: &[Process], machine: usize| !machines[machine].is_running().expect("it is a child");
        fleet.wait_for("a machine reports or dies", |reports| {
            (reports.len() > seen || busy.iter().any(|machine| is_dead(&machines, *machine))).then_some(())
        })?;
        for machine in busy {
            if is_dead(&machines, machine) {
                machines[machine] = start(&mut fleet, machine)?;
                kills += 1;
            }
        }
    }
}

/// Starts a machine, and proves that it reads the wall clock of its slot.
fn boot(fleet: &mut Fleet<Report>, setup: &Setup, slot: &Slot) -> Result<Process, Failure> {
    let (seen, before) = (fleet.reports().len(), slot.now(Clock::Wall)?);
    let process = fleet.start(setup, Some(slot))?;
    let read = fleet.wait_for("the machine boots", |reports| {
        reports[seen..].iter().find_map(|report| if let Step::Booted(at) = report.step { Some(at) } else { None })
    })?;
    assert!((before..=slot.now(Clock::Wall)?).contains(&read), "the machine does not read the clock of its slot");
    Ok(process)
}

fn next_run(reports: &[Report], machine: usize) -> u32 {
    let passed = |report: &&Report| report.machine == machine && report.step == Step::Passed;
    reports.iter().rfind(passed).map_or(0, |report| report.run + 1)
}
