//! Properties of the parsers: they read back what we or a server write, and no other input makes them panic.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use lock_core::backend::Claim;
use lock_core::{Effect, ErrorKind, FencingToken, Lease, LockKey, Owner};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use redis::Value;

use super::error::reply;
use super::{made_of, seeded};
use crate::connection::hand_overs::HandOvers;
use crate::error::{Failure, explain, server_code};
use crate::strategy::entry::Found;
use crate::strategy::keys;
use crate::strategy::queue::input;
use crate::strategy::queue::tickets::Tickets;
use crate::wire::address::{self, Address};
use crate::wire::{info, role, url};
use crate::{Call, Script, Token, Ttl};

const SEPARATORS: &[&str] = &[":", "@", "/", "?", "#", "%", "&", "=", "[", "]", " ", "\"", ".", "-", "0", "a", "ü"];

/// A valid text, in which up to three places are replaced by separators or removed.
fn damaged(valid: impl Strategy<Value = String>) -> impl Strategy<Value = String> {
    (valid, vec((any::<Index>(), 0..4_usize, made_of(SEPARATORS, 2)), 1..=3)).prop_map(|(valid, changes)| {
        let mut chars: Vec<_> = valid.chars().collect();
        for (at, removed, inserted) in changes {
            let at = at.index(chars.len() + 1);
            chars.splice(at..chars.len().min(at + removed), inserted.chars());
        }
        chars.into_iter().collect()
    })
}

fn one_of(texts: &'static [&'static str]) -> impl Strategy<Value = String> {
    select(texts).prop_map(String::from)
}

fn addresses() -> impl Strategy<Value = Address> {
    let hosts = one_of(&["localhost", "127.0.0.1", "my_master", "redis-1.example", "::1", "2001:db8::7"]);
    (hosts, 1..=u16::MAX).prop_map(|(host, port)| Address { host, port })
}

fn claims() -> impl Strategy<Value = Claim> {
    proptest::option::of(made_of(SEPARATORS, 4)).prop_map(|label| {
        let claim = Claim::new(LockKey::new("a").unwrap(), Owner::random(), Lease::default());
        if let Some(label) = label { claim.with_label(&*label) } else { claim }
    })
}

const URLS: &[&str] = &[
    "redis://user:p%23@[::1]:6379/3?protocol=resp3",
    "rediss://:p@localhost:1#insecure",
    "valkey://localhost",
    "redis+unix:///tmp/redis.sock?db=1&pass=b",
];

