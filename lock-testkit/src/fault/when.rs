use super::connection::Shared;
use super::protocol::Refusal;
use super::request::Request;
use super::rule::{Action, Armed, Rule, Sender};

/// A builder for a fault that affects a request or its reply. [`Proxy::when`](super::Proxy::when) returns it. One of
/// the methods that return [`Armed`] arms the fault.
///
/// The fault applies to the next matching request, or to every matching request after [`every_time`](When::every_time).
/// If several faults match a request, the one that was armed first applies.
#[derive(Debug)]
#[must_use = "the fault is not armed yet; call a method such as `hold_request`"]
pub struct When<'a> {
    pub(super) shared: &'a Shared,
    pub(super) request: Request,
    pub(super) every_time: bool,
}

impl When<'_> {
    /// Applies the fault to every matching request until it is released, not only to the next one.
    pub const fn every_time(mut self) -> Self {
        self.every_time = true;
        self
    }

    /// Holds the request and everything after it on its connection until [`Armed::release`]. For etcd, only the
    /// request's stream is held. The request then reaches the server even if its client has disconnected or cancelled
    /// it meanwhile. This is how to test a late request.
    pub fn hold_request(self) -> Armed {
        self.arm(Action::HoldRequest)
    }

    /// Forwards the request, and holds its reply and everything after it on its connection until [`Armed::release`].
    /// For etcd, only the request's stream is held. The fault happens when the server's reply arrives, so the server
    /// has applied the request by then.
    pub fn hold_reply(self) -> Armed {
        self.arm(Action::HoldReply)
    }

    /// Forwards the request, drops its reply and everything after it, and cuts the connection. The fault happens when
    /// the server's reply arrives.
    ///
    /// The connection has to end, because otherwise the client would take the next reply for the missing one.
    pub fn lose_reply(self) -> Armed {
        self.arm(Action::LoseReply)
    }

    /// As [`lose_reply`](When::lose_reply), but the first half of the reply arrives.
    pub(crate) fn tear_reply(self) -> Armed {
        self.arm(Action::TearReply)
    }

    /// Cuts the connection instead of forwarding the request. Earlier requests have been forwarded.
    pub fn cut(self) -> Armed {
        self.arm(Action::Cut)
    }

    /// Answers like a server that is up but cannot serve, so that a client should look for another.
    ///
    /// # Panics
    ///
    /// If the proxy does not parse its protocol.
    #[doc(hidden)]
    pub fn fail(self) -> Armed {
        let refusal = Refusal::lasting(self.shared.kind).expect("the proxy parses its protocol");
        self.refuse(refusal)
    }

    /// Makes the server refuse the request, or a part of it. The connection stays open.
    pub(crate) fn refuse(self, refusal: Refusal) -> Armed {
        self.arm(Action::Refuse(refusal))
    }

    fn arm(self, action: Action) -> Armed {
        self.shared.arm(Rule::new(Sender::Client, self.request, self.every_time, action))
    }
}

/// A builder for a fault that affects a push. [`Proxy::when_pushed`](super::Proxy::when_pushed) returns it. One of the
/// methods that return [`Armed`] arms the fault.
///
/// The fault applies to the next matching push, or to every matching push after [`every_time`](WhenPushed::every_time).
#[derive(Debug)]
#[must_use = "the fault is not armed yet; call a method such as `hold`"]
pub struct WhenPushed<'a> {
    pub(super) shared: &'a Shared,
    pub(super) push: Request,
    pub(super) every_time: bool,
}

impl WhenPushed<'_> {
    /// Applies the fault to every matching push until it is released, not only to the next one.
    pub const fn every_time(mut self) -> Self {
        self.every_time = true;
        self
    }

    /// Holds the push and everything after it on its connection until [`Armed::release`]. For etcd, only the push's
    /// stream is held.
    pub fn hold(self) -> Armed {
        self.arm(Action::HoldReply)
    }

    /// Drops the push and nothing else. The connection stays open, because no request waits for a push.
    pub fn discard(self) -> Armed {
        self.arm(Action::Discard)
    }

    /// Forwards the first half of the push, and cuts the connection.
    pub(crate) fn tear(self) -> Armed {
        self.arm(Action::TearReply)
    }

    /// Drops the push and everything after it, and cuts the connection.
    pub fn lose(self) -> Armed {
        self.arm(Action::LoseReply)
    }

    fn arm(self, action: Action) -> Armed {
        self.shared.arm(Rule::new(Sender::Server, self.push, self.every_time, action))
    }
}
