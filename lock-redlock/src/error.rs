use std::time::Duration;

use lock_core::{Advice, Effect, Error, ErrorKind, Remedy};

use crate::ask::Tally;
use crate::node::Node;
use crate::round::majority;

const CHECK_NODES: &str = "check that the nodes are up and reachable";

/// Makes one error of the failures of several nodes.
///
/// Nodes that refuse the request (credentials, permissions, memory) decide the kind of the error only if so many of
/// them refuse that no majority is possible. Otherwise they count as unavailable. The error is temporary unless the
/// permanent refusals alone prevent a majority.
pub(crate) fn explain<T>(
    tally: &Tally<T>,
    nodes: &[Node],
    node_timeout: Duration,
    backend: &str,
    operation: &'static str,
) -> Error {
    let Tally { yes, no, failures, silent, .. } = tally;
    let count = nodes.len();
    let needed = majority(nodes.len());
    let answered = yes.len() + no;
    let unanswered = count.saturating_sub(answered + failures.len());
    let refusing: Vec<_> =
        failures.iter().map(|(_, error)| error).filter(|error| error.kind() != ErrorKind::Unavailable).collect();
    let may_fail = count - needed;
    let is_temporary = refusing.iter().filter(|error| !error.is_temporary()).count() <= may_fail;
    let deciding = refusing.iter().copied().find(|error| error.is_temporary() == is_temporary);
    let deciding = deciding.filter(|_| refusing.len() > may_fail);
    let kind = deciding.map_or(ErrorKind::Unavailable, Error::kind);
    let may_have_effect =
        unanswered > 0 || !yes.is_empty() || failures.iter().any(|(_, error)| error.effect() == Effect::Unknown);
    let effect = if may_have_effect { Effect::Unknown } else { Effect::None };

    let failed = failures.iter().map(|(node, error)| problem_at(&nodes[*node].name, error));
    let silent = silent.iter().map(|&node| format!("{} did not answer within {node_timeout:?}", nodes[node].name));
    let problems: Vec<_> = failed.chain(silent).collect();
    let problem = format!("{answered} of {count} nodes answered and {needed} are needed: {}", problems.join(", "));
    let error = Error::new(kind, effect, backend, operation, problem);
    let has_lost_connection =
        |(_, error): &(_, Error)| error.advice().and_then(Advice::remedy) == Some(Remedy::Network);
    let advice = match deciding {
        Some(refusal) => refusal.advice().cloned(),
        None if failures.iter().any(has_lost_connection) => Some(Advice::about(Remedy::Network, CHECK_NODES)),
        None => Some(CHECK_NODES.into()),
    };
    let error = if let Some(advice) = advice { error.with_advice(advice) } else { error };
    let error = if is_temporary { error.temporary() } else { error };
    match deciding.or_else(|| refusing.first().copied()).or_else(|| failures.first().map(|(_, error)| error)) {
        Some(cause) => error.with_source(cause.clone()),
        None => error,
    }
}

/// The error of a round whose majority came after the end of the validity.
pub(crate) fn too_late(ttl: Duration, backend: &str, operation: &'static str) -> Error {
    let problem = format!("a majority answered after the lease of {ttl:?} had ended");
    Error::new(ErrorKind::Unavailable, Effect::Unknown, backend, operation, problem)
        .with_advice(Advice::about(Remedy::Ttl, "use a longer {ttl}, or nodes with a lower latency"))
}

/// What went wrong, including the node's name.
fn problem_at(name: &str, error: &Error) -> String {
    let problem = error.problem();
    if problem.contains(name) { problem.to_owned() } else { format!("{name}: {problem}") }
}

#[cfg(test)]
mod tests {
    use lock_redis::ConnectionOptions;

    use super::*;
    use crate::round::Verdict;

    fn failure(kind: ErrorKind, effect: Effect) -> Error {
        Error::new(kind, effect, "redis", "acquire", "it said no").with_advice("ask nicely")
    }

