use std::fmt;
use std::time::Duration;

use http::StatusCode;
use http::header::{DATE, RETRY_AFTER};
use http::response::Parts;
use hyper::body::Bytes;
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822::DateTimeParser;
use lock_core::{Effect, Moment};

use crate::problem::{kind_in, status_in};

/// A whole reply.
pub(crate) struct Answer {
    pub(crate) code: StatusCode,
    /// The server's time, rounded down to a second.
    pub(crate) date: Option<Timestamp>,
    /// The pause that a 429 asks for.
    pub(crate) retry_after: Option<Duration>,
    pub(crate) body: Bytes,
    pub(crate) sent_at: Moment,
    pub(crate) took: Duration,
    /// The effect of its request, unless the server has refused it.
    pub(crate) effect: Effect,
}

impl Answer {
    pub(crate) fn new(head: &Parts, body: Bytes, sent_at: Moment, effect: Effect) -> Self {
        let date = head.headers.get(DATE).and_then(|date| DateTimeParser::new().parse_timestamp(date.as_bytes()).ok());
        let pause = head.headers.get(RETRY_AFTER).filter(|_| head.status == StatusCode::TOO_MANY_REQUESTS);
        let retry_after = pause.and_then(|pause| pause.to_str().ok()?.parse().ok()).map(Duration::from_secs);
        Self {
            code: head.status,
            date,
            retry_after,
            body,
            sent_at,
            took: Moment::now().saturating_duration_since(sent_at),
            effect,
        }
    }

    /// Whether the API server says that the Lease does not exist. The 404 of a proxy must not make a lock look free.
    pub(crate) fn is_missing(&self) -> bool {
        self.code == StatusCode::NOT_FOUND && kind_in(&self.body).as_deref() == Some("leases")
    }

    /// Whether another writer has changed the Lease. A ResourceQuota also causes a 409, if its own counter has changed.
    pub(crate) fn is_conflict(&self) -> bool {
        let group = status_in(&self.body).and_then(|status| status.details?.group);
        self.code == StatusCode::CONFLICT && group.as_deref() == Some("coordination.k8s.io")
    }
}

/// Omits the body, which contains a key and its holder.
impl fmt::Debug for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Answer").field("code", &self.code).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// A real quota conflicts too rarely for a test.
    #[test]
    fn only_a_conflict_about_the_lease_means_that_another_client_was_quicker() {
        let is_conflict = |details| {
            let body = json!({ "kind": "Status", "code": 409, "details": details }).to_string().into();
            let (code, sent_at) = (StatusCode::CONFLICT, Moment::now());
            Answer { code, date: None, retry_after: None, body, sent_at, took: Duration::ZERO, effect: Effect::Unknown }
                .is_conflict()
        };
        assert!(is_conflict(json!({ "group": "coordination.k8s.io", "kind": "leases" })));
        assert!(!is_conflict(json!({ "kind": "resourcequotas" })));
    }
}
