//! Keeps passwords out of the arguments, because `ps` shows them to everybody.

use std::env;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::sources::{SOURCES, STORE, Sources};
use crate::failure::Failure;

/// Moves a URL with a password from the arguments to the environment. To do so, the process starts the same program
/// again, and keeps its id.
pub(crate) fn hide_password_in_arguments() -> Result<(), Failure> {
    let arguments: Vec<_> = env::args_os().collect();
    let Some((url, others)) = split_off_secret(&arguments) else { return Ok(()) };
    let refused = |error| {
        let message = format!("cannot hide the password in the arguments ({error}); set {STORE} instead of --store");
        Failure::usage(message)
    };
    let mut program = Command::new(env::current_exe().map_err(refused)?);
    program.arg0(&arguments[0]).args(others).env(STORE, url).env(SOURCES, Sources::both("--store").variable());
    // Returns only if it fails.
    Err(refused(program.exec()))
}

/// The URL in `--store` if it may contain a password, and the arguments after the program's name without it.
///
/// If there are several `--store`, the arguments stay as they are, and are refused.
fn split_off_secret(arguments: &[OsString]) -> Option<(&OsStr, Vec<&OsStr>)> {
    const OPTION: &[u8] = b"--store";

    let end_of_own = arguments.iter().take_while(|argument| *argument != "--").count();
    let at = arguments[..end_of_own].iter().position(|argument| argument.as_bytes().starts_with(OPTION))?;
    let (url, next) = match &arguments[at].as_bytes()[OPTION.len()..] {
        [] if at + 1 < end_of_own => (arguments[at + 1].as_os_str(), at + 2),
        [b'=', url @ ..] => (OsStr::from_bytes(url), at + 1),
        _ => return None,
    };
    let is_single = !arguments[next..end_of_own].iter().any(|argument| argument.as_bytes().starts_with(OPTION));
    let others = arguments[1..at].iter().chain(&arguments[next..]).map(OsString::as_os_str);
    (is_single && may_contain_password(&url.to_string_lossy())).then(|| (url, others.collect()))
}

/// Also true for some URLs without a password, because it must also cover URLs that cannot be parsed.
fn may_contain_password(url: &str) -> bool {
    let login =
        url.rsplit_once('@').map_or("", |(before, _)| before.split_once("//").map_or(before, |(_, login)| login));
    login.contains(':') || url.to_ascii_lowercase().contains("pass")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_with_a_password_before_the_command_is_moved() {
        let secret = "redis://:hunter2@localhost";
        let attached = format!("--store={secret}");
        for (arguments, others) in [
            (vec!["hasp", "run", "--store", secret, "k", "--", "a"], Some(vec!["run", "k", "--", "a"])),
            (vec!["hasp", &attached, "run", "k"], Some(vec!["run", "k"])),
            (vec!["hasp", "run", "--store", secret], Some(vec!["run"])),
            (
                vec!["hasp", "run", "--store", secret, "k", "--", "x", "--store", "y"],
                Some(vec!["run", "k", "--", "x", "--store", "y"]),
            ),
            (vec!["hasp", "run", "k", "--", "x", "--store", secret], None),
            (vec!["hasp", "run", "--store", "--", secret], None),
            (vec!["hasp", "run", "--store", secret, &attached], None),
            (vec!["hasp", "run", "--store", "redis://user@localhost:6379", "k"], None),
            (vec!["hasp", "run", "k"], None),
            (vec!["hasp"], None),
            (vec![], None),
        ] {
            let arguments: Vec<_> = arguments.into_iter().map(OsString::from).collect();
            let found = split_off_secret(&arguments);
            let others = others.map(|others| others.into_iter().map(OsStr::new).collect::<Vec<_>>());
            assert_eq!(found, others.map(|others| (OsStr::new(secret), others)), "{arguments:?}");
        }
    }

    #[test]
    fn every_place_of_a_password_is_found() {
        for url in [
            "redis://user:hunter2@localhost",
            "redis://:hunter2//@localhost",
            "redlock:redis://a,redis://:hunter2@b",
            "redis+unix:///run/redis.sock?pass=hunter2",
            "redis-sentinel://a/m?sentinel-password=hunter2",
            "etcds://user:hunter2@a,b",
            "host=a password=hunter2",
            "Host=a;Password=hunter2",
        ] {
            assert!(may_contain_password(url), "{url}");
        }
        for url in ["redis://localhost:6379/1", "zookeeper://user@a:2181,b:2181/x", "redlock:redis://a:1,redis://b:2"] {
            assert!(!may_contain_password(url), "{url}");
        }
    }
}
