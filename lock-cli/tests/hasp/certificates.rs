//! Private CAs and client certificates, on real servers.

use std::fs;
use std::io::{self, Write as _};

use lock_testkit::support::block_until;
use lock_testkit::{Certificates, PostgresServer, RedisCluster, RedisSentinel, RedisServer, TempFolder};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use crate::program::{Outcome, hasp, outcome};
use crate::servers::{quick_etcd, quoted, with_tables};

/// A directory with `ca.crt`, `own.crt` and `own.key`, and the same files of an `other` CA. The certificate of a
/// server is also valid for a client.
struct Files {
    directory: TempFolder,
    own: Certificates,
}

impl Files {
    fn new() -> Self {
        let (own, other) = (Certificates::new().unwrap(), Certificates::new().unwrap());
        let files = Self { directory: TempFolder::new("hasp-certificates-").unwrap(), own: own.clone() };
        for (name, text) in [("ca.crt", own.authority()), ("own.crt", own.server()), ("own.key", own.key())] {
            files.write(name, text);
        }
        for (name, text) in
            [("other-ca.crt", other.authority()), ("other.crt", other.server()), ("other.key", other.key())]
        {
            files.write(name, text);
        }
        files
    }

    fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    fn hasp(&self, store: &str, arguments: &str) -> Outcome {
        outcome(hasp(store, arguments).current_dir(self.directory.path()))
    }

    /// Checks the exit code of `hasp run`, and that it prints nothing or one line with `message`.
    fn expect(&self, store: &str, code: i32, message: &str) {
        // A Redis that ends the handshake can look like one that restarts, so `hasp` tries it until the timeout.
        let limit =
            if store.contains("rediss:") && message.contains("client certificate") { "--connect-limit 5s" } else { "" };
        let ended = self.hasp(store, &format!("run {limit} job -- true"));
        let lines = usize::from(!message.is_empty());
        assert_eq!((ended.code, ended.messages.lines().count()), (code, lines), "{store}: {}", ended.messages);
        assert!(ended.messages.contains(message), "{store}: {}", ended.messages);
    }

    /// Joins files that each begin with a byte order mark, as `cat` does.
    fn join_marked(&self, name: &str, parts: [&str; 2]) {
        let marked = |part| format!("\u{feff}{}", fs::read_to_string(self.path(part)).unwrap());
        self.write(name, &parts.map(marked).concat());
    }

    /// `store` ends with `?` or `&`, and its servers demand a client certificate.
    fn check(&self, store: &str) {
        let complete = format!("{store}sslrootcert=ca.crt&sslcert=own.crt&sslkey=own.key");
        self.expect(&complete, 0, "");
        self.join_marked("bundle.crt", ["other-ca.crt", "ca.crt"]);
        self.join_marked("client.pem", ["own.crt", "own.key"]);
        self.expect(&format!("{store}sslrootcert=bundle.crt&sslcert=client.pem&sslkey=client.pem"), 0, "");
        let elsewhere = self.hasp(&complete, "run job -- env --chdir=/ hasp status job");
        assert!(!elsewhere.messages.contains("cannot use the file"), "{elsewhere:?}");
        let doctor = self.hasp(&complete, "doctor --json");
        let report: serde_json::Value = serde_json::from_str(&doctor.output).expect(&doctor.messages);
        assert!(!report["unchecked"].as_array().unwrap().contains(&"version".into()), "{report}");
        self.expect(&format!("{store}sslrootcert=ca.crt"), 69, "client certificate with ?sslcert=FILE&sslkey=FILE");
        self.expect(&format!("{store}sslcert=own.crt&sslkey=own.key"), 69, "its CA is unknown");
    }
}

