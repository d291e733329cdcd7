use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;

use lock_testkit::support::{TEST_LIMIT, block_until};

/// A program with an open standard input. It is killed when this value is dropped.
#[derive(Debug)]
pub(crate) struct Running {
    command: String,
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || output.lines().try_for_each(|line| sender.send(line.unwrap())));
        Self { command: format!("{:?}", command.get_args().collect::<Vec<_>>()), child, lines }
    }

    /// The next line of the output.
    pub(crate) fn line(&mut self) -> String {
        self.lines.recv_timeout(TEST_LIMIT).unwrap_or_else(|_| self.fail("has printed no line"))
    }

    /// Whether it has printed no further line so far.
    pub(crate) fn is_silent(&self) -> bool {
        self.lines.try_recv().is_err()
    }

    /// Sends an empty line, and returns the answer.
    pub(crate) fn ask(&mut self) -> String {
        writeln!(self.child.stdin.as_ref().unwrap()).unwrap();
        self.line()
    }

    /// Closes the input, and waits for the end.
    pub(crate) fn end(&mut self) -> ExitStatus {
        drop(self.child.stdin.take());
        block_until(&self.command, || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap()
    }

    /// As [`end`](Self::end), and checks the exit code.
    pub(crate) fn exits_with(mut self, code: i32) {
        let status = self.end();
        if status.code() != Some(code) {
            self.fail(&format!("has ended with {status} instead of {code}"));
        }
    }

    fn fail(&mut self, message: &str) -> ! {
        self.child.kill().unwrap();
        panic!("{} {message}: {}", self.command, io::read_to_string(self.child.stderr.take().unwrap()).unwrap());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("it is our child");
    }
}
