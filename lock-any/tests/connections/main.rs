//! Tests the rules of a connection (DESIGN.md) on real servers: each rule on each way to connect.
//!
//! What only one store does, such as following its sentinels, is tested in that store's crate.

#![allow(clippy::unwrap_used, clippy::future_not_send, reason = "each test runs on one thread")]

mod client;
#[cfg(feature = "etcd")]
mod etcd;
#[cfg(feature = "kubernetes")]
mod kubernetes;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "postgres")]
mod postgres;
mod redis;
mod rules;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::sync::{Arc, LazyLock};
use std::thread;

use libtest_mimic::{Arguments, Trial};
use lock_testkit::tier::is_full;

use self::client::{Client, PASSWORD, Way, runtime};

struct Rule {
    name: &'static str,
    test: fn(&Client),
    /// The ways that differ from the rule, each with the reason. The full tier checks that they still do.
    exceptions: &'static [(&'static str, &'static str)],
}

/// In the order of the design.
const RULES: &[Rule] = &[
    Rule {
        name: "a_constructor_fails_if_its_server_is_silent_or_down",
        test: |client| runtime().block_on(rules::start(client)),
        exceptions: &[],
    },
    Rule {
        name: "a_login_may_take_longer_than_a_request",
        test: |client| runtime().block_on(rules::slow_login(client)),
        exceptions: &[],
    },
    Rule {
        name: "each_call_fails_in_a_silence_and_the_connection_is_replaced",
        test: |client| runtime().block_on(rules::silence(client)),
        exceptions: &[],
    },
    Rule {
        name: "a_connection_that_was_silent_serves_again_while_no_login_succeeds",
        test: |client| runtime().block_on(rules::recovery(client)),
        exceptions: &[("zookeeper::one", "the client library closes a silent connection before it opens another")],
    },
    Rule {
        name: "a_connection_whose_replies_are_late_serves_without_a_login",
        test: |client| runtime().block_on(rules::late_replies(client)),
        exceptions: &[
            ("redis::pool", "the program shares the pool, so a connection that has timed out is closed"),
            ("redis::sentinel_disturbed_too", "without a sentinel, the master must prove its role in the usual time"),
        ],
    },
    Rule {
        name: "each_call_fails_in_an_outage_and_the_client_reconnects",
        test: |client| runtime().block_on(rules::outage(client)),
        exceptions: &[],
    },
    Rule {
        name: "a_server_that_keeps_refusing_is_left",
        test: |client| runtime().block_on(rules::refusal(client)),
        exceptions: &[
            ("etcd::one", "the client moves to its next endpoint, and does not log in again at the only one"),
            ("on_kubernetes::tls", "the API servers share their etcd and webhooks, so another usually refuses too"),
        ],
    },
    Rule {
        name: "a_refused_password_is_an_outage_only_after_the_start",
        test: |client| runtime().block_on(rules::new_secrets(client)),
        exceptions: &[
            ("redis::pool", "the pool logs in with its own password"),
            ("zookeeper::one", "a server accepts any password, and compares it with the ACL of each node"),
            ("on_kubernetes::tls", "the login comes from the kubeconfig's token file or plug-in, not from `Secrets`"),
        ],
    },
    Rule {
        name: "a_login_that_hangs_at_the_old_address_does_not_delay_the_next",
        test: |client| runtime().block_on(rules::new_address(client)),
        exceptions: &[],
    },
    Rule {
        name: "a_connection_that_was_closed_while_idle_costs_no_error",
        test: |client| runtime().block_on(rules::idle(client)),
        exceptions: &[("redis::naive", NOTICES_LATE)],
    },
    Rule {
        name: "a_lock_outlives_the_runtime_of_its_connection",
        test: rules::ended_runtime,
        exceptions: &[
            ("redis::naive", NOTICES_LATE),
            ("zookeeper::one", "a lock belongs to its session, and the session to its runtime"),
        ],
    },
    Rule { name: "a_runtime_that_stands_still_does_not_block_others", test: rules::stalled_runtime, exceptions: &[] },
];

const NOTICES_LATE: &str = "it speaks RESP2, in which only a request that fails shows that the connection has ended";

/// `postgres-advisory` is not among them, because its lock ends with its connection.
const WAYS: &[&[Way]] = &[
    #[cfg(feature = "zookeeper")]
    zookeeper::WAYS,
    #[cfg(feature = "postgres")]
    postgres::WAYS,
    #[cfg(feature = "mysql")]
    mysql::WAYS,
    #[cfg(feature = "etcd")]
    etcd::WAYS,
    #[cfg(feature = "kubernetes")]
    kubernetes::WAYS,
    redis::WAYS,
];

fn main() {
    let mut arguments = Arguments::from_args();
    // The tests mostly wait for timeouts.
    arguments.test_threads.get_or_insert(32);
    libtest_mimic::run(&arguments, WAYS.iter().copied().flatten().flat_map(trials).collect()).exit();
}

fn trials(way: &'static Way) -> impl Iterator<Item = Trial> {
    let user = |number| format!("{}_{number}", way.name.replace("::", "_"));
    // All users exist before the first test, because each new user of etcd makes the others' tokens outdated.
    let users = Arc::new(LazyLock::new(move || {
        // A server may need a runtime of its own to start.
        let _started = way.store.servers();
        (0..RULES.len()).for_each(|number| runtime().block_on(way.store.set_password(&user(number), PASSWORD)));
    }));
    RULES.iter().enumerate().filter_map(move |(number, rule)| {
        let users = Arc::clone(&users);
        let client = move || {
            LazyLock::force(&users);
            Client::new(way.store, user(number))
        };
        match rule.exceptions.iter().find(|(name, _why)| *name == way.name) {
            None => Some(Trial::test(format!("{}::{}", way.name, rule.name), move || {
                (rule.test)(&client());
                Ok(())
            })),
            // Most exceptions show only after the test's own timeout, which is a minute.
            Some(_) if !is_full() => None,
            Some((_, why)) => Some(Trial::test(format!("{}::full::not_{}", way.name, rule.name), move || {
                let client = client();
                let test = thread::spawn(move || (rule.test)(&client));
                test.join().expect_err(&format!("this exception no longer holds: {why}"));
                Ok(())
            })),
        }
    })
}
