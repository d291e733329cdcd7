//! Old states are removed.

use std::rc::Rc;

use super::*;
use crate::directory::EXAMINED;

#[test]
fn a_new_key_removes_old_states_but_no_recent_or_held_one() {
    let store = Store::new();
    let keys: Vec<_> = store.neighbours("key").take(5).collect();
    let [free, ended, held, recent, new] = &keys[..] else { unreachable!() };
    let old = store.hold(free);
    store.release(&old);
    store.hold(ended);
    assert!(store.renew(&store.hold(held), DAY * 7));
    pass(DAY);
    store.release(&store.hold(recent));
    pass(DAY / 2);
    store.hold(new);
    assert_eq!([free, ended, held, recent].map(|key| store.entry(key).path.exists()), [false, false, true, true]);
    assert!(store.hold(free).token > old.token);
}

#[test]
fn a_state_stays_while_its_token_is_ahead_of_the_date() {
    let store = Store::new();
    TIME.set(Some(START.plus(DAY * 30)));
    let first = store.hold("key");
    store.release(&first);
    TIME.set(Some(Time { date: START.date, ..now().plus(DAY * 2) }));
    store.hold(&store.neighbours("key").next().unwrap());
    assert_eq!(store.hold("key").token, first.token + 1);
}

#[test]
fn one_new_key_removes_only_a_few_and_several_remove_all() {
    let store = Store::new();
    let keys: Vec<_> = store.neighbours("key").take(100).collect();
    let (old, new) = keys.split_at(12);
    for key in old {
        store.hold(key);
    }
    pass(DAY * 2);
    let left = || old.iter().filter(|key| store.entry(key).path.exists()).count();
    store.hold(&new[0]);
    assert_eq!(left(), old.len() - EXAMINED);
    for key in &new[1..] {
        store.hold(key);
        store.entry(key).remove(&store.state(key).unwrap()).unwrap();
    }
    assert_eq!(left(), 0);
}

#[test]
fn a_large_shard_is_cleaned_less_often_and_more_thoroughly() {
    let store = Store::new();
    let old: Vec<_> = store.neighbours("key").take(100).collect();
    for key in &old {
        store.hold(key);
    }
    let steps_of_a_new_key = || {
        let steps = Rc::new(Cell::new(0));
        let counted = Rc::clone(&steps);
        let count = move |_: &str| {
            counted.set(counted.get() + 1);
            Ok(())
        };
        with_hook(count, || store.hold("key"));
        store.entry("key").remove(&store.state("key").unwrap()).unwrap();
        steps.get()
    };
    let steps: Vec<_> = (0..200).map(|_| steps_of_a_new_key()).collect();
    assert!(steps.iter().min().unwrap() * 2 < *steps.iter().max().unwrap(), "{steps:?}");

    pass(DAY * 2);
    let left = || old.iter().filter(|key| store.entry(key).path.exists()).count();
    let mut cleaned = (0..500).map(|_| steps_of_a_new_key()).map(|_| left()).skip_while(|left| *left == old.len());
    assert_eq!(cleaned.next(), Some(old.len() - 4 * EXAMINED));
    assert!(cleaned.any(|left| left == 0));
}

#[test]
fn the_draft_of_a_stopped_creator_is_removed_and_the_creator_starts_again() {
    let store = Rc::new(Store::new());
    let neighbours: Vec<_> = store.neighbours("key").take(2).collect();
    store.hold(&neighbours[0]);
    let (other, mut has_state) = (Rc::clone(&store), Some(false));
    let hook = move |action: &str| {
        if has_state.take_if(|has_state| *has_state).is_some() {
            let drafts =
                || tree(&other.directory.path).iter().any(|path| path.to_str().unwrap().contains(".hasp-new-"));
            assert!(drafts());
            pass(DAY * 2);
            other.hold(&neighbours[1]);
            assert!(!drafts());
        }
        has_state = has_state.map(|_| action == "create the state in");
        Ok(())
    };
    assert!(with_hook(hook, || store.hold("key")).token >= START.plus(DAY * 2).date);
}

/// Two clients are stopped for longer than the retention: one before its listing, and one that creates the key.
#[test]
fn a_token_does_not_go_back_when_a_stopped_creator_brings_back_an_old_state() {
    let store = Rc::new(Store::new());
    let others = Rc::clone(&store);
    let meanwhile = move || {
        pass(TTL);
        assert_eq!(others.hold("key").token, START.plus(TTL).date + 1);
        pass(DAY * 2);
        others.hold(&others.neighbours("key").next().unwrap());
        fs::create_dir(others.entry("key").path).unwrap();
        fs::write(others.entry("key").file(&State::free(START.date)), "hasp\nkey\n").unwrap();
    };
    assert!(stopped_before("examine", meanwhile, || store.hold("key")).token > START.plus(TTL).date + 1);
}
