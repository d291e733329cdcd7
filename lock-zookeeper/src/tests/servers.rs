//! Connect strings. Nothing here connects.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use super::{seeded, text};
use crate::servers::Servers;

const PIECES: &[&str] =
    &["tcp://", "tcp+tls://", "://", "a", "a", "[::1]", "[", "]", ":", ":1", ":0", ":65536", ",", "/", "é", "hunter2@"];

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn servers_are_named_by_host_and_port(
        given in vec((r"(tcp://|tcp\+tls://)?", r"zk[1-3]|10\.0\.0\.1|\[::[12]\]", option::of(1..=u16::MAX)), 1..4),
        chroot in "(/a|/a@b|/a:1/b)?",
    ) {
        let (mut written, mut named) = (Vec::new(), Vec::new());
        for (scheme, host, port) in &given {
            written.push(format!("{scheme}{host}{}", port.map_or_default(|port| format!(":{port}"))));
            named.push(format!("{host}:{}", port.unwrap_or(2181)));
        }
        let servers = Servers::parse(&(written.join(",") + &chroot)).unwrap();
        prop_assert_eq!(servers.to_string(), named.join(", "));
        let is_tls = given.iter().map(|(scheme, ..)| scheme.contains("tls"));
        prop_assert!(servers.all.iter().map(|server| server.is_tls).eq(is_tls));
    }

    #[test]
    fn any_text_is_refused_or_names_servers_and_no_password_is_shown(connect in text(PIECES, 0..6)) {
        let shown = match Servers::parse(&connect) {
            Ok(servers) => {
                prop_assert_eq!(servers.all.len(), connect.split(',').count());
                prop_assert!(servers.all.iter().all(|server| !server.host.is_empty() && server.port > 0));
                prop_assert_eq!(servers.connect_string(), connect);
                servers.to_string()
            }
            Err(fault) => fault,
        };
        prop_assert!(!shown.contains("hunter2"), "{shown}");
    }
}
