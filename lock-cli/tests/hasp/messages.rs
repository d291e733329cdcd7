//! Messages contain no password and no control character, and name the real cause.

use lock_testkit::fault::{Proxy, Request};
use lock_testkit::{RedisServer, TempFolder};

use crate::program::{HASP, hasp, outcome, program, run};
use crate::servers::ZOOKEEPER;

#[test]
fn a_password_in_the_wrong_place_is_not_shown() {
    let server = RedisServer::start().unwrap();
    for (arguments, expected) in [
        (&["doctor", "redis://:hunter2@a"][..], "write --store 'URL'"),
        (&["redis://:hunter2@a"], "write --store 'URL'"),
        (&["run", "job", "redis://:hunter2@a", "--", "true"], "write --store 'URL'"),
        (&["doctor", "--store", "redis://:my", "hunter2@a"], "in quotes"),
        (&["doctor", "--store", "host=a", "password=hunter2"], "in quotes"),
        (&["run", "--ttl=redis://:hunter2@a", "job", "--", "true"], "redis://:***@a"),
        (&["run", "job", "--", "psql postgres://u:hunter2@a"], "psql postgres://u:***@a"),
        (&["--json-log", "unlock", "redis://:hunter2\"@a"], "redis://:***@a"),
    ] {
        let messages = outcome(hasp(&server.url(), "").args(arguments)).messages;
        assert!(messages.contains(expected) && !messages.contains("hunter2"), "{arguments:?}: {messages}");
    }
}

#[test]
fn a_control_character_is_shown_as_an_escape() {
    let server = RedisServer::start().unwrap();
    let name = "no\u{1b}[2J\n\u{9b}such\u{202e}";
    let plain = outcome(hasp(&server.url(), "run job --").arg(name)).messages;
    assert!(plain.contains(r"`no\u001b[2J\n\u009bsuch\u202e`") && plain.lines().count() == 1, "{plain}");
    let json = outcome(hasp(&server.url(), "--json-log run job --").arg(name)).messages;
    assert!(json.is_ascii(), "{json}");
    assert!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["message"].as_str().unwrap().contains(name));
}

#[test]
fn a_script_that_cannot_start_is_explained() {
    let directory = TempFolder::new("hasp-messages-").unwrap();
    let store = format!("local:{}", directory.path().join("locks").display());
    for (number, (text, code, expected)) in [
        ("#!/bin/sh\r\ntrue\r\n", 127, "its first line ends with CRLF"),
        ("#!/usr/bin/env sh\r\ntrue\r\n", 127, "its first line ends with CRLF"),
        ("#!/no/such/shell\n", 127, "its interpreter `/no/such/shell` does not exist"),
        ("\u{feff}#!/bin/sh\ntrue\n", 0, "a byte order mark"),
    ]
    .into_iter()
    .enumerate()
    {
        let script = directory.write_script(&format!("job-{number}.sh"), text).unwrap();
        let ended = outcome(hasp(&store, "run job --").arg(&script));
        assert!(ended.code == code && ended.messages.contains(expected), "{text:?}: {ended:?}");
    }
    let ended = outcome(hasp(&store, "run job --").arg("true\r"));
    assert!(ended.messages.contains("the script that calls hasp has CRLF"), "{ended:?}");
    let ended = outcome(hasp(&store, "status job").arg("--json\r"));
    assert!(ended.messages.contains("the last argument ends with a CR"), "{ended:?}");
}

#[test]
fn too_few_open_files_are_an_error_and_no_panic() {
    let (redis, zookeeper) = (RedisServer::start().unwrap(), &*ZOOKEEPER);
    let zookeeper = format!("zookeeper://{}", zookeeper.hosts());
    for (store, arguments) in [(redis.url(), "run job -- true"), (redis.url(), "status job"), (zookeeper, "status job")]
    {
        let is_enough = |files| {
            let script = format!(r#"ulimit -n {files}; HASP_CONNECT_LIMIT=3s exec "$0" {arguments}"#);
            let ended = outcome(program("bash").args(["-c", &script, HASP]).env("HASP_STORE", &store));
            assert!(!ended.messages.contains("panicked"), "{store}: {script}: {}", ended.messages);
            assert!(ended.code == 0 || ended.messages.contains("open files"), "{store}: {script}: {ended:?}");
            ended.code == 0
        };
        assert!((4..64).find(|files| is_enough(*files)).is_some_and(|files| files > 4), "{store}: {arguments}");
    }
}

#[test]
fn a_failed_attempt_to_connect_to_zookeeper_is_printed_only_with_verbose() {
    for (option, is_printed) in [("", false), ("--verbose", true)] {
        // As a server does during an election.
        let proxy = Proxy::start_zookeeper(ZOOKEEPER.addr(0)).unwrap();
        let _cut = proxy.when(Request::command("connect")).cut();
        let ended = run(&format!("zookeeper://{}", proxy.addr()), &format!("run {option} reconnected -- true"));
        assert_eq!((ended.code, ended.messages.contains("fails to establish session")), (0, is_printed), "{ended:?}");
    }
}

#[test]
fn a_key_that_looks_like_advice_is_shown_as_it_is() {
    let (_directory, store) = crate::servers::local_store();
    for key in ["max_hold", "use a longer {ttl}; use a longer ttl"] {
        assert_eq!(outcome(hasp(&store, "hold --detach 1h").arg(key)).code, 0);
        for (option, advice) in [("-n", "is held"), ("--ttl 1ms", "use a longer --ttl")] {
            let messages = outcome(hasp(&store, &format!("run {option}")).args([key, "--", "true"])).messages;
            assert!(messages.contains(advice) && (option != "-n" || messages.contains(key)), "{messages}");
        }
    }
}
