//! Stores, keys and passwords as operators paste and save them, on real servers.

use std::fs;
use std::process::Command;

use lock_testkit::{PostgresServer, RedisNodes, RedisServer, TempFolder};
use serde_json::json;

use crate::program::{Outcome, Running, hasp, outcome, run};
use crate::servers::{ZOOKEEPER, quick_etcd, quoted, start_postgres, with_tables};

fn succeeds(command: &mut Command) -> Outcome {
    let ended = outcome(command);
    assert_eq!(ended.code, 0, "{command:?}: {}", ended.messages);
    ended
}

#[test]
fn each_form_of_a_store_meets_the_lock_of_the_clean_one() {
    let (nodes, etcd) = (RedisNodes::start(3).unwrap(), quick_etcd().start().unwrap());
    let (zookeeper, postgres) = (&*ZOOKEEPER, start_postgres());
    let directory = TempFolder::new("hasp-input-").unwrap();
    let (redis, socket) = (nodes[0].addr(), postgres.unix_socket());
    let (socket, port) = (socket.parent().unwrap().to_str().unwrap(), postgres.port());
    for (clean, others) in [
        (format!("local:{}", directory.path().display()), vec![format!("local://{}/", directory.path().display())]),
        (format!("redis://{redis}/1"), vec![format!("redis://{redis}?db=1")]),
        (format!("redlock:{}", nodes.urls().join(",")), vec![format!("redlock: {}", nodes.urls().join(", "))]),
        (format!("etcd://{}", etcd.member(0).addr()), vec![]),
        (format!("zookeeper://{}", zookeeper.hosts()), vec![format!("zk://{}", zookeeper.hosts())]),
        (
            postgres.url(),
            vec![
                postgres.url()
                    + "?connect_timeout=10&target_session_attrs=read-write&options=-c%20search_path%3Dpublic",
                postgres.url() + "?pgbouncer=true",
                format!("postgresql://hasp@/hasp?host={socket}&port={port}"),
                format!("host={} port={port} user=hasp dbname='hasp' sslmode=require", quoted(socket)),
            ],
        ),
    ] {
        let _holder = Running::hold(&clean, "job --label the-first");
        let (scheme, rest) = clean.split_once(':').unwrap();
        let usual =
            [format!("\u{feff}{clean}\r"), format!(" \"{clean}\"\n"), format!("{}:{rest} ", scheme.to_uppercase())];
        for form in usual.iter().chain(&others) {
            let busy = outcome(hasp(form, "run -n").args(["job\r", "--", "true"]));
            assert_eq!((busy.code, busy.messages.lines().count()), (75, 1), "{form:?}: {}", busy.messages);
            assert!(busy.messages.contains("held by the-first (pid "), "{form:?}: {}", busy.messages);
        }
    }
}

#[test]
fn an_invisible_character_in_a_name_stays_and_is_reported_once() {
    let server = RedisServer::start().unwrap();
    let (host, port) = (server.addr().ip().to_string(), server.port().to_string());
    for (prefix, key, warning) in [
        ("jobs: ", "job", "the prefix `jobs: ` ends with a space"),
        ("jobs:\u{a0}", "job", "the prefix `jobs:\\u00a0` ends with the invisible character U+00A0"),
        ("jobs:", "job ", "the key `job ` ends with a space"),
        ("jobs:", "\u{feff}job", "the key `\\ufeffjob` begins with a byte order mark"),
        ("jobs:", "\"job\"", "the key `\"job\"` is in quotes"),
    ] {
        let store = format!("{}?prefix={prefix}", server.url());
        let exists = ["--", "redis-cli", "-h", &host, "-p", &port, "EXISTS", &format!("{prefix}{key}")];
        let ran = succeeds(hasp(&store, "run").arg(key).args(exists));
        assert_eq!((&*ran.output, ran.messages.lines().count()), ("1\n", 1), "{}", ran.messages);
        assert!(ran.messages.contains(warning), "{}", ran.messages);
        for command in ["status", "unlock --force --yes"] {
            assert!(succeeds(hasp(&store, command).arg(key)).messages.contains(warning), "{command}");
        }
    }
    assert_eq!(run(&format!("{}?prefix=jobs:%20", server.url()), "run job -- true").messages, "", "it is intended");
}

