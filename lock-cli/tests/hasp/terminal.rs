//! `hasp run` in an interactive shell, at a real terminal: typing, job control, Ctrl-C, and the size of the window.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use lock_testkit::RedisServer;
use nix::pty::openpty;

use crate::program::program;

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";

/// Long enough for a busy machine. A test that succeeds does not wait.
const LIMIT: Duration = Duration::from_secs(60);

/// An interactive bash that a person sits at.
struct Shell {
    process: Child,
    terminal: File,
    screen: Arc<(Mutex<String>, Condvar)>,
    _server: RedisServer,
}

impl Shell {
    fn start() -> Self {
        let server = RedisServer::start().unwrap();
        let pty = openpty(None, None).unwrap();
        let side = || Stdio::from(pty.slave.try_clone().unwrap());
        let process = program("setsid")
            .args(["--ctty", "--wait", "bash", "--norc", "--noprofile", "-i"])
            .env("HASP_STORE", server.url())
            .env("PS1", "$ ")
            .env("TERM", "dumb")
            .stdin(side())
            .stdout(side())
            .stderr(side())
            .spawn()
            .unwrap();
        drop(pty.slave);
        let screen = Arc::new((Mutex::new(String::new()), Condvar::new()));
        thread::spawn({
            let (screen, output) = (Arc::clone(&screen), pty.master.try_clone().unwrap());
            move || copy(output, &screen)
        });
        let mut shell = Self { process, terminal: File::from(pty.master), screen, _server: server };
        // Without an echo of what is typed, the tests wait only for output.
        shell.enter("stty -echo; echo shell-$((1 + 1))");
        shell.await_text("shell-2");
        shell
    }

    fn press(&mut self, keys: &str) {
        self.terminal.write_all(keys.as_bytes()).unwrap();
    }

    fn enter(&mut self, line: &str) {
        self.press(&format!("{line}\n"));
    }

    /// Waits for this text, and returns everything before it. Text that was waited for is gone from the screen.
    fn await_text(&self, text: &str) -> String {
        let (screen, changed) = &*self.screen;
        let screen = screen.lock().unwrap();
        let (mut screen, waited) = changed.wait_timeout_while(screen, LIMIT, |screen| !screen.contains(text)).unwrap();
        assert!(!waited.timed_out(), "`{text}` does not appear: {screen:?}");
        let end = screen.find(text).unwrap();
        let rest = screen.split_off(end + text.len());
        let mut before = std::mem::replace(&mut *screen, rest);
        before.truncate(end);
        before
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

fn copy(output: OwnedFd, (screen, changed): &(Mutex<String>, Condvar)) {
    let mut output = File::from(output);
    let mut buffer = [0; 4_096];
    while let Ok(length @ 1..) = output.read(&mut buffer) {
        screen.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..length]));
        changed.notify_all();
    }
}

#[test]
fn a_suspended_command_keeps_its_lock_and_continues() {
    let mut shell = Shell::start();
    let script = "echo asks; read word; echo got-$word; read word; echo then-$word";
    shell.enter(&format!("hasp run --ttl 5s --grace 500ms k -- bash -c '{script}'"));
    shell.await_text("asks");
    shell.enter("one");
    shell.await_text("got-one");
    shell.press(CTRL_Z);
    shell.await_text("Stopped");
    // Longer than the ttl.
    shell.enter("sleep 5.5; hasp run --no-wait k -- echo wrong; echo code-$?");
    assert!(!shell.await_text("code-75").contains("wrong"));
    shell.enter("fg");
    shell.enter("two");
    shell.await_text("then-two");
    shell.enter("echo code-$?");
    shell.await_text("code-0");
}

#[test]
fn a_command_in_the_background_gets_the_terminal_with_fg() {
    let mut shell = Shell::start();
    shell.enter("hasp run k -- bash -c 'read word; echo got-$word' &");
    shell.enter("until jobs | grep Stopped; do sleep 0.1; done");
    shell.await_text("Stopped");
    shell.enter("fg");
    shell.enter("one");
    shell.await_text("got-one");
    shell.enter("echo code-$?");
    shell.await_text("code-0");
}

