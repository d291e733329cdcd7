//! The constructors, the options, and the timeout of a request.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::mpsc;
use std::time::Duration;

use lock_core::backend::{Backend, Undone};
use lock_core::{Effect, ErrorKind};
use lock_local::{Local, Options};
use lock_testkit::support::{TEST_LIMIT, acquire, eventually, fixed_claim};

#[tokio::test]
async fn a_directory_that_cannot_keep_locks_is_refused_by_its_name() {
    let temporary = tempfile::tempdir().unwrap();
    let (file, sticky) = (temporary.path().join("file"), temporary.path().join("sticky"));
    fs::write(&file, "").unwrap();
    fs::create_dir(&sticky).unwrap();
    fs::set_permissions(&sticky, fs::Permissions::from_mode(0o1777)).unwrap();
    for (directory, cause) in [
        ("/proc/self".into(), "is on a network, FUSE or unknown file system (type 0x9fa0)"),
        (file, "check each part of the path"),
        (sticky, "has the sticky bit"),
    ] {
        let error = Local::open(&directory).await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Rejected);
        let text = error.to_string();
        assert!(text.contains(&format!("`{}`", directory.display())) && text.contains(cause), "{text}");
    }
}

#[tokio::test]
async fn a_relative_path_is_refused_with_the_absolute_one() {
    for path in ["locks", "local:/var/lib/hasp"] {
        let error = Local::open(path).await.unwrap_err();
        let absolute = std::env::current_dir().unwrap().join(path).display().to_string();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(&absolute), "{error}");
    }
}

#[tokio::test]
async fn an_invalid_option_is_refused_by_its_name() {
    let temporary = tempfile::tempdir().unwrap();
    for (options, name) in [
        (Options::new().with_prefix("a\nb"), "`prefix`"),
        (Options::new().with_retention(Duration::from_secs(59)), "`retention`"),
        (Options::new().with_poll_interval(Duration::ZERO), "`poll_interval`"),
        (Options::new().with_request_limit(Duration::MAX), "`request_limit`"),
    ] {
        let error = Local::open_with(temporary.path(), options).await.unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains(name), "{error}");
    }
}

#[tokio::test]
async fn clients_with_different_prefixes_share_no_locks() {
    let temporary = tempfile::tempdir().unwrap();
    let open =
        async |prefix| Local::open_with(temporary.path(), with_long_timeout().with_prefix(prefix)).await.unwrap();
    let (short, long) = (open("a").await, open("a/").await);
    for (client, key) in [(&short, "/b"), (&long, "b"), (&short, "b")] {
        acquire(client, &fixed_claim(key, TEST_LIMIT)).await;
    }
    assert_eq!(long.list("").await.unwrap(), ["b".parse().unwrap()]);
}

/// The only thread for blocking calls is busy. A request on the runtime's own thread would succeed.
#[test]
fn a_request_that_cannot_run_fails_at_its_timeout_and_may_still_land() {
    let temporary = tempfile::tempdir().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let options = Options::new().with_request_limit(Duration::from_millis(20));
        let impatient = Local::open_with(temporary.path(), options).await.unwrap();
        let local = Local::open_with(temporary.path(), with_long_timeout()).await.unwrap();
        let (finish, busy) = mpsc::channel::<()>();
        tokio::task::spawn_blocking(move || busy.recv());

        let claim = fixed_claim("key", TEST_LIMIT);
        let error = impatient.try_acquire(&claim).await.unwrap_err();
        assert_eq!((error.kind(), error.effect()), (ErrorKind::Unavailable, Effect::Unknown));

        drop(finish);
        eventually("the request lands", async || local.inspect(&claim.key).await.unwrap().held).await;
        assert_eq!(local.abandon(&claim).await.unwrap(), Undone::MayStillLand);
        assert!(!local.inspect(&claim.key).await.unwrap().held);
    });
}

fn with_long_timeout() -> Options {
    Options::new().with_request_limit(TEST_LIMIT)
}
