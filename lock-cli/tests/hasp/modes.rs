//! `--shared` and `--permits`.

use lock_testkit::support::block_until;
use lock_testkit::{PgBouncer, RedisNodes, RedisServer, TempFolder};

use crate::program::{Running, hasp, run, status};
use crate::servers::{ZOOKEEPER, quick_etcd, start_postgres};

#[test]
fn readers_hold_together_and_a_writer_follows_the_last() {
    let (redis, postgres) = (RedisServer::start().unwrap(), start_postgres());
    let (etcd, zookeeper) = (quick_etcd().start().unwrap(), &*ZOOKEEPER);
    let (etcd, zookeeper) = (etcd.urls()[0].replace("http:", "etcd:"), format!("zk://{}", zookeeper.hosts()));
    for store in [redis.url() + "?strategy=fair", postgres.url(), etcd, zookeeper] {
        let readers = [Running::hold(&store, "-s config"), Running::hold(&store, "config --shared")];
        assert_eq!(run(&store, "run -n -s config -- echo read").output, "read\n", "{store}");
        assert_eq!(status(&store, "config")["holders"], 2, "{store}");
        let refused = run(&store, "run -n config -- true");
        assert!(refused.code == 75 && refused.messages.contains("held by a group of 2"), "{store}: {refused:?}");

        let mut writer = Running::start(&mut hasp(&store, "run config -- echo wrote"));
        block_until("the writer waits", || status(&store, "config")["waiters"] == 1);
        assert_eq!(run(&store, "run -n -s config -- true").code, 75, "{store}");
        for (reader, input) in readers {
            assert!(writer.is_running(), "{store}");
            drop(input);
            assert_eq!(reader.end().code, 0, "{store}");
        }
        assert_eq!(writer.end().output, "wrote\n", "{store}");
        assert_eq!(status(&store, "config").get("holders"), None, "{store}");
    }
}

#[test]
fn permits_limit_the_commands_and_unlock_ends_them_all() {
    let (redis, postgres) = (RedisServer::start().unwrap(), start_postgres());
    let pooler = PgBouncer::start(&postgres).unwrap();
    let pooled = pooler.url() + "?pooler=true";
    for store in [&redis.url(), &pooled] {
        let [first, second] = [(); 2].map(|()| Running::hold(store, "--permits 2 --ttl 9s mail"));
        assert_eq!(run(store, "run -n --permits 2 mail -- true").code, 75, "{store}");
        assert_eq!(run(store, "run -n --permits 3 mail -- true").code, 0, "{store}");
        assert!(run(store, "status --all").output.contains("a group of 2"), "{store}");
        let mut third = Running::start(hasp(store, "run --permits 2 --ttl 9s mail -c").arg("echo in; sleep 60"));
        drop(first.1);
        assert_eq!(third.line(), "in", "{store}");
        assert_eq!(run(store, "unlock --force --yes mail").code, 0, "{store}");
        assert_eq!((second.0.end().code, third.end().code), (76, 76), "{store}");
    }
    let refused = run(&pooled, "run -s mail -- true");
    assert!(refused.code == 64 && refused.messages.contains("instead of the pooler"), "{refused:?}");
}

#[test]
fn the_mode_applies_to_the_first_key_only() {
    let server = RedisServer::start().unwrap();
    let store = server.url() + "?strategy=fair";
    let inner = |key| run(&store, &format!("run -s m --also a -- hasp run -n -s {key} -- true"));
    let beside = inner("m");
    assert_eq!((beside.code, &*beside.messages), (0, ""));
    assert_eq!(inner("a").code, 75);
    let writer = run(&store, "run -s m -- hasp run -n m -- true");
    assert!(writer.code == 75 && writer.messages.contains("an enclosing `hasp run` holds `m`"), "{writer:?}");
}

#[test]
fn what_cannot_work_is_refused_with_the_remedy() {
    let (nodes, directory) = (RedisNodes::start(3).unwrap(), TempFolder::new("modes").unwrap());
    let (redis, local) = (nodes[0].url(), format!("local:{}", directory.path().join("locks").display()));
    let (fair, redlock) = (format!("{redis}?strategy=fair"), format!("redlock:{}", nodes.urls().join(",")));
    for (store, options, message) in [
        (&redis, "-s", "no shared locks; use ?strategy=fair"),
        (&format!("{redis}?strategy=reentrant"), "--permits 2", "no permits; use ?strategy=fair"),
        (&format!("{redis}?min-replicas=1"), "--permits 2", "no Redis lock with ?min-replicas"),
        (&redlock, "--permits 2", "no permits; use Redis with ?strategy=fair, PostgreSQL"),
        (&local, "-s", "no shared locks; use Redis"),
        (&fair, "--permits 0", "from 1 to 1000"),
        (&fair, "--permits 1001", "from 1 to 1000"),
        (&fair, "--permits -1", "from 1 to 1000"),
        (&fair, "-s --permits 2", "cannot be used with"),
        (&fair, "-s --at-most-once 1 --keep 1h", "cannot be used with"),
        (&fair, "--permits 2 --at-least-once 1 --keep 1h", "cannot be used with"),
        (&fair, "-s --also job", "this key twice"),
    ] {
        let ended = run(store, &format!("run {options} job -- echo ran"));
        assert!(
            ended.code == 64 && ended.output.is_empty() && ended.messages.contains(message),
            "{options}: {ended:?}"
        );
    }
}
