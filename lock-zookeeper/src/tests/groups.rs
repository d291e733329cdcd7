//! Who holds a lock and what each waiter watches, in every short queue.

use lock_core::Mode;
use lock_core::backend::{ClaimId, Predecessors};

use crate::Naming;
use crate::recipe::{Obstacle, Queue};

#[derive(Debug, PartialEq, Eq)]
enum Flaw {
    GrantedEarly,
    WaitsNeedlessly,
    MissesItsTurn,
}

fn modes() -> [Mode; 4] {
    [None, Some(0), Some(1), Some(2)].map(Mode::from_stored_size)
}

fn queues() -> impl Iterator<Item = Vec<Mode>> {
    (0..4_usize.pow(5)).map(|number| (0..5).map(|place| modes()[(number >> (2 * place)) & 3]).collect())
}

fn name(modes: &[Mode], index: usize) -> String {
    format!("{}{index:010}", Naming::Curator.stem(ClaimId::from_bits(7), modes[index]))
}

fn node(modes: &[Mode], index: usize) -> String {
    format!("/p/{}", name(modes, index))
}

fn queue(modes: &[Mode]) -> Queue {
    Queue::new((0..modes.len()).rev().map(|index| name(modes, index)).collect(), Naming::Curator).unwrap()
}

/// The model: whether a claim holds the lock once the nodes with a bit in `gone` are deleted.
fn holds(modes: &[Mode], index: usize, gone: usize) -> bool {
    let left: Vec<_> = (0..=index).filter(|other| gone & (1 << other) == 0).map(|other| modes[other]).collect();
    (0..left.len()).all(|place| left[..place].iter().copied().collect::<Predecessors>().admit(left[place]))
}

fn flaw(modes: &[Mode], index: usize) -> Option<Flaw> {
    let bit = |path: &str| 1 << path[path.len() - 10..].parse::<usize>().unwrap();
    let watched = match queue(modes).obstacle(&node(modes, index)).unwrap() {
        None => return (!holds(modes, index, 0)).then_some(Flaw::GrantedEarly),
        Some(_) if holds(modes, index, 0) => return Some(Flaw::WaitsNeedlessly),
        Some(Obstacle::OnlyWriter(path)) if !holds(modes, index, bit(&path)) => return Some(Flaw::GrantedEarly),
        Some(Obstacle::OnlyWriter(path) | Obstacle::Node(path)) => bit(&path),
        Some(Obstacle::NoFreePermit) => usize::MAX,
    };
    (0..1 << index).any(|gone| holds(modes, index, gone) && gone & watched == 0).then_some(Flaw::MissesItsTurn)
}

#[test]
fn no_claim_is_granted_early_or_misses_its_turn() {
    for modes in queues() {
        assert_eq!((0..modes.len()).find_map(|index| flaw(&modes, index)), None, "{modes:?}");
    }
}

#[test]
fn the_holders_are_the_claims_that_wait_for_nothing() {
    for modes in queues() {
        let holders = (0..modes.len()).filter(|index| holds(&modes, *index, 0)).map(|index| name(&modes, index));
        assert!(queue(&modes).holders().eq(holders), "{modes:?}");
        assert_eq!(queue(&modes[..4]).admits(modes[4]), holds(&modes, 4, 0), "{modes:?}");
    }
}

#[test]
fn the_mode_and_the_number_are_read_back_from_a_name() {
    for naming in [Naming::Curator, Naming::Kazoo] {
        for mode in [None, Some(0), Some(1), Some(1_000)].map(Mode::from_stored_size) {
            let name = format!("{}0000000007", naming.stem(ClaimId::random(), mode));
            assert_eq!((naming.mode(&name), naming.sequence(&name)), (mode, Some(7)), "{name}");
            assert_eq!(naming.other().sequence(&name), None, "{name}");
        }
    }
}

#[test]
fn a_name_that_only_resembles_a_readers_is_a_writers() {
    let (uuid, hex) = ("_c_8ef85463-0bb3-4529-9249-767028c89b94", "117149f6201e4dd59f3d67e24785d52a");
    for size in ["~", "~+1", "~-1", "~1x", "~65536", "~0~0", "0", "x~0", "é~0"] {
        assert_eq!(Naming::Curator.mode(&format!("{uuid}-{size}-lock-0000000007")), Mode::Exclusive, "{size}");
        assert_eq!(Naming::Kazoo.mode(&format!("{hex}{size}__lock__0000000007")), Mode::Exclusive, "{size}");
    }
    assert_eq!(Naming::Curator.mode("_c_x-~0-lock-0000000007"), Mode::Exclusive);
    assert_eq!(Naming::Kazoo.mode(&format!("{}é~0__lock__0000000007", &hex[1..])), Mode::Exclusive);
}
