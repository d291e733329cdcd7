//! The requests for the Leases of one namespace, and what their answers mean.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Once, OnceLock};
use std::time::Duration;

use http::{Method, StatusCode};
use k8s_openapi::List;
use k8s_openapi::api::coordination::v1::Lease;
use kube::core::params::ListParams;
use lock_core::cli::NO_DANGER;
use lock_core::{Effect, ErrorKind, Moment};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::allowed::AllowedRequests;
use crate::answer::Answer;
use crate::client::{Client, Events, WatchStart};
use crate::options::KubernetesOptions;
use crate::problem::{Problem, status_in};
use crate::record::{MANAGER, Record, UNUSED_VERSION};

/// The first version of Kubernetes that records the time of every write.
const RECORDS_EACH_WRITE: ServerVersion = ServerVersion { major: 1, minor: 25 };

/// How many Leases a page of a list has at most.
const PAGE_SIZE: u32 = 500;

/// The Lease API of one namespace.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    may_delete: AtomicBool,
    allowed: AllowedRequests,
    /// The server's version, which is asked only when it matters.
    version: OnceLock<ServerVersion>,
    version_warning: Once,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ServerVersion {
    major: u32,
    minor: u32,
}

/// A write that the server has applied.
pub(crate) struct Written {
    pub(crate) record: Record,
    pub(crate) sent_at: Moment,
}

/// A part of a list of Leases.
pub(crate) struct Page {
    pub(crate) records: Vec<Record>,
    /// The resource version from which a watch can follow the list.
    pub(crate) version: String,
    /// The token with which the list continues, unless this is the last page.
    pub(crate) next: Option<String>,
}

impl Api {
    pub(crate) async fn connect(namespace: &str, options: &KubernetesOptions) -> Result<Self, Problem> {
        let api = Self {
            client: Client::connect(options).await?,
            namespace: namespace.to_owned(),
            may_delete: AtomicBool::new(true),
            allowed: AllowedRequests::default(),
            version: OnceLock::new(),
            version_warning: Once::new(),
        };
        match api.repeat_if_throttled(|| api.check(options.first_request_timeout())).await {
            // A webhook that is down may block all writes. If reads work, connect anyway, so that a candidate can wait.
            // This hides no missing namespace, because the server checks that before it calls the webhooks.
            Err(problem) if problem.may_be_webhook && api.answers_reads().await => Ok(api),
            Err(problem) => Err(problem.with_effect(Effect::None)),
            Ok(()) => Ok(api),
        }
    }

    pub(crate) fn server(&self) -> &str {
        &self.client.server
    }

    /// Repeats a call once if the server throttles it, and asks for a pause within the request timeout. A throttled
    /// request is not applied, and each new request has its own `sent_at`.
    ///
    /// This is not for renewals and releases. `Locks` repeats those sooner, and a pause could outlast their lease.
    pub(crate) async fn repeat_if_throttled<T, F>(&self, call: impl Fn() -> F + Send) -> Result<T, Problem>
    where
        F: Future<Output = Result<T, Problem>> + Send,
    {
        let pause = match call().await {
            Err(Problem { retry_after: Some(pause), .. }) if pause <= self.client.usual_timeout => pause,
            outcome => return outcome,
        };
        sleep(pause).await;
        call().await
    }

    /// Checks the address, the login and the namespace, by a dry run of a write. A read would not tell a missing
    /// namespace from a free lock.
    async fn check(&self, max_wait: Duration) -> Result<(), Problem> {
        let lease = json!({ "metadata": { "name": "hasp.test", "resourceVersion": UNUSED_VERSION } }).to_string();
        let path = format!("{}/hasp.test?dryRun=All", self.leases());
        let mut answer = self.client.send_first(&path, &lease, max_wait).await?;
        if self.needs_second_try(&answer).await? {
            answer = self.client.send_first(&path, &lease, max_wait).await?;
        }
        let Err(problem) = self.read::<Lease>(&answer) else { return Ok(()) };
        // A refusal of this test Lease is not an error. The client may have permissions only for some names or only for
        // reading, and a policy or a quota may forbid the Lease.
        let is_refusal = matches!(
            answer.code,
            StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::CONFLICT | StatusCode::UNPROCESSABLE_ENTITY
        );
        let is_about_lease = is_refusal && status_in(&answer.body).is_some();
        let is_anonymous = String::from_utf8_lossy(&answer.body).contains("system:anonymous");
        let is_etcd_full = problem.kind == ErrorKind::Rejected && answer.code.is_server_error();
        if (is_about_lease && !is_anonymous) || is_etcd_full { Ok(()) } else { Err(problem) }
    }

    async fn answers_reads(&self) -> bool {
        let answer = self.client.send(Method::GET, &format!("{}/hasp.test", self.leases()), "").await;
        answer.is_ok_and(|answer| answer.is_missing())
    }

