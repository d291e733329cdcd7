//! Kubeconfigs, tokens and certificates as people and tools save them.

use std::fs;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use lock_core::backend::Backend;
use lock_core::{ErrorKind, Moment, Remedy, Result};
use lock_kubernetes::{Kubernetes, KubernetesOptions};
use lock_testkit::fault::Proxy;
use lock_testkit::support::{TEST_LIMIT, eventually, fixed_claim};
use lock_testkit::{Certificates, TempFolder};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::fixture::{OLD_CERTIFICATE, SHARED};

/// A directory with a kubeconfig, whose paths are relative.
struct Saved(TempFolder);

impl Saved {
    fn new() -> Self {
        let saved = Self(TempFolder::new("hasp-kubeconfig-").unwrap());
        fs::copy(SHARED.kubeconfig().with_file_name("authority.crt"), saved.0.path().join("ca")).unwrap();
        saved
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), content).unwrap();
    }

    async fn list(&self, kubeconfig: impl AsRef<[u8]> + Send) -> Result<()> {
        self.write("config", kubeconfig);
        let options = KubernetesOptions::new().with_kubeconfig(self.0.path().join("config"));
        Kubernetes::connect_with("default", options.with_request_limit(TEST_LIMIT)).await?.list("").await.map(drop)
    }
}

/// `cluster` has further lines of the cluster. The list of the users comes last.
fn text(cluster: &str, user: &Value) -> String {
    let url = SHARED.servers()[0].url();
    let cluster = format!("- name: c\n  cluster:\n    server: {url}\n    certificate-authority: ca\n    {cluster}");
    let context = "current-context: c\ncontexts:\n- { name: c, context: { cluster: c, user: u } }";
    format!("{context}\nclusters:\n{cluster}\nusers:\n- {{ name: u, user: {user} }}\n")
}

