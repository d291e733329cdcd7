//! The program's connection manager, and the pushes that it forwards.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lock_core::backend::RequestLimit;
use redis::aio::{ConnectionLike, ConnectionManager};
use redis::{PushInfo, PushKind, RedisResult, Value};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::AbortHandle;

use crate::connection::liveness::Liveness;
use crate::connection::options::ConnectionOptions;
use crate::connection::subscriptions::{PubSubReply, Subscriptions};
use crate::connection::transport::marker::Marked;
use crate::error::{Cause, Failure};
use crate::wire::address;
use crate::wire::pubsub_command::{ChannelKind, PubSubCommand};
use crate::wire::request::{Request, answers_ping, with_timeout};

/// A multiplexed connection that belongs to the program.
pub(crate) struct Managed {
    manager: ConnectionManager,
    /// The state of [`Marked`]; `None` with RESP2, where a manager cannot subscribe and needs no marker.
    marker_uses_script: Option<AtomicBool>,
    /// The name of the server in errors.
    pub(crate) server: Arc<str>,
    /// The liveness of the current connection, as far as the pushes show it.
    liveness: CurrentLiveness,
    pub(crate) limit: RequestLimit,
    _push_task: Option<AbortOnDrop>,
}

/// The liveness of the current connection. It is replaced when the pushes report a disconnection.
type CurrentLiveness = Arc<Mutex<Arc<Liveness>>>;

impl Managed {
    pub(crate) fn new(manager: ConnectionManager, options: &ConnectionOptions) -> Self {
        let server = address::name_shown_by(&manager, "the server of the connection manager");
        // Only `Debug` shows the protocol. If its text changes, every manager gets markers.
        let marker_uses_script = (!format!("{manager:?}").contains("protocol: RESP2")).then(AtomicBool::default);
        let limit = RequestLimit::new(options.request_limit, options.has_default_request_limit());
        Self { manager, marker_uses_script, server, liveness: CurrentLiveness::default(), limit, _push_task: None }
    }

    pub(crate) fn with_pushes(self, pushes: UnboundedReceiver<PushInfo>, subscriptions: Arc<Subscriptions>) -> Self {
        let task = tokio::spawn(forward_pushes(pushes, subscriptions, Arc::clone(&self.liveness)));
        Self { _push_task: Some(AbortOnDrop(task.abort_handle())), ..self }
    }

    /// Finds out whether `PING` can be the marker. The user may have no permission for it, or a proxy may drop its
    /// argument.
    pub(crate) async fn choose_marker(&self, limit: Duration) -> Result<(), Failure> {
        let Some(uses_script) = &self.marker_uses_script else { return Ok(()) };
        let mut manager = self.manager.clone();
        let mut ping = redis::pipe();
        ping.ignore_errors().cmd("PING").arg("hasp");
        let answer = with_timeout(&self.limit, limit, retry_if_refused(&mut manager, Request::Many(&ping))).await;
        let answer = answer.map_err(|failure| failure.at(&self.server))?;
        uses_script.store(answer != Value::Array(vec![Value::BulkString("hasp".into())]), Ordering::Relaxed);
        Ok(())
    }

    pub(crate) async fn send(&self, request: Request<'_>, limit: Duration) -> Result<Value, Failure> {
        let mut manager = self.manager.clone();
        // Pinned, so that passing it on does not copy it.
        let request = pin!(async move {
            match &self.marker_uses_script {
                Some(uses_script) => retry_if_refused(&mut Marked { manager, uses_script }, request).await,
                None => retry_if_refused(&mut manager, request).await,
            }
        });
        let answer = with_timeout(&self.limit, limit, request).await;
        if let Err(Failure { cause: Cause::Timeout(waited), .. }) = &answer {
            self.limit.await_late_reply(*waited, answers_ping(self.manager.clone()));
        }
        answer.map_err(|failure| failure.at(&self.server))
    }

    pub(crate) async fn send_pubsub(
        &self,
        command: PubSubCommand,
        channels: &[Arc<str>],
        limit: Duration,
    ) -> Result<Option<PubSubReply>, Failure> {
        let liveness = Arc::clone(&self.liveness.lock().unwrap_or_else(PoisonError::into_inner));
        let answer = self.send(Request::Many(&command.request(channels, ChannelKind::Plain)), limit).await?;
        Ok(Some(PubSubReply { liveness, outcomes: command.outcomes(answer, channels) }))
    }
}

/// Sends a request, and repeats it once if the connection was refused. The manager returns the error of its last
/// attempt to connect, however old, and only then starts a new attempt. The repeated request waits for that attempt.
/// This is safe, because the first request was never sent.
async fn retry_if_refused(manager: &mut (impl ConnectionLike + Send), request: Request<'_>) -> RedisResult<Value> {
    match request.on(manager).await {
        Err(error) if error.is_connection_refusal() => request.on(manager).await,
        answer => answer,
    }
}

/// Ends the task that receives the pushes when the last clone of the connection is dropped.
struct AbortOnDrop(AbortHandle);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn forward_pushes(
    mut pushes: UnboundedReceiver<PushInfo>,
    subscriptions: Arc<Subscriptions>,
    liveness: CurrentLiveness,
) {
    let receiver = PushReceiver { subscriptions };
    while let Some(push) = pushes.recv().await {
        if push.kind == PushKind::Disconnection {
            let lost = std::mem::take(&mut *liveness.lock().unwrap_or_else(PoisonError::into_inner));
            lost.end();
            receiver.subscriptions.lost(&lost);
        } else {
            receiver.subscriptions.pushed(push);
        }
    }
}

/// Owned by the task that receives the pushes. It is dropped with the task, also when the runtime ends, and then
/// reports that no more pushes arrive.
struct PushReceiver {
    subscriptions: Arc<Subscriptions>,
}

impl Drop for PushReceiver {
    fn drop(&mut self) {
        self.subscriptions.pushes_ended();
    }
}
