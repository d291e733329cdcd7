use std::time::Duration;

use lock_core::Moment;
use lock_testkit::simulation::{Clock, Nanos, nanos};

use crate::tests::simulation::net::{Event, Input, Message, Net};
use crate::tests::simulation::node::Request;

/// The machine of a client: its clock, its timers and its end of the network.
pub(super) struct Host {
    pub(super) number: usize,
    pub(super) clock: Clock,
    /// The moment at which the clock reads zero.
    pub(super) origin: Moment,
}

impl Host {
    /// Sends a request to a node. `round` gets the reply.
    pub(super) fn send(&self, node: usize, request: Request, round: Option<u64>, net: &mut Net) {
        net.send(node, Message { client: self.number, request, round, is_copy: false });
    }

    pub(super) fn schedule(&self, moment: Moment, input: Input, net: &mut Net) {
        net.run.schedule(self.clock.when(self.reading(moment)), Event::Client(self.number, input));
    }

    pub(super) fn now(&self, net: &Net) -> Moment {
        self.origin.saturating_add(Duration::from_nanos(self.clock.reading(net.run.now()).unsigned_abs()))
    }

    pub(super) fn reading(&self, moment: Moment) -> Nanos {
        nanos(moment.saturating_duration_since(self.origin))
    }
}
