//! The cases of the aimed sweep. They follow from the plots and not from a recording, so every run has the same ones.

use super::case::Disturbance::{
    Cancel, Cut, Error, Event, Late, Lost, Outage, Pause, Refused, ReplyLate, ReplyLost, Torn,
};
use super::case::{Case, Position};
use super::plot::{Plot, Step};
use crate::fault::{Kind, Refusal};

/// The main request of each plot: its client, its step, and its number from that step on.
const AIMS: &[(&str, &str, usize, usize)] = &[
    ("free", "a", 1, 1),
    ("queue", "a", 4, 1),
    ("extend", "a", 2, 1),
    ("cancel", "b", 2, 1),
    ("release-after", "a", 2, 1),
    ("expiry", "b", 6, 1),
    ("missing-vote", "a", 4, 1),
    ("fence", "a", 2, 1),
    ("late-fence", "a", 4, 1),
    ("all", "a", 1, 2),
    // The first request goes alone.
    ("batch", "a", 1, 2),
    ("at-most-once", "a", 1, 1),
    ("at-least-once", "b", 5, 1),
    ("shared", "a", 6, 1),
    ("shared-queue", "w", 4, 1),
    ("shared-extend", "b", 4, 1),
    ("shared-fence", "b", 4, 1),
    ("shared-late-fence", "a", 4, 1),
    ("permits", "b", 6, 1),
    ("permit-expiry", "b", 4, 1),
    ("force", "a", 2, 1),
    ("permit-force", "a", 2, 1),
    ("re-entry", "a", 4, 1),
    ("elect", "b", 2, 1),
    ("tasks", "a", 2, 1),
    ("crowd", "a", 2, 2),
];

/// One plot for each loop that retries. Only these get the disturbances that test its retry period.
const RETRYING: &[&str] = &["queue", "all", "at-most-once", "at-least-once", "elect", "tasks"];

/// Each kind of disturbance at the plot's aim.
pub(super) fn cases(plot: &'static Plot, protocol: Kind, events: &[&str]) -> Vec<Case> {
    let index = AIMS.iter().position(|aim| aim.0 == plot.name).expect("each plot has an aim");
    let (_, client, step, number) = AIMS[index];
    let last = plot.steps.len();

    let mut disturbances = vec![Lost, Cut, Cancel, ReplyLost, ReplyLate(step), Late((step + 1).min(last)), Late(last)];
    disturbances.dedup();
    if RETRYING.contains(&plot.name) {
        disturbances.extend([Torn, Pause, Outage]);
    }
    if plot.has_election() && Refusal::full(protocol).is_some() {
        disturbances.push(Error(Refusal::FULL.to_owned()));
    }
    // The plots take turns with the errors of the protocol.
    let error = Refusal::transient(protocol).iter().cycle().nth(index);
    disturbances.extend(error.map(|&(name, _)| Error(name.to_owned())));
    if matches!(protocol, Kind::Redis) {
        // One of the first writes of a script, and one of the last. A hand-over ends by removing its waiter.
        let has_waiter = plot.steps[..step - 1].iter().any(|earlier| matches!(earlier, Step::Wait(_)));
        let last_write = if has_waiter { "ZREM" } else { "PEXPIRE" };
        disturbances.extend(["SET", last_write].map(|command| Refused(command.to_owned())));
    }
    disturbances.extend(events.iter().map(|&event| Event(event.to_owned())));

    // In an unknown protocol a read counts too, and one may come before each write.
    let most_requests = if matches!(protocol, Kind::Turns) { 2 } else { 1 };
    let mut faults = Vec::new();
    for requests in 1..=most_requests {
        let aim = Position::from_step(client, step, number * requests);
        faults.extend(disturbances.iter().map(|disturbance| (aim.clone(), disturbance.clone())));
        if plot.steps[..step - 1].iter().any(|earlier| earlier.client() == Some(client)) {
            // A late copy of the acquisition must not undo what the aim has done.
            faults.push((Position::from_step(client, 1, requests), Late(step)));
        }
    }
    faults.into_iter().map(|fault| Case { plot, faults: vec![fault] }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sweep::plot::PLOTS;

    #[test]
    fn in_an_unknown_protocol_the_write_after_a_read_is_disturbed_too() {
        let plot = Plot::named("extend").unwrap();
        let late_write = Case { plot, faults: vec![(Position::from_step("a", 2, 2), Late(3))] };
        assert!(cases(plot, Kind::Turns, &[]).contains(&late_write));
        assert!(!cases(plot, Kind::Redis, &[]).contains(&late_write));
    }

    #[test]
    fn each_plot_meets_each_disturbance_in_a_case_that_can_be_repeated() {
        for plot in PLOTS {
            let cases = cases(plot, Kind::Redis, &["failover"]);
            for kind in "lost cut late: reply-lost reply-late: error: refused: cancel event:failover".split(' ') {
                assert!(cases.iter().any(|case| case.to_string().contains(&format!("/{kind}"))), "{plot:?}: {kind}");
            }
            for case in cases {
                assert_eq!(case.to_string().parse(), Ok(case));
            }
        }
    }
}
