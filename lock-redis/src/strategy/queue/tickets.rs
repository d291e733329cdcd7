use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use lock_core::Moment;

/// The ticket of a waiter to which the server has not given one yet.
pub(crate) const NO_TICKET: u64 = 0;

/// The tickets of waiters whose last request has failed, by claim. When `Locks` retries, the ticket restores the
/// waiter's place, even if the server has lost its data meanwhile.
#[derive(Debug, Default)]
pub(crate) struct Tickets(Mutex<Kept>);

#[derive(Debug, Default)]
struct Kept {
    tickets: HashMap<u128, Ticket>,
    /// The number of tickets at which the old ones are removed. It doubles, so that this costs little for each ticket.
    limit: usize,
}

#[derive(Debug)]
struct Ticket {
    number: u64,
    kept_until: Moment,
}

impl Tickets {
    /// Keeps the ticket of a claim for `life`.
    pub(crate) fn keep(&self, claim: u128, ticket: u64, life: Duration) {
        let kept = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if kept.tickets.len() >= kept.limit {
            kept.tickets.retain(|_, ticket| !ticket.kept_until.remaining().is_zero());
            kept.limit = 2 * kept.tickets.len().max(8);
        }
        kept.tickets.insert(claim, Ticket { number: ticket, kept_until: Moment::now().saturating_add(life) });
    }

    /// Removes the ticket of a claim. Returns [`NO_TICKET`] if there is none.
    pub(crate) fn take(&self, claim: u128) -> u64 {
        let kept = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        kept.tickets.remove(&claim).map_or(NO_TICKET, |ticket| ticket.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_is_kept_for_its_life_and_taken_once() {
        let tickets = Tickets::default();
        for claim in 0..1_000 {
            tickets.keep(claim, 5, Duration::ZERO);
        }
        assert!(tickets.0.lock().unwrap().tickets.len() < 20);
        tickets.keep(1, 7, Duration::from_secs(60));
        assert_eq!((tickets.take(1), tickets.take(1)), (7, 0));
    }
}
