//! A strategy with one deliberate flaw.

use std::fmt;

use crate::kind::Kind;
use crate::strategy::{Connect, Strategy};

/// A strategy with a flaw.
#[derive(Clone, Copy)]
pub struct Mutant {
    /// Its name, which begins with `mutant-`.
    pub name: &'static str,
    /// How it differs from the correct strategy.
    pub summary: &'static str,
    /// The strategy whose guarantees it claims. The scenarios expect these of it.
    pub kind: Kind,
    /// Connects it.
    pub connect: Connect,
    /// The consequence of the flaw.
    pub flaw: &'static str,
    /// The scenarios that must detect it: in each of them the mutant breaks, and the correct strategy holds. None for
    /// those that the sweep must detect.
    pub detected_by: &'static [&'static str],
}

impl Mutant {
    /// The mutant as a strategy.
    #[must_use]
    pub const fn strategy(&self) -> Strategy {
        Strategy::new(self.name, self.name, self.summary, self.kind).with_connect(self.connect)
    }
}

impl fmt::Debug for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mutant").field("name", &self.name).finish_non_exhaustive()
    }
}
