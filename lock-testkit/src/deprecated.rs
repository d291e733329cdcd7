//! The names of the preview (before 0.1.0), which forward to the current ones.

use crate::fault::{Message, Proxy};
use crate::history::{Event, History};

#[doc(hidden)]
impl History {
    #[deprecated(since = "0.1.0", note = "use `with_clock`")]
    #[doc(hidden)]
    #[must_use]
    pub fn on(clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self::with_clock(clock)
    }

    #[deprecated(since = "0.1.0", note = "use `on_event`")]
    #[doc(hidden)]
    pub fn listen(&self, listener: impl FnMut(&Event) + Send + 'static) {
        self.on_event(listener);
    }

    #[deprecated(since = "0.1.0", note = "use `add`")]
    #[doc(hidden)]
    pub fn absorb(&self, event: Event) {
        self.add(event);
    }
}

#[doc(hidden)]
impl Proxy {
    #[deprecated(since = "0.1.0", note = "use `on_message`")]
    #[doc(hidden)]
    pub fn listen(&self, listener: impl FnMut(&Message) + Send + 'static) {
        self.on_message(listener);
    }
}
