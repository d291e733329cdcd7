//! The parts of the URLs of servers.

use std::ops::Range;

/// The URL of `PostgreSQL` with a setting for the sessions of the client.
#[must_use]
pub fn with_setting(url: &str, name: &str, value: &str) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}options[{name}]={value}")
}

/// The scheme of a URL with the `://`, or nothing.
pub(crate) fn scheme(url: &str) -> &str {
    url.find("://").map_or("", |at| &url[..at + "://".len()])
}

/// Where a URL has its host and port. The scheme, the credentials and the path are optional.
#[must_use]
pub fn host_in(url: &str) -> Range<usize> {
    let start = scheme(url).len();
    let end = url[start..].find(['/', '?', '#']).map_or(url.len(), |at| start + at);
    let start = url[start..end].rfind('@').map_or(start, |at| start + at + 1);
    start..end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_host_is_found_between_credentials_and_path() {
        for (url, host) in [
            ("redis://127.0.0.1:6379", "127.0.0.1:6379"),
            ("redis://user:p@ss@[::1]:6380/2?protocol=resp3", "[::1]:6380"),
            ("rediss://cache.example", "cache.example"),
            ("http://user:a%2Fb@etcd:2379/hasp", "etcd:2379"),
            ("zk1:2181/a@b", "zk1:2181"),
            ("zk1", "zk1"),
        ] {
            assert_eq!(&url[host_in(url)], host, "{url}");
        }
    }
}
