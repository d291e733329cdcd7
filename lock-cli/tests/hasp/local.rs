//! `hasp` without a server.

use std::fs;

use lock_testkit::TempFolder;
use nix::sys::signal::Signal;

use crate::program::{Running, hasp, outcome, program, run, status};
use crate::servers::local_store;

#[test]
fn a_stopped_holder_loses_its_lock_to_one_with_a_greater_token() {
    let (_directory, store) = local_store();
    let (holder, _input) = Running::hold(&store, "job --ttl 6s");
    let first = status(&store, "job")["fencing_token"].as_u64().unwrap();
    assert_eq!(run(&store, "run -n job -- true").code, 75);
    holder.signal(Signal::SIGSTOP);
    let next = run(&store, "run job -- printenv HASP_FENCING_TOKEN");
    assert!(next.output.trim().parse::<u64>().unwrap() > first, "{next:?}");
    holder.signal(Signal::SIGCONT);
    assert_eq!(holder.end().code, 76);
}

#[test]
fn a_lock_outlives_its_program_for_min_hold_until_it_is_taken_away() {
    let (_directory, store) = local_store();
    // The variables of a script that also runs with a server do no harm.
    let first = outcome(hasp(&store, "run --min-hold 5m job -- true").env("HASP_PASSWORD_FILE", "/no/such/file"));
    assert_eq!((first.code, &*first.messages), (0, ""));
    assert_eq!(run(&store, "run -n job -- true").code, 75);
    assert!(run(&store, "status --all").output.contains("true (pid "));
    assert_eq!(run(&format!("{store}?prefix=other"), "run -n job -- true").code, 0);
    assert_eq!(run(&store, "unlock --force --yes job").code, 0);
    assert_eq!(run(&store, "run -n job -- true").code, 0);
    let doctor = run(&store, "doctor");
    assert!(doctor.code == 0 && doctor.output.contains("one machine"), "{doctor:?}");
}

#[test]
fn a_relative_directory_is_refused_with_the_url_that_keeps_its_locks() {
    let directory = TempFolder::new("hasp-local?%41 ").unwrap();
    let refused = outcome(hasp("local:locks", "run job -- true").current_dir(directory.path()));
    assert!(refused.code == 64 && !directory.path().join("locks").exists(), "{refused:?}");
    let (_, store) = refused.messages.trim_end().rsplit_once("write ").unwrap();
    assert_eq!(run(store, "run job -- true").code, 0);
    assert!(directory.path().join("locks").is_dir());
}

#[test]
fn a_url_without_a_directory_is_refused_with_the_former_one() {
    let home = outcome(program("sh").args(["-c", r#"getent passwd "$(id -u)" | cut -d: -f6"#])).output;
    let former = format!("keep any ?parameters, and write local:{}/.local/state/hasp/locks\n", home.trim_end());
    for store in ["local", "local?prefix=jobs"] {
        let refused = outcome(hasp(store, "status job").env("HOME", "/elsewhere"));
        assert!(refused.code == 64 && refused.messages.ends_with(&former), "{refused:?}");
    }
}

#[test]
fn a_directory_that_cannot_be_used_is_named() {
    let (directory, store) = local_store();
    fs::write(directory.path().join("locks"), "").unwrap();
    let refused = run(&store, "run job -- true");
    assert!(refused.code == 69 && refused.messages.contains(&store["local:".len()..]), "{refused:?}");
}
