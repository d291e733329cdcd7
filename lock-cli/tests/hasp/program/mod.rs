//! Runs `hasp`, and reads what it prints.

pub(crate) mod terminal;

use std::env;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use lock_testkit::support::block_until;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;

pub(crate) const HASP: &str = env!("CARGO_BIN_EXE_hasp");

/// What a command has printed, and its exit code.
#[derive(Debug)]
pub(crate) struct Outcome {
    pub(crate) code: i32,
    pub(crate) output: String,
    pub(crate) messages: String,
}

impl Outcome {
    /// The duration that follows `text` in the messages.
    pub(crate) fn duration_after(&self, text: &str) -> Duration {
        let (_, rest) = self.messages.split_once(text).expect(&self.messages);
        humantime::parse_duration(rest.split([';', '\n']).next().unwrap()).expect(&self.messages)
    }
}

/// A program that gets every signal. The tests may run in the background or under `nohup`, where some are ignored, and
/// children inherit that.
///
/// Each `hasp` among its processes has timeouts that outlast a stall of a busy machine. A test that waits for the end
/// of one sets it shorter. The name `hasp` finds the program under test.
pub(crate) fn program(name: &str) -> Command {
    let mut command = Command::new("env");
    command.args(["--default-signal", name]).env("HASP_CONNECT_LIMIT", "45s").env("HASP_REQUEST_LIMIT", "10s");
    command.env("PATH", format!("{}:{}", Path::new(HASP).parent().unwrap().display(), env::var("PATH").unwrap()));
    command
}

/// `hasp` with these arguments, separated by spaces, and without standard input. A private Redis has just started, so
/// its URL skips the lock delay.
pub(crate) fn hasp(store: &str, arguments: &str) -> Command {
    with_exact_url(&without_lock_delay(store), arguments)
}

pub(crate) fn without_lock_delay(store: &str) -> String {
    let is_private = ["127.0.0.1:", "localhost:", "redis.sock"].iter().any(|address| store.contains(address));
    let is_clean = store.bytes().all(|byte| byte.is_ascii_graphic());
    if store.starts_with("red") && is_private && is_clean && !store.contains("accept=") {
        format!("{store}{}accept=data-loss", if store.rsplit(',').next().unwrap().contains('?') { '&' } else { '?' })
    } else {
        store.to_owned()
    }
}

pub(crate) fn with_exact_url(store: &str, arguments: &str) -> Command {
    for path in [HASP, env::temp_dir().to_str().unwrap()] {
        assert!(!arguments.contains(path), "a path may contain spaces, so pass it with `arg`: {arguments}");
    }
    let mut command = program(HASP);
    command.args(arguments.split_whitespace()).env("HASP_STORE", store).stdin(Stdio::null());
    command
}

/// Runs `hasp` to its end.
pub(crate) fn run(store: &str, arguments: &str) -> Outcome {
    outcome(&mut hasp(store, arguments))
}

pub(crate) fn outcome(command: &mut Command) -> Outcome {
    let ended = command.output().expect("the program can be started");
    let text = |bytes| String::from_utf8(bytes).expect("the program writes UTF-8");
    Outcome {
        code: ended.status.code().expect("the program ends by itself"),
        output: text(ended.stdout),
        messages: text(ended.stderr),
    }
}

/// The only lock that `hasp status` shows.
pub(crate) fn status(store: &str, key: &str) -> Value {
    let Outcome { code, output, messages } = run(store, &format!("status --json {key}"));
    assert_eq!(code, 0, "{messages}");
    serde_json::from_str(&output).expect("one object")
}

/// A `hasp` that runs in the background. It is killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Running {
    child: Child,
    output: BufReader<std::process::ChildStdout>,
    messages: Arc<Mutex<String>>,
    reader: Option<JoinHandle<()>>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child =
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the program can be started");
        let output = BufReader::new(child.stdout.take().expect("it is piped"));
        let mut errors = BufReader::new(child.stderr.take().expect("it is piped"));
        let messages = Arc::new(Mutex::new(String::new()));
        let reader = thread::spawn({
            let messages = Arc::clone(&messages);
            move || {
                let mut line = String::new();
                while errors.read_line(&mut line).expect("the program writes UTF-8") > 0 {
                    messages.lock().expect("no thread panics with it").push_str(&std::mem::take(&mut line));
                }
            }
        });
        Self { child, output, messages, reader: Some(reader) }
    }

    /// Starts `hasp hold` with an open standard input, and waits until it has the lock.
    pub(crate) fn hold(store: &str, arguments: &str) -> (Self, ChildStdin) {
        Self::hold_with(&mut hasp(store, &format!("hold {arguments}")))
    }

    /// As [`hold`](Self::hold), for a whole command.
    pub(crate) fn hold_with(command: &mut Command) -> (Self, ChildStdin) {
        let mut holder = Self::start(command.stdin(Stdio::piped()));
        let input = holder.child.stdin.take().expect("it is piped");
        let line = holder.line();
        assert!(line.ends_with(&format!(" {}", holder.pid())), "{line:?}: {}", holder.messages());
        (holder, input)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn take_input(&mut self) -> ChildStdin {
        self.child.stdin.take().expect("it is piped")
    }

    /// The next line of the output; empty at its end.
    pub(crate) fn line(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).expect("the program writes UTF-8");
        line.trim_end().to_owned()
    }

    pub(crate) fn messages(&self) -> String {
        self.messages.lock().expect("no thread panics with it").clone()
    }

    pub(crate) fn wait_for_message(&self, text: &str) {
        block_until(text, || self.messages().contains(text));
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(self.pid().cast_signed()), signal).expect("the process exists until it is waited for");
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("it is our child").is_none()
    }

    pub(crate) fn end(mut self) -> Outcome {
        block_until("the program ends", || !self.is_running());
        let status: ExitStatus = self.child.wait().expect("it is our child");
        let mut output = String::new();
        self.output.read_to_string(&mut output).expect("the program writes UTF-8");
        self.reader.take().expect("only this function takes it").join().expect("the reader does not panic");
        Outcome { code: status.code().expect("the program ends by itself"), output, messages: self.messages() }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}
