//! Hasp and the real `kube-scheduler`, whose leader election is that of client-go, share one Lease.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use lock_core::backend::{Backend, Renew, Stop};
use lock_core::{ErrorKind, LockKey, Moment, Release};
use lock_testkit::support::{Waiter, acquire, eventually, fixed_claim, soon};
use lock_testkit::{Process, TempFolder};
use serde_json::json;

use crate::fixture::{LONG, Namespace, renew};

const KEY: &str = "leader";

/// A scheduler that stands for the Lease, and reads it five times a second.
struct Scheduler {
    process: Process,
    directory: TempFolder,
}

impl Scheduler {
    fn start(namespace: &Namespace<'_>, ttl: Duration) -> Self {
        let program = namespace.cluster.servers()[0].program().with_file_name("kube-scheduler");
        assert!(program.is_file(), "this test needs {}", program.display());
        let (mut command, directory) = (Process::command(program), TempFolder::new("hasp-scheduler-").unwrap());
        command.arg("--kubeconfig").arg(namespace.cluster.kubeconfig()).args(["--secure-port=0", "-v=4"]);
        command.args(["--leader-elect-resource-name", KEY, "--leader-elect-resource-namespace", &namespace.name]);
        command.arg("--leader-elect-resource-lock=leases").args((namespace.minor_version() < 23).then_some("--port=0"));
        command.arg(format!("--leader-elect-lease-duration={}s", ttl.as_secs()));
        command.arg(format!("--leader-elect-renew-deadline={}s", ttl.as_secs() - 1));
        command.arg("--leader-elect-retry-period=200ms").stderr(File::create(directory.path().join("log")).unwrap());
        Self { process: Process::spawn(command).unwrap(), directory }
    }

    /// How often its log has this text.
    fn said(&self, text: &str) -> usize {
        fs::read_to_string(self.directory.path().join("log")).unwrap().to_lowercase().matches(text).count()
    }

    fn leads(&self) -> bool {
        self.said("successfully acquired lease") > 0
    }

    async fn finds_the_lease_held(&self) {
        let before = self.said("has not yet expired");
        eventually("the scheduler finds the Lease held", async || self.said("has not yet expired") > before).await;
    }
}

#[tokio::test]
async fn a_rolling_deploy_hands_the_lease_over_in_both_directions() {
    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let first = acquire(&backend, &fixed_claim(KEY, LONG)).await;
    let scheduler = Scheduler::start(&namespace, LONG);
    scheduler.finds_the_lease_held().await;
    assert_eq!(backend.release(&first).await.unwrap(), Release::Released);
    eventually("the scheduler leads", async || scheduler.leads()).await;

    let seen = backend.inspect(&LockKey::new(KEY).unwrap()).await.unwrap();
    assert_eq!((json!(seen.holder), seen.fencing_token), (namespace.lease(KEY)["spec"]["holderIdentity"].take(), None));
    assert!(backend.try_acquire(&fixed_claim(KEY, LONG)).await.unwrap().is_none());
    let waiter = Waiter::start(backend.clone(), fixed_claim(KEY, LONG)).await;
    assert!(Command::new("sh").args(["-c", &format!("kill {}", scheduler.process.pid())]).status().unwrap().success());
    // An old scheduler ends without a release.
    if namespace.minor_version() < 24 {
        scheduler.process.kill().unwrap();
        backend.force_release_seen(&first.claim.key, &seen).await.map(drop).unwrap();
    }
    let second = waiter.granted().await;
    assert!(second.fencing_token > first.fencing_token);

    // This Lease is the scheduler's, so a release clears it.
    let scheduler = Scheduler::start(&namespace, LONG);
    scheduler.finds_the_lease_held().await;
    assert_eq!(backend.release(&second).await.unwrap(), Release::Released);
    eventually("the next scheduler leads", async || scheduler.leads()).await;
}

/// Each side takes over only after the other's last write plus its ttl. If a busy machine lets a lease end, that only
/// ends the renewals early.
#[tokio::test]
async fn each_side_obeys_the_renewals_of_the_other_and_takes_over_after_a_crash() {
    const TTL: Duration = Duration::from_secs(3);

    let namespace = Namespace::new();
    let backend = namespace.connect().await;
    let grant = acquire(&backend, &fixed_claim(KEY, LONG)).await;
    let scheduler = Scheduler::start(&namespace, TTL);
    scheduler.finds_the_lease_held().await;
    let (mut end, until) = (Moment::now(), Moment::now().saturating_add(TTL * 2));
    while Moment::now() < until {
        match backend.renew(&[Renew::last(&grant, TTL)]).await.remove(0) {
            Ok(renewal) => end = renewal.sent_at.saturating_add(TTL),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Lost),
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    eventually("the scheduler leads", async || scheduler.leads()).await;
    assert_eq!(end.remaining(), Duration::ZERO, "the scheduler leads before the end of our lease");
    assert_eq!(renew(&backend, &grant).await.unwrap_err().kind(), ErrorKind::Lost);

    let (mut read_at, mut last) = (Moment::now(), namespace.lease(KEY));
    let waiter = tokio::spawn(async move { backend.acquire(&fixed_claim(KEY, LONG), &Stop::new()).await });
    let until = Moment::now().saturating_add(TTL * 2);
    while Moment::now() < until {
        // A write that this read shows first came after the previous read began.
        let (previous, lease) = (std::mem::replace(&mut read_at, Moment::now()), namespace.lease(KEY));
        if lease["spec"]["holderIdentity"] == last["spec"]["holderIdentity"] && lease != last {
            (last, end) = (lease, previous.saturating_add(TTL));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    scheduler.process.kill().unwrap();
    let grant = soon(waiter).await.unwrap().unwrap().unwrap();
    assert!(grant.sent_at >= end, "we lead before the end of the scheduler's lease");
}
