//! Reads the address of an endpoint and explains why an endpoint cannot be used. No message repeats a part that may be
//! a password.

use std::sync::Arc;

use lock_core::Result;
use tonic::transport::Uri;

use crate::error::invalid;

/// A member's address.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    /// Its host and port, as error messages show it.
    pub(crate) name: Arc<str>,
}

/// Parses every endpoint; fails with an explanation for the first one that cannot be used.
pub(crate) fn parse_all(urls: Vec<String>) -> Result<Vec<Endpoint>> {
    let count = urls.len();
    let endpoint = |(at, url): (usize, String)| match name(url.trim()) {
        Ok(name) => Ok(Endpoint { url: url.trim().to_owned(), name: name.into() }),
        Err(fault) => {
            let which = if count == 1 { "the endpoint".to_owned() } else { format!("endpoint {} of {count}", at + 1) };
            Err(invalid("connect", format!("{which} {fault}")))
        }
    };
    urls.into_iter().enumerate().map(endpoint).collect()
}

/// Returns host and port. The client reads an endpoint without a scheme as http://, unless it has TLS options.
fn name(url: &str) -> std::result::Result<String, &'static str> {
    const FORM: &str = "cannot be read as an address; write it as http://host:2379, or https://host:2379 with TLS";

    if url.is_empty() {
        return Err("is empty; write it as http://host:2379, or https://host:2379 with TLS");
    }
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    if matches!(scheme, "etcd" | "etcds") || ["prefix=", "names=", "cluster-id="].iter().any(|name| rest.contains(name))
    {
        return Err("is a URL of `hasp`; pass it to `lock_any::connect`, or write http://host:2379 and replace its \
                    parameters by the options `with_prefix`, `with_names` and `with_cluster_id`");
    }
    if !matches!(scheme, "http" | "https") {
        return Err(
            "begins with neither http:// nor https://; write it as http://host:2379, or https://host:2379 with TLS",
        );
    }
    if rest.contains('@') {
        return Err("has an `@`; leave out user and password, and set them with `ConnectOptions::with_user`");
    }
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.len() < rest.trim_end_matches('/').len() {
        return Err("has a part after the port, which has no meaning here; write it as http://host:2379");
    }
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port)),
        _ => (authority, None),
    };
    let port = match port.map(str::parse::<u16>) {
        Some(Ok(port)) => port,
        Some(Err(_)) => {
            return Err("has no port (a number up to 65535) after its last `:`; write it as http://host:2379");
        }
        None if scheme == "https" => 443,
        None => 80,
    };
    let uri: Uri = format!("{scheme}://{authority}").parse().map_err(|_invalid| FORM)?;
    if host.is_empty() || uri.host().is_none() {
        return Err(FORM);
    }
    Ok(format!("{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use lock_core::{Effect, ErrorKind};

    use super::*;

    #[test]
    fn the_error_for_an_unusable_endpoint_says_what_to_write_and_hides_the_password() {
        for (url, message) in [
            ("", "the endpoint is empty; write it as http://host:2379"),
            ("not a url", "cannot be read as an address; write it as http://host:2379"),
            ("http://[", "cannot be read as an address"),
            ("http://", "cannot be read as an address"),
            (":2379", "cannot be read as an address"),
            ("redis://:hunter2@127.0.0.1:6379", "begins with neither http:// nor https://"),
            ("http://user:hunter2@127.0.0.1:2379", "set them with `ConnectOptions::with_user`"),
            ("http://user:hunter2#x@127.0.0.1:2379", "set them with `ConnectOptions::with_user`"),
            ("http://127.0.0.1:hunter2", "no port (a number up to 65535)"),
            ("http://127.0.0.1:", "no port (a number up to 65535)"),
            ("127.0.0.1:65536", "no port (a number up to 65535)"),
            ("http://127.0.0.1:2379/v3", "has a part after the port"),
            ("http://127.0.0.1:2379?foo=bar", "has a part after the port"),
        ] {
            let error = parse_all(vec![url.to_owned()]).err().expect(url);
            let text = error.to_string();
            assert_eq!((error.kind(), error.effect()), (ErrorKind::InvalidInput, Effect::None), "{url}");
            assert!(text.starts_with("etcd: connect: ") && text.contains(message), "{url}: {text}");
            assert!(text.contains("; ") && !text.contains("hunter2"), "{url}: {text}");
        }
        let three = ["http://a:1", "b:2", "http://c:x"].map(str::to_owned);
        let error = parse_all(three.to_vec()).err().expect("the third endpoint has no port");
        assert!(error.to_string().contains("endpoint 3 of 3 has no port"), "{error}");
    }
}
