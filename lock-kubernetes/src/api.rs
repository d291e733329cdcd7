//! The requests for the Leases of one namespace, each with its limit.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use http::header::{ACCEPT, CONTENT_TYPE, DATE, USER_AGENT};
use http::{Method, Request, Response, StatusCode};
use k8s_openapi::List;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use kube::client::Body;
use kube::core::params::ListParams;
use lock_core::backend::{RequestLimit, timeout};
use lock_core::{Effect, ErrorKind, Moment};
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;

use crate::connection::{Connection, NextClient};
use crate::options::KubernetesOptions;
use crate::problem::{Problem, kind_in, status_in};
use crate::record::{MANAGER, Record};

/// As long as the other stores wait for their first connection.
const FIRST_LIMIT: Duration = Duration::from_secs(10);

/// How many late replies to writes are kept.
const LATE_WRITES: usize = 16;

/// The API server, as one namespace sees it.
#[derive(Debug)]
pub(crate) struct Api {
    connection: Connection,
    pub(crate) namespace: String,
    pub(crate) request_limit: Duration,
    pub(crate) limit: RequestLimit,
    /// Whether the next request is the first one, and may take long to find out how slow the server is.
    is_patient: AtomicBool,
    may_delete: AtomicBool,
    /// The last replies that have arrived after their writes had timed out, newest first.
    late_writes: watch::Sender<VecDeque<Answer>>,
}

/// A write that the server has applied.
pub(crate) struct Written {
    pub(crate) record: Record,
    pub(crate) sent_at: Moment,
}

/// A part of a list.
pub(crate) struct Page {
    pub(crate) records: Vec<Record>,
    pub(crate) version: String,
    /// Where the next part begins.
    pub(crate) next: Option<String>,
}

/// A whole reply.
pub(crate) struct Answer {
    code: StatusCode,
    /// The server's time, rounded down to a second.
    pub(crate) date: Option<Timestamp>,
    body: Vec<u8>,
    sent_at: Moment,
    /// The effect of its request, unless the server has refused it.
    effect: Effect,
}

impl Api {
    pub(crate) async fn new(namespace: &str, options: &KubernetesOptions) -> Result<Self, Problem> {
        Ok(Self {
            connection: Connection::new(options).await?,
            namespace: namespace.to_owned(),
            request_limit: options.request_limit,
            limit: RequestLimit::new(options.request_limit, options.has_default_request_limit()),
            is_patient: AtomicBool::new(options.has_default_request_limit()),
            may_delete: AtomicBool::new(true),
            late_writes: watch::Sender::default(),
        })
    }

    /// The longest that a request may take now.
    pub(crate) fn current_limit(&self) -> Duration {
        self.limit.grown().unwrap_or(self.request_limit)
    }

    pub(crate) fn server(&self) -> &str {
        &self.connection.server
    }

    /// Checks the address, the login and the namespace, by a write that the server does not store. A read would not
    /// tell a missing namespace from a free lock.
    pub(crate) async fn check(&self) -> Result<(), Problem> {
        self.connection.client().await?;
        let lease = json!({ "metadata": { "name": "hasp.test", "resourceVersion": "1" } });
        let path = format!("{}/hasp.test?dryRun=All", self.leases());
        let began = Moment::now();
        let answer = self.send(Method::PUT, &path, lease.to_string().into()).await;
        let answer = answer.map_err(|problem| problem.with_effect(Effect::None))?;
        self.limit.note_login(Moment::now().saturating_duration_since(began));
        let Err(problem) = self.read::<Lease>(&answer) else { return Ok(()) };
        // The client may have rights for some names only, or only read. A policy or a quota may refuse this Lease.
        let is_about_lease = matches!(answer.code.as_u16(), 400 | 403 | 409 | 422) && status_in(&answer.body).is_some();
        let is_anonymous = String::from_utf8_lossy(&answer.body).contains("system:anonymous");
        let is_full = problem.kind == ErrorKind::Rejected && answer.code.is_server_error();
        if is_about_lease && !is_anonymous || is_full { Ok(()) } else { Err(problem.with_effect(Effect::None)) }
    }