#[test]
fn a_password_with_something_around_it_works_from_every_source() {
    let redis = RedisServer::builder().password("hunter2").start().unwrap();
    let postgres = with_tables(PostgresServer::builder().password("hunter2"));
    let etcd = quick_etcd().start().unwrap();
    etcd.call("/v3/auth/user/add", &json!({ "name": "root", "password": "hunter2" })).unwrap();
    etcd.call("/v3/auth/user/grant", &json!({ "user": "root", "role": "root" })).unwrap();
    etcd.call("/v3/auth/enable", &json!({})).unwrap();
    let directory = TempFolder::new("hasp-input-").unwrap();
    let file = directory.path().join("password");
    // PostgreSQL's login would ignore a byte order mark alone.
    fs::write(&file, "\u{feff}hunter2 \r\n").unwrap();
    let check = |command: &mut Command, expected: &str| {
        let messages = succeeds(command).messages;
        assert!(messages.contains(expected) && !messages.contains("hunter2"), "{command:?}: {messages}");
    };
    let postgres = format!("postgres://hasp@{}/hasp", postgres.addr());
    for store in [
        format!("redis://default@{}", redis.addr()),
        format!("redlock:redis://default@{}", redis.addr()),
        format!("etcd://root@{}", etcd.member(0).addr()),
        postgres.clone(),
    ] {
        let job = |store: &str| hasp(store, "run job -- true");
        check(job(&store).env("HASP_PASSWORD", "hunter2\n"), "in HASP_PASSWORD ends with a line end");
        check(
            job(&store).env("HASP_PASSWORD_FILE", format!("{}\r", file.display())),
            "HASP_PASSWORD_FILE begins with a",
        );
        check(&mut job(&store.replace('@', ":'hunter2'@")), "in HASP_STORE is in quotes");
        let wrong = outcome(job(&store).env("HASP_PASSWORD", "wrong").env("HASP_PASSWORD_FILE", ""));
        assert!(wrong.code == 69 && wrong.messages.contains("the password in HASP_PASSWORD\n"), "{wrong:?}");
    }
    check(hasp(&postgres, "run job -- true").env("PGPASSWORD", "hunter2\r"), "in PGPASSWORD ends with a line end");
}

#[test]
fn a_variable_of_psql_is_cleaned_or_reported() {
    let server = with_tables(PostgresServer::builder().password("hunter2"));
    let store = format!("postgres://:hunter2@{}/hasp", server.addr());
    let job = |variable, value| succeeds(hasp(&store, "run job -- true").env("PGUSER", "hasp").env(variable, value));
    assert_eq!(job("PGUSER", "hasp\r").messages, "");
    for (variable, value) in
        [("PGSSLMODE", "verify_full"), ("PGREQUIRESSL", "1"), ("PGSERVICE", "shop"), ("PGHOSTADDR", "127.0.0.2")]
    {
        let messages = job(variable, value).messages;
        assert!(messages.contains(variable) && messages.lines().count() == 1, "{variable}: {messages}");
    }
}

#[test]
fn a_password_that_really_ends_with_a_space_is_used_as_written() {
    let server = RedisServer::builder().config("requirepass", "'hunter2 '").start().unwrap();
    let store = format!("redis://{}", server.addr());
    assert_eq!(succeeds(hasp(&store, "run job -- true").env("HASP_PASSWORD", "hunter2 ")).messages, "");
}

#[test]
fn an_error_names_where_the_value_came_from() {
    let directory = TempFolder::new("hasp-input-").unwrap();
    let utf16 = directory.path().join("password");
    fs::write(&utf16, b"\xff\xfeh\0").unwrap();
    let (large, utf16) = ("x".repeat(32 * 1024 + 1), utf16.to_str().unwrap());
    for (variable, value, arguments, expected) in [
        ("HASP_STORE", "", "", "or --store local:/PATH for locks on this machine only"),
        ("HASP_STORE", "redis://a?x=1", "", "HASP_STORE: the URL of the store has an unknown parameter"),
        ("HASP_STORE", "redis://a/nine", "", "HASP_STORE: redis: connect: "),
        ("HASP_STORE", "redis://a", "--store redis://a?x=1", "--store: the URL"),
        ("HASP_STORE", "redis://a", "--store redis://:hunter2@a/nine", "--store: redis: connect: "),
        ("HASP_CONNECT_LIMIT", "5", "", "invalid value '5' for HASP_CONNECT_LIMIT"),
        ("HASP_CONNECT_LIMIT", "", "--min-hold 5M", "write `m` for minutes, or `months`"),
        ("HASP_REQUEST_LIMIT", "0s", "", "invalid value '0s' for HASP_REQUEST_LIMIT"),
        ("HASP_PASSWORD", &large, "", "the password in HASP_PASSWORD is larger than 32 KiB"),
        ("HASP_PASSWORD_FILE", "/dev/zero", "", "it is larger than 32 KiB; correct HASP_PASSWORD_FILE"),
        ("HASP_PASSWORD_FILE", utf16, "", "saved as UTF-16"),
        ("HASP_PASSWORD_FILE", "", "--password-file hunter2", "; correct --password-file"),
    ] {
        let refused = outcome(hasp("redis://a", &format!("run {arguments} job -- true")).env(variable, value));
        assert_eq!(refused.code, 64, "{}", refused.messages);
        assert!(refused.messages.contains(expected) && !refused.messages.contains("hunter2"), "{}", refused.messages);
    }
}
