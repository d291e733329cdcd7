//! The manifests of the manual.

use lock_core::backend::Backend;
use lock_core::{ErrorKind, Release};
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, soon};
use serde_json::json;

use crate::fixture::{LONG, Namespace, SHARED, renew};

#[tokio::test]
async fn the_server_takes_the_manifests_and_their_role_suffices_for_one_name_only() {
    let page = std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/stores/kubernetes.md")).unwrap();
    let blocks = page.split("```yaml\n").skip(1).map(|block| block.split_once("```").unwrap().0);
    let namespace = Namespace { cluster: &SHARED, name: "shop".to_owned() };
    SHARED.call("POST", "/api/v1/namespaces", Some(&json!({ "metadata": { "name": "shop" } }))).unwrap();
    let (mut kinds, mut account) = (Vec::new(), json!(null));
    for manifest in blocks.flat_map(|block| block.split("---\n")) {
        let field = |name| manifest.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        let (version, kind) = (field("apiVersion: "), field("kind: "));
        let root = if version == "v1" { "api" } else { "apis" };
        let path = format!("/{root}/{version}/namespaces/shop/{}s/my-operator", kind.to_lowercase());
        account = SHARED.apply(&path, manifest).unwrap()["spec"]["template"]["spec"]["serviceAccountName"].take();
        kinds.push(kind);
    }
    assert_eq!(kinds, ["ServiceAccount", "Role", "RoleBinding", "Deployment"]);

    let tokens = format!("/api/v1/namespaces/shop/serviceaccounts/{}/token", account.as_str().unwrap());
    let token = SHARED.call("POST", &tokens, Some(&json!({ "spec": {} }))).unwrap()["status"]["token"].take();
    let (backend, proxy) = namespace.through_proxy(&json!({ "token": token })).await;
    let claim = fixed_claim("my-operator", LONG);
    eventually("the Role applies", async || backend.inspect(&claim.key).await.is_ok()).await;
    let grant = acquire(&backend, &claim).await;
    let waiter = Waiter::start(backend.clone(), fixed_claim("my-operator", LONG)).await;
    let event = proxy.when_pushed(lock_testkit::fault::Request::any().with_part("MODIFIED")).discard();
    renew(&backend, &grant).await.unwrap();
    soon(event.seen()).await;
    assert_eq!(backend.release(&grant).await.unwrap(), Release::Released);
    assert_eq!(backend.release(&waiter.granted().await).await.unwrap(), Release::Released);
    assert_eq!(namespace.names(), [""; 0]);
    assert_eq!(backend.try_acquire(&fixed_claim("other", LONG)).await.unwrap_err().kind(), ErrorKind::Rejected);
}
