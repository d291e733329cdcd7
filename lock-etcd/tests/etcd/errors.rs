//! Errors of failed connections: they name the member, the reason, and what to do.

use std::process::Stdio;
use std::time::Duration;

use etcd_client::{Client, ConnectOptions};
use lock_core::{Effect, Error, ErrorKind};
use lock_etcd::{Etcd, EtcdOptions};
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, renewed_claim};
use lock_testkit::{Process, RedisServer};

use crate::fixture::{one, patient, renew, secs};

/// Part of the given endpoints and options, and of no error message.
const PASSWORD: &str = "hunter2";

fn within(limit: Duration) -> EtcdOptions {
    EtcdOptions::new().with_request_limit(limit).with_connect_limit(limit)
}

fn login() -> ConnectOptions {
    ConnectOptions::new().with_user("app", PASSWORD)
}

/// Checks the kind, the effect, and the words that the message must contain. No message may contain the password, or
/// its prefix or its advice twice.
fn check(error: &Error, kind: ErrorKind, effect: Effect, words: &[&str]) {
    let text = error.to_string();
    assert_eq!((error.kind(), error.effect()), (kind, effect), "{text}");
    for word in words {
        assert!(text.contains(word), "`{word}` is missing: {text}");
    }
    assert!(!format!("{text} {error:?}").contains(PASSWORD), "{text}");
    assert_eq!(text.matches("etcd: ").count(), 1, "{text}");
    assert_eq!(text.matches("; ").count(), 1, "one piece of advice: {text}");
}

#[tokio::test]
async fn a_failure_to_connect_names_the_endpoint() {
    let (closed, silent) = (WrongAddress::closed().unwrap(), WrongAddress::silent().unwrap());
    let refused = format!("{closed} refused the connection; check that the member is up");
    // The resolver refuses an empty label without waiting for a name server.
    let unknown = "no-such-host..invalid:2379";
    for options in [ConnectOptions::new(), login()] {
        let ways = [format!("http://{closed}"), closed.to_string()];
        for url in ways {
            let error = Etcd::connect_with([url], within(TEST_LIMIT).with_client(options.clone())).await.unwrap_err();
            check(&error, ErrorKind::Unavailable, Effect::None, &[&refused]);
        }
        let error = Etcd::connect_with([format!("http://{unknown}")], within(TEST_LIMIT).with_client(options.clone()))
            .await
            .unwrap_err();
        let message = format!("the host name of {unknown} cannot be resolved");
        check(&error, ErrorKind::Unavailable, Effect::None, &[&message]);
        let error =
            Etcd::connect_with([format!("http://{silent}")], within(Duration::from_millis(300)).with_client(options))
                .await
                .unwrap_err();
        let message = format!("{silent} did not answer within 300ms");
        // The failed request was about the lease; no request of the claim was sent.
        check(&error, ErrorKind::Unavailable, Effect::None, &[&message]);
    }
}

#[tokio::test]
async fn an_error_names_every_endpoint_that_was_tried() {
    let ends = [(); 2].map(|()| WrongAddress::closed().unwrap());
    let error = Etcd::connect_with(ends.each_ref().map(|end| format!("http://{end}")), patient()).await.unwrap_err();
    let refused = ends.each_ref().map(|end| format!("{end} refused the connection"));
    check(&error, ErrorKind::Unavailable, Effect::None, &[&refused[0], &refused[1]]);
}

#[tokio::test]
async fn another_kind_of_server_at_the_port_is_recognized() {
    let redis = RedisServer::start().unwrap();
    let http = WrongAddress::http().unwrap();
    let tls = WrongAddress::tls().unwrap();
    for addr in [redis.addr(), http.addr(), tls.addr()] {
        let error = Etcd::connect_with([format!("http://{addr}")], within(TEST_LIMIT)).await.unwrap_err();
        let message = format!("{addr} does not answer like an etcd member");
        check(&error, ErrorKind::Backend, Effect::None, &[&message, "check that this is etcd's port"]);
    }
    // Next to a working member, the wrong server only costs a try.
    let cluster = one();
    let both = [format!("http://{http}"), cluster.members()[0].url()];
    let etcd = Etcd::connect_with(both, within(TEST_LIMIT)).await.unwrap();
    acquire(&etcd, &renewed_claim("a", secs(30))).await;
}

#[tokio::test]
async fn the_grpc_proxy_is_refused() {
    let (cluster, port) = (one(), WrongAddress::closed().unwrap());
    let mut command = Process::command(std::env::var_os("HASP_ETCD").unwrap_or_else(|| "etcd".into()));
    // Without a URL of its own, the proxy even lists the real members.
    command.args(["grpc-proxy", "start", "--advertise-client-url="]).stderr(Stdio::null());
    command.args([format!("--endpoints={}", cluster.member(0).addr()), format!("--listen-addr={port}")]);
    let _process = Process::spawn(command).unwrap();
    let (proxy, member) = (format!("http://{port}"), cluster.member(0).url());
    let client = Client::connect([&proxy], None).await.unwrap();
    eventually("the proxy answers", async || client.kv_client().get("a", None).await.is_ok()).await;
    for refused in [
        Etcd::connect_with([&proxy], patient()).await,
        Etcd::connect_with([&proxy, &member], patient()).await,
        Etcd::from_client(client, patient()).await,
    ] {
        check(&refused.unwrap_err(), ErrorKind::Rejected, Effect::None, &["grpc-proxy", "connect to the members"]);
    }
    // Beside a majority of members, it is left out.
    let etcd = Etcd::connect_with([&proxy, &member, &member], patient()).await.unwrap();
    renew(&etcd, &acquire(&etcd, &renewed_claim("a", secs(600))).await).await.unwrap();
}

#[cfg(feature = "tls")]
#[tokio::test]
async fn errors_about_certificates_and_missing_tls_name_the_member() {
    let certificates = lock_testkit::Certificates::new().unwrap();
    let cluster = crate::fixture::builder().tls(certificates.server(), certificates.key()).start().unwrap();
    let url = cluster.members()[0].tls_url().unwrap();
    let error = Etcd::connect_with([url.clone()], within(TEST_LIMIT).with_client(login())).await.unwrap_err();
    let name = url.trim_start_matches("https://").trim_end_matches('/').to_owned();
    check(&error, ErrorKind::Rejected, Effect::None, &[&name, "is not trusted", "trust its CA"]);

    // TLS to a port without TLS, and no TLS to a port with TLS.
    let plain = cluster.members()[0].addr();
    let error = Etcd::connect_with([format!("https://{plain}")], within(TEST_LIMIT)).await.unwrap_err();
    let message = [&plain.to_string(), "write http:// if the port expects no TLS"];
    check(&error, ErrorKind::Unavailable, Effect::None, &message);
    let error = Etcd::connect_with([format!("http://{name}")], within(TEST_LIMIT)).await.unwrap_err();
    let message = [&name, "whether the port expects TLS"];
    check(&error, ErrorKind::Unavailable, Effect::None, &message);
}

/// A port that expects no TLS closes the connection with unread bytes, so the kernel resets it.
#[cfg(feature = "tls")]
#[tokio::test]
async fn a_reset_tls_handshake_is_reported_as_an_ended_one() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || listener.incoming().flatten().for_each(|stream| drop(stream.peek(&mut [0]))));
    let error = Etcd::connect_with([format!("https://{address}")], within(TEST_LIMIT)).await.unwrap_err();
    let message = [&*address, "Connection reset by peer", "write http:// if the port expects no TLS"];
    check(&error, ErrorKind::Unavailable, Effect::None, &message);
}
