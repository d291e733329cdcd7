//! Reads the URL of a store. No error contains a part of the URL that may be a password.

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::duration;
use crate::failure::Failure;

/// What a URL may contain unchanged in a user, a password and a parameter (RFC 3986, "unreserved").
const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const PARAMETER: &AsciiSet = &COMPONENT.remove(b':').remove(b'/');

const ENCODE: &str = "percent-encode special characters in the password (`%23` for `#`, `%2C` for `,`, `%2F` for `/`, \
                      `%3F` for `?`, `%40` for `@`), or use --password-file";

/// The parameters for user and password in the URL of a socket, which has no place for them before the host.
const USER: &str = "user";
const PASSWORD: &str = "pass";

pub(super) const SENTINEL_USER: &str = "sentinel-user";
pub(super) const SENTINEL_PASSWORD: &str = "sentinel-password";

/// The kind of store that a URL begins with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheme {
    Redis,
    RedisSocket,
    RedisCluster,
    RedisSentinel,
    Etcd,
    ZooKeeper,
    Postgres,
}

impl Scheme {
    /// The scheme, and whether it asks for TLS.
    fn parse(name: &str) -> Option<(Self, bool)> {
        Some(match name {
            "redis" | "valkey" => (Self::Redis, false),
            "rediss" | "valkeys" => (Self::Redis, true),
            "redis+unix" | "valkey+unix" | "unix" => (Self::RedisSocket, false),
            "redis-cluster" => (Self::RedisCluster, false),
            "rediss-cluster" => (Self::RedisCluster, true),
            "redis-sentinel" => (Self::RedisSentinel, false),
            "rediss-sentinel" => (Self::RedisSentinel, true),
            "etcd" => (Self::Etcd, false),
            "etcds" => (Self::Etcd, true),
            "zookeeper" => (Self::ZooKeeper, false),
            // The parameter `sslmode` asks for TLS.
            "postgres" | "postgresql" => (Self::Postgres, false),
            _ => return None,
        })
    }

    const fn default_port(self) -> u16 {
        match self {
            Self::Redis | Self::RedisSocket | Self::RedisCluster => 6379,
            Self::RedisSentinel => 26379,
            Self::Etcd => 2379,
            Self::ZooKeeper => 2181,
            Self::Postgres => 5432,
        }
    }
}

/// `scheme://user:password@host:port,host:port/path?name=value`, or `scheme:///path?name=value` for a socket.
#[derive(Clone, PartialEq, Eq)]
// Only in tests, because it would show the password.
#[cfg_attr(test, derive(Debug))]
pub(crate) struct Url {
    pub(crate) scheme: Scheme,
    pub(crate) is_tls: bool,
    /// The scheme as it was written.
    name: String,
    /// Empty without a user, and so is the password.
    pub(crate) user: String,
    pub(crate) password: String,
    /// Host and port of each server; none for a socket.
    pub(crate) hosts: Vec<String>,
    /// With the slash at its beginning, if there is a path.
    pub(crate) path: String,
    parameters: Vec<(String, String)>,
}

impl Url {
    pub(super) fn parse(text: &str) -> Result<Self, Failure> {
        let (name, rest) = text.split_once(':').unwrap_or_default();
        let Some((scheme, is_tls)) = Scheme::parse(name) else {
            return Err(Failure::usage(format!("the URL of the store has an unknown form; {FORMS}")));
        };
        let is_socket = scheme == Scheme::RedisSocket;
        let rest = match rest.strip_prefix("//") {
            Some(rest) => rest,
            None if is_socket => rest,
            None => return refuse(&format!("needs `//` after `{name}:`; write {name}://HOST")),
        };
        if rest.contains('#') {
            return refuse(&format!("contains a `#`, which has no meaning; {ENCODE}"));
        }
        let (authority, tail) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if tail.contains('@') {
            return refuse(&format!("has an `@` after its first `/` or `?`; {ENCODE}"));
        }
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
        let mut url = Self {
            scheme,
            is_tls,
            name: name.to_owned(),
            user: decoded(user)?,
            password: decoded(password)?,
            hosts: Vec::new(),
            path: path.to_owned(),
            parameters: parameters(query)?,
        };
        if is_socket {
            if !authority.is_empty() || path.len() < 2 {
                return refuse("does not name the path of a socket; write redis+unix:///run/redis.sock");
            }
            url.user = url.take(USER).unwrap_or_default();
            url.password = url.take(PASSWORD).unwrap_or_default();
        } else {
            url.hosts = hosts.split(',').map(|host| with_port(host, scheme)).collect::<Result<_, _>>()?;
        }
        Ok(url)
    }

