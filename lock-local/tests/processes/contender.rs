//! A process that acquires and releases a few locks without a pause, and reports each lease.

use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use lock_core::ErrorKind;
use lock_core::backend::{Backend, Renew};
use lock_testkit::support::fixed_claim;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;

use crate::history::{History, Lease, uptime};

pub(crate) const KEYS: u64 = 4;

const TTL: Duration = Duration::from_millis(20);

pub(crate) struct Contender {
    process: Child,
    reader: Option<JoinHandle<()>>,
}

impl Contender {
    pub(crate) fn start(folder: &Path, history: &Arc<Mutex<History>>) -> Self {
        let process = crate::this_program().arg("--contend").arg(folder).stdout(Stdio::piped()).spawn();
        let mut process = process.expect("the process starts");
        let (output, history) = (process.stdout.take().expect("its output is a pipe"), Arc::clone(history));
        let reader = thread::spawn(move || {
            for line in BufReader::new(output).lines() {
                let lease = Lease::parse(&line.expect("the pipe can be read"));
                history.lock().expect("no thread panics with the history").add(lease);
            }
        });
        Self { process, reader: Some(reader) }
    }

    /// Returns when all its threads are stopped.
    pub(crate) fn stop(&self) {
        kill(self.pid(), Signal::SIGSTOP).expect("the process exists");
        let status = waitpid(self.pid(), Some(WaitPidFlag::WUNTRACED));
        assert_eq!(status, Ok(WaitStatus::Stopped(self.pid(), Signal::SIGSTOP)));
    }

    pub(crate) fn resume(&self) {
        kill(self.pid(), Signal::SIGCONT).expect("the process exists");
    }

    /// Returns when the history has all its reports.
    pub(crate) fn kill(&mut self) {
        self.process.kill().expect("the process exists");
        let status = self.process.wait().expect("the process is a child");
        assert_eq!(status.signal(), Some(Signal::SIGKILL as i32), "the process had failed before: {status}");
        self.reader.take().expect("it is killed once").join().expect("its reports can be read");
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.process.id().cast_signed())
    }
}

/// The program of the process. It ends with the thread of the test, even if it is stopped then.
pub(crate) async fn contend(folder: &Path) {
    set_pdeathsig(Signal::SIGKILL).expect("Linux has this call");
    let local = crate::open(folder).await.expect("the folder can keep locks");
    let ttl = u64::try_from(TTL.as_nanos()).expect("the ttl is short");
    loop {
        let key = fastrand::u64(..KEYS);
        let (claim, asked) = (fixed_claim(&format!("contended/{key}"), TTL), uptime());
        let Some(grant) = local.try_acquire(&claim).await.expect("an attempt has an answer") else { continue };
        let token = grant.fencing_token.expect("a grant has a token").value();
        let mut lease = Lease { key, token, asked, granted: uptime(), deadline: asked + ttl, released: u64::MAX };
        println!("{lease}");
        if fastrand::u8(..4) == 0 {
            let asked = uptime();
            match local.renew(&[Renew::new(&grant, TTL)]).await.remove(0) {
                // As for a guard, a renewal that is answered after the deadline changes nothing.
                Ok(_) if uptime() < lease.deadline => lease.deadline = asked + ttl,
                Ok(_) => {}
                Err(error) => assert!(error.kind() == ErrorKind::Lost && uptime() >= lease.deadline, "{error}"),
            }
            println!("{lease}");
        }
        lease.released = uptime();
        println!("{lease}");
        let answer = local.release(&grant).await.expect("a release has an answer");
        assert!(answer == lock_core::Release::Released || uptime() >= lease.deadline, "{lease:?} was taken away");
    }
}
