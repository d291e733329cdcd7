use lock_stores::adapter::{Running, Settings};

use crate::failure::Failure;
use crate::scenario::case::Case;

/// Starts a cluster of three members that decide by majority. Returns it with the index of its leader.
pub(super) async fn start(case: &Case<'_>) -> Result<(Box<dyn Running>, usize), Failure> {
    let members = (case.store().adapter().start)(&Settings { has_members: true, ..Settings::default() })?;
    let leader = leader(case, &*members, None).await?;
    Ok((members, leader))
}

/// Waits for a leader other than `old`, and returns its index.
pub(super) async fn leader(case: &Case<'_>, members: &dyn Running, old: Option<usize>) -> Result<usize, Failure> {
    let mut leader = None;
    let find = || {
        leader = (0..3).find(|member| Some(*member) != old && members.leads(*member));
        Ok(leader.is_some())
    };
    case.until("the cluster had a leader", find).await?;
    leader.ok_or_else(|| "the cluster has no leader".into())
}