    /// Reads the latest state of a Lease.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Record>, Problem> {
        let answer = self.send(Method::GET, &format!("{}/{name}", self.leases()), Vec::new()).await?;
        if answer.is_missing() { Ok(None) } else { self.record(&answer).map(Some) }
    }

    /// Writes a Lease. None if it is no longer at the version that it names.
    pub(crate) async fn put(&self, lease: &Lease) -> Result<Option<Written>, Problem> {
        let name = lease.metadata.name.as_deref().unwrap_or_default();
        let body = serde_json::to_vec(lease).expect("a Lease has only strings as keys");
        let answer = self.send(Method::PUT, &format!("{}/{name}?fieldManager={MANAGER}", self.leases()), body).await?;
        if answer.is_conflict() {
            return Ok(None);
        }
        Ok(Some(Written { record: self.record(&answer)?, sent_at: answer.sent_at }))
    }

    /// Waits for the late reply to a wanted write that was sent after `since`. It may have arrived already.
    pub(crate) async fn late_write(&self, since: Moment, is_wanted: impl Fn(&Record) -> bool + Send) -> Written {
        let mut answers = self.late_writes.subscribe();
        loop {
            for answer in answers.borrow_and_update().iter().filter(|answer| answer.sent_at > since) {
                if let Some(record) = self.record(answer).ok().filter(&is_wanted) {
                    return Written { record, sent_at: answer.sent_at };
                }
            }
            answers.changed().await.expect("this has the sender");
        }
    }

    /// Deletes a Lease. False if it has changed since this record.
    pub(crate) async fn delete(&self, record: &Record) -> Result<bool, Problem> {
        let options = json!({ "preconditions": { "uid": record.uid(), "resourceVersion": record.version() } });
        let path = format!("{}/{}", self.leases(), record.name());
        let answer = self.send(Method::DELETE, &path, options.to_string().into()).await?;
        if answer.is_conflict() || answer.is_missing() {
            return Ok(false);
        }
        self.read::<serde::de::IgnoredAny>(&answer).map(|_| true)
    }

    /// Frees a lock: deletes a temporary Lease, and clears another. False if it has changed since this record.
    pub(crate) async fn free(&self, record: &Record) -> Result<bool, Problem> {
        if record.is_temporary() && self.may_delete.load(Ordering::Relaxed) {
            match self.delete(record).await {
                // A policy may refuse it, too.
                Err(problem) if problem.kind == ErrorKind::Rejected && problem.effect == Effect::None => {
                    if problem.is_forbidden && self.may_delete.swap(false, Ordering::Relaxed) {
                        tracing::warn!("the right `delete` on Leases is missing, so the Leases of free locks stay");
                    }
                }
                deleted => return deleted,
            }
        }
        Ok(self.put(&record.cleared()).await?.is_some())
    }

    /// Reads the part of a list that begins at `next`.
    pub(crate) async fn list(&self, selection: &ListParams, next: Option<String>) -> Result<Page, Problem> {
        let selection = ListParams { continue_token: next, limit: Some(500), ..selection.clone() };
        let request = kube::core::Request::new(self.leases()).list(&selection).expect("the selection is valid");
        let answer = self.send(Method::GET, &request.uri().to_string(), Vec::new()).await?;
        let List { items, metadata } = self.read::<List<Lease>>(&answer)?;
        Ok(Page {
            records: items.into_iter().map(|lease| Record::new(lease, answer.date)).collect(),
            version: metadata.resource_version.unwrap_or_default(),
            next: metadata.continue_.filter(|next| !next.is_empty()),
        })
    }

    /// Starts a watch of a Lease, which the server ends after `length`. Returns its events, one on each line.
    pub(crate) async fn watch(&self, name: &str, version: &str, length: Duration) -> Result<Body, Problem> {
        let (leases, seconds) = (self.leases(), length.as_secs());
        let selection = format!("fieldSelector=metadata.name%3D{name}&resourceVersion={version}");
        let path = format!("{leases}?watch=true&allowWatchBookmarks=true&timeoutSeconds={seconds}&{selection}");
        let request = self.request(Method::GET, &path, Vec::new())?;
        let started = self.limited(Effect::None, drop, async move |client| {
            let response = client.send(request).await?;
            if response.status().is_success() {
                return Ok(Ok(response.into_body()));
            }
            Answer::read(response, Moment::now(), Effect::None).await.map(Err)
        });
        started.await?.map_err(|answer| self.refusal(&answer))
    }

    /// Sends a request, and reads its reply.
    ///
    /// A refusal of the login or of a right is checked once. The token may have been rotated, and a server that is
    /// starting refuses everything until it has read the Roles.
    pub(crate) async fn send(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Answer, Problem> {
        let client = self.connection.client();
        let answer = self.exchange(method.clone(), path, body.clone()).await?;
        match answer.code {
            StatusCode::UNAUTHORIZED => self.connection.replace(&client),
            StatusCode::FORBIDDEN => {}
            _ => return Ok(answer),
        }
        // Everybody may ask this, once the server has read the Roles.
        let readiness = self.exchange(Method::GET, "/readyz", Vec::new()).await?.code;
        if readiness.is_server_error() || readiness == StatusCode::FORBIDDEN {
            return Err(self.refusal(&answer).while_unready(self.server()));
        }
        self.exchange(method, path, body).await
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

    async fn exchange(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Answer, Problem> {
        let effect = if method == Method::GET { Effect::None } else { Effect::Unknown };
        let late_writes = (method == Method::PUT).then(|| self.late_writes.clone());
        let keep = move |answer| {
            let Some(late_writes) = late_writes else { return };
            late_writes.send_modify(|answers| {
                answers.push_front(answer);
                answers.truncate(LATE_WRITES);
            });
        };
        let request = self.request(method, path, body)?;
        self.limited(effect, keep, async move |client| {
            let sent_at = Moment::now();
            Answer::read(client.send(request).await?, sent_at, effect).await
        })
        .await
    }

    /// Runs one request within the limit. After a failure the client's other connections are probably dead as well, or
    /// its runtime has ended, so it is replaced. `if_late` may get a reply that arrives after the limit.
    async fn limited<T, F>(
        &self,
        effect: Effect,
        if_late: impl FnOnce(T) + Send + 'static,
        request: impl FnOnce(kube::Client) -> F + Send,
    ) -> Result<T, Problem>
    where
        F: Future<Output = kube::Result<T>> + Send + 'static,
    {
        let next: NextClient = self.connection.client();
        let limit = if self.is_patient.swap(false, Ordering::Relaxed) { FIRST_LIMIT } else { self.request_limit };
        // A slow login goes on for the next request.
        let client = timeout(limit, next.clone()).await.map_err(|_| Problem::slow_login(limit))?;
        let mut reply = Box::pin(request(client.inspect_err(|_| self.connection.replace(&next))?));
        let outcome = match self.limit.timeout(limit, &mut reply).await {
            Ok(reply) => reply.map_err(|error| self.lost(error, effect)),
            Err(waited) => {
                self.limit.await_late_reply(waited, reply.map(|reply| reply.map(if_late).is_ok()));
                Err(Problem::no_answer(self.server(), waited).with_effect(effect))
            }
        };
        outcome.inspect_err(|_| self.connection.replace(&next))
    }

    fn request(&self, method: Method, path: &str, body: Vec<u8>) -> Result<Request<Body>, Problem> {
        let request = Request::builder().method(method).uri(path);
        let request = request.header(USER_AGENT, concat!("hasp/", env!("CARGO_PKG_VERSION")));
        let request = request.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/json");
        request.body(body.into()).map_err(|_| Problem::unexpected(self.server(), "sent an invalid name or version"))
    }

    fn lost(&self, error: kube::Error, effect: Effect) -> Problem {
        Problem::of_client(error, self.server(), effect)
    }

    fn refusal(&self, answer: &Answer) -> Problem {
        Problem::of_answer(answer.code, &answer.body, self.server(), &self.namespace, answer.effect)
    }

    fn leases(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }
}

impl Answer {
    async fn read(response: Response<Body>, sent_at: Moment, effect: Effect) -> kube::Result<Self> {
        let (head, body) = response.into_parts();
        let date = head.headers.get(DATE).and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok());
        Ok(Self { code: head.status, date, body: body.collect_bytes().await?.into(), sent_at, effect })
    }

    /// The 404 of a proxy must not make a lock look free.
    fn is_missing(&self) -> bool {
        self.code == StatusCode::NOT_FOUND && kind_in(&self.body).as_deref() == Some("leases")
    }

    /// A quota answers 409 too, if its own counter has changed.
    fn is_conflict(&self) -> bool {
        let group = status_in(&self.body).and_then(|status| status.details?.group);
        self.code == StatusCode::CONFLICT && group.as_deref() == Some("coordination.k8s.io")
    }
}

/// The body contains a key and its holder.
impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer").field("code", &self.code).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A real quota conflicts too rarely for a test.
    #[test]
    fn only_a_conflict_about_the_lease_means_that_another_client_was_quicker() {
        let is_conflict = |details| {
            let body = json!({ "kind": "Status", "code": 409, "details": details }).to_string().into();
            let (code, sent_at) = (StatusCode::CONFLICT, Moment::now());
            Answer { code, date: None, body, sent_at, effect: Effect::Unknown }.is_conflict()
        };
        assert!(is_conflict(json!({ "group": "coordination.k8s.io", "kind": "leases" })));
        assert!(!is_conflict(json!({ "kind": "resourcequotas" })));
    }
}
