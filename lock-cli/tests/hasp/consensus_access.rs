//! etcd and ZooKeeper: files that are replaced, ACLs, and the session that follows from `--ttl`.

use std::fs;

use lock_testkit::TempFolder;
use lock_testkit::support::block_until;

use crate::program::{Running, hasp, outcome, run};
use crate::servers::{ZOOKEEPER, quick_etcd};

#[tokio::test]
async fn on_etcd_a_replaced_password_file_is_read_again() {
    let (cluster, directory) = (quick_etcd().start().unwrap(), TempFolder::new("hasp-password-").unwrap());
    let mut root = etcd_client::Client::connect(cluster.urls(), None).await.unwrap();
    root.user_add("root", "first", None).await.unwrap();
    root.user_grant_role("root", "root").await.unwrap();
    root.auth_enable().await.unwrap();
    root.update_user(Some(("root".into(), "first".into()))).await.unwrap();
    let (store, file) = (cluster.urls()[0].replace("http://", "etcd://root@"), directory.path().join("password"));
    fs::write(&file, "first").unwrap();
    let (holder, input) = Running::hold_with(hasp(&store, "hold job --ttl 10m --password-file").arg(&file));

    root.user_change_password("root", "second").await.unwrap();
    fs::write(&file, "second").unwrap();
    drop(input);
    let ended = holder.end();
    assert_eq!((ended.code, &*ended.messages), (0, ""));
    assert_eq!(outcome(hasp(&store, "run -n job --password-file").arg(&file).args(["--", "true"])).code, 0);
}

#[test]
fn on_zookeeper_private_locks_follow_a_replaced_password_file() {
    let store = |login| format!("zookeeper://{login}{}?prefix=/private&acl=creator", ZOOKEEPER.hosts());
    let directory = TempFolder::new("hasp-password-").unwrap();
    let file = directory.path().join("password");
    fs::write(&file, "first").unwrap();
    let (holder, input) = Running::hold_with(hasp(&store("app@"), "hold job --password-file").arg(&file));
    let try_as = |login| run(&store(login), "run -n job -- true").code;
    assert_eq!(["app:first@", "app:second@", ""].map(try_as), [75, 69, 64]);

    fs::write(&file, "second").unwrap();
    block_until("the new password is admitted", || try_as("app:second@") == 75);
    drop(input);
    assert_eq!(holder.end().code, 0);
}

#[test]
fn on_zookeeper_a_lease_below_the_given_ttl_is_reported() {
    let store = format!("zookeeper://{}?prefix=/ttl", ZOOKEEPER.hosts());
    for (ttl, is_reported) in [("", false), ("--ttl 9s", false), ("--ttl 30s", true), ("--ttl 365d", true)] {
        let ended = run(&store, &format!("run {ttl} job -- true"));
        assert_eq!((ended.code, ended.messages.contains("maxSessionTimeout")), (0, is_reported), "{ended:?}");
    }
}
