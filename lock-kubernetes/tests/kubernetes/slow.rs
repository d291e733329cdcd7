//! Writes, handshakes and logins that take longer than a request may.

use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::jiff::Timestamp;
use lock_core::backend::Backend;
use lock_core::{Effect, ErrorKind, Lease, LockKey, Locks};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::TempFolder;
use lock_testkit::fault::{Proxy, Request};
use lock_testkit::support::{TEST_LIMIT, eventually, fixed_claim, soon};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::fixture::{LONG, Namespace, SOME};

const SHORT: Duration = Duration::from_millis(500);

fn impatient(options: KubernetesOptions) -> KubernetesOptions {
    options.with_request_limit(SHORT).with_connect_limit(TEST_LIMIT)
}

async fn reads(backend: &Kubernetes) -> bool {
    backend.inspect(&LockKey::new("a").unwrap()).await.is_ok()
}

/// A proxy that passes TLS on, and its URL.
fn balancer(namespace: &Namespace<'_>) -> (Proxy, String) {
    let proxy = Proxy::start_opaque(namespace.cluster.servers()[0].url()["https://".len()..].parse().unwrap()).unwrap();
    let url = format!("https://{}", proxy.addr());
    (proxy, url)
}

/// A plug-in that counts its runs. Each waits until the test gives it a credential.
struct PlugIn(TempFolder);

impl PlugIn {
    fn new() -> Self {
        Self(TempFolder::new("hasp-plug-in-").unwrap())
    }

    fn user(&self) -> Value {
        let script =
            r#"cd "$0"; echo $$ >>runs; until mv given taken; do [ -e runs ] || exit; sleep 0.05; done; cat taken"#;
        let arguments = json!(["-c", script, self.0.path()]);
        json!({ "exec": { "command": "sh", "args": arguments, "interactiveMode": "Never" } })
    }

    fn give(&self, token: &str, life: Duration) {
        let credential = json!({ "status": { "token": token, "expirationTimestamp": Timestamp::now() + life } });
        fs::write(self.0.path().join("next"), credential.to_string()).unwrap();
        fs::rename(self.0.path().join("next"), self.0.path().join("given")).unwrap();
    }

    /// The directory in `/proc` of each run.
    fn runs(&self) -> Vec<PathBuf> {
        let runs = fs::read_to_string(self.0.path().join("runs")).unwrap_or_default();
        runs.lines().map(|id| format!("/proc/{id}").into()).collect()
    }
}

#[tokio::test]
async fn a_first_handshake_that_hangs_keeps_no_other_from_starting() {
    let namespace = Namespace::new();
    let (proxy, url) = balancer(&namespace);
    let options = impatient(namespace.options_at(&url, &namespace.admin())).with_connect_limit(LONG);
    proxy.set_connect_delay(LONG);
    tokio::join!(namespace.connect_with(options), async {
        eventually("a new client tries twice", async || proxy.connections() > 1).await;
        proxy.set_connect_delay(Duration::ZERO);
    });
}

#[tokio::test]
async fn the_connect_timeout_ends_a_handshake_and_a_plug_in() {
    let (namespace, plug_in) = (Namespace::new(), PlugIn::new());
    let (proxy, url) = balancer(&namespace);
    proxy.black_hole();
    for options in [namespace.options_at(&url, &namespace.admin()), namespace.options(&plug_in.user())] {
        let options = impatient(options).with_connect_limit(SHORT * 2);
        let error = Kubernetes::connect_with(&namespace.name, options).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::None));
        assert!(error.to_string().contains(" 1s; "), "{error}");
    }
    eventually("the plug-in is gone", async || !plug_in.runs().iter().any(|run| run.exists())).await;
}

#[tokio::test]
async fn a_plug_in_runs_once_for_each_token_and_requests_go_on_meanwhile() {
    let (namespace, plug_in) = (Namespace::new(), PlugIn::new());
    let (proxy, url) = balancer(&namespace);
    let without_list = namespace.account(&["get", "create", "update"]);
    plug_in.give(without_list["token"].as_str().unwrap(), SHORT);
    let backend = namespace.connect_with(impatient(namespace.options_at(&url, &plug_in.user()))).await;
    eventually("the next login begins", async || reads(&backend).await && plug_in.runs().len() > 1).await;
    eventually("the old token is used", async || reads(&backend).await).await;

    plug_in.give(namespace.cluster.token(), LONG);
    for _ in 0..2 {
        eventually("the new token is used", async || backend.list("").await.is_ok()).await;
        proxy.silence_connections();
    }
    assert_eq!(plug_in.runs().len(), 2);
}

