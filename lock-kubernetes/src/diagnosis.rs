use std::time::SystemTime;

use http::Method;
use serde_json::{Value, json};

use crate::api::Api;
use crate::problem::Problem;
use crate::role::{VERBS, role};

/// What an API server reports about itself and about a client's permissions. [`Kubernetes::diagnose`] returns it.
///
/// [`Kubernetes::diagnose`]: crate::Kubernetes::diagnose
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Diagnosis {
    /// The URL of the server.
    pub server: String,
    /// Its version, such as `v1.34.3`.
    pub version: String,
    /// Its time, rounded down to a second. Without it, only a waiter can take over from a crashed holder.
    pub time: Option<SystemTime>,
    /// The verbs that Hasp uses but the client lacks. A verb counts as missing if it is allowed only for some Leases.
    pub missing_verbs: Vec<&'static str>,
    /// A Role that grants all verbs that Hasp uses, as one line of JSON for `kubectl apply`.
    pub role: String,
}

impl Diagnosis {
    pub(crate) async fn read(api: &Api) -> Result<Self, Problem> {
        let mut missing_verbs = Vec::new();
        for verb in VERBS {
            let attributes = json!({
                "group": "coordination.k8s.io", "resource": "leases", "namespace": api.namespace, "verb": verb,
            });
            let review = json!({ "spec": { "resourceAttributes": attributes } }).to_string();
            let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
            if api.read::<Value>(&api.send(Method::POST, path, &review).await?)?["status"]["allowed"] != true {
                missing_verbs.push(verb);
            }
        }
        let answer = api.send(Method::GET, "/version", "").await?;
        Ok(Self {
            server: api.server().to_owned(),
            version: api.read::<Value>(&answer)?["gitVersion"].as_str().unwrap_or("unknown").to_owned(),
            time: answer.date.map(Into::into),
            missing_verbs,
            role: role(&api.namespace),
        })
    }
}
