use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed};

use super::*;

/// Mostly characters that have a meaning in a URL.
const TEXT: &str = r"([:/?#@,&=%+ \[\]]|%41|[a-c]|\PC){0,8}";

fn urls() -> impl Strategy<Value = Url> {
    let names = select(&["redis", "valkeys", "unix", "redis-cluster", "rediss-sentinel", "etcds", "postgres"][..]);
    let hosts = vec(r"(a|b\.example|10\.0\.0\.1|\[::1\]):[1-9][0-9]{0,3}", 1..4);
    let parameters = btree_map("prefix|db|sentinel-user|sentinel-password", TEXT, 0..3);
    (names, TEXT, TEXT, hosts, "(/[a-z0-9.]{1,4}){0,2}", parameters).prop_map(
        |(name, user, password, hosts, path, parameters)| {
            let (scheme, is_tls) = Scheme::parse(name).unwrap();
            let (hosts, path) = if scheme == Scheme::RedisSocket { (vec![], path + "/socket") } else { (hosts, path) };
            let parameters = parameters.into_iter().collect();
            Url { user, password, hosts, path, parameters, ..Url::new(scheme, is_tls, name) }
        },
    )
}

/// Everything that decides about the store and the login.
fn parts(url: &Url) -> impl PartialEq {
    let Url { scheme, is_tls, name, user, password, hosts, path, parameters, .. } = url.clone();
    (scheme, is_tls, name, user, password, hosts, path, parameters)
}

impl std::fmt::Debug for Url {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.with_password())
    }
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Config::default() })]

    #[test]
    fn a_url_is_read_as_it_was_written(url in urls()) {
        let text = url.with_password();
        prop_assert!(Url::parse(&text).is_ok_and(|read| parts(&read) == parts(&url)), "{text}");
    }

    #[test]
    fn a_url_without_its_passwords_keeps_all_the_rest(url in urls()) {
        let text = url.without_password();
        let mut rest = Url { password: String::new(), ..url };
        rest.parameters.retain(|(name, _)| name != SENTINEL_PASSWORD);
        prop_assert!(Url::parse(&text).is_ok_and(|read| parts(&read) == parts(&rest)), "{text}");
    }

    /// A child process gets the URL as it is written again, and must reach the same store.
    #[test]
    fn a_damaged_url_is_refused_or_read_again(url in urls(), at: Index, removed in 0..3_usize, added in TEXT) {
        let mut text: Vec<_> = url.with_password().chars().collect();
        let at = at.index(text.len());
        text.splice(at..text.len().min(at + removed), added.chars());
        let text = String::from_iter(text);
        match Url::parse(&text) {
            Ok(url) => {
                let again = Url::parse(&url.with_password());
                prop_assert!(again.is_ok_and(|again| parts(&again) == parts(&url)), "{text}");
            }
            Err(failure) => prop_assert!(failure.contains("; "), "{failure}"),
        }
    }
}

#[cfg(feature = "postgres")]
#[test]
fn an_unusable_url_is_explained_without_its_password() {
    for (text, message) in [
        ("", "unknown form; write redis://HOST"),
        ("localhost:6379", "unknown form; write redis://HOST"),
        ("http://:hunter2@localhost", "unknown form; write redis://HOST"),
        ("redis:localhost", "needs `//` after `redis:`"),
        ("redis://:hunter2#x@localhost", "`%23` for `#`"),
        ("redis://:hunter2/x@localhost", "`%2F` for `/`"),
        ("redis://:hunter2?x@localhost", "`%3F` for `?`"),
        ("redis://user:hunter2", "an invalid port after"),
        ("redis://localhost:65536", "an invalid port after"),
        ("redis://:hunter2@", "has no host"),
        ("redis://:hunter2@:6379", "has no host"),
        ("redis-cluster://a,,b", "an empty one in its list"),
        ("redis://localhost/0?hunter2", "a parameter without a value"),
        ("redis://localhost?prefix=a&prefix=b", "the parameter `prefix` twice"),
        ("redis://:hunter2%FF@localhost", "not UTF-8"),
        ("\"redis://:hunter2@a", "begins with a quote"),
        ("redis://:hunter2@a\"", "has a quote in a host"),
        ("etcd://a b", "has a space in a host"),
        ("redis://a # production", "remove a comment"),
        ("HASP_STORE=redis://:hunter2@a", "`NAME=` at its beginning"),
        ("psql 'postgres://u:hunter2@a'", "other words"),
        ("jdbc:postgresql://a/db?password=hunter2", "remove `jdbc:`"),
        ("postgres://u:hunter2@a?password=other", "another one in the parameter `password`"),
        ("host=a,b port=1,2,3", "different numbers of ports and hosts"),
        ("host=a password=my hunter2", "in single quotes"),
        ("host=a password='hunter2", "never closed"),
        ("host=a port=hunter2", "an invalid port"),
        ("port=[::1]?", "an invalid port"),
        ("host=a user= password=hunter2", "leave out those that are empty"),
        ("host=a;user=u;password=hunter2", "separate parameters by"),
        ("postgres://a/db;password=hunter2", "separate parameters by"),
        ("redis://a?strategy=fair?password=hunter2", "separate parameters by"),
        ("memory:?password=hunter2", "more than `memory:`"),
        ("redis://a?password=my&hunter2=1&hunter2=2", "twice"),
        ("local", "names no directory"),
        ("local:locks", "has a relative path"),
        ("local:", "names no directory"),
        ("local:~/locks", "write local:$HOME/DIRECTORY"),
        ("local://locks", "has `//` before its directory"),
        ("redis+unix://", "path of a socket"),
        ("unix:run/redis.sock", "path of a socket"),
        ("redis+unix://localhost/redis.sock", "path of a socket"),
    ] {
        let failure = Url::parse(text).expect_err(text);
        assert!(failure.contains(message) && failure.contains("; "), "{text}: {failure}");
        assert!(!failure.contains("hunter2"), "{text}: {failure}");
    }
}

#[test]
fn a_short_form_is_completed() {
    for (text, written) in [
        ("redis://localhost", "redis://localhost:6379"),
        ("redis://:p@@[::1]/0", "redis://:p%40@[::1]:6379/0"),
        ("redis-cluster://u@a:,b:1", "redis-cluster://u@a:6379,b:1"),
        ("redis-sentinel://a,b/m?prefix=x:", "redis-sentinel://a:26379,b:26379/m?prefix=x:"),
        ("unix:/r.sock?pass=a%26b&db=1", "unix:///r.sock?db=1&pass=a%26b"),
        ("etcds://a", "etcds://a:2379"),
        ("zookeeper://a/x/y?prefix=", "zookeeper://a:2181/x/y?prefix="),
        ("postgresql://%2Frun%2Fpg/db", "postgresql://%2Frun%2Fpg:5432/db"),
    ] {
        assert_eq!(Url::parse(text).unwrap().with_password(), written);
    }
}