#[test]
fn a_command_that_no_shell_can_continue_ignores_ctrl_z() {
    let mut shell = Shell::start();
    // As after `ssh -t` or in a container.
    shell.enter("exec hasp run k -- bash -c 'echo asks; read word; echo got-$word'");
    shell.await_text("asks");
    shell.press(CTRL_Z);
    shell.enter("one");
    shell.await_text("got-one");
}

#[test]
fn ctrl_c_ends_the_command_and_the_script_around_it() {
    let mut shell = Shell::start();
    shell.enter("hasp run k -- bash -c 'echo runs; sleep 1000'");
    shell.await_text("runs");
    shell.press(CTRL_C);
    shell.enter("echo code-$?");
    shell.await_text("code-130");

    shell.enter("bash -c 'hasp run k -- bash -c \"echo runs; exec sleep 1000\"; echo script-goes-on'");
    shell.await_text("runs");
    shell.press(CTRL_C);
    shell.enter("echo code-$?");
    assert!(!shell.await_text("code-130").contains("script-goes-on"));

    // While it waits for the lock.
    shell.enter("hasp run k -- sleep 1000 & until hasp status --exit-code k; do sleep 0.1; done");
    shell.enter("bash -c 'hasp run k -- echo wrong; echo script-goes-on'");
    shell.await_text("waiting for");
    shell.press(CTRL_C);
    shell.enter("echo code-$?");
    assert!(!shell.await_text("code-130").contains("script-goes-on"));
    // A job in the background outlives a shell that is killed.
    shell.enter("kill %1; wait %1; echo code-$?");
    shell.await_text("code-143");
}

#[test]
fn a_command_that_handles_ctrl_c_decides_how_it_ends() {
    let mut shell = Shell::start();
    shell.enter("hasp run k -- bash -c 'trap \"echo caught; exit 4\" INT; echo runs; while :; do sleep 0.1; done'");
    shell.await_text("runs");
    shell.press(CTRL_C);
    // Once, not once for each process that passes it on.
    shell.enter("echo code-$?");
    assert_eq!(shell.await_text("code-4").matches("caught").count(), 1);
}

#[test]
fn a_command_learns_of_a_new_window_size() {
    let mut shell = Shell::start();
    shell.enter("hasp run k -- bash -c 'trap \"stty size\" WINCH; tty; echo runs; while :; do sleep 0.1; done'");
    let printed = shell.await_text("runs");
    let device = printed.split_whitespace().find(|word| word.starts_with("/dev/pts/")).unwrap();
    // Only one change: `stty` would signal each, and bash can miss a signal that arrives during its trap.
    assert!(Command::new("stty").args(["-F", device, "rows", "17"]).status().unwrap().success());
    shell.await_text("17 0");
}

#[test]
fn another_program_of_a_pipeline_can_use_the_terminal() {
    let mut shell = Shell::start();
    shell.enter("hasp run k -- echo text | bash -c 'read text; echo asks; read word < /dev/tty; echo got-$text-$word'");
    shell.await_text("asks");
    shell.enter("one");
    shell.await_text("got-text-one");
    // The command asks as well, and gets the terminal when it does.
    shell.enter("hasp run k -- bash -c 'read word < /dev/tty; echo got-$word' | cat");
    shell.enter("two");
    shell.await_text("got-two");
}

#[test]
fn ctrl_z_and_ctrl_c_reach_the_background_work_of_a_command_that_has_ended() {
    let mut shell = Shell::start();
    shell.enter("hasp run k -c 'sleep 1000 &'");
    shell.await_text("keeping the lock");
    shell.press(CTRL_Z);
    shell.await_text("Stopped");
    shell.enter("bg; hasp run -n k -- true; echo busy-$?; kill %1; wait %1; echo ended-$?");
    shell.await_text("busy-75");
    shell.await_text("ended-143");

    shell.enter("hasp run k -c 'sleep 1000 &'");
    shell.await_text("keeping the lock");
    shell.press(CTRL_C);
    shell.enter("echo code-$?");
    shell.await_text("code-130");
}
