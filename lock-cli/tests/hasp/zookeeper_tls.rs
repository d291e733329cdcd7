//! ZooKeeper with TLS. The tests share one server, which demands a client certificate and grants long sessions.

use std::fs;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use lock_testkit::fault::Proxy;
use lock_testkit::support::block_until;
use lock_testkit::{Certificates, TempFolder, ZooKeeperEnsemble};

use crate::program::{Running, hasp, outcome, run};

static SERVER: LazyLock<(ZooKeeperEnsemble, Certificates, TempFolder)> = LazyLock::new(|| {
    let (own, directory) = (Certificates::new().unwrap(), TempFolder::new("hasp-certificates-").unwrap());
    let [server, ca] = ["own.pem", "ca.crt"].map(|name| directory.path().join(name));
    fs::write(&server, identity(&own)).unwrap();
    fs::write(&ca, own.authority()).unwrap();
    let builder = ZooKeeperEnsemble::builder(1).tls(&server, &ca).config("maxSessionTimeout", "600000");
    (builder.start().unwrap(), own, directory)
});

#[test]
fn both_sides_check_the_certificates() {
    let (server, _, directory) = &*SERVER;
    let tls = server.tls_addr(0).unwrap();
    let in_directory = |store: &str, arguments| outcome(hasp(store, arguments).current_dir(directory.path()));
    // With two hosts, the servers vote.
    let second = Proxy::start_opaque(tls).unwrap();
    let complete = format!("zookeepers://{tls},{}?sslrootcert=ca.crt&sslcert=own.pem&acl=creator", second.addr());
    for (store, code, message) in [
        (complete.clone(), 0, ""),
        (complete.replace("ca.crt", "own.pem"), 0, ""),
        (format!("zookeepers://{tls}?sslcert=own.pem"), 69, "its CA is unknown"),
        (format!("zookeepers://{tls}?sslrootcert=ca.crt"), 69, "?sslcert=FILE&sslkey=FILE"),
        (format!("zookeeper://{tls}?sslrootcert=ca.crt"), 64, "zookeepers://"),
    ] {
        let ended = in_directory(&store, "run --ttl 5m job -- true");
        let is_right = ended.messages.contains(message) && ended.messages.lines().count() == usize::from(code != 0);
        assert!(ended.code == code && is_right, "{store}: {ended:?}");
    }
    let doctor = in_directory(&complete, "doctor --json");
    let report: serde_json::Value = serde_json::from_str(&doctor.output).expect(&doctor.messages);
    assert_eq!(report["unchecked"], serde_json::json!([]), "{report}");
}

#[test]
fn a_holder_reads_its_certificate_for_each_connection_and_survives_a_refused_one() {
    let (server, own, directory) = &*SERVER;
    let proxy = Proxy::start_opaque(server.tls_addr(0).unwrap()).unwrap();
    let [file, ca] = ["changing.pem", "ca.crt"].map(|name| directory.path().join(name).display().to_string());
    fs::write(&file, identity(own)).unwrap();
    let store = format!("zookeepers://{}?sslrootcert={ca}&sslcert={file}&prefix=/changing", proxy.addr());
    let (holder, input) = Running::hold(&store, "--ttl 5m job");

    fs::write(&file, identity(&Certificates::new().unwrap())).unwrap();
    let mut next_cut = Instant::now();
    block_until("the certificate is refused", || {
        // On a slow machine, a reload serves only the next connection.
        if Instant::now() >= next_cut {
            proxy.cut_connections();
            next_cut = Instant::now() + Duration::from_secs(5);
        }
        holder.messages().contains("TLS is refused")
    });
    fs::write(&file, identity(own)).unwrap();
    assert_eq!(run(&store, "run -n job -- true").code, 75);
    drop(input);
    assert_eq!(holder.end().code, 0);
    assert_eq!(run(&store, "run -n job -- true").code, 0);
}

fn identity(certificates: &Certificates) -> String {
    [certificates.server(), certificates.key()].concat()
}
