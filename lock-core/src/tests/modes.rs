//! A backend without modes, and the rule of admission. `tests/modes.rs` has a backend with modes.

use std::sync::Arc;

use proptest::prelude::*;

use super::store::Store;
use super::{locks, ms, seeded};
use crate::backend::{Backend, Predecessors};
use crate::{Effect, ErrorKind, Lazy, Locks, Mode};

#[tokio::test(start_paused = true)]
async fn a_mode_that_the_backend_lacks_is_refused_before_it_queues_or_sends() {
    let store = Store::new();
    let locks = locks(&store);
    let _writer = locks.lock("k").unwrap().acquire().await.unwrap();
    for lock in [locks.lock("k").unwrap().shared(), locks.semaphore("k", 2).unwrap()] {
        for error in [lock.acquire_within(ms(50)).await.unwrap_err(), lock.try_acquire().await.unwrap_err()] {
            assert_eq!((error.kind(), error.effect()), (ErrorKind::Unsupported, Effect::None));
            assert!(error.to_string().contains("`k`") && error.to_string().contains("use `Fair`"), "{error}");
        }
    }
    assert_eq!(store.operations(), ["acquire"]);
}

#[tokio::test(start_paused = true)]
async fn lazy_refuses_the_mode_once_it_has_connected() {
    for waits in [false, true] {
        let store = Store::new();
        let connected = store.clone();
        let lazy = Arc::new(Lazy::new(move || std::future::ready(Ok(connected.clone()))));
        assert!(lazy.supports(Mode::Shared));
        let lock = Locks::new(Arc::clone(&lazy)).lock("k").unwrap().shared();
        let error = if waits { lock.acquire().await.unwrap_err() } else { lock.try_acquire().await.unwrap_err() };
        assert_eq!(error.kind(), ErrorKind::Unsupported);
        assert!(store.operations().is_empty() && !lazy.supports(Mode::Shared));
    }
}

#[tokio::test(start_paused = true)]
async fn a_size_is_between_one_and_a_thousand() {
    let locks = locks(&Store::new());
    for size in [0, 1_001, 65_537, usize::MAX] {
        let error = locks.semaphore("k", size).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains(&format!("`k`: a semaphore has 1 to 1000 permits, not {size}")), "{error}");
    }
    for size in [1, 1_000] {
        assert_eq!(locks.semaphore("k", size.into()).unwrap().mode().stored_size(), Some(size));
    }
    let oversized = locks.lock("k").unwrap().with_mode(Mode::from_stored_size(Some(1_001)));
    assert_eq!(oversized.acquire().await.unwrap_err().kind(), ErrorKind::InvalidInput);
}

proptest! {
    #![proptest_config(seeded())]

    /// Each step is a claim, or the end of one of the holders.
    #[test]
    fn the_rule_admits_what_fits_and_no_more(
        steps in prop::collection::vec((prop::option::weighted(0.9, 0..5_u16), prop::option::weighted(0.3, 0..8_usize)), 0..60),
    ) {
        let mut holders: Vec<Option<u16>> = Vec::new();
        for (size, ending) in steps {
            if let Some(at) = ending.filter(|at| *at < holders.len()) {
                holders.remove(at);
            }
            let mode = Mode::from_stored_size(size);
            prop_assert_eq!(mode.stored_size(), size);
            let is_admitted = holders.iter().map(|size| Mode::from_stored_size(*size)).collect::<Predecessors>().admit(mode);
            holders.push(size);
            let has_writer_beside_another = holders.len() > 1 && holders.contains(&None);
            let exceeds_its_size = size.is_some_and(|size| size > 0 && holders.len() > size.into());
            prop_assert_eq!(is_admitted, !has_writer_beside_another && !exceeds_its_size, "{:?}", holders);
            holders.truncate(holders.len() - usize::from(!is_admitted));
        }
    }
}
