//! `hasp status`, with real processes and real stores.

use std::process::Stdio;

use crate::program::terminal::Terminal;
use crate::program::{Running, hasp, run, status};
use crate::servers::start_postgres;
use lock_testkit::RedisServer;
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::block_until;
use nix::sys::signal::Signal;
use serde_json::{Value, json};

#[test]
fn a_table_shows_the_holder_and_the_waiters() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "orders/42");
    let _waiter = Running::start(&mut hasp(&server.url(), "hold orders/42"));
    block_until("it waits", || status(&server.url(), "orders/42")["waiters"] == 1);
    let state = status(&server.url(), "orders/42");

    let shown = run(&server.url(), "status orders/42 free");
    assert_eq!((shown.code, &*shown.messages), (0, ""));
    let rows: Vec<Vec<&str>> = shown
        .output
        .lines()
        .map(|row| row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect())
        .collect();
    assert_eq!(rows[0], ["KEY", "STATE", "TOKEN", "LEASE", "WAITERS", "HOLDER", "ID"]);
    assert_eq!(rows[1][..3], ["orders/42", "held", &state["fencing_token"].to_string()]);
    assert!(rows[1][3].ends_with('s'), "{rows:?}");
    assert_eq!(rows[1][4..], ["1", state["label"].as_str().unwrap(), state["holder"].as_str().unwrap()]);
    assert!(rows[1][5].starts_with(&format!("hasp hold (pid {}", holder.pid())), "{rows:?}");
    assert_eq!(rows[2], ["free", "free", "-", "-", "0", "-", "-"]);
}

#[test]
fn the_waiters_of_another_database_are_left_out_or_shown_as_uncertain() {
    for strategy in ["token", "reentrant"] {
        let server = RedisServer::start().unwrap();
        let [ours, theirs] = [0, 5].map(|db| format!("redis://{}/{db}?strategy={strategy}", server.addr()));
        let waiters = |store, key| {
            let state = status(store, key);
            (state["waiters_at_least"].as_u64(), state["waiters"].as_u64().unwrap())
        };
        let _holders = [Running::hold(&ours, "jobs"), Running::hold(&ours, "mail"), Running::hold(&theirs, "jobs")];
        let _theirs = [(); 2].map(|()| Running::start(&mut hasp(&theirs, "hold jobs")));
        block_until("both wait", || waiters(&theirs, "jobs") == (None, 2));
        assert_eq!(waiters(&ours, "jobs"), (None, 0));

        let ours_too = Running::start(&mut hasp(&ours, "hold jobs"));
        block_until("ours waits", || waiters(&ours, "jobs") == (None, 1));
        drop(ours_too);
        let _for_mail = Running::start(&mut hasp(&ours, "hold mail"));
        block_until("either lock may have the waiter", || waiters(&ours, "jobs") == (Some(0), 1));
        assert!(run(&ours, "status jobs").output.contains("  0-1  "));

        server.command::<()>(&["ACL", "SETUSER", "default", "-client"]).unwrap();
        assert_eq!(waiters(&ours, "jobs"), (Some(0), 2));
    }
}

#[test]
fn locks_in_postgres_are_shown_and_unlocked() {
    let server = start_postgres();
    let store = server.url();
    let (holder, _input) = Running::hold(&store, "orders/42 --ttl 9s");
    let waiter = Running::start(&mut hasp(&store, "hold orders/42"));
    block_until("it waits", || status(&store, "orders/42")["waiters"] == 1);
    let state = status(&store, "orders/42");
    assert!(state["label"].as_str().unwrap().starts_with(&format!("hasp hold (pid {}", holder.pid())), "{state}");
    assert!(state["fencing_token"].as_u64() > Some(0) && state["remaining_ms"].as_u64() <= Some(9_000), "{state}");
    let listed = run(&store, "status --all --json");
    assert_eq!(listed.output.lines().count(), 1, "{listed:?}");

    drop(waiter);
    assert_eq!(run(&store, "unlock orders/42 --force --yes").code, 0);
    assert_eq!(holder.end().code, 76);
    assert_eq!(status(&store, "orders/42")["held"], false);
}

#[test]
fn commands_under_a_fair_lock_run_in_order_and_the_waiters_are_counted() {
    let server = RedisServer::start().unwrap();
    let store = format!("{}?strategy=fair", server.url());
    let (holder, input) = Running::hold(&store, "orders/42");
    let mut waiters = Vec::new();
    for count in 1..=3 {
        let mut command = hasp(&store, "run orders/42 -- sh -c");
        waiters.push(Running::start(command.args(["echo; read _"]).stdin(Stdio::piped())));
        block_until("it waits", || status(&store, "orders/42")["waiters"] == count);
    }
    let state = status(&store, "orders/42");
    assert!(state["label"].as_str().unwrap().starts_with(&format!("hasp hold (pid {}", holder.pid())), "{state}");
    assert!(state["fencing_token"].as_u64() > Some(0), "{state}");
    drop(input);
    for (mut next, left) in waiters.into_iter().zip([2, 1, 0]) {
        // The command has started, so `hasp` has the lock.
        next.line();
        assert_eq!(status(&store, "orders/42")["waiters"], left);
        drop(next.take_input());
        let messages = next.end().messages;
        assert!(messages.lines().all(|line| line.starts_with("hasp: waiting for")), "{messages}");
    }
    assert_eq!(status(&store, "orders/42")["held"], false);
}

