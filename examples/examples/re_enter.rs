//! How can a function that holds a lock call another function that takes the same lock?
//!
//! By default each acquisition has its own owner, so the inner one would wait for the outer one for ever. Create an
//! `Owner` and pass it to both functions: an owner may acquire a lock again that it already holds. Each guard is one
//! hold, and the lock is free after the last one.

use lock_any::{Locks, Owner, Result};

#[tokio::main]
async fn main() -> Result<()> {
    let locks = lock_any::connect("memory:").await?;
    let me = Owner::random();

    move_subtree(&locks, &me).await?;

    assert!(locks.lock("tree")?.try_acquire().await?.is_some(), "the last hold has been released");
    println!("both functions have ended, and the tree is free");
    Ok(())
}

async fn move_subtree(locks: &Locks, me: &Owner) -> Result<()> {
    let outer = locks.lock("tree")?.with_owner(me).acquire().await?;
    assert!(locks.lock("tree")?.try_acquire().await?.is_none(), "another owner cannot acquire the lock");
    println!("move_subtree holds the tree, and another owner cannot get it");

    remove_node(locks, me).await?;
    assert!(outer.is_held(), "the inner hold has ended, the outer one has not");
    println!("remove_node got the same lock again and released it, and move_subtree still holds it");
    insert_node(locks, me).await?;

    outer.release().await?;
    Ok(())
}

async fn remove_node(locks: &Locks, me: &Owner) -> Result<()> {
    let inner = locks.lock("tree")?.with_owner(me).acquire().await?;
    inner.release().await?;
    Ok(())
}

async fn insert_node(locks: &Locks, me: &Owner) -> Result<()> {
    let inner = locks.lock("tree")?.with_owner(me).acquire().await?;
    inner.release().await?;
    Ok(())
}
