//! Reads a URL, and explains why it cannot be used. No error contains a part of the URL that may be a password.

use redis::Client;

use crate::connection::risk::Risk;
use crate::error::{Cause, Failure};

const FORM: &str = "write it as redis://user:password@host:port/db";

const FRAGMENT: &str = "the URL has a part after a `#`, which has no meaning; remove it, or write `%23` if the `#` \
                        belongs to the password";

pub(crate) fn client(url: &str) -> Result<Client, Failure> {
    if let Some(message) = problem_with(url) {
        return Err(Cause::Url(message).into());
    }
    Client::open(url).map_err(|error| {
        let message = error.to_string();
        // The rest of the text may contain a part of the URL.
        Cause::Url(explain_client_error(message.split(" - ").next().unwrap_or_default())).into()
    })
}

/// The risks that the parameter `accept` names.
pub(crate) fn accepted(url: &str) -> Result<Vec<Risk>, Failure> {
    let mut risks = Vec::new();
    for (name, value) in redis::parse_redis_url(url).iter().flat_map(|url| url.query_pairs()) {
        if name == "accept" {
            risks.extend(Risk::parse_list(&value).map_err(Cause::Url)?);
        }
    }
    Ok(risks)
}

/// Finds what the client library would silently misread, or would refuse without saying where the problem is.
fn problem_with(url: &str) -> Option<String> {
    let network = ["redis://", "rediss://", "valkey://", "valkeys://"].into_iter();
    let Some((scheme, rest)) = network.filter_map(|scheme| Some((scheme, url.strip_prefix(scheme)?))).next() else {
        let is_socket = ["redis+unix:", "valkey+unix:", "unix:"].iter().any(|scheme| url.starts_with(scheme));
        if is_socket {
            // The redis crate ignores unknown parameters here. This only warns, so that programs with such a URL keep
            // working and use the same locks.
            if let Some(advice) = options_for(url, &["db"]) {
                tracing::warn!("a parameter of the URL has no effect, so `hasp` may use other locks; {advice}");
            }
            return url.contains('#').then(|| FRAGMENT.to_owned());
        }
        return Some(format!(
            "the URL must begin with redis://, rediss:// (TLS), redis+unix:// or unix:// (the path of a socket); \
             {FORM}, or pass a URL of `hasp` to `lock_any::connect`"
        ));
    };
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (authority, tail) = rest.split_at(end);
    if tail.contains('@') {
        return Some(
            "the URL has an `@` after its first `/`, `?` or `#`, so the password seems to contain such a character; \
             percent-encode the password: `%23` for `#`, `%2F` for `/`, `%3F` for `?`, `%40` for `@`, `%25` for `%`"
                .to_owned(),
        );
    }
    let address = authority.rsplit_once('@').map_or(authority, |(_, address)| address);
    // After the brackets of an IPv6 address: the colons inside them do not separate a port.
    let after_host = address.rsplit_once(']').map_or(address, |(_, after)| after);
    if address.is_empty() || address.starts_with(':') {
        return Some(format!("the URL names no host; {FORM}"));
    }
    if let Some((_, port)) = after_host.rsplit_once(':')
        && !port.is_empty()
        && port.parse::<u16>().is_err()
    {
        return Some(format!(
            "the text after the last `:` in the URL's host is not a port (a number up to 65535); {FORM}, and \
             percent-encode `#` (`%23`), `/` (`%2F`) and `@` (`%40`) in the password"
        ));
    }
    let fragment = tail.split_once('#').map(|(_, fragment)| fragment);
    let is_tls = matches!(scheme, "rediss://" | "valkeys://");
    if fragment.is_some_and(|fragment| !(is_tls && fragment == "insecure")) {
        return Some(FRAGMENT.to_owned());
    }
    let query = tail.split('#').next().and_then(|tail| tail.split_once('?')).map_or("", |(_, query)| query);
    let is_known = |parameter: &str| ["protocol=", "accept="].iter().any(|name| parameter.starts_with(name));
    let unknown = query.split('&').find(|parameter| !parameter.is_empty() && !is_known(parameter))?;
    // A parameter without `=` may be the rest of a password, so it is not shown.
    let name = unknown.split_once('=').map_or_else(String::new, |(name, _)| format!(" `{name}`"));
    let advice =
        options_for(tail, &[]).unwrap_or_else(|| "remove it, or correct it to `accept` or `protocol`".to_owned());
    Some(format!("the URL has an unknown parameter{name}; {advice}"))
}

