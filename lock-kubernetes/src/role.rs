//! The permissions that locks use. Errors and the diagnosis suggest the same Role.

/// The verbs on Leases that Hasp uses.
pub(crate) const VERBS: [&str; 6] = ["get", "create", "update", "delete", "list", "watch"];

/// The Role for all locks of a namespace. It is JSON, so that it fits into one line of a log.
pub(crate) fn role(namespace: &str) -> String {
    let metadata = format!(r#""metadata": {{"name": "hasp", "namespace": "{namespace}"}}"#);
    let rule = format!(r#"{{"apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": {VERBS:?}}}"#);
    format!(r#"{{"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role", {metadata}, "rules": [{rule}]}}"#)
}
