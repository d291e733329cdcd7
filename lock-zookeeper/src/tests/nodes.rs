//! The names of nodes, and their order in a queue.

use lock_core::Mode;
use lock_core::backend::ClaimId;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::select;

use super::{seeded, text};
use crate::Naming;
use crate::error::Failure;
use crate::recipe::{Obstacle, Queue};

const PIECES: &[&str] = &["lock-", "__lock__", "-", "+", "0", "000000007", "0000000007", "9999999999", "x", "é"];

fn namings() -> impl Strategy<Value = Naming> {
    select(&[Naming::Curator, Naming::Kazoo][..])
}

/// The server's counter is signed, and overflows.
fn sequences() -> impl Strategy<Value = i32> {
    prop_oneof![-3..12, i32::MAX - 2..=i32::MAX, i32::MIN..i32::MIN + 2, any::<i32>()]
}

/// The name that the server gives a claim's node (`%010d`).
fn node(naming: Naming, claim: u128, sequence: i32) -> String {
    format!("{}{sequence:010}", naming.stem(ClaimId::from_bits(claim), Mode::Exclusive))
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn only_its_own_naming_reads_the_number_of_a_node(
        naming in namings(), claim: u128, zeros in 0..128_u32, other in 0..128_u32, sequence in sequences(),
    ) {
        let claim = claim >> zeros;
        let node = node(naming, claim, sequence);
        prop_assert_eq!((naming.sequence(&node), naming.other().sequence(&node)), (Some(sequence.into()), None));
        prop_assert!(!node.starts_with(&naming.stem(ClaimId::from_bits(claim ^ (1_u128 << other)), Mode::Exclusive)));
    }

    #[test]
    fn a_foreign_child_is_a_contender_only_if_it_ends_in_a_number(
        naming in namings(), start in text(PIECES, 0..2), word in "lock-|__lock__", end in text(PIECES, 0..3),
    ) {
        let child = format!("{start}{word}{end}");
        if let Some(sequence) = naming.sequence(&child) {
            let end = child.rsplit_once("lock").unwrap().1;
            let number = end.strip_prefix(if naming == Naming::Curator { "-" } else { "__" }).unwrap();
            prop_assert!(number.len() >= 10 && !number.contains('+') && number.parse() == Ok(sequence));
            prop_assert_eq!(naming.other().sequence(&child), None);
        }
    }

    /// The model is a map from numbers to claims. The server lists children in no order.
    #[test]
    fn each_node_waits_for_the_one_with_the_next_lower_number(
        naming in namings(),
        (mut model, listed) in btree_map(0..=i32::MAX, 0..4_u128, 0..7).prop_flat_map(|model| {
            (Just(model.clone()), Just(Vec::from_iter(model)).prop_shuffle())
        }),
        strangers in vec("x|lock-7|write-0000000007", 0..2),
        leaves: bool,
    ) {
        let name = |(sequence, claim)| node(naming, claim, sequence);
        let mut queue = Queue::new(listed.iter().copied().map(name).chain(strangers).collect(), naming).unwrap();
        if let Some(&(sequence, claim)) = listed.first().filter(|_| leaves) {
            let gone = name((sequence, claim));
            model.remove(&sequence);
            queue.remove(&gone);
            let position = queue.obstacle(&format!("/p/{gone}"));
            prop_assert!(matches!(position, Err(Failure::NodeGone)));
        }
        let of_claim: Vec<_> = model.clone().into_iter().filter(|(_, claim)| *claim == 0).map(name).collect();
        let stem = naming.stem(ClaimId::from_bits(0), Mode::Exclusive);
        let order = Vec::from_iter(model.into_iter().map(name));
        prop_assert_eq!(queue.of(&stem).collect::<Vec<_>>(), of_claim);
        prop_assert_eq!(queue.first(), order.first().map(|first| &**first));
        prop_assert_eq!((queue.len(), queue.holders().len()), (order.len(), order.len().min(1)));
        let mut before = None;
        for path in order.iter().map(|name| format!("/p/{name}")) {
            prop_assert_eq!(queue.obstacle(&path).unwrap(), before.replace(path.clone()).map(Obstacle::Node));
        }
    }
}

#[test]
fn the_failure_for_the_other_naming_names_the_child() {
    let children = ["a-lock-0000000001", "b__lock__0000000000"].map(str::to_owned);
    let failure = Queue::new(children.to_vec(), Naming::Curator).unwrap_err();
    assert!(matches!(failure, Failure::OtherNaming { child, .. } if child == "b__lock__0000000000"));
}
