//! A connection string gets the verdict of the real `psql`.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use lock_core::backend::Backend as _;
use lock_core::{ErrorKind, Login, Secrets};
use lock_postgres::Lease;
use lock_testkit::fault::Proxy;
use lock_testkit::support::{block_until, eventually};
use lock_testkit::{PostgresServer, TempFolder};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd};

use crate::fixture::{lease_at, patient};

type Ca = CertifiedIssuer<'static, KeyPair>;

/// A certificate and its key.
type Identity = (String, String);

fn settings(common_name: &str, names: &[&str], last_year: i32) -> CertificateParams {
    let mut settings = CertificateParams::new(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).unwrap();
    settings.distinguished_name.push(DnType::CommonName, common_name);
    settings.not_after = date_time_ymd(last_year, 1, 1);
    settings.is_ca = IsCa::ExplicitNoCa;
    settings
}

fn new_ca(name: &str, last_year: i32) -> Ca {
    let mut settings = settings(name, &["db.test"], last_year);
    settings.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(settings, KeyPair::generate().unwrap()).unwrap()
}

fn issue(ca: &Ca, common_name: &str, names: &[&str], last_year: i32) -> Identity {
    let key = KeyPair::generate().unwrap();
    (settings(common_name, names, last_year).signed_by(&key, ca).unwrap().pem(), key.serialize_pem())
}

/// A server with TLS and our tables. Its users `tls`, `plain`, `scram` and `cert` may log in only in that way.
struct Hosted {
    server: PostgresServer,
    directory: TempFolder,
    ca: Ca,
    psql: PathBuf,
}

impl Hosted {
    async fn start() -> Self {
        let (directory, ca) = (TempFolder::new("hasp-psql-").unwrap(), new_ca("ours", 4000));
        // The server may run as another user.
        fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let rules = "local all all trust\nhost all hasp all trust\nhostssl all tls all trust\n\
                     hostnossl all plain all trust\nhost all scram all scram-sha-256\nhostssl all cert all cert\n";
        let (certificate, key) = issue(&ca, "server", &["db.test", "127.0.0.1"], 4000);
        let mut builder = PostgresServer::builder().tls(&certificate, &key);
        for (setting, text) in [("hba_file", rules), ("ssl_ca_file", &ca.pem())] {
            let path = directory.path().join(setting);
            fs::write(&path, text).unwrap();
            builder = builder.config(setting, path.to_str().unwrap());
        }
        let server = builder.start().unwrap();
        lease_at(&server.url()).await.unwrap().migrate().await.unwrap();
        for user in ["tls", "plain", "scram", "cert"] {
            server.query(&format!("CREATE ROLE {user} LOGIN IN ROLE hasp PASSWORD 'secret'")).unwrap();
        }
        let programs = server.query("SELECT setting FROM pg_config WHERE name = 'BINDIR'").unwrap();
        Self { psql: Path::new(programs[0][0].as_ref().unwrap()).join("psql"), server, directory, ca }
    }

    /// Returns the path, escaped for a quoted value of a connection string.
    fn write(&self, name: &str, text: &str) -> String {
        let path = self.directory.path().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
        path.to_str().unwrap().replace('\'', r"\'")
    }

    fn value(&self, sql: &str) -> String {
        self.server.query(sql).unwrap().remove(0).remove(0).unwrap()
    }

    /// Makes the server present this certificate to new connections.
    fn present(&self, (certificate, key): &Identity) {
        let data = PathBuf::from(self.value("SHOW data_directory"));
        fs::write(data.join(self.value("SHOW ssl_cert_file")), certificate).unwrap();
        fs::write(data.join(self.value("SHOW ssl_key_file")), key).unwrap();
        let before = self.value("SELECT pg_conf_load_time(), pg_reload_conf()");
        block_until("the server has read its files", || self.value("SELECT pg_conf_load_time()") != before);
    }

    fn address(&self, rest: &str) -> String {
        format!("host=db.test hostaddr=127.0.0.1 port={} dbname=hasp user=hasp {rest}", self.server.port())
    }

