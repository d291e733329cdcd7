//! Reads the option that names existing servers. No error repeats a value, because it may contain a password.

use std::error::Error;
use std::fmt;

use lock_redis::Connection;

use crate::strategy::address::host_in;
use crate::strategy::kind::{NODES, Store};

/// An option that cannot be read, and how to write it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError(String);

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for ParseError {}

const FORM: &str = "write --servers redis=redis://host:6379,etcd=http://host:2379,zookeeper=host:2181, or \
                    postgres=postgres://user@host:5432/database";

/// The URLs of each store. A value continues until the next `NAME=`, so it may contain commas.
pub(super) fn parse(options: &[String]) -> Result<Vec<(Store, Vec<String>)>, ParseError> {
    let mut stores: Vec<(Store, Vec<String>)> = Vec::new();
    for option in options {
        let mut last = None;
        for part in option.split(',') {
            let (store, url) = match (named(part)?, last) {
                (Some(named), _) => named,
                (None, Some(last)) => (last, part),
                (None, None) => {
                    return Err(ParseError(format!("--servers begins without the name of a store; {FORM}")));
                }
            };
            last = Some(store);
            match stores.iter_mut().find(|(other, _)| *other == store) {
                Some((_, urls)) => urls.push(url.to_owned()),
                None => stores.push((store, vec![url.to_owned()])),
            }
        }
    }
    for (store, urls) in &mut stores {
        check(*store, urls)?;
        if *store == Store::ZooKeeper {
            repeat_path(urls);
        }
    }
    Ok(stores)
}

/// The store and the rest of `NAME=rest`; none if this is not the beginning of a value.
fn named(part: &str) -> Result<Option<(Store, &str)>, ParseError> {
    let Some((before, url)) = part.split_once('=') else { return Ok(None) };
    let stores = || Store::with_servers().filter(|store| *store != Store::MySql);
    let store = stores().find(|store| store.name() == before);
    if store.is_none() && !before.is_empty() && before.bytes().all(|byte| byte.is_ascii_lowercase()) {
        let known = stores().filter(|store| *store != Store::Kubernetes);
        let known = Vec::from_iter(known.map(Store::name)).join(", ");
        return Err(ParseError(format!(
            "--servers names an unknown store; choose one of {known}, and write commas in a password as `%2C`"
        )));
    }
    Ok(store.map(|store| (store, url)))
}

/// The path of a connect string follows the last server, and applies to all.
fn repeat_path(urls: &mut [String]) {
    let path = urls.last().map_or_else(String::new, |last| last[host_in(last).end..].trim_end_matches('/').to_owned());
    for url in urls {
        url.truncate(host_in(url).end);
        url.push_str(&path);
    }
}

fn check(store: Store, urls: &[String]) -> Result<(), ParseError> {
    let refuse = |message: String| Err(ParseError(message));
    match store {
        Store::Redis if urls.len() > 1 => {
            return refuse(
                "--servers has several URLs after `redis=`; give one, write commas in it as `%2C`, and name the \
                 servers of Redlock after `redlock=`"
                    .to_owned(),
            );
        }
        Store::Nodes if urls.len() != NODES => {
            let count = urls.len();
            return refuse(format!(
                "--servers has {count} URLs after `redlock=`, but Redlock needs {NODES} independent Redis servers; \
                 leave it out to use private ones"
            ));
        }
        Store::Redis | Store::Nodes if urls.iter().any(|url| !url.starts_with("redis://")) => {
            return refuse(
                "--servers needs a Redis URL such as redis://user:password@host:6379/0; for TLS or a Unix socket, \
                 forward a local port, as with `socat TCP-LISTEN:6380,fork,reuseaddr OPENSSL:host:6379`"
                    .to_owned(),
            );
        }
        Store::Etcd if urls.iter().any(|url| !url.starts_with("http://")) => {
            return refuse(
                "--servers has a URL after `etcd=` that does not begin with http://; write \
                 etcd=http://user:password@host:2379, and forward a local port if the server needs TLS"
                    .to_owned(),
            );
        }
        Store::Etcd if urls.iter().any(|url| !url[host_in(url).end..].trim_matches('/').is_empty()) => {
            return refuse("--servers has an etcd URL with a path; write etcd=http://host:2379".to_owned());
        }
        Store::Postgres if urls.len() > 1 || urls.iter().any(|url| !url.starts_with("postgres://")) => {
            return refuse(
                "--servers needs one URL of PostgreSQL such as postgres://user:password@host:5432/database; write \
                 commas in it as `%2C`"
                    .to_owned(),
            );
        }
        Store::Kubernetes => {
            return refuse("--servers cannot name a cluster of Kubernetes; --stores kubernetes starts one".to_owned());
        }
        _ => {}
    }
    if matches!(store, Store::Redis | Store::Nodes) {
        for url in urls {
            Connection::server_at(url).map_err(|error| ParseError(format!("--servers: {error}")))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(options: &[&str]) -> Result<Vec<(Store, Vec<String>)>, ParseError> {
        parse(&options.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    #[test]
    fn a_list_of_hosts_continues_until_the_next_name() {
        let stores = parsed(&["zookeeper=a:1,b:2/x,redis=redis://u:p@h/2", "etcd=http://c:3,http://d:4"]).unwrap();
        let expected = [
            (Store::ZooKeeper, vec!["a:1/x", "b:2/x"]),
            (Store::Redis, vec!["redis://u:p@h/2"]),
            (Store::Etcd, vec!["http://c:3", "http://d:4"]),
        ];
        assert_eq!(stores, expected.map(|(store, urls)| (store, urls.into_iter().map(str::to_owned).collect())));
    }

    #[test]
    fn an_option_that_cannot_be_read_is_explained_without_its_password() {
        for (option, message) in [
            ("redis://:hunter2@host", "begins without the name of a store; write --servers redis="),
            ("mysql=root:hunter2@host", "an unknown store; choose one of redis,"),
            ("redis=redis://a:hunter2@host,etc=http://host", "an unknown store"),
            ("redis=redis://:hunter,2@host", "several URLs after `redis=`"),
            ("redis=redis://:a,hunter=2@host", "write commas in a password as `%2C`"),
            ("redis=host:hunter2", "needs a Redis URL such as redis://"),
            ("redis=redis://host:hunter2", "is not a port"),
            ("redlock=redis://:hunter2@a,redis://b", "has 2 URLs after `redlock=`, but Redlock needs 5"),
            ("etcd=root:hunter2@host", "does not begin with http://; write etcd=http://"),
            ("etcd=http://root:hunter2@host:2379/v3", "an etcd URL with a path"),
            ("postgres=root:hunter2@host", "needs one URL of PostgreSQL such as postgres://"),
        ] {
            let error = parsed(&[option]).unwrap_err().to_string();
            assert!(error.contains(message) && !error.contains("hunter"), "{option}: {error}");
        }
    }
}
