use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::watch;

use super::protocol::Refusal;
use super::request::Request;

/// A fault that is armed, or has already happened. Dropping it releases the fault.
#[derive(Debug)]
#[must_use = "a fault ends when its handle is dropped"]
pub struct Armed(pub(super) Arc<Rule>);

impl Armed {
    /// Waits until the fault has happened once. A fault of a request happens when the request arrives. A fault of a
    /// reply happens when the reply arrives.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe: nothing is lost if the future is dropped.
    pub async fn seen(&self) {
        let mut state = self.0.state.subscribe();
        state.wait_for(|state| state.seen > 0).await.expect("the rule owns a sender");
    }

    /// How often the fault has happened.
    #[must_use]
    pub fn times_seen(&self) -> u64 {
        self.0.state.borrow().seen
    }

    /// Ends the fault: held messages are forwarded, and no further request is affected. It may be called more than
    /// once.
    pub fn release(&self) {
        self.0.state.send_modify(|state| state.released = true);
    }
}

impl Drop for Armed {
    fn drop(&mut self) {
        self.release();
    }
}

/// The sender of the messages that a fault applies to: a client sends requests, and a server sends pushes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sender {
    Client,
    Server,
}

/// What happens to a request or its reply. Pushes are treated like replies.
#[derive(Debug)]
pub(super) enum Action {
    HoldRequest,
    HoldReply,
    LoseReply,
    TearReply,
    Discard,
    Cut,
    Refuse(Refusal),
}

#[derive(Debug)]
pub(super) struct Rule {
    sender: Sender,
    request: Request,
    every_time: bool,
    pub(super) action: Action,
    state: watch::Sender<RuleState>,
}

#[derive(Debug, Default)]
struct RuleState {
    taken: bool,
    seen: u64,
    released: bool,
}

impl Rule {
    pub(super) fn new(sender: Sender, request: Request, every_time: bool, action: Action) -> Self {
        Self { sender, request, every_time, action, state: watch::Sender::new(RuleState::default()) }
    }

    /// Whether the rule applies to this request or push. A rule for a single message is then used up. One thread
    /// forwards all messages of a proxy, so two messages cannot use up the same rule.
    pub(super) fn takes(&self, sender: Sender, arguments: &[Bytes]) -> bool {
        let takes = self.sender == sender && self.is_open() && self.request.matches(arguments);
        if takes {
            self.state.send_modify(|state| state.taken = true);
        }
        takes
    }

    /// Records that the fault has happened.
    pub(super) fn see(&self) {
        self.state.send_modify(|state| state.seen += 1);
    }

    /// Whether the rule may still apply to a message.
    pub(super) fn is_open(&self) -> bool {
        let state = self.state.borrow();
        !state.released && (self.every_time || !state.taken)
    }

    pub(super) fn is_released(&self) -> bool {
        self.state.borrow().released
    }

    pub(super) async fn released(&self) {
        let mut state = self.state.subscribe();
        state.wait_for(|state| state.released).await.expect("the rule owns a sender");
    }
}
