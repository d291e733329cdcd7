//! One call of the backend that waits for the lock: the loop of `Queue::listen`, without I/O.

#[derive(Debug, Default)]
pub(super) struct Call {
    /// Whether the claim joins the queue with its next request.
    pub(super) joins: bool,
    /// Whether the first request has been answered, and the client waits for its subscription.
    pub(super) is_subscribing: bool,
    pub(super) is_cancelled: bool,
    /// Whether a message has arrived, or may have been missed, since the last request was sent.
    pub(super) is_woken: bool,
    /// Whether a request is in flight.
    pub(super) is_asking: bool,
}

#[derive(Debug)]
pub(super) enum Step {
    /// The caller has cancelled.
    Leave,
    Ask,
}

impl Call {
    /// Notes that a request is sent.
    pub(super) fn asks(&mut self) {
        self.is_woken = false;
        self.is_asking = true;
    }

    /// What follows from what has happened since the last request was sent. Nothing does while it is in flight.
    pub(super) fn next(&self) -> Option<Step> {
        if self.is_asking || self.is_subscribing {
            return None;
        }
        if self.is_cancelled { Some(Step::Leave) } else { self.is_woken.then_some(Step::Ask) }
    }
}