/// Advises which options replace the parameters of `hasp` in `url`, except those that are `honoured`. If a program
/// merely removed the parameters, it could use other locks than `hasp` does with this URL.
fn options_for(url: &str, honoured: &[&str]) -> Option<String> {
    let (_, query) = url.split_once('?')?;
    let names = query.split('&').filter_map(|pair| pair.split_once('=')).map(|(name, _)| name.to_ascii_lowercase());
    let options = names.filter(|name| !honoured.contains(&&**name)).filter_map(|name| {
        let option = match &*name {
            "prefix" => "the option `with_prefix`",
            "strategy" => "the type of that strategy, such as `Fair`",
            "db" => "the number as the path",
            "retention" => "the option `with_fence_outlives`",
            "batches" => "the option `with_batches`",
            "min-replicas" | "replica-timeout" => "the option `with_min_replicas`",
            "sslrootcert" | "sslcert" | "sslkey" => "the option `with_certificates`",
            _ => return None,
        };
        Some(format!("`{name}` by {option}"))
    });
    let options = options.reduce(|earlier, next| format!("{earlier}, and {next}"))?;
    Some(format!("pass the URL to `lock_any::connect`, or replace {options}"))
}

fn explain_client_error(message: &str) -> String {
    if message.contains("feature is not enabled") {
        "the URL asks for TLS, which this build does not include; enable the feature `tls` of lock-redis".to_owned()
    } else if message.contains("did not parse") {
        format!("the URL cannot be parsed; {FORM}, and percent-encode special characters in the password")
    } else {
        format!("the URL cannot be used ({message}); {FORM}")
    }
}

#[cfg(test)]
mod tests {
    use lock_core::{Effect, ErrorKind};

    use super::*;
    use crate::error::explain;

    #[test]
    fn an_unusable_url_is_explained_without_its_password() {
        const ENCODE: &str = "`%23` for `#`, `%2F` for `/`, `%3F` for `?`, `%40` for `@`";
        let table = [
            ("http://localhost", "redis://, rediss:// (TLS), redis+unix://"),
            ("localhost:6379", "redis://, rediss:// (TLS), redis+unix://"),
            ("redis//x", "redis://, rediss:// (TLS), redis+unix://"),
            ("", "redis://, rediss:// (TLS), redis+unix://"),
            ("redis://:hunter2#x@127.0.0.1:6379", ENCODE),
            ("redis://user:hunter2#x@127.0.0.1:6379", ENCODE),
            ("redis://user:123#hunter2@127.0.0.1:6379", ENCODE),
            ("redis://:hunter2/x@127.0.0.1:6379", ENCODE),
            ("redis://:hunter2?x@127.0.0.1:6379", ENCODE),
            ("redis://:hunter2@x/y@127.0.0.1:6379", ENCODE),
            ("rediss://:hunter2#x@127.0.0.1:6379", ENCODE),
            ("redis://localhost:hunter2", "is not a port"),
            ("redis://user:hunter2", "is not a port"),
            ("redis://:hunter2@localhost:six", "is not a port"),
            ("redis://:hunter2@[::1]:six", "is not a port"),
            ("redis://localhost:65536", "is not a port"),
            ("redis://", "names no host"),
            ("redis://:hunter2@", "names no host"),
            ("redis://:hunter2", "names no host"),
            ("redis://:hunter2@:6379", "names no host"),
            ("redis://localhost/0?foo=bar", "an unknown parameter `foo`"),
            ("redis://localhost/0?protocol=resp3&db=1", "an unknown parameter `db`"),
            ("redis://localhost?prefix=jobs:", "`lock_any::connect`, or replace `prefix` by the option `with_prefix`"),
            ("redis://localhost?DB=1&strategy=fair", "`db` by the number as the path, and `strategy` by the type"),
            ("redis-cluster://a,b?prefix=jobs:", "`lock_any::connect`"),
            ("redis://localhost/0?hunter2", "an unknown parameter;"),
            ("redis://localhost/0?protocol=hunter2", "Invalid protocol version"),
            ("redis://localhost#insecure", "after a `#`, which has no meaning"),
            ("redis+unix:///tmp/redis.sock?pass=hunter#2", "after a `#`, which has no meaning"),
            ("redis://localhost/nine", "Invalid database number"),
            ("redis://0.0.0.0:6379", "wildcard"),
        ];
        for (url, message) in table {
            let error = explain(&client(url).unwrap_err(), "redis", "connect");
            assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{url}: {error}");
            let text = error.to_string();
            assert!(text.contains(message), "{url}: {text}");
            assert!(text.contains("; "), "{url} says what to do: {text}");
            assert!(!format!("{text}{error:?}").contains("hunter2"), "{url}: {text}");
            assert_eq!(text.matches("redis: connect: ").count(), 1, "{text}");
        }
        #[cfg(not(feature = "tls-no-provider"))]
        {
            let error = explain(&client("rediss://localhost").unwrap_err(), "redis", "connect");
            assert!(error.to_string().contains("enable the feature `tls`"), "{error}");
        }
    }

    #[test]
    fn every_valid_form_is_accepted() {
        for url in [
            "redis://localhost",
            "redis://:p@ss@localhost:6379/0",
            "redis://user:p%23%2F%40ss@[::1]:6379/3?protocol=resp3",
            "redis://[::1]",
            "redis://localhost:/",
            "redis://my_master/0",
            "valkey://localhost",
            "redis+unix:///tmp/redis.sock?db=1&user=a&pass=b",
            "unix:/tmp/redis.sock",
        ] {
            assert!(client(url).is_ok(), "{url}");
        }
    }
}