    /// Whether both `psql` and the locks connect. They must agree.
    async fn verdict(&self, rest: &str) -> bool {
        let address = self.address(rest);
        let mut psql = Command::new(&self.psql);
        psql.env_clear().env("HOME", self.directory.path()).env("PGGSSENCMODE", "disable");
        psql.envs(env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)));
        let theirs = psql.args(["-Xwc", "", &address]).output().unwrap();
        let ours = lease_at(&address).await.map(drop);
        assert_eq!(ours.is_ok(), theirs.status.success(), "{rest}: {ours:?}, but {theirs:?}");
        ours.inspect_err(|error| assert_eq!(error.kind(), ErrorKind::Rejected, "{error}")).is_ok()
    }
}

#[tokio::test]
async fn each_mode_accepts_the_certificates_that_psql_accepts() {
    let hosted = Hosted::start().await;
    let (ours, own, expired) = (&hosted.ca, new_ca("own", 4000), new_ca("expired", 2000));
    let mut long = settings("long", &["db.test"], 4000);
    (long.is_ca, long.serial_number) = (IsCa::Ca(BasicConstraints::Unconstrained), Some(vec![1; 23].into()));
    let long = CertifiedIssuer::self_signed(long, KeyPair::generate().unwrap()).unwrap();
    let trusted = hosted.write("trusted", &[ours.pem(), own.pem(), expired.pem(), long.pem()].concat());
    let itself = |ca: &Ca| (ca.pem(), ca.key().serialize_pem());
    let strings = ["prefer", "require", "verify-ca", "verify-full", "verify-full host=127.0.0.1"]
        .map(|mode| format!("sslrootcert='{trusted}' sslmode={mode}"));
    for (server, identity, expected) in [
        ("right", issue(ours, "server", &["db.test", "127.0.0.1"], 4000), "yyyyy"),
        ("misnamed", issue(ours, "db.test", &["other.test"], 4000), "yyy--"),
        ("only a common name", issue(ours, "*.test", &[], 4000), "yyyy-"),
        ("an address as common name", issue(ours, "127.0.0.1", &["other.test"], 4000), "yyy-y"),
        ("expired", issue(ours, "server", &["db.test"], 2000), "y----"),
        ("self-signed", itself(&own), "yyyy-"),
        ("self-signed with too long a serial number", itself(&long), "yyyy-"),
        ("self-signed and expired", itself(&expired), "y----"),
        ("self-signed and unknown", itself(&new_ca("own", 4000)), "y----"),
        ("of another CA", issue(&new_ca("ours", 4000), "server", &["db.test"], 4000), "y----"),
    ] {
        hosted.present(&identity);
        assert!(hosted.verdict("sslmode=require").await, "{server}");
        for (string, expected) in strings.iter().zip(expected.chars()) {
            assert_eq!(hosted.verdict(string).await, expected == 'y', "{server}: {string}");
        }
    }
    // Cloud SQL ends its names with a dot.
    hosted.present(&issue(ours, "server", &["db.test."], 4000));
    for (host, expected) in [("db.test.", true), ("db.test", false), ("other.test.", false)] {
        assert_eq!(hosted.verdict(&format!("{} host={host}", strings[3])).await, expected, "{host}");
    }
}

#[tokio::test]
async fn a_certificate_that_is_exchanged_after_the_first_connection_is_refused() {
    let hosted = Hosted::start().await;
    let proxy = Proxy::start_opaque(hosted.server.addr()).unwrap();
    for mode in ["require", "verify-ca", "verify-full"] {
        let name = if mode == "verify-full" { "db.test" } else { "other.test" };
        hosted.present(&issue(&hosted.ca, "server", &[name], 4000));
        let trusted = hosted.write("trusted", &hosted.ca.pem());
        let string = format!("port={} sslrootcert='{trusted}' sslmode={mode}", proxy.addr().port());
        let lease = lease_at(&hosted.address(&string)).await.unwrap();

        let other = new_ca("other", 4000);
        hosted.present(&issue(&other, "server", &[name], 4000));
        assert!(!hosted.verdict(&string).await);
        // A file that goes away does not turn the check off.
        fs::remove_file(hosted.directory.path().join("trusted")).unwrap();
        proxy.cut_connections();
        let error = lease.list("").await.unwrap_err();
        assert!(error.to_string().contains("certificate of the server is not accepted"), "{error}");

        hosted.write("trusted", &other.pem());
        lease.list("").await.unwrap();
    }
}

