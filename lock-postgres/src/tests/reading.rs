//! We read back what we write, and nothing that another program writes causes a panic.

use std::time::Duration;

use lock_core::backend::{Backend as _, ClaimId};
use lock_testkit::support::{TEST_LIMIT, acquire, renewed_claim, soon};
use proptest::prelude::*;
use sqlx::postgres::PgListener;
use tokio::sync::Mutex;

use super::{Fixture, seeded, text};
use crate::lease::wake_ups::{Message, read_message};
use crate::wire::row::{duration, id, micros, token};
use crate::{Lease, LeaseOptions};

#[test]
fn the_message_of_a_release_names_its_first_two_waiters_and_its_lock() {
    let fixture = Fixture::start();
    // Dropping the listener spawns a task.
    let _runtime = fixture.runtime.enter();
    let (lease, connections) = fixture.runtime.block_on(async {
        let mut listener = PgListener::connect(&fixture.server.url()).await.unwrap();
        listener.listen("hasp_waiter").await.unwrap();
        (fixture.lease(LeaseOptions::new()).await, Mutex::new((listener, fixture.connection().await)))
    });
    fixture.check(40, &(text(&[" ", ","], 5), 1..4_usize), async |(key, count)| {
        let (listener, connection) = &mut *connections.lock().await;
        let grant = acquire(&lease, &renewed_claim(&key, TEST_LIMIT)).await;
        let waiters: Vec<_> = (0..count).map(|_| id(&renewed_claim(&key, TEST_LIMIT))).collect();
        let enter = "WITH former AS (DELETE FROM hasp_waiter) INSERT INTO hasp_waiter \
                     SELECT $1, claim, ticket, 'infinity' FROM unnest($2) WITH ORDINALITY AS w (claim, ticket)";
        sqlx::query(enter).bind(&key).bind(&waiters).execute(connection).await.unwrap();
        lease.release(&grant).await.unwrap();
        let message = soon(listener.recv()).await.unwrap();
        let second = waiters.get(1).map_or("", String::as_str);
        assert_eq!(read_message(message.payload()), Some(Message { first: &waiters[0], second, key: &key }));
    });
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn any_message_is_ignored_or_split_without_a_loss(message in text(&[" ", ",", "\0"], 8)) {
        prop_assert_eq!(read_message(&message).is_some(), message.contains(' '));
        if let Some(Message { first, second, key }) = read_message(&message) {
            let (of_one, of_two) = (format!("{first} {key}"), format!("{first},{second} {key}"));
            prop_assert!(message == of_two || second.is_empty() && message == of_one);
        }
    }

    #[test]
    fn the_text_of_a_claim_has_all_of_its_bits_in_32_digits(bits: u128, zeros in 0..128) {
        let mut claim = renewed_claim("a", TEST_LIMIT);
        claim.id = ClaimId::from_bits(bits >> zeros);
        prop_assert_eq!((id(&claim).len(), u128::from_str_radix(&id(&claim), 16)), (32, Ok(bits >> zeros)));
    }

    #[test]
    fn a_ttl_reads_back_rounded_up_to_microseconds(nanos in 100_000_000..=365 * 86_400 * 1_000_000_000_u64) {
        let ttl = Lease::GUARANTEES.round_ttl(Duration::from_nanos(nanos), "test", "acquire").unwrap();
        prop_assert_eq!(duration(micros(ttl)), Duration::from_micros(nanos.div_ceil(1_000)));
    }

    #[test]
    fn any_stored_number_is_a_token_and_a_duration(number in prop_oneof![any::<i64>(), -1..=1_i64, Just(i64::MIN)]) {
        prop_assert_eq!(i128::from(token(number).value()), i128::from(number).abs());
        prop_assert_eq!(duration(number).as_micros().cast_signed(), i128::from(number.max(0)));
    }
}