#[test]
fn json_has_null_for_what_is_not_known() {
    let server = RedisServer::start().unwrap();
    let free = json!({
        "key": "k", "held": false, "holder": null, "label": null, "fencing_token": null, "remaining_ms": null,
        "waiters": 0
    });
    assert_eq!(status(&server.url(), "k"), free);
    // A lock of another program, without a lease.
    server.command::<()>(&["SET", "hasp:k", "it\x1b[2J"]).unwrap();
    let held = json!({
        "key": "k", "held": true, "holder": "it\x1b[2J", "label": null, "fencing_token": null, "remaining_ms": null,
        "waiters": 0
    });
    assert_eq!(status(&server.url(), "k"), held);
    assert!(!run(&server.url(), "status k").output.contains('\x1b'), "the holder must not control the terminal");
}

#[test]
fn all_held_locks_are_listed_in_order() {
    let server = RedisServer::start().unwrap();
    let keys = |options: &str| {
        let listed = run(&server.url(), &format!("status --json {options}"));
        assert_eq!(listed.code, 0, "{}", listed.messages);
        let keys = listed.output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["key"].clone());
        keys.collect::<Vec<_>>()
    };
    assert_eq!(keys("--all"), [""; 0]);
    assert_eq!(run(&server.url(), "status --all").output, "no lock is held\n");
    let _held = ["b/1", "a", "b/2"].map(|key| Running::hold(&server.url(), key));
    assert_eq!(keys("--all"), ["a", "b/1", "b/2"]);
    assert_eq!(keys("--prefix b/"), ["b/1", "b/2"]);
    assert_eq!(keys("b/2 a"), ["b/2", "a"], "in the order of the arguments");

    let refused = run(&format!("{}?prefix=", server.url()), "status --all");
    assert_eq!(refused.code, 64);
    assert!(refused.messages.contains("name the locks: hasp status KEY"), "{}", refused.messages);
}

#[test]
fn a_script_can_ask_whether_a_lock_is_held() {
    let server = RedisServer::start().unwrap();
    let (_holder, _input) = Running::hold(&server.url(), "held");
    for (arguments, code) in [
        ("--exit-code held", 0),
        ("--exit-code free", 1),
        ("--exit-code free held", 0),
        ("--exit-code --all", 0),
        ("--exit-code --prefix free", 1),
        ("free", 0),
    ] {
        assert_eq!(run(&server.url(), &format!("status {arguments}")).code, code, "{arguments}");
    }
    let closed = WrongAddress::closed().unwrap();
    assert_eq!(run(&format!("redis://{closed}"), "status --connect-limit 100ms --exit-code held").code, 69);
}

#[test]
fn watch_prints_each_change_until_ctrl_c() {
    let server = RedisServer::start().unwrap();
    let mut text = Running::start(&mut hasp(&server.url(), "status --watch k"));
    let mut json = Running::start(&mut hasp(&server.url(), "status --watch --json --all"));
    assert!(text.line().ends_with(" k: free"));
    let (holder, input) = Running::hold(&server.url(), "k");
    let line = text.line();
    assert!(line.contains(&format!(" k: held by hasp hold (pid {}", holder.pid())) && line.contains("token"), "{line}");
    let held: Value = serde_json::from_str(&json.line()).unwrap();
    assert_eq!((&held["key"], &held["held"]), (&json!("k"), &json!(true)));
    // Both go on while the store cannot be reached.
    server.kill().unwrap();
    text.wait_for_message("redis-token: inspect `k`");
    server.restart().unwrap();
    drop(input);
    assert!(text.line().ends_with(" k: free"));
    let free: Value = serde_json::from_str(&json.line()).unwrap();
    assert_eq!((&free["key"], &free["held"]), (&json!("k"), &json!(false)));

    text.signal(Signal::SIGINT);
    assert_eq!(text.end().code, 0);
    json.signal(Signal::SIGTERM);
    assert_eq!(json.end().code, 143);
}

#[test]
fn watch_refreshes_a_table_on_a_terminal() {
    let server = RedisServer::start().unwrap();
    let mut terminal = Terminal::start(&hasp(&server.url(), "status --watch k"));
    terminal.wait_for("k    free");
    let (holder, _input) = Running::hold(&server.url(), "k");
    terminal.wait_for("k    held");
    terminal.wait_for(&format!("hasp hold (pid {}", holder.pid()));
    terminal.write("\x03");
    assert_eq!(terminal.end().code, 0);
}

#[test]
fn a_reader_that_ends_is_not_an_error_message() {
    let server = RedisServer::start().unwrap();
    let (read, write) = std::io::pipe().unwrap();
    drop(read);
    let ended = hasp(&server.url(), "status k").stdout(write).stderr(Stdio::piped()).output().unwrap();
    assert_eq!((ended.status.code(), ended.stderr.len()), (Some(141), 0));
}

#[test]
fn output_that_cannot_be_written_has_its_own_exit_code() {
    let server = RedisServer::start().unwrap();
    let full = std::fs::File::create("/dev/full").unwrap();
    let ended = hasp(&server.url(), "status k").stdout(full).stderr(Stdio::piped()).output().unwrap();
    assert_eq!(ended.status.code(), Some(74));
    assert!(String::from_utf8_lossy(&ended.stderr).contains("cannot write to standard output"), "{ended:?}");
}
