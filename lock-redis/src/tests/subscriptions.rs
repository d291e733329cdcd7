use redis::Value;

use super::*;
use crate::wire::address::Address;

const LIMIT: Duration = Duration::from_secs(1);

/// The requests that the worker would send now, if none is under way.
fn requests(subscriptions: &Subscriptions) -> Vec<Batch> {
    // The first letter of a channel names its node.
    let node = |name: &str| PubSubNode::At(Address { host: name[..1].to_owned(), port: 1 });
    let mut batches = subscriptions.state().batches(&HashSet::new(), node);
    batches.sort_by(|a, b| a.channels.cmp(&b.channels));
    batches
}

fn names(batches: &[Batch]) -> Vec<(Action, Vec<&str>)> {
    batches.iter().map(|batch| (batch.action, batch.channels.iter().map(AsRef::as_ref).collect())).collect()
}

/// Confirms the only request that the worker would send now.
fn confirm(subscriptions: &Subscriptions, liveness: &Arc<Liveness>) {
    let batch = requests(subscriptions).pop().expect("there is a request");
    subscriptions.answered(&batch, confirmed(&batch, liveness), Moment::now(), LIMIT);
}

fn confirmed(batch: &Batch, liveness: &Arc<Liveness>) -> Result<Option<PubSubReply>, Failure> {
    let outcomes = batch.channels.iter().map(|_| Ok(())).collect();
    Ok(Some(PubSubReply { liveness: Arc::clone(liveness), outcomes }))
}

fn refused() -> Failure {
    redis::RedisError::from((redis::ServerErrorKind::NoPerm.into(), "no")).into()
}

fn unsubscribed(kind: PushKind, channel: &str) -> PushInfo {
    PushInfo { kind, data: vec![Value::BulkString(channel.into()), Value::Int(0)] }
}

/// Answers a PING on the connection.
fn prove(subscriptions: &Subscriptions, liveness: &Arc<Liveness>) {
    let answer = Ok(Some(PubSubReply { liveness: Arc::clone(liveness), outcomes: vec![Ok(())] }));
    subscriptions.ping_answered(answer, Moment::now(), LIMIT);
}

#[test]
fn a_subscription_proves_the_connection_until_it_ends() {
    let (subscriptions, liveness) = (Arc::new(Subscriptions::default()), Arc::new(Liveness::default()));
    let (subscription, _confirmed) = subscriptions.register("a");
    assert!(!subscription.signal.is_proven());
    for kind in [PushKind::Unsubscribe, PushKind::SUnsubscribe] {
        confirm(&subscriptions, &liveness);
        assert!(subscription.signal.is_proven() && requests(&subscriptions).is_empty());
        subscriptions.pushed(unsubscribed(kind, "a"));
        assert!(!subscription.signal.is_proven());
        prove(&subscriptions, &liveness);
        assert!(!subscription.signal.is_proven(), "the connection is alive, but it has no subscription");
    }
    assert_eq!(names(&requests(&subscriptions)), [(Action::Subscribe, vec!["a"])]);
}

/// The runtime of a worker may end while a request is under way.
#[test]
fn a_new_worker_repeats_the_requests_that_the_last_one_had_under_way() {
    let subscriptions = Arc::new(Subscriptions::default());
    let (_subscribed, _confirmed) = subscriptions.register("a");
    confirm(&subscriptions, &Arc::default());
    let (_requested, _confirmed) = subscriptions.register("b");
    assert_eq!(names(&requests(&subscriptions)), [(Action::Subscribe, vec!["b"])]);
    assert!(requests(&subscriptions).is_empty());
    subscriptions.state().reset_unconfirmed();
    assert_eq!(names(&requests(&subscriptions)), [(Action::Subscribe, vec!["b"])]);
}

#[test]
fn a_subscription_that_ends_before_its_confirmation_is_processed_is_repeated() {
    let (subscriptions, liveness) = (Arc::new(Subscriptions::default()), Arc::new(Liveness::default()));
    let (subscription, _confirmed) = subscriptions.register("a");
    let batch = requests(&subscriptions).pop().unwrap();
    subscriptions.pushed(unsubscribed(PushKind::SUnsubscribe, "a"));
    subscriptions.answered(&batch, confirmed(&batch, &liveness), Moment::now(), LIMIT);
    assert!(!subscription.signal.is_proven());
    assert_eq!(names(&requests(&subscriptions)), [(Action::Subscribe, vec!["a"])]);
}

#[test]
fn a_lost_connection_ends_only_its_own_subscriptions() {
    let subscriptions = Arc::new(Subscriptions::default());
    let [lost, other] = [(); 2].map(|()| Arc::new(Liveness::default()));
    let [(a, _confirmed), (b, _also)] = ["a", "b"].map(|name| subscriptions.register(name));
    for (batch, liveness) in requests(&subscriptions).iter().zip([&lost, &other]) {
        subscriptions.answered(batch, confirmed(batch, liveness), Moment::now(), LIMIT);
    }
    lost.end();
    subscriptions.lost(&lost);
    assert!(!a.signal.is_proven() && b.signal.is_proven());
    // Neither an earlier reply on the lost connection nor a late confirmation proves anything.
    prove(&subscriptions, &lost);
    let batch = requests(&subscriptions).pop().unwrap();
    assert_eq!(names(std::slice::from_ref(&batch)), [(Action::Subscribe, vec!["a"])]);
    subscriptions.answered(&batch, confirmed(&batch, &lost), Moment::now(), LIMIT);
    assert!(!a.signal.is_proven());
}

