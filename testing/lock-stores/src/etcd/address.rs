use etcd_client::{Client, ConnectOptions};
use lock_etcd::EtcdOptions;
use percent_encoding::percent_decode_str;

use crate::address::{host_in, scheme};

/// The members of an etcd cluster.
///
/// Each URL is `http://user:password@host:port/prefix`. The client library expects the user as an option, and has no
/// prefix, which is the first part of every key.
pub(super) struct EtcdAddress {
    pub(super) endpoints: Vec<String>,
    pub(super) options: ConnectOptions,
    /// The first part of every key of a lock; the default of `lock-etcd` if the URL has none.
    pub(super) prefix: String,
}

impl EtcdAddress {
    /// Reads the URLs. User and prefix are those of the first one.
    pub(super) fn new(urls: &[String]) -> Self {
        let endpoint = |url: &String| format!("{}{}", scheme(url), &url[host_in(url)]);
        let first = urls.first().map_or("", String::as_str);
        let host = host_in(first);
        let credentials = first[scheme(first).len()..host.start].trim_end_matches('@');
        let decoded = |text| percent_decode_str(text).decode_utf8_lossy();
        let options = match credentials.split_once(':') {
            Some((user, password)) => ConnectOptions::new().with_user(decoded(user), decoded(password)),
            None => ConnectOptions::new(),
        };
        let prefix = match first[host.end..].trim_matches('/') {
            "" => EtcdOptions::new().prefix,
            path => format!("{path}/"),
        };
        Self { endpoints: urls.iter().map(endpoint).collect(), options, prefix }
    }

    /// Connects the client library.
    pub(super) async fn connect(&self) -> Result<Client, etcd_client::Error> {
        Client::connect(&self.endpoints, Some(self.options.clone())).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etcd_url_may_have_a_prefix() {
        let address = EtcdAddress::new(&["http://a:b%2Fc@h1:2379/mine".to_owned(), "http://h2:2379/mine".to_owned()]);
        assert_eq!(address.endpoints, ["http://h1:2379", "http://h2:2379"]);
        assert_eq!(address.prefix, "mine/");
        assert_eq!(EtcdAddress::new(&["http://h1:2379".to_owned()]).prefix, "hasp/");
    }
}