    /// Removes a parameter and returns its value.
    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        let at = self.parameters.iter().position(|(known, _)| known == name)?;
        Some(self.parameters.remove(at).1)
    }

    /// Removes a parameter and returns its value as a duration.
    pub(super) fn take_duration(&mut self, name: &str) -> Result<Option<Duration>, Failure> {
        let read = self.take(name).map(|text| duration::parse(&text)).transpose();
        read.map_err(|message| Failure::usage(format!("`{name}` in the URL of the store is no duration: {message}")))
    }

    /// Removes the parameter `strategy`, and returns the strategy with that name. Accepts the names with `prefix`, too,
    /// which the comparison uses. The first strategy is the default.
    pub(super) fn take_strategy(&mut self, known: &[&'static str], prefix: &str) -> Result<&'static str, Failure> {
        let Some(name) = self.take("strategy") else { return Ok(known[0]) };
        let name = name.strip_prefix(prefix).unwrap_or(&name);
        known.iter().find(|known| **known == name).copied().ok_or_else(|| {
            let known = known.join(", ");
            Failure::usage(format!("this store has no strategy `{name}`; write ?strategy=NAME with one of: {known}"))
        })
    }

    /// Fails if there is another parameter than those in `left`. `known` are the names that the error suggests.
    pub(super) fn check_parameters(&self, left: &[&str], known: &str) -> Result<(), Failure> {
        let Some((name, _)) = self.parameters.iter().find(|(name, _)| !left.contains(&&**name)) else { return Ok(()) };
        refuse(&format!("has an unknown parameter `{name}`; remove it, or use one of: {known}"))
    }

    /// Fails if there is a password without a user, for a store that has no default user.
    pub(super) fn check_login(&self, scheme: &str) -> Result<(), Failure> {
        if self.user.is_empty() && !self.password.is_empty() {
            return refuse(&format!("names no user for the password; write {scheme}://USER@HOST"));
        }
        Ok(())
    }

    /// The URL of one Redis, with the same login.
    pub(super) fn of_redis(&self, host: &str, database: &str) -> Self {
        Self {
            scheme: Scheme::Redis,
            name: if self.is_tls { "rediss" } else { "redis" }.to_owned(),
            hosts: vec![host.to_owned()],
            path: format!("/{database}"),
            parameters: Vec::new(),
            ..self.clone()
        }
    }

    pub(super) fn without_password(&self) -> String {
        let mut url = self.clone();
        url.password.clear();
        url.take(SENTINEL_PASSWORD);
        url.with_password()
    }

    /// The whole URL. It may contain a password.
    pub(super) fn with_password(&self) -> String {
        let encoded = |text| utf8_percent_encode(text, COMPONENT);
        let login = match (&*self.user, &*self.password) {
            _ if self.hosts.is_empty() => String::new(),
            ("", "") => String::new(),
            (user, "") => format!("{}@", encoded(user)),
            (user, password) => format!("{}:{}@", encoded(user), encoded(password)),
        };
        let socket_login = [(USER, &self.user), (PASSWORD, &self.password)].into_iter();
        let socket_login = socket_login.filter(|(_, value)| self.hosts.is_empty() && !value.is_empty());
        let parameters = self.parameters.iter().map(|(name, value)| (&**name, value)).chain(socket_login);
        let mut text = format!("{}://{login}{}{}", self.name, self.hosts.join(","), self.path);
        for (at, (name, value)) in parameters.enumerate() {
            text.push(if at == 0 { '?' } else { '&' });
            text.extend([name, "="]);
            text.extend(utf8_percent_encode(value, PARAMETER));
        }
        text
    }
}

const FORMS: &str = "write redis://HOST, redis+unix:///PATH, redis-cluster://HOST,HOST, \
                     redis-sentinel://HOST,HOST/MASTER, redlock:URL,URL,URL, etcd://HOST,HOST, \
                     zookeeper://HOST,HOST/PATH or postgres://HOST/DATABASE";

fn refuse<T>(message: &str) -> Result<T, Failure> {
    Err(Failure::usage(format!("the URL of the store {message}")))
}

fn decoded(text: &str) -> Result<String, Failure> {
    match percent_decode_str(text).decode_utf8() {
        Ok(text) => Ok(text.into_owned()),
        Err(_) => refuse("contains a percent-encoded part that is not UTF-8; write `%25` for `%`"),
    }
}

fn parameters(query: &str) -> Result<Vec<(String, String)>, Failure> {
    let mut parameters: Vec<(String, String)> = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        // A parameter without `=` may be the rest of a password, so it is not shown.
        let Some((name, value)) = pair.split_once('=') else {
            return refuse(&format!("has a parameter without a value; write ?name=value, and {ENCODE}"));
        };
        if parameters.iter().any(|(known, _)| known == name) {
            return refuse(&format!("has the parameter `{name}` twice; remove one"));
        }
        parameters.push((name.to_owned(), decoded(value)?));
    }
    Ok(parameters)
}

