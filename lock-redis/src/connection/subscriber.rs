//! Subscribes waiters, and runs the *worker*: the task that sends all requests for the subscriptions.

use std::collections::HashSet;
use std::slice;
use std::sync::{Arc, Weak};

use futures_util::stream::{FuturesUnordered, StreamExt};
use lock_core::Moment;
use lock_core::backend::wait::PROOF_INTERVAL;
use tokio::time::timeout;

use crate::connection::subscriptions::{
    Action, Batch, MAX_DELAY, PubSubNode, PubSubReply, Subscription, Subscriptions,
};
use crate::connection::transport::Transport;
use crate::error::Failure;
use crate::wire::pubsub_command::PubSubCommand;

/// The subscriptions of a connection, and the transport on which their worker sends its requests.
#[derive(Clone, Copy)]
pub(crate) struct Subscriber<'a> {
    pub(crate) subscriptions: &'a Arc<Subscriptions>,
    pub(super) transport: &'a Arc<Transport>,
}

/// What the worker sends.
enum Request {
    /// Keeps its node busy until the reply arrives.
    Batch(Batch),
    /// Checks the connection that carries `channel`. No channel waits for the reply, and the node stays free.
    Ping { node: PubSubNode, channel: Arc<str> },
}

impl Subscriber<'_> {
    /// Adds a waiter to `channel`, and waits until the server confirms the subscription or the request timeout passes.
    /// After a timeout the waiter is subscribed later, and until then it retries after each idle interval.
    pub(crate) async fn join(self, channel: &str) -> Subscription {
        let (subscription, confirmed) = self.subscriptions.register(channel);
        self.ensure_worker();
        if let Some(mut confirmed) = confirmed {
            let confirmed = async {
                // The runtime of the worker may end before the confirmation arrives.
                while timeout(MAX_DELAY, &mut confirmed).await.is_err() {
                    self.ensure_worker();
                }
            };
            let _confirmed_or_late = timeout(self.transport.limit(), confirmed).await;
        }
        subscription
    }

    /// Starts a worker for the subscriptions if there is none, or if the last one has ended or is late.
    pub(crate) fn ensure_worker(self) {
        let Self { subscriptions, transport } = self;
        subscriptions.ensure_worker(|| tokio::spawn(run_worker(Arc::clone(subscriptions), Arc::downgrade(transport))));
    }
}

impl Request {
    fn node(&self) -> &PubSubNode {
        match self {
            Self::Batch(Batch { node, .. }) | Self::Ping { node, .. } => node,
        }
    }

    fn command(&self) -> PubSubCommand {
        match self {
            Self::Batch(Batch { action: Action::Subscribe, .. }) => PubSubCommand::Subscribe,
            Self::Batch(Batch { action: Action::Unsubscribe, .. }) => PubSubCommand::Unsubscribe,
            Self::Ping { .. } => PubSubCommand::Ping,
        }
    }

    fn channels(&self) -> &[Arc<str>] {
        match self {
            Self::Batch(batch) => &batch.channels,
            Self::Ping { channel, .. } => slice::from_ref(channel),
        }
    }
}

/// The worker: the only task that subscribes and unsubscribes. It has one such request under way for each node.
async fn run_worker(subscriptions: Arc<Subscriptions>, transport: Weak<Transport>) {
    let mut replies = FuturesUnordered::new();
    let mut busy = HashSet::new();
    // Checks the connections at once, because this worker may replace one that was late.
    let mut prove_at = Moment::now();
    loop {
        let Some(transport) = transport.upgrade() else { return };
        let limit = transport.limit();
        if prove_at.remaining().is_zero() {
            prove_at = Moment::now().saturating_add(PROOF_INTERVAL);
            for channel in subscriptions.sample_channels() {
                // If the node is unknown, `send` looks up the channel's master instead of sending the ping.
                let node = transport.pubsub_node(&channel);
                replies.push(send(Arc::clone(&transport), Request::Ping { node, channel }));
            }
        }
        let Some(batches) = subscriptions.next_batches(&busy, |name| transport.pubsub_node(name)) else { return };
        for batch in batches {
            busy.insert(batch.node.clone());
            replies.push(send(Arc::clone(&transport), Request::Batch(batch)));
        }
        drop(transport);
        let check_at = subscriptions.next_check(prove_at);
        tokio::select! {
            Some((request, answer, sent_at)) = replies.next() => match request {
                Request::Batch(batch) => {
                    busy.remove(&batch.node);
                    subscriptions.answered(&batch, answer, sent_at, limit);
                }
                Request::Ping { .. } => subscriptions.ping_answered(answer, sent_at, limit),
            },
            () = subscriptions.work.notified() => {}
            () = tokio::time::sleep(check_at.remaining()) => {}
        }
    }
}

async fn send(transport: Arc<Transport>, request: Request) -> (Request, Result<Option<PubSubReply>, Failure>, Moment) {
    let sent_at = Moment::now();
    let answer = match (request.node(), request.channels().first()) {
        (PubSubNode::Unknown, Some(channel)) => transport.find_pubsub_node(channel).await.map(|()| None),
        _ => transport.send_pubsub(request.node(), request.command(), request.channels()).await,
    };
    (request, answer, sent_at)
}