#[tokio::test]
async fn a_new_client_that_tries_once_waits_for_a_slow_write_after_quick_requests() {
    let namespace = Namespace::new();
    let proxy = Proxy::start_kubernetes(namespace.cluster.servers()[0].plain_addr()).unwrap();
    let kubeconfig = namespace.cluster.kubeconfig_text(&format!("http://{}", proxy.addr()), &namespace.admin());
    let (options, claim) = (KubernetesOptions::new().with_kubeconfig_text(kubeconfig), fixed_claim("a", LONG));
    let slow_disk = async {
        loop {
            let write =
                proxy.when(Request::matching(|words| words[0] == "create" || words[0] == "update")).hold_reply();
            write.seen().await;
            sleep(Duration::from_millis(2_300)).await;
            write.release();
        }
    };
    // On a busy machine, the default timeout may end a read.
    let granted = eventually("the first try succeeds", async || {
        let Ok(backend) = Kubernetes::connect_with(&namespace.name, options.clone()).await else { return false };
        backend.try_acquire(&claim).await.is_ok_and(|grant| grant.is_some()) && backend.grown_request_limit().is_some()
    });
    tokio::select! {
        biased;
        () = slow_disk => {}
        () = granted => {}
    }
}

#[tokio::test]
async fn a_renewal_does_not_wait_for_the_replies_to_others() {
    const STUCK: u64 = 16;

    let namespace = Namespace::new();
    let (backend, proxy) = namespace.through_proxy(&namespace.admin()).await;
    let locks = Locks::new(backend);
    let acquire = async |key: String| locks.lock(key).unwrap().with_lease(Lease::fixed(SOME)).acquire().await.unwrap();
    let stuck = join_all((0..STUCK).map(|number| acquire(format!("stuck-{number}")))).await;
    let other = acquire("other".to_owned()).await;
    let replies = proxy.when(Request::command("update").with_part("stuck-")).every_time().hold_reply();
    let (extended, ()) = tokio::join!(join_all(stuck.iter().map(|guard| guard.extend(LONG))), async {
        soon(other.extend(LONG)).await.unwrap();
        eventually("all writes are in flight at once", async || replies.times_seen() == STUCK).await;
        replies.release();
    });
    assert!(extended.iter().all(Result::is_ok));
}

/// Adds a webhook that never answers to the writes of a namespace's Leases.
fn add_silent_webhook(namespace: &Namespace<'_>, failure_policy: &str, seconds: u32) -> TcpListener {
    let (silent, labels) = (TcpListener::bind("127.0.0.1:0").unwrap(), json!({ "name": namespace.name }));
    let call = |method, path: &str, body| namespace.cluster.call(method, path, Some(&body)).unwrap();
    call("PATCH", &format!("/api/v1/namespaces/{}", namespace.name), json!({ "metadata": { "labels": labels } }));
    let webhook = json!({
        "name": "policy.example.test",
        "clientConfig": { "url": format!("https://{}/", silent.local_addr().unwrap()) },
        "namespaceSelector": { "matchLabels": labels },
        "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["leases"] }],
        "failurePolicy": failure_policy,
        "timeoutSeconds": seconds,
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    });
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    call("POST", path, json!({ "metadata": { "name": namespace.name }, "webhooks": [webhook] }));
    silent
}

#[tokio::test]
async fn a_client_connects_and_reads_while_a_webhook_stops_all_writes() {
    let namespace = Namespace::new();
    let _webhook = add_silent_webhook(&namespace, "Fail", 1);
    let (backend, claim) = (namespace.connect().await, fixed_claim("a", LONG));
    eventually("writes fail", async || backend.try_acquire(&claim).await.is_err_and(|error| error.is_temporary()))
        .await;
    assert!(reads(&namespace.connect().await).await);
}

/// With real timeouts.
mod full {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn with_default_options_a_hundred_locks_stay_and_a_job_runs_behind_a_silent_webhook() {
        let namespace = Namespace::new();
        let options = KubernetesOptions::new().with_kubeconfig(namespace.cluster.kubeconfig());
        let connect = async || Locks::new(namespace.connect_with(options.clone()).await);
        let holder = connect().await;
        let guards = join_all((0..100).map(async |key| holder.lock(key.to_string()).unwrap().acquire().await)).await;
        let _webhook = add_silent_webhook(&namespace, "Ignore", 5);
        sleep(Duration::from_secs(40)).await;

        let newcomer = connect().await;
        newcomer.lock("job").unwrap().try_acquire().await.unwrap().unwrap().release().await.unwrap();
        assert!(newcomer.backend().grown_request_limit().is_some());
        guards.into_iter().for_each(|guard| guard.unwrap().check().unwrap());
    }
}
