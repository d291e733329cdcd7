//! `hasp hold`, with real processes and a real Redis.

use std::process::Stdio;
use std::sync::mpsc;
use std::time::Duration;

use crate::program::{HASP, Running, hasp, program, run, status};
use crate::servers::{ZOOKEEPER, quick_etcd};
use lock_testkit::RedisServer;
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::block_until;
use nix::sys::signal::Signal;

#[test]
fn the_lock_is_held_until_standard_input_closes() {
    let server = RedisServer::start().unwrap();
    let (holder, input) = Running::hold(&server.url(), "k");
    let state = status(&server.url(), "k");
    assert_eq!(state["held"], true);
    let label = state["label"].as_str().unwrap();
    assert!(label.starts_with(&format!("hasp hold (pid {}", holder.pid())), "{label}");
    drop(input);
    let ended = holder.end();
    assert_eq!((ended.code, &*ended.output, &*ended.messages), (0, "", ""));
    assert_eq!(status(&server.url(), "k")["held"], false);
}

#[test]
fn each_signal_releases_the_lock() {
    let server = RedisServer::start().unwrap();
    for signal in [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP] {
        let (holder, _input) = Running::hold(&server.url(), "k");
        holder.signal(signal);
        assert_eq!(holder.end().code, 0, "{signal}");
        assert_eq!(status(&server.url(), "k")["held"], false, "{signal}");
    }
}

/// As a script does that sends the signal and ends.
#[test]
fn a_signal_and_closed_input_at_once_release_the_lock() {
    let server = RedisServer::start().unwrap();
    for _ in 0..10 {
        let (holder, input) = Running::hold(&server.url(), "k");
        drop(input);
        holder.signal(Signal::SIGTERM);
        assert_eq!(holder.end().code, 0);
        assert_eq!(status(&server.url(), "k")["held"], false);
    }
}

/// A shell gives `/dev/null` to a command that it starts with `&`. `nohup` switches HUP off.
#[test]
fn in_the_background_only_a_signal_ends_it() {
    let server = RedisServer::start().unwrap();
    let mut shell = program("sh");
    shell.args(["-c", "trap '' HUP; exec \"$0\" hold k", HASP]).env("HASP_STORE", server.url()).stdin(Stdio::null());
    let mut holder = Running::start(&mut shell);
    let token = holder.line().split(' ').next().unwrap().to_owned();
    holder.signal(Signal::SIGHUP);
    // This is time for the holder to see the HUP and the end of its input.
    assert_eq!(run(&server.url(), "hold k --wait 3s").code, 75);
    assert_eq!(status(&server.url(), "k")["fencing_token"].to_string(), token);
    holder.signal(Signal::SIGTERM);
    assert_eq!(holder.end().code, 0);
}

#[test]
fn a_held_lock_is_exit_code_75_and_names_the_holder() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k");
    let name = format!("hasp hold (pid {}", holder.pid());
    for (options, message) in [
        ("--no-wait", "to wait for it, use --wait 5m"),
        ("--wait 0s", "to wait for it, use --wait 5m"),
        ("--wait 3s", "`k` was not free within 3s"),
    ] {
        let refused = run(&server.url(), &format!("hold k {options}"));
        assert_eq!((refused.code, &*refused.output), (75, ""), "{options}");
        let errors: Vec<_> = refused.messages.lines().filter(|line| !line.starts_with("hasp: waiting for")).collect();
        assert!(matches!(errors[..], [error] if error.contains(&name) && error.contains(message)), "{refused:?}");
    }
}

#[test]
fn a_wait_that_times_out_says_if_the_lock_has_changed_hands() {
    let server = RedisServer::start().unwrap();
    let (stop, stopped) = mpsc::channel::<()>();
    let (server, pause) = (&server, Duration::from_millis(20));
    let pass_on = move |holder: u32| server.command::<()>(&["SET", "hasp:k", &holder.to_string()]).unwrap();
    pass_on(0);
    std::thread::scope(|scope| {
        let goes_on = move |_: &u32| stopped.recv_timeout(pause) == Err(mpsc::RecvTimeoutError::Timeout);
        scope.spawn(move || (1..).take_while(goes_on).for_each(pass_on));
        let _stop = stop;
        // On a slow machine, a short wait ends before it has seen two holders.
        let mut waits = [2, 6, 20].into_iter().map(|seconds| run(&server.url(), &format!("hold k --wait {seconds}s")));
        assert!(waits.any(|refused| refused.code == 75 && refused.messages.contains("`k` changed hands")));
    });
}

#[test]
fn a_waiter_says_who_holds_the_lock_and_gets_it_next() {
    let server = RedisServer::start().unwrap();
    let (holder, input) = Running::hold(&server.url(), "k");
    let mut waiter = Running::start(&mut hasp(&server.url(), "hold k"));
    let mut quiet = Running::start(&mut hasp(&server.url(), "hold k --quiet --wait 3s"));
    waiter.wait_for_message(&format!("waiting for `k`, held by hasp hold (pid {}", holder.pid()));
    assert_eq!(quiet.line(), "");
    let quiet = quiet.end();
    assert_eq!((quiet.code, &*quiet.messages), (75, ""), "the exit code says it");
    drop(input);
    assert!(waiter.line().ends_with(&waiter.pid().to_string()));
    assert_eq!(holder.end().code, 0);
}

