//! `Locks` inspects, lists and releases the locks of other clients.

use std::sync::Arc;

use lock_core::{ErrorKind, LockKey, Locks, LossReason, Options, Release, Result};
use lock_memory::Memory;

/// A holder with the label `worker`, and an operator on the same store.
fn holder_and_operator() -> (Locks, Locks) {
    let holder = Locks::with_options(Memory::new(), Options::new().with_label("worker"));
    let operator = Locks::new(Arc::clone(holder.backend()));
    (holder, operator)
}

#[tokio::test(start_paused = true)]
async fn inspect_shows_the_holder_of_the_named_lock() -> Result<()> {
    let (holder, operator) = holder_and_operator();
    let guard = holder.lock("a")?.acquire().await?;
    let found = operator.inspect(guard.key()).await?;
    assert!(found.held);
    assert_eq!((found.label.as_deref(), found.fencing_token), (Some("worker"), guard.fencing_token()));
    assert!(!operator.inspect("b").await?.held);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn list_returns_the_held_keys_with_the_prefix() -> Result<()> {
    let (holder, operator) = holder_and_operator();
    let _guards = [holder.lock("orders/1")?.acquire().await?, holder.lock("mail")?.acquire().await?];
    assert_eq!(operator.list("orders/").await?, [LockKey::new("orders/1")?]);
    assert_eq!(operator.list("").await?.len(), 2);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_forced_release_frees_only_the_named_lock_and_its_holder_notices() -> Result<()> {
    let (holder, operator) = holder_and_operator();
    let (forced, _other) = (holder.lock("a")?.acquire().await?, holder.lock("b")?.acquire().await?);
    assert_eq!(operator.force_release("a").await?, Release::Released);
    assert_eq!(operator.force_release("a").await?, Release::NotHeld);
    assert_eq!(operator.list("").await?, [LockKey::new("b")?]);
    assert_eq!(forced.lost().await, LossReason::NotHeld);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_invalid_name_is_refused() {
    let locks = Locks::new(Memory::new());
    assert_eq!(locks.inspect("").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(locks.force_release("a\n").await.unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[tokio::test(start_paused = true)]
async fn the_calls_work_in_a_spawned_task_and_after_a_shutdown() -> Result<()> {
    let (holder, operator) = holder_and_operator();
    let _guard = holder.lock("a")?.acquire().await?;
    operator.shutdown().await?;
    let task = tokio::spawn(async move {
        let keys = operator.list("").await?;
        assert!(operator.inspect(keys[0].as_str()).await?.held);
        operator.force_release(&keys[0]).await
    });
    assert_eq!(task.await.unwrap()?, Release::Released);
    Ok(())
}
