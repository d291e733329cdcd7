//! A `hasp` that nobody watches: its store is down at the start, comes back empty, or refuses it for a while.

use std::process::Stdio;
use std::time::{Duration, Instant};

use lock_testkit::RedisServer;
use lock_testkit::fault::{Proxy, WrongAddress};
use lock_testkit::support::block_until;

use crate::program::{Running, hasp, run, status};
use crate::servers::{migrate, quick_etcd, start_postgres};

const RESET: &str = "DROP SCHEMA public CASCADE; CREATE SCHEMA public";

#[test]
fn a_job_that_drops_the_table_of_its_lock_has_lost_it() {
    let server = start_postgres();
    let mut job = Running::start(hasp(&server.url(), "run k --ttl 1h -c").arg("echo runs; cat").stdin(Stdio::piped()));
    assert_eq!(job.line(), "runs");
    server.query(RESET).unwrap();
    drop(job.take_input());
    let ended = job.end();
    assert!(ended.code == 76 && ended.messages.contains("was lost while the command ran"), "{ended:?}");
}

/// It tries to record its run until its lease ends.
#[test]
fn a_scheduled_job_that_drops_the_table_of_its_lock_has_lost_it_too() {
    let server = start_postgres();
    let mut command = hasp(&server.url(), "run k --ttl 18s --at-least-once 1 --keep 1d -c");
    let mut job = Running::start(command.arg("echo runs; cat").stdin(Stdio::piped()));
    assert_eq!(job.line(), "runs");
    server.query(RESET).unwrap();
    drop(job.take_input());
    let ended = job.end();
    assert_eq!(ended.code, 76, "{ended:?}");
}

#[test]
fn a_standby_waits_for_lost_tables_and_then_for_the_old_lease() {
    let server = start_postgres();
    let (holder, input) = Running::hold(&server.url(), "k --ttl 9s");
    let mut standby = Running::start(&mut hasp(&server.url(), "run k --verbose --restart --ttl 9s -- echo leads"));
    standby.wait_for_message("waiting for `k`");
    let start = Instant::now();
    server.query(RESET).unwrap();
    standby.wait_for_message(&format!(
        "restore them, or wait until the holders of their locks have stopped, and then run `hasp migrate --store '{}'`",
        server.url()
    ));
    migrate(&server.url());
    assert_eq!(standby.line(), "leads");
    assert!(start.elapsed() >= Duration::from_secs(9));
    assert_eq!(holder.end().code, 76);
    drop(input);
}

#[test]
fn a_standby_ends_when_another_etcd_cluster_has_answered_for_a_ttl() {
    let [old, new] = [(); 2].map(|()| quick_etcd().members(1).start().unwrap());
    let proxy = Proxy::start_opaque(old.member(0).addr()).unwrap();
    let _held = Running::hold(&format!("etcd://{}", old.member(0).addr()), "k");
    let standby = Running::start(&mut hasp(&format!("etcd://{}", proxy.addr()), "run k --restart --ttl 9s -- true"));
    standby.wait_for_message("waiting for `k`");
    let start = Instant::now();
    proxy.set_server(new.member(0).addr());
    proxy.cut_connections();
    let ended = standby.end();
    assert!(start.elapsed() >= Duration::from_secs(9));
    assert!(ended.code == 69 && ended.messages.contains("restart this program"), "{ended:?}");
}

#[test]
fn a_waiter_that_polls_and_a_watch_outlast_lost_tables() {
    let server = start_postgres();
    let start = |line: &str| Running::start(&mut hasp(&server.url(), line));
    assert_eq!(run(&server.url(), "hold --detach 1h k").code, 0);
    // The first two in the queue stay connected.
    let _front = [(); 2].map(|()| start("run k --ttl 1h -- true"));
    block_until("both are in the queue", || status(&server.url(), "k")["waiters"] == 2);
    let mut waiter = start("run k --verbose --ttl 9s --at-most-once 1 --keep 2d -- echo runs");
    waiter.wait_for_message("closed until the next poll");
    let mut watch = start("status other --watch");
    assert!(watch.line().ends_with("other: free"));

    let reset_at = Instant::now();
    server.query(RESET).unwrap();
    watch.wait_for_message("does not exist");
    waiter.wait_for_message("does not exist");
    migrate(&server.url());
    assert_eq!(waiter.line(), "runs");
    assert!(reset_at.elapsed() >= Duration::from_secs(9));
    assert_eq!(run(&server.url(), "hold --detach 1h other").code, 0);
    assert!(watch.line().contains("other: held"));
}

#[test]
fn a_standby_outlasts_a_password_that_is_refused_for_a_moment() {
    let server = RedisServer::start().unwrap();
    let switch = |state| server.command::<()>(&["ACL", "SETUSER", "app", state, ">secret", "~*", "&*", "+@all"]);
    switch("on").unwrap();
    let (_holder, input) = Running::hold(&server.url(), "k --ttl 1h");
    let start = |options| {
        let store = format!("redis://app:secret@{}", server.addr());
        Running::start(&mut hasp(&store, &format!("run k --restart {options} -- true")))
    };
    let standbys = ["--ttl 1m", "--wait 1h"].map(start);
    standbys.iter().for_each(|standby| standby.wait_for_message("waiting for `k`"));
    switch("off").unwrap();
    server.command::<u32>(&["CLIENT", "KILL", "USER", "app"]).unwrap();
    standbys.iter().for_each(|standby| standby.wait_for_message("the waiter keeps trying"));
    switch("on").unwrap();
    drop(input);
    assert_eq!(standbys.map(|standby| standby.end().code), [0, 0]);
}

