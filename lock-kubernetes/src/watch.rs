//! Wakes a waiter when its Lease becomes free.
//!
//! The server's bookmarks are too rare to show that a watch is alive. So each watch lasts for a few seconds, and the
//! next one begins at its last version, on the same connection.

use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::WatchEvent;
use kube::core::params::ListParams;
use lock_core::Moment;
use lock_core::backend::timeout;
use lock_core::backend::wait::{FLOOR, PROOF_INTERVAL, Signal};
use lock_core::cli::NO_DANGER;
use tokio::time::sleep;

use crate::api::Api;
use crate::client::Events;
use crate::observation::{Observation, observe};
use crate::problem::Problem;
use crate::record::Record;

/// What one waiter knows about its Lease.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    pub(crate) signal: Signal,
    observation: Mutex<Option<Observation>>,
}

/// How the server has ended one watch.
enum WatchEnd {
    /// Its time is over. The next watch begins at this version.
    Complete { version: String },
    /// The server has sent an error in place of an event.
    Aborted,
}

impl Watch {
    pub(crate) fn observe(&self, record: Record) -> Observation {
        observe(&mut self.observation(), record).clone()
    }

    /// Watches the Lease, from the last version seen. While the watch fails, the waiter polls.
    pub(crate) async fn follow(&self, api: &Api, name: &str, warning: &Once) -> ! {
        /// The pause after the server has said that a permission is missing.
        const AFTER_REFUSAL: Duration = Duration::from_secs(60);

        let mut version = self.observation().as_ref().map(|seen| seen.record.version().to_owned());
        loop {
            let earliest_next = Moment::now().saturating_add(FLOOR);
            let is_resumed = version.is_some();
            match self.round(api, name, version.take()).await {
                Ok(WatchEnd::Complete { version: last }) => version = Some(last),
                // The server no longer has the changes since that version (410). The list shows what was missed.
                Ok(WatchEnd::Aborted) if is_resumed => continue,
                // A server that is starting also refuses a watch. So trust a refusal only after a list, which checks
                // for that case.
                Err(problem) if problem.is_forbidden && !is_resumed => {
                    warning.call_once(|| {
                        tracing::warn!(
                            name: NO_DANGER,
                            "the permission `watch` or `list` is missing, so waiters poll; grant both for Leases"
                        );
                    });
                    sleep(AFTER_REFUSAL).await;
                }
                Ok(WatchEnd::Aborted) | Err(_) => self.signal.doubt(),
            }
            sleep(earliest_next.remaining()).await;
        }
    }

    /// One watch. Without a version to resume from, it begins with a list.
    async fn round(&self, api: &Api, name: &str, version: Option<String>) -> Result<WatchEnd, Problem> {
        let version = match version {
            Some(version) => version,
            None => {
                let mut page = api.list(&ListParams::default().fields(&format!("metadata.name={name}")), None).await?;
                match page.records.pop() {
                    Some(record) => self.note_record(record),
                    None => self.signal.wake(),
                }
                page.version
            }
        };
        let sent_at = Moment::now();
        let events = api.watch(name, &version, PROOF_INTERVAL).await?;
        self.signal.prove(sent_at, api.client.current_timeout());
        let max_wait = PROOF_INTERVAL.saturating_add(api.client.current_timeout());
        let read = timeout(max_wait, self.read(api, events, version)).await;
        read.map_err(|_| Problem::no_answer(api.server(), max_wait))?
    }

    async fn read(&self, api: &Api, mut events: Events, mut version: String) -> Result<WatchEnd, Problem> {
        let mut unread = Vec::new();
        while let Some(piece) = events.next().await? {
            unread.extend_from_slice(&piece);
            while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                let event = serde_json::from_slice(unread.drain(..=end).as_slice());
                version = match event.map_err(|_| Problem::unexpected(api.server(), "sent an unknown event"))? {
                    WatchEvent::Added(lease) | WatchEvent::Modified(lease) => self.note_write(lease),
                    WatchEvent::Deleted(lease) => self.note_deletion(lease),
                    WatchEvent::Bookmark { resource_version, .. } => resource_version,
                    WatchEvent::ErrorStatus(_) | WatchEvent::ErrorOther(_) => return Ok(WatchEnd::Aborted),
                };
            }
        }
        Ok(WatchEnd::Complete { version })
    }

    /// Returns the version of the event.
    fn note_write(&self, lease: Lease) -> String {
        // An event does not tell the server's time.
        let record = Record::new(lease, None);
        let version = record.version().to_owned();
        if record.holder().is_none() {
            self.signal.wake_after_release();
        }
        self.note_record(record);
        version
    }

    /// Returns the version of the event.
    fn note_deletion(&self, lease: Lease) -> String {
        self.signal.wake_after_release();
        lease.metadata.resource_version.unwrap_or_default()
    }

    /// Wakes the waiter if the lock is free, or may expire before the waiter's timer. A renewal does not wake it.
    fn note_record(&self, record: Record) {
        let mut observation = self.observation();
        let earlier_ttl = observation.as_ref().map(|seen| seen.record.ttl());
        let record = &observe(&mut observation, record).record;
        let is_free = record.holder().is_none();
        let is_first_seen = earlier_ttl.is_none();
        let has_shorter_ttl = earlier_ttl.is_some_and(|earlier_ttl| record.ttl() < earlier_ttl);
        if is_free || is_first_seen || has_shorter_ttl {
            self.signal.wake();
        }
    }

    fn observation(&self) -> MutexGuard<'_, Option<Observation>> {
        self.observation.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
