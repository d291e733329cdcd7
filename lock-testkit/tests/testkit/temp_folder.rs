//! A killed process leaves no temporary directory behind.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use lock_testkit::support::block_until;
use lock_testkit::tier::quick_or_full;
use lock_testkit::{EtcdCluster, PostgresServer, RedisServer, TempFolder, ZooKeeperEnsemble};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

fn entries(directory: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    entries.sort();
    entries
}

#[test]
fn a_dropped_directory_is_removed_with_its_content() {
    let (kept, directory) = (TempFolder::new("hasp-kept-").unwrap(), TempFolder::new("hasp-a b-").unwrap());
    let path = directory.path().to_owned();
    assert!(path.file_name().unwrap().to_str().unwrap().starts_with("hasp-a b-"));
    fs::create_dir(path.join("directory")).unwrap();
    fs::write(path.join("directory/file"), "").unwrap();
    drop(directory);
    assert!(!path.exists());
    assert!(kept.path().is_dir());
}

/// The test runs itself a second time as the owner. It kills that process with its whole process group, as a terminal
/// or a CI system does.
#[test]
fn the_directories_of_all_servers_are_removed_when_their_owner_is_killed() {
    const OWNER: &str = "LOCK_TESTKIT_OWNER";
    if std::env::var_os(OWNER).is_some() {
        let _redis = RedisServer::start().unwrap();
        let _etcd = EtcdCluster::start().unwrap();
        let _postgres = PostgresServer::start().unwrap();
        let _zookeeper = ZooKeeperEnsemble::start(1).unwrap();
        println!("\nstarted");
        thread::sleep(Duration::from_secs(60));
        return;
    }
    // Each server must also start in such a path.
    let temporary = TempFolder::new("it's \"a\"").unwrap();
    for signal in quick_or_full(vec![Signal::SIGKILL], vec![Signal::SIGKILL, Signal::SIGINT]) {
        // A shell makes its background jobs ignore SIGINT, and this test may run in one.
        let mut owner = Command::new("env")
            .arg("--default-signal=INT")
            .arg(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "temp_folder::the_directories_of_all_servers_are_removed_when_their_owner_is_killed",
                "--nocapture",
            ])
            .env(OWNER, "1")
            .env("TMPDIR", temporary.path())
            .stdout(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(owner.stdout.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap() == "started"));
        let directories = entries(temporary.path());
        let names: Vec<_> = directories.iter().map(|path| path.file_name().unwrap().to_str().unwrap()).collect();
        // One directory of PostgreSQL has the data that every new server starts with.
        let expected = ["hasp-etcd-", "hasp-postgres-", "hasp-postgres-", "hasp-redis-", "hasp-zookeeper-"];
        for (name, prefix) in names.iter().zip(expected) {
            assert!(name.starts_with(prefix), "{names:?}");
        }
        assert_eq!(names.len(), expected.len(), "{names:?}");

        killpg(Pid::from_raw(owner.id().try_into().unwrap()), signal).unwrap();
        owner.wait().unwrap();
        block_until("the directories are removed", || entries(temporary.path()).is_empty());
    }
}
