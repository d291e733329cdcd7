//! Logins to Redis: secrets that are replaced, and the forms that providers hand out.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Stdio;

use lock_testkit::support::block_until;
use lock_testkit::{Certificates, RedisSentinel, RedisServer, TempFolder};
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

use crate::program::{Running, hasp, outcome, run};
use crate::servers::quoted;

fn write(directory: &TempFolder, name: &str, text: &str) -> String {
    let path = directory.path().join(name);
    fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn send(server: &RedisServer, line: &str) {
    server.command::<()>(&line.split(' ').collect::<Vec<_>>()).unwrap();
}

#[test]
fn a_holder_and_a_standby_outlive_a_late_password_and_certificate() {
    let (old, new) = (Certificates::new().unwrap(), Certificates::new().unwrap());
    for is_redlock in [false, true] {
        let directory = TempFolder::new("hasp-secrets-").unwrap();
        let write = |name, text: &str| write(&directory, name, text);
        let server = RedisServer::builder().tls(old.server(), old.key()).config("tls-auth-clients", "yes");
        let server = server.config("tls-ca-cert-file", &quoted(&write("ca", old.authority()))).start().unwrap();
        send(&server, "ACL SETUSER app on >first ~* &* +@all");
        // A Redlock of two needs both nodes, and this one has a password of its own.
        let other = RedisServer::start().unwrap();
        send(&other, "ACL SETUSER app on >own ~* &* +@all");
        let start = if is_redlock { format!("redlock:redis://app:own@{},", other.addr()) } else { String::new() };
        let store = start + &server.tls_url().unwrap().replace("://", "://app@") + "?sslrootcert=ca&sslcert=client";
        write("client", &[old.server(), old.key()].concat());
        symlink(write("password", "\"first\"\n"), directory.path().join("link")).unwrap();
        let start = |script| {
            let mut command = hasp(&store, "run --password-file link --ttl 10m --wait 10m job -- sh -c");
            Running::start(command.arg(script).current_dir(directory.path()).stdin(Stdio::piped()))
        };
        let mut holder = start("echo held; cat");
        assert_eq!(holder.line(), "held", "{}", holder.messages());
        let standby = start("true");
        block_until("the standby waits", || {
            server.command::<Vec<String>>(&["PUBSUB", "CHANNELS"]).unwrap().iter().any(|name| name.contains("job"))
        });

        write("password", "");
        write("client", &new.server()[..100]);
        server.command::<()>(&["CONFIG", "SET", "tls-ca-cert-file", &write("new-ca", new.authority())]).unwrap();
        for line in ["ACL SETUSER app resetpass >second", "ACL LOG RESET", "CLIENT KILL USER app"] {
            send(&server, line);
        }
        standby.wait_for_message("it is empty");
        standby.wait_for_message("no complete certificate");
        write("client", &[new.server(), new.key()].concat());
        block_until("the last password is refused", || {
            !server.command::<Vec<lock_redis::redis::Value>>(&["ACL", "LOG"]).unwrap().is_empty()
        });
        write("password", "\"second\"\n");
        drop(holder.take_input());
        for ended in [holder.end(), standby.end()] {
            assert_eq!(ended.code, 0, "{}", ended.messages);
            assert!(ended.messages.matches("it is empty").count() <= 1, "{}", ended.messages);
        }
    }
}

#[test]
fn a_self_signed_server_must_be_the_named_one_and_have_the_right_name_and_dates() {
    let (directory, key) = (TempFolder::new("hasp-secrets-").unwrap(), KeyPair::generate().unwrap());
    let certificate = |name: &str, last_year, key: &KeyPair| {
        let mut settings = CertificateParams::new([name.to_owned()]).unwrap();
        (settings.is_ca, settings.not_after) =
            (IsCa::Ca(BasicConstraints::Unconstrained), date_time_ymd(last_year, 1, 1));
        settings.self_signed(key).unwrap().pem()
    };
    let other = certificate("127.0.0.1", 4000, &KeyPair::generate().unwrap());
    for (name, last_year, named, message) in [
        ("127.0.0.1", 4000, None, ""),
        ("127.0.0.1", 4000, Some(&other), "CaUsedAsEndEntity"),
        ("127.0.0.1", 2000, None, "expired"),
        ("db.example", 4000, None, "not valid for name"),
    ] {
        let own = certificate(name, last_year, &key);
        let server = RedisServer::builder().tls(&own, &key.serialize_pem()).start().unwrap();
        let store =
            format!("{}?sslrootcert={}", server.tls_url().unwrap(), write(&directory, "ca", named.unwrap_or(&own)));
        let ended = run(&store, "run job -- true");
        assert!((ended.code == 0) == message.is_empty() && ended.messages.contains(message), "{ended:?}");
        assert_eq!(run(&store, "doctor --json").output.contains("locks need"), message.is_empty());
    }
}

#[test]
fn the_forms_of_redis_cli_get_advice_without_the_password() {
    let own = Certificates::new().unwrap();
    let server = RedisServer::builder().tls(own.server(), own.key()).start().unwrap();
    let plain = run(&server.tls_url().unwrap().replace("rediss", "redis"), "status --connect-limit 10ms job");
    assert!(plain.messages.contains("rediss://"), "{plain:?}");
    let store = format!("redis://hunter2@{}", server.addr());
    let open = run(&store, "doctor");
    send(&server, "CONFIG SET requirepass hunter2");
    let closed = run(&store, "status job");
    assert!(closed.messages.contains(":PASSWORD@HOST"), "{closed:?}");
    assert!(!format!("{open:?} {closed:?}").contains("hunter2"), "{open:?} {closed:?}");
}

#[test]
fn an_oversized_file_among_the_cas_of_the_system_is_refused_for_each_store() {
    let (directory, server) = (TempFolder::new("hasp-secrets-").unwrap(), RedisServer::start().unwrap());
    let huge = directory.path().join("huge");
    fs::File::create(&huge).unwrap().set_len(65 << 20).unwrap();
    for scheme in ["rediss", "redlock:rediss", "etcds", "zookeepers", "postgres"] {
        for (variable, path) in [("SSL_CERT_FILE", &*huge), ("SSL_CERT_DIR", directory.path())] {
            let ended = outcome(hasp(&format!("{scheme}://{}", server.addr()), "status job").env(variable, path));
            assert!(ended.code == 64 && ended.messages.contains(&format!("MiB; correct {variable}")), "{ended:?}");
        }
    }
}

#[test]
fn a_space_after_a_new_password_is_reported() {
    let (server, directory) = (RedisServer::start().unwrap(), TempFolder::new("hasp-secrets-").unwrap());
    send(&server, "ACL SETUSER app on >first ~* &* +@all");
    let store = format!("redis://app@{}", server.addr());
    let file = write(&directory, "password", "first");
    let (holder, input) = Running::hold_with(hasp(&store, "hold job --ttl 10m --password-file").arg(file));
    write(&directory, "password", "second ");
    server.command::<()>(&["ACL", "SETUSER", "app", "resetpass", ">second "]).unwrap();
    send(&server, "CLIENT KILL USER app");
    drop(input);
    let ended = holder.end();
    assert!(ended.code == 0 && ended.messages.contains("the new password in its file"), "{ended:?}");
}

#[test]
fn a_plain_url_that_leads_to_a_replica_or_a_sentinel_is_told_the_url_for_sentinel() {
    let group = RedisSentinel::start().unwrap();
    group.set_automatic_failover(false).unwrap();
    let replica = group.servers()[1].addr();
    let sentinel = group.sentinels()[0].addr();
    for (address, code) in [(replica.to_string(), 69), (sentinel.to_string(), 64), (format!("{sentinel}/1"), 64)] {
        let ended = run(&format!("redis://{address}"), "run --no-wait job -- true");
        assert!(ended.code == code && ended.messages.contains("redis-sentinel://"), "{ended:?}");
        assert!(!ended.messages.contains("permission"), "{ended:?}");
        assert_eq!(ended.messages.contains("does not offer PUBLISH"), address == sentinel.to_string(), "{ended:?}");
    }

    let same_port = run(&format!("redis-sentinel://{replica}/{}", RedisSentinel::NAME), "run --no-wait job -- true");
    assert!(same_port.code == 64 && same_port.messages.contains("it is no sentinel"), "{same_port:?}");
}

#[test]
fn a_full_server_is_reported_with_the_parameter_that_keeps_fewer_tokens() {
    let server = RedisServer::builder().config("maxmemory", "1").start().unwrap();
    let ended = run(&server.url(), "run --no-wait job -- true");
    assert!(ended.code == 69 && ended.messages.contains("?retention="), "{ended:?}");
}