fn utf_16(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[tokio::test]
async fn what_kubectl_accepts_works() {
    let (saved, token) = (Saved::new(), SHARED.token());
    let admin = json!({ "token": token });
    let (plain, authority) = (text("", &admin), BASE64_STANDARD.encode(fs::read(saved.0.path().join("ca")).unwrap()));
    let lasting = json!({ "status": { "token": token, "expirationTimestamp": "9999-12-31T23:59:59Z" } });
    let with_helper = format!(r#"echo '{lasting}'; exec >&-; while [ -e "$0" ]; do sleep 0.1; done &"#);
    let plug_in = json!({ "command": "sh", "args": ["-c", with_helper, saved.0.path()], "interactiveMode": "Never" });
    for kubeconfig in [
        format!("{plain}- {{ name: unused, user: {{ auth-provider: {{ name: other, config: null }} }} }}"),
        format!("current-context: overwritten\n{plain}preferences: {{}}\npreferences: {{}}"),
        plain.replace("contexts:", "contexts:\n- { context: {} }\n-"),
        plain.replace("context: c", "context: ''").replace("{ name: c,", "{ name: '',"),
        text("", &json!({ "exec": plug_in })),
        text(&format!("certificate-authority-data: |\n      {}\n      {}", &authority[..64], &authority[64..]), &admin),
        text("certificate-authority-data: ''\n    tls-server-name: ''\n    proxy-url: ''", &admin),
        text("", &json!({ "token": token, "client-certificate-data": "", "client-key-data": "", "client-key": "" })),
        text("", &json!({ "token": token, "username": "", "password": "", "tokenFile": "", "as": "" })),
        text("", &json!({ "token": format!("{token}\n") })),
        text("", &json!({ "auth-provider": { "name": "oidc", "config": { "id-token": format!("{token}\n") } } })),
    ] {
        saved.list(&kubeconfig).await.expect(&kubeconfig);
    }
    saved.list(utf_16(&plain)).await.unwrap();
    let wrapped = format!("{}\n{}\n", &token[..9], &token[9..]);
    for file in [format!("\u{feff}{token}\r\n").into(), wrapped.into(), utf_16(token)] {
        saved.write("token", file);
        saved.list(text("", &json!({ "tokenFile": "token" }))).await.unwrap();
    }
}

#[tokio::test]
async fn each_login_reaches_the_server_or_fails_with_its_cause() {
    let (saved, (certificate, key), other) = (Saved::new(), &*OLD_CERTIFICATE, Certificates::new().unwrap());
    let unknown_key = other.server().replace("CERTIFICATE", "PRIVATE KEY");
    for (name, content) in [("old", &**certificate), ("key", key), ("other", other.server()), ("odd", &unknown_key)] {
        saved.write(name, content);
    }
    let files = |certificate, key| json!({ "client-certificate": certificate, "client-key": key });
    let printed = json!({ "status": { "clientCertificateData": certificate, "clientKeyData": key } }).to_string();
    let variables = json!([{ "name": "PRINTED", "value": printed }]);
    for (user, part) in [
        // The server knows these users, but they have no permissions.
        (files("old", "key"), "the permission `list` is missing"),
        (json!({ "exec": { "command": "printenv", "args": ["PRINTED"], "env": variables } }), "`list` is missing"),
        (json!({ "token": SHARED.token(), "as": "guest" }), r#"User "guest" cannot list"#),
        (json!({ "token": SHARED.token(), "as": "jürgen" }), r#"User "jürgen" cannot list"#),
        (json!({ "token": "hunter2ä" }), "does not accept the login"),
        (json!({ "token": SHARED.token(), "as": "a\u{1}" }), "`as` contains a control character"),
        (json!({ "auth-provider": { "name": "oidc", "config": { "id-token": "hunter2ä" } } }), "not printable ASCII"),
        (files("other", "key"), "does not belong to the client certificate"),
        (files("old", "odd"), "rustls cannot sign with the client key"),
        (files("key", "key"), "the client certificate is not in PEM"),
        (json!({ "token": "hunter2\u{1}" }), "its token contains a control character"),
        (json!({ "exec": { "command": "./none", "installHint": "get\nit" } }), "; get it"),
    ] {
        let error = saved.list(text("", &user)).await.unwrap_err();
        assert!(error.to_string().contains(part) && !format!("{error:?}").contains("hunter2"), "{user}: {error}");
    }
    let error = saved.list(b"\xff\xfea").await.unwrap_err();
    assert!(error.to_string().contains("neither UTF-8 nor UTF-16"), "{error}");
}

#[tokio::test]
async fn a_user_may_act_as_an_identity_that_is_not_ascii() {
    let user = json!({
        "token": SHARED.token(),
        "as": "jürgen",
        "as-uid": "№1",
        // Only the second group has the permission.
        "as-groups": ["Domänen-Benutzer", "system:masters"],
        "as-user-extra": { "example.com/büro": ["Köln", "Zürich"] },
    });
    Saved::new().list(text("", &user)).await.unwrap();
}

#[tokio::test]
async fn a_user_with_a_certificate_needs_no_plug_in_but_uses_one_that_works() {
    let (saved, (certificate, key)) = (Saved::new(), &*OLD_CERTIFICATE);
    let with = |certificate: &str, key: &str, exec: Value| {
        saved.write("certificate", certificate);
        saved.write("key", key);
        saved.list(text("", &json!({ "client-certificate": "certificate", "client-key": "key", "exec": exec })))
    };
    for command in ["./none", "false"] {
        // The server knows this user, who has no permissions.
        let error = with(certificate, key, json!({ "command": command })).await.unwrap_err();
        assert!(error.to_string().contains("the permission `list` is missing"), "{error}");
    }
    let (unknown, printed) = (Certificates::new().unwrap(), json!({ "status": { "token": SHARED.token() } }));
    with(unknown.server(), unknown.key(), json!({ "command": "echo", "args": [printed.to_string()] })).await.unwrap();
}

#[tokio::test]
async fn a_huge_file_or_output_is_refused() {
    let saved = Saved::new();
    saved.write("certificate", &OLD_CERTIFICATE.0);
    let huge = saved.0.path().join("huge");
    fs::File::create(&huge).unwrap().set_len((32 << 20) + 1).unwrap();
    let options = KubernetesOptions::new().with_kubeconfig(&huge);
    let mut errors = vec![Kubernetes::connect_with("default", options).await.unwrap_err()];
    for kubeconfig in [
        text("", &json!({})).replace("authority: ca", "authority: huge"),
        text("", &json!({ "tokenFile": "huge" })),
        text("", &json!({ "client-certificate": "huge", "client-key": "certificate" })),
        text("", &json!({ "client-certificate": "certificate", "client-key": "huge" })),
        text("", &json!({ "exec": { "command": "cat", "args": [huge] } })),
    ] {
        errors.push(saved.list(kubeconfig).await.unwrap_err());
    }
    for error in errors {
        assert!(error.to_string().contains("than 32 MiB") && !error.is_temporary(), "{error}");
    }
    let noisy =
        json!({ "command": "sh", "args": ["-c", "yes | head -c 1000000 >&2; exit 3"], "interactiveMode": "Never" });
    let error = saved.list(text("", &json!({ "exec": noisy }))).await.unwrap_err().to_string();
    assert!(error.contains("exit status: 3") && error.len() < 100_000, "{}", error.len());
}

#[tokio::test]
async fn a_proxy_gets_its_password_and_carries_the_requests() {
    let (saved, listener) = (Saved::new(), TcpListener::bind("127.0.0.1:0").await.unwrap());
    let line = format!("proxy-url: me:p%40ss@{}", listener.local_addr().unwrap());
    let (server, mut head) = (SHARED.servers()[0].url().replace("https://", ""), String::new());
    let proxy = async {
        let mut client = BufReader::new(listener.accept().await.unwrap().0);
        while client.read_line(&mut head).await.unwrap() > 2 {}
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        drop(copy_bidirectional(&mut client, &mut TcpStream::connect(&server).await.unwrap()).await);
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = proxy => {}
        listed = saved.list(text(&line, &json!({ "token": SHARED.token() }))) => listed.unwrap(),
    }
    assert!(head.starts_with(&format!("CONNECT {server} ")) && head.contains("Basic bWU6cEBzcw=="), "{head}");
}

#[tokio::test]
async fn a_client_that_fails_asks_for_a_restart_only_if_its_context_has_changed() {
    let (saved, ttl) = (Saved::new(), Duration::from_secs(2));
    let proxy = Proxy::start_kubernetes(SHARED.servers()[0].plain_addr()).unwrap();
    let direct = text("", &json!({ "token": SHARED.token() }));
    let proxied = direct.replace(&SHARED.servers()[0].url(), &format!("http://{}", proxy.addr()));
    saved.write("config", &proxied);
    let options = KubernetesOptions::new().with_kubeconfig(saved.0.path().join("config"));
    let backend = Kubernetes::connect_with("default", options.with_request_limit(TEST_LIMIT)).await.unwrap();
    let error = async || backend.try_acquire(&fixed_claim("a", ttl)).await.unwrap_err();
    proxy.refuse_connections();
    proxy.cut_connections();

    let other = "current-context: o\ncontexts:\n- { name: o, context: { cluster: o, user: u } }";
    let cluster = "clusters:\n- { name: o, cluster: { server: 'https://other.test' } }";
    saved.write("config", proxied.replace("current-context: c\ncontexts:", other).replace("clusters:", cluster));
    let end = Moment::now().saturating_add(ttl * 2);
    eventually("the ttl has passed", async || {
        assert_eq!(error().await.kind(), ErrorKind::Unavailable);
        end.remaining().is_zero()
    })
    .await;

    let start = Moment::now();
    saved.write("config", direct);
    eventually("the client gives up", async || error().await.kind() == ErrorKind::Rejected).await;
    assert!(start.saturating_add(ttl) <= Moment::now());
    assert_eq!(error().await.advice().unwrap().remedy(), Some(Remedy::Restart));
}
