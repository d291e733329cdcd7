//! A process that acquires and releases locks on command, with our client or a foreign one.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Command;
use std::time::Duration;

use lock_core::Moment;
use lock_testkit::Process;

/// The timeout for an answer. It is long enough for a busy machine, and shorter than the long lease of the trials.
const ANSWER_LIMIT: Duration = Duration::from_secs(60);

/// A driver that has started and is connected.
#[derive(Debug)]
pub(crate) struct Driver {
    process: Process,
    lines: BufReader<UnixStream>,
    /// The beginning of a line that has not fully arrived.
    partial: Vec<u8>,
    errors: File,
    prefix: &'static str,
}

impl Driver {
    /// Starts `command`, which must come from [`Process::command`], and waits until the driver is ready. `prefix` is
    /// added to every lock's name.
    pub(crate) fn start(mut command: Command, prefix: &'static str) -> Self {
        let (here, there) = UnixStream::pair().unwrap();
        let errors = tempfile::tempfile().unwrap();
        command.stdin(OwnedFd::from(there.try_clone().unwrap())).stdout(OwnedFd::from(there));
        command.stderr(errors.try_clone().unwrap());
        let process = Process::spawn(command).unwrap();
        let mut driver = Self { process, lines: BufReader::new(here), partial: Vec::new(), errors, prefix };
        assert_eq!(driver.answer(), "ready");
        driver
    }

    /// Sends a command about a lock and waits for its answer.
    pub(crate) fn ask(&mut self, command: &str, name: &str) -> String {
        self.send(command, name);
        self.answer()
    }

    /// Sends a command without waiting for the answer.
    pub(crate) fn send(&mut self, command: &str, name: &str) {
        writeln!(self.lines.get_mut(), "{command} {}{name}", self.prefix).unwrap();
    }

    /// Waits for the answer to the last command.
    pub(crate) fn answer(&mut self) -> String {
        match self.line(ANSWER_LIMIT) {
            Some(line) => line,
            None => panic!("the driver did not answer within {ANSWER_LIMIT:?}; its standard error:\n{}", self.errors()),
        }
    }

    /// Checks that no answer arrives during `time`.
    pub(crate) fn stays_silent_for(&mut self, time: Duration) {
        if let Some(line) = self.line(time) {
            panic!("the driver should still wait, but answered `{line}`");
        }
    }

    pub(crate) fn process(&self) -> &Process {
        &self.process
    }

    /// The next line, or `None` if it does not arrive within `limit`.
    fn line(&mut self, limit: Duration) -> Option<String> {
        let until = Moment::now().saturating_add(limit);
        loop {
            // A timeout of zero would be an error.
            self.lines.get_ref().set_read_timeout(Some(until.remaining().max(Duration::from_millis(1)))).unwrap();
            match self.lines.read_until(b'\n', &mut self.partial) {
                Ok(_) if self.partial.ends_with(b"\n") => break,
                Ok(_) => panic!("the driver has ended; its standard error:\n{}", self.errors()),
                Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                    if until.remaining().is_zero() {
                        return None;
                    }
                }
                Err(error) => panic!("cannot read the driver's answer: {error}"),
            }
        }
        Some(String::from_utf8(std::mem::take(&mut self.partial)).unwrap().trim_end().to_owned())
    }

    fn errors(&mut self) -> String {
        let mut text = String::new();
        self.errors.rewind().unwrap();
        self.errors.read_to_string(&mut text).unwrap();
        text
    }
}
