//! `hasp unlock`, with real processes and a real Redis.

use std::process::{Command, Stdio};
use std::time::Duration;

use crate::program::terminal::Terminal;
use crate::program::{Outcome, Running, hasp, run, status};
use lock_testkit::RedisServer;

#[test]
fn a_script_needs_force_and_yes() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k --ttl 9s");
    for (options, message) in [
        ("", "the holder may still work"),
        ("--yes", "the holder may still work"),
        ("--force", "there is no terminal to ask on; add --yes"),
    ] {
        let refused = run(&server.url(), &format!("unlock k {options}"));
        assert_eq!(refused.code, 64, "{options}");
        assert!(refused.messages.contains(message), "{options}: {}", refused.messages);
        assert_eq!(status(&server.url(), "k")["held"], true, "{options}");
    }
    let unlocked = run(&server.url(), "unlock k --force --yes");
    assert_eq!(unlocked.code, 0);
    let message = format!("`k` is free; hasp hold (pid {}", holder.pid());
    assert!(unlocked.messages.contains(&message), "{}", unlocked.messages);
    let most = unlocked.duration_after("may keep working until its next renewal, for at most ");
    assert!(!most.is_zero() && most <= Duration::from_secs(9), "{most:?}");
    assert_eq!(holder.end().code, 76);

    let again = run(&server.url(), "unlock k --force --yes");
    assert_eq!((again.code, again.messages.trim()), (0, "hasp: `k` was free already"));
}

#[test]
fn on_a_terminal_it_says_who_holds_the_lock_and_asks() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "k");
    let question = format!("`k` is held by hasp hold (pid {}", holder.pid());
    for (answer, code) in [("n\n", 1), ("\n", 1), ("\x04", 1), ("yes\n", 0)] {
        let ended = on_terminal(&hasp(&server.url(), "unlock k --force"), || answer.to_owned());
        assert_eq!(ended.code, code, "{answer:?}: {}", ended.output);
        assert!(ended.output.contains(&question), "{}", ended.output);
        assert_eq!(status(&server.url(), "k")["held"], code == 1, "{answer:?}");
    }
}

#[test]
fn a_lock_that_has_passed_on_during_the_question_is_kept() {
    let server = RedisServer::start().unwrap();
    let (first, input) = Running::hold(&server.url(), "k");
    let mut second = Running::start(hasp(&server.url(), "hold k").stdin(Stdio::piped()));
    let ended = on_terminal(&hasp(&server.url(), "unlock k --force"), || {
        drop(input);
        assert_ne!(second.line(), "");
        "y\n".to_owned()
    });
    assert_eq!(ended.code, 1);
    assert!(ended.output.contains(&format!("has passed on to hasp hold (pid {}", second.pid())), "{}", ended.output);
    assert!(second.is_running());
    assert_eq!(status(&server.url(), "k")["held"], true);
    assert_eq!(first.end().code, 0);
}

/// Runs a command on a terminal, and types the answer when it asks.
fn on_terminal(command: &Command, answer: impl FnOnce() -> String) -> Outcome {
    let mut terminal = Terminal::start(command);
    terminal.wait_for("[y/N]");
    terminal.write(&answer());
    terminal.end()
}