#[test]
fn a_waiter_that_ends_leaves_the_queue() {
    let server = RedisServer::start().unwrap();
    let (_holder, _input) = Running::hold(&server.url(), "k");
    let waits = || block_until("it waits", || status(&server.url(), "k")["waiters"] == 1);
    for (signal, code) in [(Signal::SIGINT, 130), (Signal::SIGTERM, 143), (Signal::SIGHUP, 129)] {
        let waiter = Running::start(&mut hasp(&server.url(), "hold k"));
        waits();
        waiter.signal(signal);
        let ended = waiter.end();
        assert_eq!((ended.code, &*ended.output), (code, ""), "{}", ended.messages);
        assert_eq!(status(&server.url(), "k")["waiters"], 0);
    }
    let mut waiter = Running::start(hasp(&server.url(), "hold k").stdin(Stdio::piped()));
    waits();
    drop(waiter.take_input());
    let ended = waiter.end();
    assert_eq!(ended.code, 75);
    assert!(ended.messages.contains("standard input closed before `k` was free"), "{}", ended.messages);
    assert_eq!(status(&server.url(), "k")["waiters"], 0);
}

#[test]
fn a_waiter_on_a_store_with_a_queue_leaves_it_and_the_next_one_gets_the_lock() {
    let etcd = quick_etcd().start().unwrap();
    let zookeeper = &*ZOOKEEPER;
    for store in [etcd.urls()[0].replace("http:", "etcd:"), format!("zookeeper://{}?prefix=/queue", zookeeper.hosts())]
    {
        let (holder, input) = Running::hold(&store, "k");
        let waits = |count: u64| block_until("it waits", || status(&store, "k")["waiters"] == count);
        let second = Running::start(&mut hasp(&store, "hold k"));
        waits(1);
        let mut third = Running::start(&mut hasp(&store, "hold k --ttl 9s"));
        waits(2);
        second.signal(Signal::SIGTERM);
        assert_eq!(second.end().code, 143);
        assert_eq!(status(&store, "k")["waiters"], 1, "{store}");
        let token = |line: &str| line.split(' ').next().unwrap().parse::<u64>().unwrap();
        let first_token = status(&store, "k")["fencing_token"].as_u64().unwrap();
        drop(input);
        assert!(token(&third.line()) > first_token);
        assert_eq!(holder.end().code, 0);

        let unlocked = run(&store, "unlock k --force --yes");
        assert!(unlocked.messages.contains(&format!("hasp hold (pid {}", third.pid())), "{}", unlocked.messages);
        let ended = third.end();
        assert_eq!(ended.code, 76, "{store}: {}", ended.messages);
        assert_eq!(run(&store, "status --exit-code --all").code, 1, "{store}");
    }
}

#[test]
fn a_lock_that_is_taken_away_is_exit_code_76() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k --ttl 9s");
    assert_eq!(server.command::<u64>(&["DEL", "hasp:k"]).unwrap(), 1);
    let ended = holder.end();
    assert_eq!(ended.code, 76);
    assert!(ended.messages.contains("`k` is lost"), "{}", ended.messages);
}

/// So the script has time to stop its work.
#[test]
fn if_the_store_is_silent_it_ends_before_the_lease() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k --ttl 9s");
    server.stop().unwrap();
    let ended = holder.end();
    server.cont().unwrap();
    assert_eq!(ended.code, 76);
    let rest = ended.duration_after("`k` cannot be renewed, and will be lost in ");
    assert!(!rest.is_zero() && rest <= Duration::from_secs(3), "{rest:?}");
    let remaining = server.command::<i64>(&["PTTL", "hasp:k"]).unwrap();
    assert!(remaining > 0, "the lock must stay held while the script ends: {remaining}");
}

#[test]
fn a_second_signal_ends_a_release_that_gets_no_answer() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k");
    server.stop().unwrap();
    holder.signal(Signal::SIGTERM);
    holder.signal(Signal::SIGINT);
    let ended = holder.end();
    assert!([130, 143].contains(&ended.code), "the order of the two is not certain: {}", ended.messages);
    assert!(ended.messages.contains("free when its lease ends"), "{}", ended.messages);
}

#[test]
fn after_max_hold_the_lock_is_free_for_others() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k --max-hold 3s");
    let ended = holder.end();
    assert_eq!(ended.code, 76);
    assert!(ended.messages.contains("maximum time, --max-hold"), "{}", ended.messages);
    assert_eq!(status(&server.url(), "k")["held"], false);
}

#[test]
fn nothing_is_held_if_the_store_or_the_options_are_wrong() {
    let closed = WrongAddress::closed().unwrap();
    let refused = run(&format!("redis://{}", closed.addr()), "hold k --connect-limit 100ms");
    assert_eq!((refused.code, &*refused.output), (69, ""), "{}", refused.messages);

    let server = RedisServer::start().unwrap();
    for (options, message) in [
        ("--ttl 1ms", "below the minimum of 100ms"),
        ("--ttl 30", "write 30s for seconds"),
        ("--ttl -1s", "unexpected argument"),
        ("--wait 1s --no-wait", "cannot be used with"),
        ("--ignore-signals", "nothing would release the lock"),
        ("--detach 1h --permits 2", "cannot be used with"),
        ("--detach 2years", "365 days"),
        ("--max-hold 1ms", "leaves no time to work"),
    ] {
        let refused = run(&server.url(), &format!("hold k {options}"));
        assert_eq!((refused.code, &*refused.output), (64, ""), "{options}");
        assert!(refused.messages.contains(message), "{options}: {}", refused.messages);
    }
    assert_eq!(server.command::<u64>(&["EXISTS", "hasp:k"]).unwrap(), 0);
}
