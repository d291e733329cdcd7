//! Waiters behind a job that hangs close their connections, and still get the lock.

use std::thread;

use lock_testkit::RedisServer;
use lock_testkit::fault::Proxy;
use lock_testkit::support::block_until;
use nix::sys::signal::Signal;

use crate::program::{Running, hasp, run, status};
use crate::servers::start_postgres;

const POLLS: &str = "the connections are closed until the next poll";

/// Holds `job` without a connection.
fn hang(store: &str) {
    assert_eq!(run(store, "hold --detach 1h job").code, 0);
}

fn end_hang(store: &str) {
    assert_eq!(run(store, "unlock --force --yes job").code, 0);
}

fn waiter(store: &str, options: &str) -> Running {
    Running::start(&mut hasp(store, &format!("run --verbose {options} job -- echo ran")))
}

fn wait_for_polls(waiter: &Running, count: usize) {
    block_until("the waiter polls", || waiter.messages().matches(POLLS).count() >= count);
}

/// Without the connection that asks.
fn clients_of(server: &RedisServer) -> usize {
    server.command::<String>(&["CLIENT", "LIST"]).unwrap().lines().count() - 1
}

fn waits_without_connections(store: &str, connections: impl Fn() -> usize) {
    let runs = ["--at-most-once 1", "--at-most-once 1", "--at-least-once 2 --also other"];
    let waiters = runs.map(|run| waiter(store, &format!("{run} --keep 2d")));
    for waiter in &waiters {
        wait_for_polls(waiter, 2);
    }
    block_until(store, || connections() == 0);
    end_hang(store);
    let mut ends = waiters.map(Running::end);
    ends[..2].sort_by_key(|ended| ended.code);
    let results = ends.each_ref().map(|ended| (ended.code, &*ended.output));
    assert_eq!(results, [(0, "ran\n"), (75, ""), (0, "ran\n")], "{ends:?}");
    assert_eq!(status(store, "job#hasp-once:2")["held"], true);
}

#[test]
fn scheduled_runs_behind_the_first_two_wait_without_a_connection_to_postgres() {
    let server = start_postgres();
    server.query("CREATE ROLE app LOGIN; GRANT ALL ON hasp_lease, hasp_waiter TO app").unwrap();
    let sessions = || server.query("SELECT pid FROM pg_stat_activity WHERE usename = 'app'").unwrap().len();
    hang(&server.url_as("app"));
    let front = [8, 9].map(|id| waiter(&server.url(), &format!("--at-most-once {id} --keep 2d --wait 1h")));
    block_until("both are in the queue", || status(&server.url(), "job")["waiters"] == 2);
    waits_without_connections(&server.url_as("app"), sessions);
    for ended in front.map(Running::end) {
        assert!(ended.output == "ran\n" && !ended.messages.contains(POLLS), "{ended:?}");
    }
}

#[test]
fn scheduled_runs_wait_without_a_connection_to_redis() {
    thread::scope(|scope| {
        for (count, form) in [(1, "URLS"), (1, "URLS?strategy=reentrant"), (3, "redlock:URLS")] {
            scope.spawn(move || {
                let servers = Vec::from_iter((0..count).map(|_| RedisServer::start().unwrap()));
                let store = form.replace("URLS", &Vec::from_iter(servers.iter().map(RedisServer::url)).join(","));
                hang(&store);
                waits_without_connections(&store, || servers.iter().map(clients_of).sum());
            });
        }
    });
}

#[test]
fn a_waiter_that_polls_outlasts_an_outage_and_ends_at_a_record_or_a_signal() {
    let server = RedisServer::start().unwrap();
    let (store, proxy) = (server.url(), Proxy::start(server.addr()).unwrap());
    hang(&store);
    let waiters = [1, 2, 3].map(|id| waiter(&server.url_at(proxy.addr()), &format!("--at-most-once {id} --keep 2d")));
    for waiter in &waiters {
        wait_for_polls(waiter, 1);
    }
    proxy.refuse_connections();
    let [recorded, stopped, patient] = waiters;
    patient.wait_for_message("a poll has failed");
    stopped.signal(Signal::SIGTERM);
    let ended = stopped.end();
    assert!(ended.code == 143 && ended.messages.contains("perhaps no machine has done"), "{ended:?}");
    proxy.accept_connections().unwrap();

    server.command::<()>(&["SET", "hasp:job#hasp-once:1", "record", "EX", "3600"]).unwrap();
    let ended = recorded.end();
    assert!(ended.code == 75 && ended.messages.contains("recorded already"), "{ended:?}");
    end_hang(&store);
    assert_eq!(patient.end().output, "ran\n");
}

#[test]
fn a_poll_that_fails_names_the_postgres_server() {
    let server = start_postgres();
    let proxy = Proxy::start_opaque(server.addr()).unwrap();
    hang(&server.url());
    // The first two in the queue stay connected.
    let _front = [(); 2].map(|()| waiter(&server.url(), "--ttl 1h"));
    block_until("both are in the queue", || status(&server.url(), "job")["waiters"] == 2);
    let waiter = waiter(&server.url_at(proxy.addr()), "--at-most-once 1 --keep 2d");
    wait_for_polls(&waiter, 1);
    proxy.refuse_connections();
    let names_server = |line: &str| line.contains("a poll has failed") && line.contains(&proxy.addr().to_string());
    block_until("a failed poll names the server", || waiter.messages().lines().any(names_server));
}

#[test]
fn a_waiter_keeps_its_place_in_a_fair_queue_and_the_locks_that_it_has() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    hang(&store);
    let fair = format!("{store}?strategy=fair");
    // The first two of any queue stay connected.
    let _front = [(); 2].map(|()| waiter(&fair, "--restart"));
    block_until("both are in the queue", || status(&fair, "job")["waiters"] == 2);
    let in_queue = waiter(&fair, "--at-most-once 1 --keep 2d");
    let with_a_lock = waiter(&store, "--at-most-once 2 --keep 2d --also earlier");
    in_queue.wait_for_message("waiting for `job`");
    with_a_lock.wait_for_message("waiting for `job`");
    wait_for_polls(&waiter(&store, "--at-most-once 3 --keep 2d"), 2);
    for waiter in [in_queue, with_a_lock] {
        assert!(!waiter.messages().contains(POLLS), "{}", waiter.messages());
    }
}

mod full {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_outage_that_outlasts_a_record_is_reported_as_an_outage() {
        let server = RedisServer::start().unwrap();
        hang(&server.url());
        let waiters = ["--at-most-once 1 --keep 20s", "--at-least-once 2 --keep 1m"];
        let waiters = waiters.map(|options| waiter(&server.url(), options));
        wait_for_polls(&waiters[1], 1);
        drop(server);
        assert_eq!(waiters.map(|waiter| waiter.end().code), [69, 69]);
    }

    #[test]
    fn after_a_minute_only_a_standby_stays_connected_and_a_timeout_still_applies() {
        let server = RedisServer::start().unwrap();
        let store = server.url();
        hang(&store);
        let [standby, limited, ordinary] = ["--restart", "--wait 80s", ""].map(|options| waiter(&store, options));
        // Longer than a test may wait for a condition.
        thread::sleep(Duration::from_secs(65));
        wait_for_polls(&ordinary, 2);
        let ended = limited.end();
        assert!(ended.code == 75 && ended.messages.contains("not free within 1m 20s"), "{ended:?}");
        assert!(!standby.messages().contains(POLLS), "{}", standby.messages());
        end_hang(&store);
        assert_eq!([standby.end().output, ordinary.end().output], ["ran\n", "ran\n"]);
    }
}