const SHOWN: &[&str] = &[r#"addr: Tcp("a", 1)"#, r#"addr: TcpTls { host: "a", port: 1 }"#, r#"addr: Unix("/a")"#];

const REFUSALS: &[&str] = &[
    "upstream failure",
    "MOVED 3999 127.0.0.1:6381",
    "ASK 1 :7000",
    "ERR Error running script (call to f_ab12): @user_script:5: -OOM command not allowed",
    "@user_script: 12: NOPERM no permissions to access a key",
    "ERR unknown command 'HELLO', with args beginning with: '3'",
    "EXECABORT Transaction discarded because of: OOM full",
    "DENIED Redis is running in protected mode because it is",
];

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_url_is_read_back(address in addresses(), secret in made_of(SEPARATORS, 6), db in 0..16_i64) {
        let password = format!("p{secret}");
        let encoded: String = password.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let client = url::client(&format!("redis://user:{encoded}@{address}/{db}")).unwrap();
        let (info, name) = (client.get_connection_info(), address.to_string());
        prop_assert_eq!(Address::of(info.addr()), Some(address));
        prop_assert_eq!((info.redis_settings().password(), info.redis_settings().db()), (Some(&*password), db));
        prop_assert_eq!(&*address::name_shown_by(&client, "unknown"), name);
    }

    #[test]
    fn a_password_that_is_not_encoded_is_never_shown_or_taken_for_the_server(
        address in addresses(),
        password in made_of(&["hunter2", "hunter2=", "1", ":", "@", "/", "?", "#", "&", "%"], 5),
    ) {
        match url::client(&format!("redis://user:{password}@{address}")) {
            Ok(client) => prop_assert_eq!(Address::of(client.get_connection_info().addr()), Some(address)),
            Err(failure) => prop_assert!(!format!("{failure:?}").contains("hunter2"), "{:?}", failure),
        }
    }

    #[test]
    fn a_damaged_url_is_read_or_refused_as_invalid(url in damaged(one_of(URLS))) {
        if let Err(failure) = url::client(&url) {
            prop_assert_eq!(explain(&failure, "redis", "connect").kind(), ErrorKind::InvalidInput);
        }
    }

    #[test]
    fn a_damaged_address_in_debug_output_does_not_panic(shown in damaged(one_of(SHOWN))) {
        address::name_shown_by(&format_args!("{shown}"), "unknown");
    }

    #[test]
    fn a_redirection_is_read_back(
        code in one_of(&["MOVED", "ASK"]),
        slot in 0..16_384,
        (from, to, has_host) in (addresses(), addresses(), any::<bool>()),
    ) {
        let error = reply(&format!("{code} {slot} {}:{}", if has_host { &to.host } else { "" }, to.port));
        let host = if has_host { to.host } else { from.host.clone() };
        prop_assert_eq!(from.redirected(&error), Some(Address { host, port: to.port }));
        prop_assert_eq!(server_code(&error), Some(&*code));
    }

    #[test]
    fn the_code_of_a_refusal_is_found_in_each_wrapping(
        code in one_of(&["OOM", "READONLY", "WRONGTYPE", "MISCONF", "NOREPLICAS"]),
        wrapping in one_of(&[
            "",
            "ERR Error running script (call to f_ab12): @user_script:7: ",
            "ERR Error running script (call to f_ab12): @user_script:7: @user_script: 7: -",
            "@user_script: 7: -",
            "EXECABORT Transaction discarded because of: ",
        ]),
        detail in made_of(&["a ", "KEY ", "ERR ", "ü", ": "], 4),
    ) {
        let error = reply(&format!("{wrapping}{code} because {detail}"));
        prop_assert_eq!(server_code(&error), Some(&*code));
    }

    #[test]
    fn a_damaged_refusal_is_explained(line in damaged(one_of(REFUSALS)), from in addresses()) {
        let error = reply(&line);
        from.redirected(&error);
        Script::new(Token::SCRIPTS.acquire).refused_command(&Call { keys: &["a"], args: &[] }, &line);
        let failure = Failure::from(error);
        let error = explain(&failure, "redis", "acquire");
        prop_assert!(!failure.is_refusal() || error.effect() == Effect::None, "{}", error);
    }

    #[test]
    fn versions_from_6_2_on_pass(major in 0..12_u32, minor in 0..12_u32, rest in one_of(&["", ".0", ".14-rc1"])) {
        let version = format!("{major}.{minor}{rest}");
        let info = format!("redis_version_x:1\r\nx_redis_version:1\r\nredis_version:{version}\r\nos:a:b\r\n");
        prop_assert_eq!((info::field(&info, "os"), info::field(&info, "redis")), (Some("a:b"), None));
        match info::check_version(&info, "host:1") {
            Ok(read) => prop_assert!(read == (major, minor) && read >= (6, 0)),
            Err(error) => {
                prop_assert!((major, minor) < (6, 0) && error.kind() == ErrorKind::Unsupported);
                let message = format!("host:1 is Redis {version}, and 6.0 or newer");
                prop_assert!(error.to_string().contains(&message), "{}", error);
            }
        }
    }

    #[test]
    fn a_damaged_version_is_supported_or_refused(version in damaged(one_of(&["8.0-rc1", "6.2.1"]))) {
        let info = format!("redis_version:{version}");
        prop_assert!(info::check_version(&info, "host:1").ok().is_none_or(|version| version >= (6, 0)));
    }

    #[test]
    fn only_the_role_of_a_replica_makes_a_server_one(
        words in vec(select(&["role", "replica", "master", "mode"][..]), 0..8),
        is_resp3 in any::<bool>(),
    ) {
        let text = |word: &str| Value::BulkString(word.into());
        let answer = if is_resp3 {
            Value::Map(words.as_chunks::<2>().0.iter().map(|&[key, value]| (text(key), text(value))).collect())
        } else {
            Value::Array(words.iter().copied().map(text).collect())
        };
        // An array that is no list of pairs belongs to another request.
        let has_other_role = words.chunks(2).any(|pair| matches!(pair, ["role", role] if *role != "master"));
        let is_master = (is_resp3 || words.len() % 2 == 0) && !has_other_role;
        prop_assert_eq!(role::expect_master(Ok(answer)).is_ok(), is_master);
    }

    #[test]
    fn a_stored_claim_is_read_back(claim in claims(), token in 1..1_u64 << 53) {
        let value = Some(keys::of_claim(&claim).into_bytes());
        let inspection = Found { value, pttl: None, token: Some(token) }.inspection(None);
        prop_assert_eq!(inspection.holder, Some(format!("{:032x}", claim.id.bits())));
        prop_assert_eq!(inspection.label.as_deref(), claim.label.as_deref());
        prop_assert_eq!(inspection.fencing_token, Some(FencingToken::new(token)));
    }

    #[test]
    fn any_value_holds_the_lock_but_only_a_claim_has_the_token(
        value in prop_oneof![
            damaged(one_of(&["0123456789abcdef0123456789abcdef:host:7"])).prop_map(String::into_bytes),
            vec(any::<u8>(), 0..40),
        ],
        pttl in any::<i64>(),
    ) {
        let digits = value.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
        // A size may follow the claim of a reader or a permit.
        prop_assume!(value.get(32) != Some(&b'~'));
        let is_claim = digits == 32 && matches!(value.get(32), None | Some(b':'));
        let inspection = Found { value: Some(value), pttl: Some(pttl), token: Some(7) }.inspection(None);
        prop_assert_eq!((inspection.held, inspection.fencing_token.is_some()), (true, is_claim));
    }

    /// The entry is read as `hand_over` in `queue.lua` reads it.
    #[test]
    fn the_entry_of_a_waiter_gives_back_its_value_and_its_ttl(
        (claim, pushes, millis) in (claims(), any::<bool>(), 100..1_u64 << 34),
    ) {
        let value = keys::of_claim(&claim);
        let ttl = Ttl::new(Duration::from_millis(millis), "test", "acquire").unwrap();
        let entry = input::entry(pushes, &value, "00ff", &ttl);
        let parts: Vec<_> = entry.splitn(5, ':').collect();
        let (ttl, label) = parts[4].split_at(parts[4].bytes().take_while(u8::is_ascii_digit).count());
        prop_assert_eq!([parts[0], parts[1], parts[3]], ["1", if pushes { "push" } else { "poll" }, "00ff"]);
        prop_assert_eq!((format!("{}{label}", parts[2]), ttl.parse()), (value, Ok(millis)));
    }

    #[test]
    fn a_message_wakes_only_the_claim_that_it_names(
        (claim, bit) in (any::<u128>(), 0..128),
        other in damaged(one_of(&["0", "0 0 0", "0123456789abcdef0123456789abcdef 0 0"])),
    ) {
        let hand_overs = Arc::new(HandOvers::default());
        let waiters = [claim, claim ^ (1_u128 << bit)].map(|claim| hand_overs.expect(claim));
        let woken = [waiters[0].next(), waiters[1].next()];
        hand_overs.deliver(&other);
        let message = format!("{claim:032x} 0 0");
        prop_assert!(hand_overs.deliver(&message));
        prop_assert_eq!(woken.map(FutureExt::now_or_never), [Some(()), None]);
    }

    #[test]
    fn a_live_ticket_is_taken_once(steps in vec((0..60_u128, proptest::option::weighted(0.7, 1..u64::MAX)), 0..100)) {
        let (tickets, mut model) = (Tickets::default(), HashMap::new());
        for (claim, ticket) in steps {
            if let Some(ticket) = ticket {
                tickets.keep(claim, ticket, Duration::from_secs(3_600));
                model.insert(claim, ticket);
            } else {
                prop_assert_eq!(tickets.take(claim), model.remove(&claim).unwrap_or(0));
            }
        }
    }
}
