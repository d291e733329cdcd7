//! Chooses the proxy for a cluster. `NO_PROXY` has the rules of Go's package `httpproxy`, which kubectl uses.

use std::env;
use std::net::IpAddr;

use http::Uri;
use http::uri::InvalidUri;
use hyper_util::client::proxy::matcher::Matcher;

/// `named` is the `proxy-url` of the kubeconfig. Unlike that of the environment, it also serves a loopback address.
pub(super) fn find(named: Option<String>, server: &Uri) -> Result<Option<Uri>, InvalidUri> {
    let variable = |names: [&str; 2]| names.iter().find_map(|name| env::var(name).ok().filter(|text| !text.is_empty()));
    let exempt = variable(["NO_PROXY", "no_proxy"]).unwrap_or_default();
    let proxy = named.or_else(|| variable(["HTTPS_PROXY", "https_proxy"]).filter(|_| !is_loopback(server)));
    let proxy = proxy.filter(|_| !is_exempt(server, &exempt));
    proxy.map(|proxy| if proxy.contains("://") { proxy } else { format!("http://{proxy}") }.parse()).transpose()
}

fn is_loopback(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

fn is_exempt(server: &Uri, list: &str) -> bool {
    list.split(',').map(str::trim).any(|entry| entry == "*" || matches(entry, server))
}

/// Adds to the matcher of hyper what it does differently: ports, `*.`, and that `.a.b` does not cover `a.b` itself.
fn matches(entry: &str, server: &Uri) -> bool {
    let url = entry.parse::<Uri>().unwrap_or_default();
    let name = url.host().unwrap_or(entry).trim_matches(['[', ']']);
    let name = name.strip_prefix('*').filter(|rest| rest.starts_with('.')).unwrap_or(name);
    let is_parent =
        name.strip_prefix('.').zip(server.host()).is_some_and(|(rest, host)| rest.eq_ignore_ascii_case(host));
    !is_parent
        && port_of(&url).is_none_or(|port| Some(port) == port_of(server))
        && Matcher::builder().all("any-proxy").no(name).build_lossy().intercept(server).is_none()
}

fn port_of(url: &Uri) -> Option<u16> {
    url.port_u16().or_else(|| url.scheme_str().map(|scheme| if scheme == "https" { 443 } else { 80 }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_spelling_of_no_proxy_exempts_its_servers_and_no_others() {
        for (server, exempting, others) in [
            (
                "https://api.corp.test",
                "* api.corp.test API.corp.test corp.test .corp.test *.corp.test corp.test:443 https://api.corp.test",
                "orp.test .api.corp.test *.api.corp.test corp.test:6443 http://api.corp.test *test 10.0.0.0/8",
            ),
            ("https://10.1.2.3:6443", "* 10.1.2.3 10.1.2.3:6443 10.0.0.0/8", "10.1.2.3:443 10.0.0.0/16 10.* 2.3"),
            ("https://[fd00::1]:6443", "* fd00::1 [fd00::1] [fd00::1]:6443 fd00::/8", "fd00::2 [fd00::1]:443"),
        ] {
            let is_exempt = |entry| is_exempt(&server.parse().unwrap(), &format!(",<local>,::1, {entry} ,"));
            for entry in exempting.split(' ') {
                assert!(is_exempt(entry), "{server}: {entry}");
            }
            for entry in others.split(' ') {
                assert!(!is_exempt(entry), "{server}: {entry}");
            }
        }
    }
}
