//! The checks of Kubernetes.

use std::time::{Duration, SystemTime};

use lock_kubernetes::{Diagnosis, Kubernetes};

use super::finding::{Finding, Strategy};

/// The strategies that can use a cluster.
pub(super) const STRATEGIES: &[Strategy] = &[Strategy {
    name: "kubernetes",
    special: "fencing tokens grow, unless the cluster's etcd is restored from a backup",
}];

/// The server reports whole seconds.
const ROUNDING: Duration = Duration::from_secs(2);

/// The verbs that locks can do without, each with the effect of its absence.
const OPTIONAL: &[(&str, &str)] = &[
    ("delete", "the Lease of each name stays for ever"),
    ("list", "the Leases of crashed holders and of runs stay for ever, and `hasp status --all` fails"),
    ("watch", "waiters poll, so a hand-over takes up to a second"),
];

pub(super) async fn check(backend: Option<&Kubernetes>, clock_margin: Duration) -> Vec<Finding> {
    let Some(backend) = backend else { return Vec::new() };
    let diagnosis = match backend.diagnose().await {
        Ok(diagnosis) => diagnosis,
        Err(error) => return ["version", "rights", "clock"].map(|check| Finding::unchecked(check, &error)).into(),
    };
    let version = Finding::ok("version", &diagnosis.version, format!("the locks are Leases at {}", diagnosis.server));
    let mut findings = vec![version.unless("somebody changes or deletes its Lease")];
    findings.extend(permissions(&diagnosis));
    findings.push(clock(diagnosis.time, clock_margin).unless("an API server's clock is wrong by more than the margin"));
    findings
}

fn permissions(Diagnosis { missing_verbs, role, .. }: &Diagnosis) -> Vec<Finding> {
    let missing = |verb: &&str| {
        let found = format!("no `{verb}` on all Leases");
        match OPTIONAL.iter().find(|(optional, _)| optional == verb) {
            Some((_, meaning)) => Finding::note("rights", found, *meaning),
            None => Finding::danger("rights", found, "this user cannot lock, except names that a Role lists"),
        }
    };
    let mut others = missing_verbs.iter().map(missing);
    let first = match others.next() {
        Some(first) => first.fix(format!("bind this Role to the user: {role}")),
        None => Finding::ok("rights", "all", "this user has every permission that locks use"),
    };
    [first].into_iter().chain(others).collect()
}

/// This machine's clock decides nothing, but a difference suggests that the server's is not synchronised.
fn clock(time: Option<SystemTime>, margin: Duration) -> Finding {
    let Some(time) = time else {
        let meaning = "a crashed holder's lock looks held for ever, except to a client that waits for a whole lease";
        return Finding::danger("clock", "not told", meaning)
            .fix("let the proxy in front of the server pass on the Date header");
    };
    let difference = SystemTime::now().duration_since(time).unwrap_or_else(|ahead| ahead.duration());
    let margin_text = humantime::format_duration(margin);
    if difference <= margin.saturating_add(ROUNDING) {
        let meaning = format!("a new client takes over from a crashed holder {margin_text} after the end of its lease");
        return Finding::ok("clock", "about the same as here, on the server that answered", meaning);
    }
    let meaning = format!("a lease ends early if an API server's clock is set forward by more than {margin_text}");
    Finding::note("clock", format!("differs by {}s from ours", difference.as_secs()), meaning)
        .fix("synchronise the clocks, or raise ?clock-margin=DURATION")
}