/// Adds the default port of the store, if the host has none.
fn with_port(host: &str, scheme: Scheme) -> Result<String, Failure> {
    // The colons of an IPv6 address do not separate a port.
    let after_address = host.rsplit_once(']').map_or(host, |(_, after)| after);
    match after_address.split_once(':') {
        _ if host.is_empty() || host.starts_with(':') => {
            refuse("has no host, or an empty one in its list; write HOST or HOST:PORT")
        }
        Some((_, port)) if port.parse::<u16>().is_err_and(|_| !port.is_empty()) => {
            refuse(&format!("has no port (a number up to 65535) after the `:` of a host; correct it, or {ENCODE}"))
        }
        Some((_, "")) => Ok(format!("{host}{}", scheme.default_port())),
        Some(_) => Ok(host.to_owned()),
        None => Ok(format!("{host}:{}", scheme.default_port())),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;
    use crate::failure::USAGE;
    use crate::tests::seeded;

    /// Mostly characters that have a meaning in a URL.
    const TEXT: &str = r"([:/?#@,&=%+ \[\]]|%41|[a-c]|\PC){0,8}";

    fn urls() -> impl Strategy<Value = Url> {
        let names = select(&["redis", "valkeys", "unix", "redis-cluster", "rediss-sentinel", "etcds", "postgres"][..]);
        let hosts = vec(r"(a|b\.example|10\.0\.0\.1|\[::1\]):[1-9][0-9]{0,3}", 1..4);
        let parameters = btree_map("prefix|db|sentinel-user|sentinel-password", TEXT, 0..3);
        (names, TEXT, TEXT, hosts, "(/[a-z0-9.]{1,4}){0,2}", parameters).prop_map(
            |(name, user, password, hosts, path, parameters)| {
                let (scheme, is_tls) = Scheme::parse(name).unwrap();
                let (hosts, path) =
                    if scheme == Scheme::RedisSocket { (vec![], path + "/socket") } else { (hosts, path) };
                let parameters = parameters.into_iter().collect();
                Url { scheme, is_tls, name: name.to_owned(), user, password, hosts, path, parameters }
            },
        )
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn a_url_is_read_as_it_was_written(url in urls()) {
            let text = url.with_password();
            prop_assert!(Url::parse(&text).is_ok_and(|read| read == url), "{text}");
        }

        #[test]
        fn a_url_without_its_passwords_keeps_all_the_rest(url in urls()) {
            let text = url.without_password();
            let mut rest = Url { password: String::new(), ..url };
            rest.parameters.retain(|(name, _)| name != SENTINEL_PASSWORD);
            prop_assert!(Url::parse(&text).is_ok_and(|read| read == rest), "{text}");
        }

        /// A child process gets the URL as it is written again, and must reach the same store.
        #[test]
        fn a_damaged_url_is_refused_or_read_again(url in urls(), at: Index, removed in 0..3_usize, added in TEXT) {
            let mut text: Vec<_> = url.with_password().chars().collect();
            let at = at.index(text.len());
            text.splice(at..text.len().min(at + removed), added.chars());
            let text = String::from_iter(text);
            match Url::parse(&text) {
                Ok(url) => prop_assert!(Url::parse(&url.with_password()).is_ok_and(|again| again == url), "{text}"),
                Err(failure) => prop_assert!(failure.code == USAGE && failure.message.contains("; "), "{failure}"),
            }
        }
    }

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
            ("redis://user:hunter2", "no port (a number up to 65535)"),
            ("redis://localhost:65536", "no port (a number up to 65535)"),
            ("redis://:hunter2@", "has no host"),
            ("redis://:hunter2@:6379", "has no host"),
            ("redis-cluster://a,,b", "an empty one in its list"),
            ("redis://localhost/0?hunter2", "a parameter without a value"),
            ("redis://localhost?prefix=a&prefix=b", "the parameter `prefix` twice"),
            ("redis://:hunter2%FF@localhost", "not UTF-8"),
            ("redis+unix://", "path of a socket"),
            ("unix:run/redis.sock", "path of a socket"),
            ("redis+unix://localhost/redis.sock", "path of a socket"),
        ] {
            let failure = Url::parse(text).expect_err(text);
            assert_eq!(failure.code, USAGE);
            assert!(failure.message.contains(message) && failure.message.contains("; "), "{text}: {failure}");
            assert!(!failure.message.contains("hunter2"), "{text}: {failure}");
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
}