#[test]
fn a_redis_and_a_redlock_take_a_private_ca_and_a_client_certificate() {
    let files = Files::new();
    let builder = RedisServer::builder().tls(files.own.server(), files.own.key());
    let server = builder.config("tls-ca-cert-file", &quoted(&files.path("ca.crt"))).config("tls-auth-clients", "yes");
    let server = server.start().unwrap();
    let url = server.tls_url().unwrap();
    files.check(&format!("{url}?"));
    files.check(&format!("redlock:{url}?"));

    files.write("both.pem", &format!("\u{feff}{}{}", files.own.server(), files.own.key()).replace('\n', "\r\n"));
    files.write("locked.key", &files.own.key().replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"));
    files.write("trusted.crt", &files.own.authority().replace("CERTIFICATE", "TRUSTED CERTIFICATE"));
    files.expect(&format!("{url}?sslrootcert=trusted.crt"), 64, "form of trusted certificates");
    for (query, code, message) in [
        ("sslcert=both.pem", 0, ""),
        ("sslcert=other.crt&sslkey=other.key", 69, "client certificate"),
        ("sslcert=own.crt&sslkey=other.key", 64, "the key belongs to another certificate"),
        ("sslcert=own.crt&sslkey=locked.key", 64, "the key has a passphrase"),
        ("sslcert=own.crt", 64, "no private key"),
        ("sslcert=own.key&sslkey=own.crt", 64, "`own.key` of `sslcert`: it contains no complete certificate"),
        (&format!("sslcert=own.crt&sslkey={}", "A".repeat(64)), 64, "the file of `sslkey`: No such file"),
        ("sslkey=own.key", 64, "add sslcert=FILE"),
        ("sslcert=missing.crt", 64, "`missing.crt` of `sslcert`: No such file"),
    ] {
        files.expect(&format!("{url}?sslrootcert=ca.crt&{query}"), code, message);
    }

    for query in ["sslcert=/dev/stdin", "sslcert=/dev/stdin&sslkey=/dev/stdin"] {
        let (pipe, mut input) = io::pipe().unwrap();
        write!(input, "{}{}", files.own.server(), files.own.key()).unwrap();
        drop(input);
        let mut command = hasp(&format!("{url}?sslrootcert=ca.crt&{query}"), "status job");
        let ended = command.current_dir(files.directory.path()).stdin(pipe).output().unwrap();
        assert!(ended.stderr.is_empty() && !ended.stdout.is_empty(), "{ended:?}");
    }
}

#[test]
fn a_cluster_and_sentinels_take_the_certificates_for_every_server() {
    let files = Files::new();
    let query = "?sslrootcert=ca.crt&sslcert=own.crt&sslkey=own.key";
    let chain = files.own.server().to_owned() + files.own.authority();
    let first = |urls: Vec<String>| urls[0].trim_start_matches("rediss://").to_owned();
    let cluster = RedisCluster::builder().tls(&chain, files.own.key()).start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    files.expect(&format!("rediss-cluster://{}{query}", first(cluster.urls())), 0, "");
    let sentinel = RedisSentinel::builder().tls(&chain, files.own.key()).start().unwrap();
    sentinel.set_automatic_failover(false).unwrap();
    files.expect(&format!("rediss-sentinel://{}/{}{query}", first(sentinel.urls()), RedisSentinel::NAME), 0, "");
}

#[test]
fn doctor_reaches_the_masters_of_a_cluster_by_the_names_that_they_announce() {
    let files = Files::new();
    let named = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    files.write("named.crt", &named.cert.pem());
    let cluster = RedisCluster::builder().tls(&named.cert.pem(), &named.signing_key.serialize_pem()).start().unwrap();
    cluster.set_automatic_failover(false).unwrap();
    for node in cluster.iter() {
        node.command::<()>(&["CONFIG", "SET", "cluster-announce-hostname", "localhost"]).unwrap();
        node.command::<()>(&["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"]).unwrap();
    }
    block_until("the first node knows all names", || {
        cluster[0].command::<String>(&["CLUSTER", "NODES"]).unwrap().lines().all(|node| node.contains(",localhost"))
    });
    let store = cluster.urls()[0].replace("rediss:", "rediss-cluster:").replace("127.0.0.1", "localhost");
    let doctor = files.hasp(&format!("{store}?sslrootcert=named.crt"), "doctor --json");
    let report: serde_json::Value = serde_json::from_str(&doctor.output).expect(&doctor.messages);
    assert_eq!(report["unchecked"], serde_json::json!([]), "{report}");
}

#[test]
fn etcd_takes_a_private_ca_and_a_client_certificate() {
    let files = Files::new();
    let builder = quick_etcd().tls(files.own.server(), files.own.key());
    let cluster =
        builder.flag("trusted-ca-file", &files.path("ca.crt")).flag("client-cert-auth", "true").start().unwrap();
    files.check(&(cluster.member(0).tls_url().unwrap().replace("https:", "etcds:") + "?"));
}

#[test]
fn postgres_takes_a_private_ca_and_a_client_certificate() {
    let files = Files::new();
    let rules = "local all all trust\nhostssl all all 127.0.0.1/32 trust clientcert=verify-ca\n";
    // The server may run as another user.
    fs::set_permissions(files.directory.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let builder = PostgresServer::builder().tls(files.own.server(), files.own.key());
    let builder = builder.config("ssl_ca_file", &files.path("ca.crt")).config("hba_file", &files.write("hba", rules));
    let server = builder.start().unwrap();
    let mut migrate = hasp(&(server.url() + "?sslcert=own.crt&sslkey=own.key"), "migrate");
    assert_eq!(outcome(migrate.current_dir(files.directory.path())).code, 0);
    files.check(&(server.url() + "?sslmode=verify-full&"));

    let store = server.url() + "?sslcert=own.crt&sslkey=own.key";
    files.write("bom.crt", &format!("\u{feff}{}", files.own.authority()));
    files.write("trusted.crt", &files.own.authority().replace("CERTIFICATE", "TRUSTED CERTIFICATE"));
    for (query, code, message) in [
        ("sslmode=require", 0, ""),
        ("sslmode=require&sslrootcert=ca.crt", 0, ""),
        ("sslmode=require&sslrootcert=other-ca.crt", 69, "correct ?sslrootcert=FILE"),
        ("sslmode=require&sslrootcert=missing.crt", 0, "is not checked, because `missing.crt` does not exist"),
        ("sslrootcert=other-ca.crt", 0, "has no effect with sslmode=prefer"),
        ("sslmode=verify-full&sslrootcert=missing.crt", 69, "`missing.crt` of `sslrootcert`"),
        ("sslmode=verify-full&sslrootcert=bom.crt", 0, ""),
        ("sslmode=verify-full&sslrootcert=trusted.crt", 69, "form of trusted certificates"),
        ("sslrootcert=system", 69, "its CA is unknown"),
    ] {
        files.expect(&format!("{store}&{query}"), code, message);
    }
    let mut command = hasp(&format!("{store}&sslrootcert=system"), "run job -- true");
    assert_eq!(outcome(command.current_dir(files.directory.path()).env("SSL_CERT_FILE", "ca.crt")).code, 0);
    let mut command = hasp(&format!("{store}&sslmode=verify-full&sslrootcert=other-ca.crt"), "run job -- true");
    let beside = outcome(command.current_dir(files.directory.path()).env("SSL_CERT_FILE", "ca.crt"));
    assert_eq!(beside.code, 69, "the system's CAs are not trusted beside the named one");
}

fn ca() -> CertifiedIssuer<'static, KeyPair> {
    let mut settings = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    settings.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(settings, KeyPair::generate().unwrap()).unwrap()
}

#[test]
fn an_error_names_what_is_wrong_with_the_certificate_of_the_server() {
    let (files, ca, key) = (Files::new(), ca(), KeyPair::generate().unwrap());
    files.write("ca.crt", &ca.pem());
    for (name, last_year, message) in
        [("db.example", 4000, "write a host that the certificate names"), ("127.0.0.1", 2000, "renew the server's")]
    {
        let mut settings = CertificateParams::new([name.to_owned()]).unwrap();
        settings.not_after = date_time_ymd(last_year, 1, 1);
        let certificate = settings.signed_by(&key, &ca).unwrap().pem();
        let server = RedisServer::builder().tls(&certificate, &key.serialize_pem()).start().unwrap();
        files.expect(&(server.tls_url().unwrap() + "?sslrootcert=ca.crt"), 69, message);
    }
}

#[test]
fn require_accepts_the_certificates_that_psql_accepts() {
    let (files, ca, key) = (Files::new(), ca(), KeyPair::generate().unwrap());
    files.write("ca.crt", &ca.pem());
    let of_another_host = CertificateParams::new(["db.example".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
    for (certificate, key) in [(of_another_host.pem(), &key), (ca.pem(), ca.key())] {
        let server = with_tables(PostgresServer::builder().tls(&certificate, &key.serialize_pem()));
        let store = server.url() + "?sslmode=require&sslrootcert=";
        files.expect(&format!("{store}ca.crt"), 0, "");
        assert!(files.hasp(&format!("{store}ca.crt"), "doctor").output.contains("locks need 14"));
        files.expect(&format!("{store}other-ca.crt"), 69, "the TLS certificate of the server is not accepted");
    }
}

#[test]
fn a_self_signed_etcd_must_be_the_named_one_and_have_the_right_name() {
    let (files, own) = (Files::new(), ca());
    files.write("ca.crt", &own.pem());
    files.write("twin.crt", &ca().pem());
    let etcd = quick_etcd().tls(&own.pem(), &own.key().serialize_pem()).start().unwrap();
    let store = etcd.member(0).tls_url().unwrap().replace("https:", "etcds:");
    let named = format!("{store}?sslrootcert=ca.crt");
    files.expect(&named, 0, "");
    let report: serde_json::Value = files.hasp(&named, "doctor --json").output.parse().unwrap();
    assert!(!report["findings"].to_string().contains("certificate"), "{report}");
    files.expect(&format!("{store}?sslrootcert=twin.crt"), 69, "so name it in ?sslrootcert=FILE");
    files.expect(&named.replace("127.0.0.1", "localhost"), 69, "write a host that the certificate names");
}

#[tokio::test]
async fn lock_redis_trusts_a_self_signed_certificate_without_secrets() {
    let own = ca();
    let server = RedisServer::builder().tls(&own.pem(), &own.key().serialize_pem()).start().unwrap();
    let certificates = lock_redis::redis::TlsCertificates { client_tls: None, root_cert: Some(own.pem().into()) };
    let options = lock_redis::ConnectionOptions::new().with_request_limit(lock_testkit::support::TEST_LIMIT);
    lock_redis::Connection::connect_with(&server.tls_url().unwrap(), options.with_certificates(certificates))
        .await
        .unwrap();
}
