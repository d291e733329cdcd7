//! The habits that people bring from flock(1).

use lock_testkit::RedisServer;
use lock_testkit::fault::WrongAddress;

use crate::program::{Running, hasp, outcome, run, status};

#[test]
fn the_options_of_flock_mean_the_same() {
    let server = RedisServer::start().unwrap();
    let store = server.url();
    let _holder = Running::hold(&store, "held");
    for (arguments, code, message) in [
        ("run -n held -- true", 75, "`held` is held by"),
        ("run --nonblock held -- true", 75, "`held` is held by"),
        ("run -w 2.5 held -- true", 75, "not free within 2s 500ms"),
        ("run --timeout 3s held -- true", 75, "use a longer --wait"),
        ("run -n -E 0 held -- false", 0, "`held` is held by"),
        ("run -nE3 held -c true", 3, "`held` is held by"),
        ("hold -n -E 1 held", 1, "`held` is held by"),
        ("run -E 256 free -- true", 64, "256"),
        ("run free -c true -- true", 64, "cannot be used with"),
        ("run -s free -- true", 64, "no shared locks"),
        ("run -x free -- true", 64, "the locks of hasp are exclusive"),
        ("lock free -- true", 64, "write: hasp run KEY -- COMMAND"),
    ] {
        let ended = run(&store, arguments);
        assert!(ended.code == code && ended.messages.contains(message), "{arguments}: {ended:?}");
    }
    let own = outcome(hasp(&store, "run -w 60 -E 0 free -c").arg("echo $HASP_KEY && exit 75"));
    assert_eq!((own.code, &*own.output), (75, "free\n"), "-E leaves the command's own code");
    let closed = WrongAddress::closed().unwrap();
    assert_eq!(run(&format!("redis://{closed}"), "run -n -E 0 --connect-limit 100ms free -- true").code, 69);
}

#[test]
fn a_label_replaces_the_name_of_the_program() {
    let server = RedisServer::start().unwrap();
    let (holder, _input) = Running::hold(&server.url(), "job --label release-42");
    let label = status(&server.url(), "job")["label"].as_str().unwrap().to_owned();
    assert!(label.starts_with(&format!("release-42 (pid {}", holder.pid())), "{label}");
    let refused = run(&server.url(), &format!("hold job --label {}", "x".repeat(129)));
    assert!(refused.code == 64 && refused.messages.contains("1 to 128 bytes"), "{refused:?}");
}

#[test]
fn help_is_also_a_command() {
    for command in ["", "run", "status"] {
        let (help, option) = (run("", &format!("help {command}")), run("", &format!("{command} --help")));
        assert_eq!((help.code, help.output), (0, option.output), "{command}");
    }
    let refused = run("", "help stat");
    assert!(refused.code == 64 && refused.messages.contains("no command `stat`"), "{refused:?}");
}
