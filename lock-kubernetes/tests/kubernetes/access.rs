//! Kubeconfigs, logins, permissions and timeouts, and what their errors say.

use std::fs;

use lock_core::backend::Backend;
use lock_core::{Effect, Error, ErrorKind, Release};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim};
use lock_testkit::{Certificates, TempFolder};
use serde_json::json;

use crate::fixture::{LONG, Namespace, renew};

#[track_caller]
fn assert_says(error: &Error, kind: ErrorKind, part: &str) {
    assert!(error.kind() == kind && error.effect() == Effect::None && error.to_string().contains(part), "{error:?}");
    assert!(!format!("{error:#?}").contains("hunter2"), "{error:#?}");
}

#[tokio::test]
async fn a_missing_permission_names_its_verb_and_a_role_that_grants_it() {
    let namespace = Namespace::new();
    for (verbs, missing) in [(&["list"][..], "get"), (&["get"], "update"), (&["get", "update"], "create")] {
        let backend = namespace.connect_with(namespace.options(&namespace.account(verbs))).await;
        let error = backend.try_acquire(&fixed_claim("a", LONG)).await.unwrap_err();
        assert_says(&error, ErrorKind::Rejected, &format!("the permission `{missing}` is missing"));
        assert!(!error.is_temporary());
        let diagnosis = backend.diagnose().await.unwrap();
        assert!(diagnosis.missing_verbs.len() == 6 - verbs.len() && diagnosis.missing_verbs.contains(&missing));
        assert!(error.to_string().ends_with(&diagnosis.role));

        let roles = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/roles", namespace.name);
        let role =
            namespace.cluster.call("PUT", &format!("{roles}/hasp"), Some(&diagnosis.role.parse().unwrap())).unwrap();
        assert!(role["rules"][0]["verbs"].as_array().unwrap().contains(&json!(missing)));
    }
}

#[tokio::test]
async fn a_permission_that_has_gone_is_an_outage_but_not_for_a_new_client() {
    const VERBS: &[&str] = &["get", "create", "update", "delete"];

    let namespace = Namespace::new();
    let options = namespace.options(&namespace.account(VERBS));
    let role = format!("/apis/rbac.authorization.k8s.io/v1/namespaces/{}/roles/{}", namespace.name, VERBS.join("-"));
    let allow = |verbs: &[&str]| {
        let rules = json!([{ "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": verbs }]);
        namespace.cluster.call("PATCH", &role, Some(&json!({ "rules": rules }))).unwrap();
    };
    let backend = namespace.connect_with(options.clone()).await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;

    allow(&["get"]);
    eventually("writes are refused", async || renew(&backend, &grant).await.is_err()).await;
    assert_says(
        &renew(&backend, &grant).await.unwrap_err(),
        ErrorKind::Unavailable,
        "the permission `update` is missing",
    );
    allow(&["watch"]);
    eventually("reads are refused", async || backend.inspect(&grant.claim.key).await.is_err()).await;
    assert_says(&backend.release(&grant).await.unwrap_err(), ErrorKind::Unavailable, "is missing");
    let (other, newcomer) = (fixed_claim("b", LONG), namespace.connect_with(options).await);
    assert_says(
        &backend.try_acquire(&other).await.unwrap_err(),
        ErrorKind::Unavailable,
        "the permission `get` is missing",
    );
    assert!(!newcomer.try_acquire(&other).await.unwrap_err().is_temporary());

    allow(VERBS);
    eventually("the permissions are back", async || renew(&backend, &grant).await.is_ok()).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(namespace.names(), [""; 0]);
}

#[tokio::test]
async fn with_three_permissions_a_waiter_polls_and_a_free_lease_stays() {
    let namespace = Namespace::new();
    let (backend, proxy) = namespace.through_proxy(&namespace.account(&["get", "create", "update"])).await;
    let mut grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    for _ in 0..2 {
        let waiter = Waiter::start(backend.clone(), fixed_claim("a", LONG)).await;
        let reads = proxy.count("get");
        eventually("the waiter polls", async || proxy.count("get") > reads).await;
        assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
        grant = waiter.granted().await;
    }
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(namespace.lease("a")["spec"]["holderIdentity"], "");
    assert_eq!(proxy.count("delete"), 2, "one refusal is checked once, and then remembered");
    assert_says(&backend.list("").await.unwrap_err(), ErrorKind::Rejected, "the permission `list` is missing");
}

#[tokio::test]
async fn a_rotated_token_is_read_at_once() {
    let (namespace, directory) = (Namespace::new(), TempFolder::new("hasp-token-").unwrap());
    let file = directory.path().join("token");
    let rotate =
        |verbs, end| fs::write(&file, [namespace.account(verbs)["token"].as_str().unwrap(), end].concat()).unwrap();
    rotate(&["get", "create", "update"], "");
    let options = namespace.options(&json!({ "token": "outdated", "tokenFile": file }));
    let backend = namespace.connect_with(options).await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;

    let account = format!("/api/v1/namespaces/{}/serviceaccounts/get-create-update", namespace.name);
    namespace.cluster.call("DELETE", &account, None).unwrap();
    // The server remembers a token for ten seconds.
    eventually("the old token is refused", async || backend.inspect(&grant.claim.key).await.is_err()).await;
    let error = renew(&backend, &grant).await.unwrap_err();
    assert_says(&error, ErrorKind::Unavailable, "does not accept the login");

    rotate(&["get", "update"], "\n");
    renew(&backend, &grant).await.unwrap();
}

