//! A terminal for commands that behave differently on one.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use lock_testkit::support::block_until;
use nix::fcntl::OFlag;
use nix::pty::{posix_openpt, ptsname_r, unlockpt};

use super::{Outcome, program};

/// A command on a terminal of its own.
#[derive(Debug)]
pub(crate) struct Terminal {
    child: Child,
    keyboard: File,
    shown: Arc<Mutex<String>>,
    reader: JoinHandle<()>,
}

impl Terminal {
    pub(crate) fn start(command: &Command) -> Self {
        // With `openpty`, a server that another test starts could inherit the terminal, and its output would never end.
        let master = posix_openpt(OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC).unwrap();
        let name = unlockpt(&master).and_then(|()| ptsname_r(&master)).unwrap();
        let slave = File::options().read(true).write(true).custom_flags(OFlag::O_NOCTTY.bits()).open(&name).unwrap();
        assert!(Command::new("stty").args(["-F", &name, "rows", "24", "cols", "200"]).status().unwrap().success());
        let end = || Stdio::from(slave.try_clone().expect("a descriptor can be copied"));
        // Without `setsid`, Ctrl-C would not reach the command.
        let mut session = program("setsid");
        session.args(["--ctty", "--wait"]).arg(command.get_program()).args(command.get_args());
        session.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        if let Some(directory) = command.get_current_dir() {
            session.current_dir(directory);
        }
        let child = session.stdin(end()).stdout(end()).stderr(end()).spawn().expect("util-linux is installed");
        drop((session, slave));

        let keyboard = File::from(OwnedFd::from(master));
        let mut screen = keyboard.try_clone().expect("a descriptor can be copied");
        let shown = Arc::new(Mutex::new(String::new()));
        let reader = thread::spawn({
            let shown = Arc::clone(&shown);
            move || {
                let mut part = [0; 1024];
                // A terminal without processes answers with an error.
                while let Ok(length @ 1..) = screen.read(&mut part) {
                    shown.lock().expect("no thread panics with it").push_str(&String::from_utf8_lossy(&part[..length]));
                }
            }
        });
        Self { child, keyboard, shown, reader }
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn wait_for(&self, text: &str) {
        block_until(text, || self.shown.lock().expect("no thread panics with it").contains(text));
    }

    pub(crate) fn write(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).expect("the terminal is open");
    }

    pub(crate) fn end(mut self) -> Outcome {
        let status = self.child.wait().expect("it is our child");
        self.reader.join().expect("the reader does not panic");
        let output = self.shown.lock().expect("no thread panics with it").clone();
        let code = status.code().unwrap_or_else(|| 128 + status.signal().expect("a signal has ended it"));
        Outcome { code, output, messages: String::new() }
    }
}