    fn nodes(count: u16) -> Vec<Node> {
        let url = |at| format!("redis://:hunter2@10.0.0.{at}");
        (0..count).map(|at| Node::at(&url(at), ConnectionOptions::new()).unwrap()).collect()
    }

    #[test]
    fn the_failures_that_prevent_a_majority_decide_kind_and_effect() {
        use Effect::{None, Unknown};
        use ErrorKind::{Rejected, Unavailable};

        let table = [
            // (yes, no, failures of five nodes) => kind, effect
            (0, 0, vec![(Unavailable, None); 5], Unavailable, None),
            (0, 2, vec![(Unavailable, None); 3], Unavailable, None),
            (0, 0, vec![(Unavailable, None); 3], Unavailable, Unknown),
            (1, 1, vec![(Unavailable, None); 3], Unavailable, Unknown),
            (0, 2, vec![(Unavailable, None), (Unavailable, None), (Unavailable, Unknown)], Unavailable, Unknown),
            (0, 2, vec![(Rejected, None); 3], Rejected, None),
            (0, 2, vec![(Rejected, None), (Rejected, None), (Unavailable, None)], Unavailable, None),
        ];
        for (yes, no, failures, kind, effect) in table {
            let failures: Vec<_> =
                failures.into_iter().map(|(kind, effect)| failure(kind, effect)).enumerate().collect();
            let tally = Tally { verdict: Verdict::Failed, yes: vec![(); yes], no, failures, silent: Vec::new() };
            let error = explain(&tally, &nodes(5), Duration::from_millis(50), "redlock", "acquire");
            assert_eq!((error.kind(), error.effect()), (kind, effect), "{tally:?}");
            assert!(error.to_string().contains("of 5 nodes answered and 3 are needed"), "{error}");
        }
    }

    #[test]
    fn a_refusal_is_temporary_if_a_majority_can_return_by_itself() {
        for lasting in 0..=5 {
            let refusal = |node| {
                let error = failure(ErrorKind::Rejected, Effect::None);
                (node, if node < lasting { error } else { error.temporary() })
            };
            let failures = (0..5).map(refusal).collect();
            let tally = Tally { verdict: Verdict::Failed, yes: vec![(); 0], no: 0, failures, silent: Vec::new() };
            let error = explain(&tally, &nodes(5), Duration::from_millis(50), "redlock", "acquire");
            assert_eq!((error.kind(), error.is_temporary()), (ErrorKind::Rejected, lasting < 3), "{lasting}");
        }
    }

    #[test]
    fn the_text_names_each_failed_node_and_gives_advice_once() {
        use Effect::None;
        use ErrorKind::{Rejected, Unavailable};

        let message = |failures: Vec<(usize, Error)>, silent: Vec<usize>| {
            let tally = Tally { verdict: Verdict::Failed, yes: vec![(); 0], no: 1, failures, silent };
            explain(&tally, &nodes(3), Duration::from_millis(50), "redlock", "acquire").to_string()
        };
        let refused = |at: usize| {
            let message = format!("10.0.0.{at}:6379 refused the connection");
            (at, Error::new(Unavailable, None, "redis", "acquire", message).with_advice("check that the server is up"))
        };
        assert_eq!(
            message(vec![refused(1)], vec![2]),
            "redlock: acquire: 1 of 3 nodes answered and 2 are needed: 10.0.0.1:6379 refused the connection, \
             10.0.0.2:6379 did not answer within 50ms; check that the nodes are up and reachable"
        );
        let late = (2, nodes(3)[2].login_timed_out(Duration::from_millis(50)));
        assert_eq!(message(vec![refused(1), late], vec![]), message(vec![refused(1)], vec![2]));
        assert_eq!(
            message(vec![(0, failure(Rejected, None)), (2, failure(Rejected, None))], vec![]),
            "redlock: acquire: 1 of 3 nodes answered and 2 are needed: 10.0.0.0:6379: it said no, \
             10.0.0.2:6379: it said no; ask nicely"
        );
    }
}
