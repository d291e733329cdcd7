//! A process that acquires and releases a few locks without a pause, and reports each lease.

use std::io::{self, BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use lock_core::ErrorKind;
use lock_core::backend::{Backend, Renew};
use lock_testkit::history::{Event, Op, Phase, read_jsonl, write_jsonl};
use lock_testkit::support::fixed_claim;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::sys::time::TimeValLike;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::time::ClockId;
use nix::unistd::Pid;

pub(crate) const KEYS: u64 = 4;

const TTL: Duration = Duration::from_millis(20);

pub(crate) struct Contender {
    process: Child,
    reader: Option<JoinHandle<()>>,
}

impl Contender {
    pub(crate) fn start(directory: &Path, history: &Arc<Mutex<Vec<Event>>>) -> Self {
        let process = crate::this_program().arg("--contend").arg(directory).stdout(Stdio::piped()).spawn();
        let mut process = process.expect("the process starts");
        let (output, history) = (process.stdout.take().expect("its output is a pipe"), Arc::clone(history));
        let reader = thread::spawn(move || {
            for line in BufReader::new(output).lines() {
                let event = line.and_then(|line| read_jsonl(line.as_bytes())).expect("each line is an event");
                history.lock().expect("no thread panics with the history").extend(event);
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
pub(crate) async fn contend(directory: &Path) {
    set_pdeathsig(Signal::SIGKILL).expect("Linux has this call");
    let local = crate::open(directory).await.expect("the directory can keep locks");
    let ttl = u64::try_from(TTL.as_nanos()).expect("the ttl is short");
    loop {
        let (claim, asked) = (fixed_claim(&format!("contended/{}", fastrand::u64(..KEYS)), TTL), uptime());
        let Some(grant) = local.try_acquire(&claim).await.expect("an attempt has an answer") else { continue };
        let (granted, token) = (uptime(), grant.fencing_token.expect("a grant has a token").value());
        let report = |t_ns, op, phase, deadline_ns| {
            let mut event = Event::new(t_ns, std::process::id().to_string(), claim.key.as_str(), op, phase);
            (event.hold, event.token, event.deadline_ns) = (Some(claim.id.bits() as u64), Some(token), deadline_ns);
            write_jsonl([&event], io::stdout()).expect("the test reads the pipe");
        };
        let mut deadline = asked + ttl;
        report(asked, Op::Acquire, Phase::Invoke, None);
        report(granted, Op::Acquire, Phase::Ok, Some(deadline));
        if fastrand::u8(..4) == 0 {
            let asked = uptime();
            match (local.renew(&[Renew::new(&grant, TTL)]).await.remove(0), uptime()) {
                // As for a guard, a renewal that is answered after the deadline changes nothing.
                (Ok(_), now) if now < deadline => {
                    deadline = asked + ttl;
                    report(now, Op::Renew, Phase::Ok, Some(deadline));
                }
                (Ok(_), _) => {}
                (Err(error), now) => assert!(error.kind() == ErrorKind::Lost && now >= deadline, "{error}"),
            }
        }
        report(uptime(), Op::Release, Phase::Invoke, None);
        let answer = local.release(&grant).await.expect("a release has an answer");
        assert!(answer == lock_core::Release::Released || uptime() >= deadline, "{grant:?} was taken away");
    }
}

/// Nanoseconds since the boot.
pub(crate) fn uptime() -> u64 {
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock").num_nanoseconds().unsigned_abs()
}
