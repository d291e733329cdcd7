//! A lock by raw commands whose waiters are woken by a message: the least that a hand-over by pub/sub costs.

use std::sync::Arc;

use redis::PushKind;
use redis::aio::{ConnectionManager, SendError};
use tokio::sync::Notify;

use super::floor::{acquire_with_token, config, connect_with, first_url, release_and_publish, released_channel};
use crate::Failure;
use crate::endpoint::Endpoint;

/// A connection that receives messages.
#[derive(Clone, Debug)]
pub struct Waker {
    connection: ConnectionManager,
    /// Remembers a message that arrives while nobody waits.
    message: Arc<Notify>,
}

/// One lock with the keys, scripts and channel of `lock_redis::Token`.
#[derive(Clone, Debug)]
pub struct WokenLock {
    waker: Waker,
    name: String,
    value: String,
}

impl Waker {
    /// Connects, and loads the scripts.
    ///
    /// # Errors
    ///
    /// If the server cannot be reached or refuses the connection.
    pub async fn connect(at: &Endpoint) -> Result<Self, Failure> {
        let message = Arc::new(Notify::new());
        let woken = Arc::clone(&message);
        let config = config().set_push_sender(move |push: redis::PushInfo| {
            if push.kind == PushKind::Message {
                woken.notify_one();
            }
            Ok::<_, SendError>(())
        });
        Ok(Self { connection: connect_with(first_url(at)?, config).await?, message })
    }

    /// The lock with this name.
    #[must_use]
    pub fn lock(&self, name: &str) -> WokenLock {
        WokenLock { waker: self.clone(), name: name.to_owned(), value: format!("{:032x}", fastrand::u128(..)) }
    }
}

impl WokenLock {
    /// Tries once, then subscribes, and tries again after each message. The subscription stays.
    ///
    /// # Errors
    ///
    /// If a command fails.
    pub async fn acquire(&self) -> Result<(), Failure> {
        let Waker { mut connection, message } = self.waker.clone();
        if acquire_with_token(&mut connection, &self.name, &self.value).await?.is_some() {
            return Ok(());
        }
        connection.subscribe(released_channel(&self.name)).await?;
        while acquire_with_token(&mut connection, &self.name, &self.value).await?.is_none() {
            message.notified().await;
        }
        Ok(())
    }

    /// Releases the lock, and publishes a message.
    ///
    /// # Errors
    ///
    /// If the command fails, or if the lock was lost.
    pub async fn release(&self) -> Result<(), Failure> {
        release_and_publish(&mut self.waker.connection.clone(), &self.name, &self.value, "").await
    }
}