#[test]
fn a_refused_channel_is_deferred_and_delays_no_other() {
    let (subscriptions, liveness) = (Arc::new(Subscriptions::default()), Arc::new(Liveness::default()));
    let [(good, _confirmed), (bad, mut waiting)] = ["a1", "a2"].map(|name| subscriptions.register(name));
    let batch = requests(&subscriptions).pop().unwrap();
    let is_good = |name: &Arc<str>| if **name == *"a1" { Ok(()) } else { Err(refused()) };
    let outcomes = batch.channels.iter().map(is_good).collect();
    let answer = Ok(Some(PubSubReply { liveness, outcomes }));
    subscriptions.answered(&batch, answer, Moment::now(), LIMIT);
    assert!(good.signal.is_proven() && !bad.signal.is_proven());
    assert!(waiting.as_mut().unwrap().try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    assert!(requests(&subscriptions).is_empty());
    assert!(!subscriptions.next_check(Moment::now().saturating_add(LIMIT)).remaining().is_zero());
    assert!(subscriptions.register("a2").1.is_none(), "a new waiter does not wait for the confirmation");
}

#[tokio::test(start_paused = true)]
async fn a_channel_without_waiters_is_unsubscribed_once_even_if_that_fails() {
    let (subscriptions, liveness) = (Arc::new(Subscriptions::default()), Arc::new(Liveness::default()));
    drop(subscriptions.register("a"));
    assert!(requests(&subscriptions).is_empty(), "the channel was never subscribed");
    let (subscription, _confirmed) = subscriptions.register("a");
    confirm(&subscriptions, &liveness);
    drop(subscription);
    tokio::time::advance(LINGER).await;
    let batch = requests(&subscriptions).pop().unwrap();
    assert_eq!(batch.action, Action::Unsubscribe);
    subscriptions.answered(&batch, Err(refused()), Moment::now(), LIMIT);
    assert!(requests(&subscriptions).is_empty() && subscriptions.state().channels.is_empty());
}

#[test]
fn a_confirmation_proves_nothing_after_the_pushes_have_ended() {
    let (subscriptions, liveness) = (Arc::new(Subscriptions::default()), Arc::new(Liveness::default()));
    let (subscription, _confirmed) = subscriptions.register("a");
    subscriptions.pushes_ended();
    confirm(&subscriptions, &liveness);
    prove(&subscriptions, &liveness);
    assert!(!subscription.signal.is_proven());
}

#[tokio::test(start_paused = true)]
async fn a_subscription_is_kept_for_a_second_after_its_last_waiter() {
    let subscriptions = Arc::new(Subscriptions::default());
    let (first, _confirmed) = subscriptions.register("a");
    assert!(subscriptions.rejoin(|| "a".to_owned()).is_none(), "it is not confirmed yet");
    confirm(&subscriptions, &Arc::default());
    drop(first);
    for _ in 0..5 {
        tokio::time::advance(LINGER * 3 / 4).await;
        assert!(requests(&subscriptions).is_empty());
        let next = subscriptions.rejoin(|| "a".to_owned()).expect("the subscription still exists");
        drop(next);
        assert_eq!(subscriptions.state().deferred.len(), 1, "one entry, however often waiters come and go");
    }
    tokio::time::advance(LINGER).await;
    assert_eq!(names(&requests(&subscriptions)), [(Action::Unsubscribe, vec!["a"])]);
    assert!(subscriptions.rejoin(|| "a".to_owned()).is_none(), "it is ending");
}

#[tokio::test(start_paused = true)]
async fn a_channel_whose_slot_has_moved_is_unsubscribed_on_both_nodes() {
    let (subscriptions, liveness) = (Arc::new(Subscriptions::default()), Arc::new(Liveness::default()));
    let [old, new] = [1, 2].map(|port| PubSubNode::At(Address { host: "a".to_owned(), port }));
    let next = |master: &PubSubNode| {
        let batch = subscriptions.state().batches(&HashSet::new(), |_| master.clone()).pop()?;
        subscriptions.answered(&batch, confirmed(&batch, &liveness), Moment::now(), LIMIT);
        Some((batch.action, batch.node))
    };
    let waiter = subscriptions.add("a");
    assert_eq!(next(&old), Some((Action::Subscribe, old.clone())));
    subscriptions.ended(|_| true);
    assert_eq!(next(&new), Some((Action::Subscribe, new.clone())), "the old node does not delay the waiter");
    drop(waiter);
    tokio::time::advance(LINGER).await;
    assert_eq!(next(&new), Some((Action::Unsubscribe, new.clone())));
    assert_eq!(next(&new), Some((Action::Unsubscribe, old)));
    assert!(next(&new).is_none() && subscriptions.state().channels.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_failed_subscription_is_ended_and_never_relied_on() {
    let subscriptions = Arc::new(Subscriptions::default());
    let refuse = |action| {
        let batch = requests(&subscriptions).pop().expect("there is a request");
        assert_eq!(batch.action, action);
        let loading = redis::parse_redis_value(b"-LOADING not yet\r\n").unwrap().extract_error().unwrap_err();
        let reply = PubSubReply { liveness: Arc::default(), outcomes: vec![Err(loading.into())] };
        subscriptions.answered(&batch, Ok(Some(reply)), Moment::now(), LIMIT);
    };
    let waiter = subscriptions.add("a");
    refuse(Action::Subscribe);
    drop(waiter);
    refuse(Action::Unsubscribe);
    assert!(subscriptions.rejoin(|| "a".to_owned()).is_none(), "the server has never confirmed it");
    assert!(requests(&subscriptions).is_empty());
    tokio::time::advance(PROOF_INTERVAL).await;
    assert_eq!(names(&requests(&subscriptions)), [(Action::Unsubscribe, vec!["a"])]);
}
