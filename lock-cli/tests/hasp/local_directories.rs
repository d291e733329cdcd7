//! Who can use the directory of a local store, and how long it keeps its locks.

use lock_testkit::TempFolder;
use rustix::fs::{XattrFlags, setxattr};
use serde_json::Value;

use crate::program::{Outcome, outcome, program, run};

/// Ann has no group in common with Bob and Cat, who are in the group 61000. Only root can act as them, so for another
/// user all three are that user.
const USERS: &str = r#"
    export HASP_STORE="local:$PWD/locks"
    if [ "$(id -u)" = 0 ]; then
        ANN=61001 GROUP=61000
        ann="setpriv --reuid 61001 --regid 61001 --clear-groups"
        bob="setpriv --reuid 61002 --regid 61002 --groups 61000"
        cat="setpriv --reuid 61003 --regid 61003 --groups 61000"
    else
        ANN=$(id -u) GROUP=$(id -g) ann= bob= cat=
    fi
"#;

const TAKE_TURNS: &str = r#"
    for user in "$ann" "$bob" "$cat"; do $user ./hasp run of-ann -- true; done
    for user in "$bob" "$cat" "$ann"; do $user ./hasp run of-bob -- true; done
"#;

/// A directory with a `hasp` that every user can run.
struct Machine(TempFolder);

impl Machine {
    fn new() -> Self {
        let machine = Self(TempFolder::new("hasp-users-").unwrap());
        machine.must(r#"chmod 755 . && install "$(command -v hasp)" hasp"#);
        machine
    }

    fn shell(&self, script: &str) -> Outcome {
        outcome(program("sh").args(["-exc", &[USERS, script].concat()]).current_dir(self.0.path()))
    }

    fn must(&self, script: &str) -> Outcome {
        let ended = self.shell(script);
        assert_eq!(ended.code, 0, "{}{}", ended.messages, ended.output);
        ended
    }
}

fn finding(doctor: &Outcome, check: &str) -> Value {
    let report: Value = serde_json::from_str(&doctor.output).expect(&doctor.messages);
    report["findings"].as_array().unwrap().iter().find(|found| found["check"] == check).expect(&doctor.output).clone()
}

#[test]
fn the_group_of_a_directory_shares_locks_with_an_owner_outside_it() {
    let machine = Machine::new();
    for mode in ["2770", "770"] {
        machine.must(&format!("rm -rf locks; install -d -m {mode} -o $ANN -g $GROUP locks {TAKE_TURNS}"));
    }
    assert_eq!(finding(&machine.must("$ann ./hasp doctor --json"), "rights")["level"], "ok");
}

#[test]
fn the_users_and_groups_in_the_acl_of_a_directory_share_locks() {
    // As after `setfacl -m u:61001:rwx,g:61000:rwx`.
    let entries = [(1, 7, -1), (2, 7, 61_001), (4, 0, -1), (8, 7, 61_000), (16, 7, -1), (32, 0, -1)];
    let words = entries.into_iter().flat_map(|(tag, permissions, id)| [tag | (permissions << 16), id]);
    let acl: Vec<_> = [2].into_iter().chain(words).flat_map(i32::to_le_bytes).collect();
    let machine = Machine::new();
    for kinds in [&["access", "default"][..], &["access"]] {
        machine.must("rm -rf locks; mkdir locks");
        for kind in kinds {
            let name = format!("system.posix_acl_{kind}");
            setxattr(machine.0.path().join("locks"), name, &acl, XattrFlags::empty()).unwrap();
        }
        machine.must(TAKE_TURNS);
        assert_eq!(machine.must("find locks -perm /007 -o -type f -perm /111").output, "");
    }
}

#[test]
fn doctor_finds_the_locks_from_before_a_directory_was_shared_and_its_advice_shares_them() {
    let machine = Machine::new();
    machine.must("./hasp run job -- true; install -d -m 2770 -g $GROUP locks");
    assert_eq!(finding(&machine.must("./hasp doctor --json"), "rights")["level"], "note");

    // Now only the files are wrong, also for their owner.
    machine.must("chgrp -R $GROUP locks; chmod -R g+rwX locks; chmod 400 locks/*/*/*");
    let doctor = machine.shell("$bob ./hasp doctor --json");
    let permissions = finding(&doctor, "rights");
    assert!(doctor.code == 1 && permissions["level"] == "danger", "{doctor:?}");

    let advice = permissions["fix"].as_str().unwrap().split('`').nth(1).unwrap();
    machine.must(&format!("chgrp -R $(id -g) locks/*; (cd locks; {advice}); $bob ./hasp run job -- true"));
    assert_eq!(finding(&machine.must("$bob ./hasp doctor --json"), "rights")["level"], "ok");
}

#[test]
fn the_error_for_a_directory_without_access_has_the_command_that_gives_it() {
    let machine = Machine::new();
    let store = r#"export HASP_STORE="local:$PWD/it's locks/ours";"#;
    // The modes also deny access to an owner that is not root.
    let missing = r#"mkdir -m 555 "it's locks""#;
    let used = r#"mkdir -m 755 "it's locks"; ./hasp run job -- true; chmod 500 "it's locks/ours""#;
    for setup in [missing, used] {
        let must = |script: &str| machine.must(&format!("{store} {script}"));
        must(&format!(r#"rm -rf "it's locks"; {setup}"#));
        let refused = machine.shell(&format!("{store} set +x; $bob ./hasp run job -- true"));
        assert_eq!(refused.code, 69, "{refused:?}");

        let error = refused.messages.lines().last().unwrap();
        let command = error.split('`').find(|part| part.contains("GROUP")).unwrap();
        // An owner that is not root first needs its own access again.
        must(&format!(r#"chmod -R u+w "it's locks"; {}"#, command.replace("GROUP", "$GROUP")));
        // Doctor has the command for the locks that the directory already contains.
        let permissions = finding(&must("$bob ./hasp doctor --json || true"), "rights");
        if let Some(fix) = permissions["fix"].as_str() {
            assert!(error.contains("then run `hasp doctor`"), "{error}");
            must(&format!(r#"cd "it's locks/ours"; {}"#, fix.split('`').nth(1).unwrap()));
        }
        must(r#"for user in "$bob" "$cat"; do $user ./hasp run job -- true; done"#);
    }
}

#[test]
fn doctor_finds_a_directory_that_the_system_empties_also_behind_a_link() {
    for (parent, meaning) in [("/dev/shm", "a reboot deletes"), ("/var/tmp", "may empty")] {
        let directory = tempfile::tempdir_in(parent).unwrap();
        let store = format!("local:/proc/self/root{}", directory.path().display());
        let found = finding(&run(&store, "doctor --json"), "persistence");
        let says = |text| found["meaning"].as_str().unwrap().contains(text);
        assert!(found["level"] == "note" && (says(meaning) || says("tmpfs")), "{found}");
    }
}