#[tokio::test]
async fn a_plug_in_can_log_in_and_its_output_stays_secret() {
    let namespace = Namespace::new();
    let plug_in = |script: &str| {
        let exec = json!({ "apiVersion": "client.authentication.k8s.io/v1", "command": "sh", "args": ["-c", script] });
        namespace.options(&json!({ "exec": exec }))
    };
    let credential = json!({ "kind": "ExecCredential", "status": namespace.admin() });
    acquire(&namespace.connect_with(plug_in(&format!("echo '{credential}'"))).await, &fixed_claim("a", LONG)).await;
    for (script, part) in [("echo hunter2; exit 3", "ended with exit status: 3"), ("echo [hunter2", "printed no")] {
        let error = Kubernetes::connect_with(&namespace.name, plug_in(script)).await.unwrap_err();
        assert_says(&error, ErrorKind::Rejected, part);
    }
}

#[tokio::test]
async fn each_mistake_in_the_configuration_has_its_error() {
    use ErrorKind::{InvalidInput, Rejected, Unavailable};

    let (namespace, directory) = (Namespace::new(), TempFolder::new("hasp-kubeconfig-").unwrap());
    let (name, admin, url) = (&*namespace.name, namespace.admin(), namespace.cluster.servers()[0].url());
    let text = |text: &str| KubernetesOptions::new().with_kubeconfig_text(text);
    let authority = directory.path().join("authority.crt");
    fs::write(&authority, Certificates::new().unwrap().authority()).unwrap();
    let mut untrusted: serde_json::Value = namespace.cluster.kubeconfig_text(&url, &admin).parse().unwrap();
    untrusted["clusters"][0]["cluster"]["certificate-authority"] = json!(authority);
    let closed = lock_testkit::fault::Proxy::start_opaque(namespace.cluster.servers()[0].plain_addr()).unwrap();
    closed.refuse_connections();

    for (name, options, kind, part) in [
        ("missing", namespace.options(&admin), Rejected, "the namespace `missing` does not exist"),
        ("a/../b", namespace.options(&admin), InvalidInput, "\"a/../b\" is not a valid namespace"),
        (name, namespace.options(&json!({ "token": "hunter2" })), Rejected, "does not accept the login"),
        (name, namespace.options(&json!({})), Rejected, "got no login"),
        (name, namespace.options(&admin).with_context("other"), InvalidInput, "has no context `other`"),
        (name, text("users:\n- user: {token: hunter2\n"), InvalidInput, "the kubeconfig has a mistake in line"),
        (name, text(""), InvalidInput, "has no `current-context`"),
        (name, text("").with_kubeconfig(directory.path().join("none")), InvalidInput, "cannot read the kubeconfig"),
        (name, namespace.options_at("127.0.0.1:1", &admin), InvalidInput, "must be a URL"),
        (name, text(&untrusted.to_string()), Rejected, "check `server` and `certificate-authority`"),
        (name, namespace.options_at(&format!("http://{}", closed.addr()), &admin), Unavailable, "cannot connect"),
        (name, namespace.options_at(&namespace.cluster.etcd().urls()[0], &admin), ErrorKind::Backend, "answered 404"),
    ] {
        assert!(!format!("{options:?}").contains("hunter2"));
        let error = Kubernetes::connect_with(name, options).await.unwrap_err();
        assert_says(&error, kind, part);
        assert_eq!(error.is_temporary(), kind == Unavailable, "{error:?}");
    }
}

#[tokio::test]
async fn a_404_of_another_server_is_no_free_lock() {
    let namespace = Namespace::new();
    let (backend, proxy) = namespace.through_proxy(&namespace.admin()).await;
    let grant = acquire(&backend, &fixed_claim("a", LONG)).await;
    proxy.set_server(namespace.cluster.etcd().member(0).addr());
    proxy.cut_connections();
    let is_unknown = |error: Error| error.kind() == ErrorKind::Backend && error.is_temporary();
    eventually("the client connects again", async || backend.inspect(&grant.claim.key).await.is_err_and(is_unknown))
        .await;
    assert!(backend.release(&grant).await.is_err_and(is_unknown));
}

#[tokio::test]
async fn a_throttled_request_is_unavailable_and_has_no_effect() {
    let namespace = Namespace::new();
    let backend = namespace.connect_with(namespace.options(&namespace.account(&["get"]))).await;
    let (metadata, group) = (json!({ "name": namespace.name }), "/apis/flowcontrol.apiserver.k8s.io/v1");
    let limited =
        json!({ "nominalConcurrencyShares": 0, "borrowingLimitPercent": 0, "limitResponse": { "type": "Reject" } });
    let level = json!({ "metadata": metadata, "spec": { "type": "Limited", "limited": limited } });
    let rule = json!({
        "subjects": [{ "kind": "ServiceAccount", "serviceAccount": { "namespace": namespace.name, "name": "*" } }],
        "resourceRules": [{ "verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"] }],
    });
    let spec = json!({ "priorityLevelConfiguration": metadata, "matchingPrecedence": 100, "rules": [rule] });
    namespace.cluster.call("POST", &format!("{group}/prioritylevelconfigurations"), Some(&level)).unwrap();
    let schema = json!({ "metadata": metadata, "spec": spec });
    namespace.cluster.call("POST", &format!("{group}/flowschemas"), Some(&schema)).unwrap();

    let (key, mut refusal) = (fixed_claim("a", LONG).key, None);
    // A level without shares may still serve one request at a time.
    eventually("the server throttles", async || {
        let answers = futures_util::future::join_all((0..16).map(|_| backend.inspect(&key))).await;
        refusal = answers.into_iter().find_map(Result::err);
        refusal.is_some()
    })
    .await;
    assert_says(&refusal.unwrap(), ErrorKind::Unavailable, "throttles this client (429)");
}