    /// Reads the latest state of a Lease.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Record>, Problem> {
        let path = format!("{}/{name}", self.leases());
        let answer = self.send(Method::GET, &path, "").await?;
        let record =
            if answer.is_missing() { None } else { Some(self.drop_unreliable_time(self.record(&answer)?).await?) };
        self.allowed.note_read(path);
        Ok(record)
    }

    /// Writes a Lease. Returns `None` if the stored Lease no longer has the resource version of `lease`.
    pub(crate) async fn put(&self, lease: &Lease) -> Result<Option<Written>, Problem> {
        let name = lease.metadata.name.as_deref().unwrap_or_default();
        let body = serde_json::to_string(lease).expect("a Lease has only strings as keys");
        let answer = self.send(Method::PUT, &format!("{}/{name}?fieldManager={MANAGER}", self.leases()), &body).await?;
        if answer.is_conflict() {
            return Ok(None);
        }
        Ok(Some(Written { record: self.record(&answer)?, sent_at: answer.sent_at }))
    }

    /// Waits for the late reply to a wanted write that was sent after `since`. It may have arrived already.
    pub(crate) async fn late_write(&self, since: Moment, is_wanted: impl Fn(&Record) -> bool + Send) -> Written {
        let mut answers = self.client.late_writes.subscribe();
        loop {
            for answer in answers.borrow_and_update().iter().filter(|answer| answer.sent_at > since) {
                if let Some(record) = self.record(answer).ok().filter(&is_wanted) {
                    return Written { record, sent_at: answer.sent_at };
                }
            }
            answers.changed().await.expect("this has the sender");
        }
    }

    /// Deletes a Lease. Returns `false` if it has changed since `record` was read.
    pub(crate) async fn delete(&self, record: &Record) -> Result<bool, Problem> {
        let options = json!({ "preconditions": { "uid": record.uid(), "resourceVersion": record.version() } });
        let path = format!("{}/{}", self.leases(), record.name());
        let answer = self.send(Method::DELETE, &path, &options.to_string()).await?;
        if answer.is_conflict() || answer.is_missing() {
            return Ok(false);
        }
        self.read::<serde::de::IgnoredAny>(&answer).map(|_| true)
    }

    /// Frees a lock: deletes a temporary Lease, or clears the holder of any other Lease. Returns `false` if the Lease
    /// has changed since `record` was read.
    pub(crate) async fn free(&self, record: &Record) -> Result<bool, Problem> {
        if record.is_temporary() && self.may_delete.load(Ordering::Relaxed) {
            match self.delete(record).await {
                // If a permission is missing or a policy forbids the deletion, clear the holder instead.
                Err(problem) if problem.kind == ErrorKind::Rejected && problem.effect == Effect::None => {
                    if problem.is_forbidden && self.may_delete.swap(false, Ordering::Relaxed) {
                        tracing::warn!(
                            name: NO_DANGER,
                            "the permission `delete` on Leases is missing, so the Leases of free locks stay"
                        );
                    }
                }
                deleted => return deleted,
            }
        }
        Ok(self.put(&record.cleared()).await?.is_some())
    }

    /// Reads the first page of a list, or the one that [`Page::next`] has named.
    pub(crate) async fn list(&self, selection: &ListParams, next: Option<String>) -> Result<Page, Problem> {
        let selection = ListParams { continue_token: next, limit: Some(PAGE_SIZE), ..selection.clone() };
        let request = kube::core::Request::new(self.leases()).list(&selection).expect("the selection is valid");
        let answer = self.send(Method::GET, &request.uri().to_string(), "").await?;
        let List { items, metadata } = self.read::<List<Lease>>(&answer)?;
        let mut records = Vec::with_capacity(items.len());
        for lease in items {
            records.push(self.drop_unreliable_time(Record::new(lease, answer.date)).await?);
        }
        Ok(Page {
            records,
            version: metadata.resource_version.unwrap_or_default(),
            next: metadata.continue_.filter(|next| !next.is_empty()),
        })
    }

    /// Starts a watch of a Lease, which the server ends after `length`. Returns its events, one on each line.
    pub(crate) async fn watch(&self, name: &str, version: &str, length: Duration) -> Result<Events, Problem> {
        let leases = self.leases();
        let seconds = length.as_secs();
        let selection = format!("fieldSelector=metadata.name%3D{name}&resourceVersion={version}");
        let path = format!("{leases}?watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&{selection}");
        match self.client.watch(&path).await? {
            WatchStart::Started(events) => Ok(events),
            WatchStart::Refused(answer) => Err(self.refusal(&answer)),
        }
    }

    /// Sends a request, and reads its reply. Fails if the server refuses what it has allowed before.
    pub(crate) async fn send(&self, method: Method, path: &str, body: &str) -> Result<Answer, Problem> {
        let mut answer = self.client.send(method.clone(), path, body).await?;
        let mut was_allowed = self.allowed.contains(&method, path);
        if self.needs_second_try(&answer).await? {
            if !was_allowed && self.refusal(&answer).is_forbidden {
                was_allowed = self.has_lost_permissions().await?;
            }
            answer = self.client.send(method.clone(), path, body).await?;
        }
        if answer.code.is_success() || answer.is_missing() || answer.is_conflict() {
            self.allowed.note(&method, path);
        } else if was_allowed {
            let refusal = self.refusal(&answer);
            if refusal.is_forbidden {
                self.allowed.warn();
            }
            return Err(refusal.after_success());
        }
        Ok(answer)
    }

    /// Whether to repeat a request that got a 403. A server that is starting refuses every request until it has read
    /// the Roles. This fails if the server is not ready. If it is ready now, it may still have been starting when it
    /// refused.
    async fn needs_second_try(&self, answer: &Answer) -> Result<bool, Problem> {
        if answer.code != StatusCode::FORBIDDEN {
            return Ok(false);
        }
        // Every user may read this path once the server has read the Roles.
        let readiness = self.client.send(Method::GET, "/readyz", "").await?.code;
        if readiness.is_server_error() || readiness == StatusCode::FORBIDDEN {
            return Err(self.refusal(answer).while_unready(self.server()));
        }
        Ok(true)
    }

    /// Repeats the last successful read, and returns whether the server refuses it now. If so, a lost permission also
    /// explains the refusal of a request that this client has never sent before.
    async fn has_lost_permissions(&self) -> Result<bool, Problem> {
        let Some(path) = self.allowed.last_read() else { return Ok(false) };
        Ok(self.client.send(Method::GET, &path, "").await?.code == StatusCode::FORBIDDEN)
    }

    /// Removes the server's time from a record if it could make a renewed lease look expired. Old servers do not record
    /// the time of every renewal.
    async fn drop_unreliable_time(&self, record: Record) -> Result<Record, Problem> {
        if !record.end_depends_on_server() {
            return Ok(record);
        }
        let version = self.version().await?;
        let looks_renewed = record.looks_renewed();
        let is_reliable = match version {
            // During an upgrade, the holder's API server may be one version behind.
            Some(RECORDS_EACH_WRITE) => !looks_renewed,
            Some(version) => version > RECORDS_EACH_WRITE,
            None => false,
        };
        if is_reliable {
            return Ok(record);
        }
        if !looks_renewed {
            self.version_warning.call_once(|| {
                tracing::warn!(
                    "a lease of another program or an older Hasp seems to be over, but only Kubernetes 1.25 and later \
                     can confirm that; wait for the lock, or unlock it"
                );
            });
        }
        Ok(record.without_server_time())
    }

    /// The server's version, or `None` if it does not report one.
    async fn version(&self) -> Result<Option<ServerVersion>, Problem> {
        if let Some(version) = self.version.get() {
            return Ok(Some(*version));
        }
        let reported = match self.read::<Value>(&self.client.send(Method::GET, "/version", "").await?) {
            Err(problem) if problem.kind == ErrorKind::Unavailable => return Err(problem),
            reported => reported.unwrap_or_default(),
        };
        let mut numbers = reported["gitVersion"].as_str().unwrap_or_default().trim_start_matches('v').split('.');
        let mut number = || numbers.next()?.parse().ok();
        let (Some(major), Some(minor)) = (number(), number()) else { return Ok(None) };
        Ok(Some(*self.version.get_or_init(|| ServerVersion { major, minor })))
    }

    /// The content of a successful answer.
    pub(crate) fn read<T: DeserializeOwned>(&self, answer: &Answer) -> Result<T, Problem> {
        if !answer.code.is_success() {
            return Err(self.refusal(answer));
        }
        serde_json::from_slice(&answer.body)
            .map_err(|_| Problem::unexpected(self.server(), "sent an unknown answer").with_effect(answer.effect))
    }

    fn record(&self, answer: &Answer) -> Result<Record, Problem> {
        let record = Record::new(self.read(answer)?, answer.date);
        // Without these, the next write would have no condition.
        if record.uid().is_empty() || record.version().is_empty() {
            return Err(Problem::unexpected(self.server(), "sent no Lease").with_effect(answer.effect));
        }
        Ok(record)
    }

    fn refusal(&self, answer: &Answer) -> Problem {
        let mut problem = Problem::of_answer(answer.code, &answer.body, self.server(), &self.namespace, answer.effect);
        problem.retry_after = answer.retry_after;
        problem
    }

    fn leases(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }
}