#[test]
fn waiters_outlast_a_refusal_and_say_so() {
    let server = start_postgres();
    let (holder, input) = Running::hold(&server.url(), "k --ttl 9s");
    let grant = "GRANT SELECT, INSERT, UPDATE, DELETE ON hasp_lease, hasp_waiter TO app";
    server.query(&format!("CREATE ROLE app LOGIN; {grant}")).unwrap();
    let start = |options| Running::start(&mut hasp(&server.url_as("app"), &format!("run k {options} -- true")));
    let waiters = ["--ttl 9s", "--wait 1h", "--restart"].map(start);
    waiters.iter().for_each(|waiter| waiter.wait_for_message("waiting for `k`"));
    server.query("REVOKE UPDATE ON hasp_lease FROM app").unwrap();
    waiters.iter().for_each(|waiter| waiter.wait_for_message("the waiter keeps trying"));
    assert_eq!(start("--wait 1h").end().code, 69, "its requests have never worked");
    let quiet = start("--quiet --restart --wait 1h");
    quiet.wait_for_message("permission denied");

    server.query(grant).unwrap();
    drop(input);
    for program in waiters.into_iter().chain([quiet, holder]) {
        assert_eq!(program.end().code, 0);
    }
}

#[test]
fn a_scheduled_run_waits_for_a_store_that_is_down_at_its_start() {
    let server = RedisServer::start().unwrap();
    server.kill().unwrap();
    let start = |options| {
        let line = format!("run k --wait-for-store --connect-limit 1s --wait 1h {options} -- echo runs");
        Running::start(&mut hasp(&server.url(), &line))
    };
    let jobs = ["--ttl 1m", "--at-most-once 1 --keep 2d"].map(start);
    jobs.iter().for_each(|job| job.wait_for_message("trying again"));
    server.restart().unwrap();
    for mut job in jobs {
        assert_eq!((job.line(), job.end().code), ("runs".to_owned(), 0));
    }
}

#[test]
fn the_warnings_of_a_store_that_was_down_at_the_start_are_printed_once() {
    let server = RedisServer::builder().config("maxmemory", "1gb").config("maxmemory-policy", "allkeys-lru");
    let server = server.start().unwrap();
    server.kill().unwrap();
    let job = Running::start(&mut hasp(&server.url(), "run k --verbose -- true"));
    job.wait_for_message("trying again");
    server.restart().unwrap();
    let ended = job.end();
    assert_eq!((ended.code, ended.messages.matches("may evict locks").count()), (0, 1), "{ended:?}");

    // Each attempt reads this URL again.
    let closed = WrongAddress::closed().unwrap();
    let store = format!("postgres://app@{closed}/shop?sslmode=prefer&sslrootcert=system");
    let job = Running::start(&mut hasp(&store, "status k --verbose"));
    block_until("it has tried three times", || job.messages().matches("trying again").count() >= 3);
    assert_eq!(job.messages().matches("`sslrootcert` has no effect").count(), 1, "{}", job.messages());
}

#[test]
fn a_standby_waits_for_its_store_for_longer_than_for_its_lock() {
    let server = RedisServer::start().unwrap();
    server.kill().unwrap();
    let line = "run k --restart --wait-for-store --connect-limit 1s --wait 1s -- echo runs";
    let mut standby = Running::start(&mut hasp(&server.url(), line));
    standby.wait_for_message("trying again");
    server.restart().unwrap();
    assert_eq!((standby.line(), standby.end().code), ("runs".to_owned(), 0));
}

#[test]
fn the_wait_for_the_store_ends_with_wait_or_with_the_record() {
    let closed = WrongAddress::closed().unwrap();
    let start = |options| {
        let line = format!("run k --wait-for-store --connect-limit 1s {options} -- true");
        Running::start(&mut hasp(&format!("redis://{closed}"), &line))
    };
    for job in ["--wait 3s", "-w 3", "--at-most-once 1 --keep 3s"].map(start) {
        let ended = job.end();
        assert!(ended.code == 69 && !ended.messages.contains("--wait-for-store"), "{ended:?}");
    }
}

#[test]
fn a_store_that_is_down_at_the_start_is_reported_with_the_option_that_waits_for_it() {
    let closed = WrongAddress::closed().unwrap();
    let down = run(&format!("redis://{closed}"), "run k --connect-limit 1s -- true");
    assert!(down.code == 69 && down.messages.contains("--wait-for-store"), "{down:?}");

    let server = RedisServer::builder().password("secret").start().unwrap();
    let refused = run(&format!("redis://:wrong@{}", server.addr()), "run k -- true");
    assert!(refused.code == 69 && !refused.messages.contains("--wait-for-store"), "{refused:?}");
}

#[test]
fn an_error_shortens_a_long_argument_without_showing_its_password() {
    let long = "k".repeat(120_000);
    for arguments in [format!("status {long}"), format!("run k --label redis://:{long}@a -- true")] {
        let ended = run("local:/dev/null/locks", &arguments);
        assert!(ended.code == 64 && ended.messages.len() < 500, "{:.600}", ended.messages);
        assert_eq!(ended.messages.contains("kkk"), !arguments.contains("redis"), "{}", ended.messages);
    }
}

mod full {
    use super::*;

    /// A watch has no ttl, so it waits for that of the default lease.
    #[test]
    fn a_watch_ends_when_its_etcd_cluster_is_replaced() {
        let [old, new] = [(); 2].map(|()| quick_etcd().members(1).start().unwrap());
        let proxy = Proxy::start_opaque(old.member(0).addr()).unwrap();
        let mut watch = Running::start(&mut hasp(&format!("etcd://{}", proxy.addr()), "status k --watch"));
        assert!(watch.line().ends_with("k: free"));
        proxy.set_server(new.member(0).addr());
        proxy.cut_connections();
        assert_eq!(watch.end().code, 69);
    }
}
