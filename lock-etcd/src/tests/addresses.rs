//! The addresses of endpoints. Nothing here connects.

use lock_core::ErrorKind;
use proptest::prelude::*;
use proptest::sample::select;

use super::{seeded, text};
use crate::endpoints::parse_all;

const PIECES: &[&str] =
    &["http://", "://", "a", "[::1]", "[", "]", ":", ":2379", ":65536", "/", "?", "#", "@", " ", "ü", "hunter2@"];

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn an_endpoint_is_named_by_host_and_port(
        (scheme, default) in select(&[("", 80), ("http://", 80), ("https://", 443)][..]),
        host in r"[a-z][a-z0-9.-]{0,8}|127\.0\.0\.1|\[::[1-9]\]",
        port: Option<u16>,
        end in "/? ?",
    ) {
        let url = format!("{scheme}{host}{}{end}", port.map_or_default(|port| format!(":{port}")));
        let endpoint = parse_all(vec![url.clone()]).unwrap().remove(0);
        prop_assert_eq!(&*endpoint.name, format!("{host}:{}", port.unwrap_or(default)));
        prop_assert_eq!(endpoint.url, url.trim());
    }

    #[test]
    fn any_text_is_refused_or_has_a_readable_name_and_no_password_is_shown(url in text(PIECES, 0..6)) {
        let shown = match parse_all(vec![url]) {
            Ok(endpoints) => {
                let name = endpoints[0].name.to_string();
                prop_assert_eq!(&*parse_all(vec![name.clone()]).unwrap()[0].name, &name);
                name
            }
            Err(error) => {
                prop_assert_eq!(error.kind(), ErrorKind::InvalidInput);
                error.to_string()
            }
        };
        prop_assert!(!shown.contains("hunter2"), "{shown}");
    }
}

#[test]
fn the_addresses_of_a_name_share_the_connect_timeout_or_the_programs_own_timeout() {
    let mut options = crate::EtcdOptions::new();
    assert!(format!("{:?}", options.client_with_connect_timeout()).contains("connect_timeout: Some(10s)"));
    options.client = options.client.with_connect_timeout(std::time::Duration::from_secs(3));
    assert!(format!("{:?}", options.client_with_connect_timeout()).contains("connect_timeout: Some(3s)"));
}