#[tokio::test]
async fn each_kind_of_login_works_where_it_does_with_psql() {
    let hosted = Hosted::start().await;
    let (certificate, key) = issue(&hosted.ca, "cert", &[], 4000);
    let (certificate, key) = (hosted.write("certificate", &certificate), hosted.write("key", &key));
    for (string, expected) in [
        ("user=scram password=secret sslmode=require channel_binding=require", true),
        ("user=scram password=wrong sslmode=require channel_binding=require", false),
        ("user=scram password=secret sslmode=disable channel_binding=require", false),
        ("sslmode=require channel_binding=require", false),
        ("user=scram", false),
        ("user=tls sslmode=disable", false),
        ("user=tls sslmode=allow", true),
        ("user=plain sslmode=prefer", true),
        ("user=plain sslmode=require", false),
        ("sslmode=verify-full", false),
        ("sslmode=require sslrootcert=missing", true),
        ("sslmode=verify-ca sslrootcert=missing", false),
        (&format!("sslmode=require sslrootcert='{key}'"), false),
        ("user=cert", false),
        (&format!("user=cert sslcert='{certificate}' sslkey='{key}'"), true),
        ("keepalives_idle=30 keepalives_count=3 tcp_user_timeout=60000 target_session_attrs=read-write", true),
    ] {
        assert_eq!(hosted.verdict(string).await, expected, "{string}");
    }

    hosted.server.query(r"ALTER ROLE scram PASSWORD '5µm²:\x'").unwrap();
    assert!(hosted.verdict(r"user=scram password=5µm²:\\x").await);
    let passfile = hosted.write("passwords", "other:*:*:*:no\ndb.test:*:hasp:scram:5µm²\\:\\\\x\r\n*:*:*:*:no\n");
    let string = format!("user=scram passfile='{passfile}'");
    assert!(hosted.verdict(&string).await);
    hosted.write("passwords", r"*:*:*:scram:5µm²:\x");
    lease_at(&hosted.address(&string)).await.expect("a line that only sqlx reads in this way keeps working");
}

#[tokio::test]
async fn a_client_certificate_can_be_replaced() {
    let hosted = Hosted::start().await;
    let login = |last_year| {
        let (certificate, key) = issue(&hosted.ca, "cert", &[], last_year);
        Login::new().with_user("cert").with_certificate(certificate, key).with_authority(hosted.ca.pem())
    };
    let proxy = Proxy::start_opaque(hosted.server.addr()).unwrap();
    let (url, secrets) = (hosted.server.url_at(proxy.addr()) + "?sslmode=verify-full", Secrets::new(login(4000)));
    let (options, pool) = (patient().with_secrets(secrets.clone()), sqlx::PgPool::connect_lazy(&url).unwrap());
    for lease in [Lease::connect_with(&url, options.clone()).await, Lease::from_pool(&pool, options).await] {
        let lease = lease.unwrap();
        secrets.replace(login(2000));
        proxy.cut_connections();
        assert_eq!(lease.list("").await.unwrap_err().kind(), ErrorKind::Unavailable);
        secrets.replace(login(4000));
        eventually("the new certificate is used", async || lease.list("").await.is_ok()).await;
    }
}

#[tokio::test]
async fn files_that_are_replaced_in_part_leave_the_last_ones_in_use_and_no_key_is_shown() {
    let hosted = Hosted::start().await;
    let proxy = Proxy::start_opaque(hosted.server.addr()).unwrap();
    let [old, new] = [(); 2].map(|()| issue(&hosted.ca, "cert", &[], 4000));
    let files = [("sslrootcert", &hosted.ca.pem()), ("sslcert", &old.0), ("sslkey", &old.1)]
        .map(|(name, text)| format!("{name}='{}'", hosted.write(name, text)));
    let address =
        hosted.address(&format!("user=cert sslmode=require port={} {}", proxy.addr().port(), files.join(" ")));
    let lease = lease_at(&address).await.unwrap();

    let key = old.1.lines().nth(1).unwrap();
    let error = lease_at(&format!("{address} sslkey={key}")).await.unwrap_err().to_string();
    assert!(error.contains("of `sslkey`") && !error.contains(key), "{error}");

    for (name, text) in [("sslcert", &*new.0), ("sslrootcert", "")] {
        hosted.write(name, text);
        proxy.cut_connections();
        lease.list("").await.unwrap();
        assert_eq!(lease_at(&address).await.unwrap_err().kind(), ErrorKind::Rejected);
    }
}
