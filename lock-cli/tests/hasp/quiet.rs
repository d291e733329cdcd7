//! What `--quiet` prints, and so what cron mails.

use std::process::Stdio;

use lock_testkit::{RedisNodes, RedisServer};

use crate::program::{Running, hasp, outcome, run};
use crate::servers::{local_store, start_postgres};

#[test]
fn what_endangers_a_lock_a_record_or_a_secret_is_printed() {
    let ((_directory, local), postgres) = (local_store(), start_postgres());
    let evicting =
        RedisServer::builder().config("maxmemory", "1gb").config("maxmemory-policy", "allkeys-lru").start().unwrap();
    for (store, key, script, says) in [
        (
            &*local,
            "a",
            r#"setsid sh -c "while [ -d /proc/$PPID ]; do sleep 0.1; done" &"#,
            "still run without the lock",
        ),
        (&local, "b ", "true", "selects another lock"),
        (&local, "d", "trap : TERM; sh -c 'kill 0'; true", "is not recorded, so it may run again"),
        (&evicting.url(), "e", "true", "may evict locks"),
        (&(postgres.url() + "?sslmode=require&sslrootcert=missing"), "f", "true", "certificate is not checked"),
        // The unknown parameter ends the program before it connects.
        ("postgres://db?unknown=1", "g", "true", "PGPORT has no effect"),
    ] {
        let mut command = hasp(store, "run --quiet --at-least-once 1 --keep 1h");
        let ended = outcome(command.args([key, "-c", script]).env("PGPORT", "6432"));
        assert!(ended.messages.contains(says), "{key}: {ended:?}");
    }
}

#[test]
fn a_parameter_that_reaches_only_the_last_node_of_a_redlock_is_reported() {
    let nodes = RedisNodes::start(2).unwrap();
    for node in nodes.iter() {
        node.command::<()>(&["ACL", "SETUSER", "app", "on", ">hunter2", "~*", "&*", "+@all"]).unwrap();
    }
    for (first, last, warnings) in [
        ("", "?db=1", 1),
        ("", "?username=app&password=hunter2", 2),
        ("", "?db=0", 0),
        ("/2", "?db=1", 0),
        ("?db=0&user=&pass=", "?db=1&user=app&pass=hunter2", 0),
    ] {
        let ended = run(&format!("redlock:{}{first},{}{last}", nodes[0].url(), nodes[1].url()), "run -q k -- true");
        assert_eq!((ended.code, ended.messages.matches("only to the last node").count()), (0, warnings), "{ended:?}");
        assert!(!ended.messages.contains("hunter2"), "{ended:?}");
    }
}

#[test]
fn a_lock_with_the_name_of_a_hash_is_not_skipped_in_silence() {
    let server = RedisServer::start().unwrap();
    server.command::<()>(&["HSET", "cart:1", "user", "bob"]).unwrap();
    server.command::<()>(&["EXPIRE", "cart:1", "86400"]).unwrap();
    let line = |options| format!("run --quiet {options} cart:1 -- true");
    let store = server.url() + "?strategy=reentrant";
    for (options, code) in [("-n", 75), ("-n -E 0", 0)] {
        let ended = run(&store, &line(options));
        assert_eq!((ended.code, ended.messages.matches("a hash of another program").count()), (code, 1), "{ended:?}");
    }
    Running::start(&mut hasp(&store, &line("--wait 1h"))).wait_for_message("a hash of another program");
}

#[test]
fn a_warning_without_a_danger_is_left_out() {
    let server = RedisServer::builder().password("secret").config("maxmemory-policy", "allkeys-lru").start().unwrap();
    let store = format!("redis://:secret%20@{}", server.addr());
    let job = |options| run(&store, &format!("run {options} k -- true"));
    assert!(job("").messages.contains("the store accepts it only without that"));
    for options in ["--quiet", "--quiet --json-log"] {
        let ended = job(options);
        assert_eq!((ended.code, &*ended.messages), (0, ""));
    }
}

#[test]
fn a_run_that_nobody_does_is_reported_unlike_one_that_another_machine_does() {
    for mode in ["--at-most-once", "--at-least-once"] {
        let (_directory, store) = local_store();
        let line = |rest: &str| format!("run --quiet --keep 1h --also common {mode} {rest}");
        let mut first = Running::start(hasp(&store, &line("1 job -c")).arg("echo works; cat").stdin(Stdio::piped()));
        assert_eq!(first.line(), "works");
        let same = run(&store, &line("1 job --no-wait -- true"));
        assert_eq!((same.code, &*same.messages), (75, ""), "{mode}");
        assert_eq!(run(&store, &line("1 job --no-wait -E 0 -- true")).code, 0, "{mode}");
        for rest in ["2 job --no-wait", "2 job --wait 3s -E 0", "1 other --no-wait"] {
            let ended = run(&store, &line(&format!("{rest} -- true")));
            let names_holder = ended.messages.contains("for job#hasp-once:1");
            assert!(ended.code == 75 && ended.messages.contains("no machine has done") && names_holder, "{ended:?}");
        }
        drop(first.take_input());
        assert_eq!(first.end().messages, "");
        let failed = run(&store, &line("2 job -- false"));
        assert!(failed.code == 1 && failed.messages.contains("`2` of `job` has failed with exit code 1"), "{failed:?}");
    }
}

#[test]
fn a_run_that_is_used_up_but_unfinished_is_reported() {
    let (_directory, store) = local_store();
    for (options, script, code, says) in [
        ("1", "trap : TERM; sh -c 'kill 0'; true", 0, "was interrupted by SIGTERM"),
        ("2 --ttl 9s", "hasp unlock -q --force --yes job; sleep 100", 76, "has not finished under its lock"),
    ] {
        let ended = outcome(hasp(&store, &format!("run -q --keep 1h --at-most-once {options} job -c")).arg(script));
        assert!(ended.code == code && ended.messages.contains(&format!("{says}, and no machine repeats")), "{ended:?}");
    }
}
