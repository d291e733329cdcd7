//! The recipes for shells, as the manual and the help print them, beside a rival.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use lock_testkit::TempFolder;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::program::{Running, outcome, program, run};
use crate::servers::local_store;

/// The first block of code below a heading of the recipes.
fn recipe(heading: &str) -> String {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/recipes.md")).unwrap();
    let block = page.split_once(&format!("# {heading}\n")).unwrap().1.split("```").nth(1).unwrap();
    block.split_once('\n').unwrap().1.trim_end().to_owned()
}

fn bash(folder: &TempFolder, store: &str, script: &str) -> Command {
    let mut bash = program("bash");
    bash.args(["-c", script]).current_dir(folder.path()).env("HASP_STORE", store);
    bash.stdin(Stdio::piped()).process_group(0);
    bash
}

#[test]
fn a_script_holds_its_lock_until_its_last_program_has_ended() {
    let help = run("", "hold --help").output;
    let help = help[help.find("coproc").unwrap()..].split_once("\n\n").unwrap().0;
    for (script, key) in [(&*recipe("In one shell"), "deploy/shop"), (help, "deploy")] {
        let (folder, store) = local_store();
        folder.write_script("recipe", script).unwrap();
        folder.write_script("build", "#!/bin/sh\n").unwrap();
        folder.write_script("publish", "#!/bin/sh\ntrap '' TERM; echo publishes; cat\n").unwrap();
        // With `-c`, the last program replaces bash. With a file, the signal ends bash before that program.
        for start in [script, "bash -e recipe"] {
            let mut running = Running::start(&mut bash(&folder, &store, start));
            assert_eq!(running.line(), "publishes", "{}", running.messages());
            killpg(Pid::from_raw(running.pid().cast_signed()), Signal::SIGTERM).unwrap();
            assert_eq!(run(&store, &format!("run --no-wait {key} -- true")).code, 75, "{start}");
            drop(running.take_input());
            assert_eq!(run(&store, &format!("run --wait 1m {key} -- true")).code, 0, "{start}");
        }
        folder.write_script("build", &format!("#!/bin/sh\nhasp unlock --force --yes {key}\n")).unwrap();
        let ended = outcome(&mut bash(&folder, &store, script));
        assert_eq!((ended.code, &*ended.output), (76, ""), "{ended:?}");
    }
}

#[test]
fn two_agents_in_one_folder_each_use_only_their_own_grant() {
    let recipe = recipe("Each step in a new shell");
    let [first, further, last] = recipe.split("\n\n").collect::<Vec<_>>()[..] else { panic!("{recipe}") };
    let (folder, store) = local_store();
    folder.write_script("deploy.sh", "#!/bin/sh\nhasp run -n deploy/shop -- true || echo alone\n").unwrap();
    let step = |agent: &str, step: &str, expected: (i32, &str)| {
        let ended = outcome(&mut bash(&folder, &store, &format!("{agent}{step}")));
        assert_eq!((ended.code, &*ended.output), expected, "{step}: {}", ended.messages);
    };
    let one = outcome(&mut bash(&folder, &store, first)).output;
    let two = Running::start(&mut bash(&folder, &store, first));
    two.wait_for_message("waiting for");
    step(&one, further, (0, "alone\n"));
    step(&one, last, (0, ""));
    let two = two.end().output;
    step(&one, further, (76, ""));
    step(&one, last, (76, ""));
    step("", last, (64, ""));
    step(&two, further, (0, "alone\n"));
}

#[test]
fn each_cron_job_runs_once_when_the_clocks_change() {
    let (crontab, help) = (recipe("cron").replace("\\%", "%"), run("", "run --help").output);
    for text in [crontab, help] {
        let (folder, store) = local_store();
        // Both times of a job have the same date in UTC, or the same local hour.
        for (job, times) in [
            ("report --", ["2026-03-29T00:30Z", "2026-03-29T23:30Z"]),
            ("sync --", ["2026-10-25T00:00Z", "2026-10-25T01:00Z"]),
        ] {
            let line = text.lines().find(|line| line.contains(job)).unwrap();
            let line = &line[line.find("hasp run").unwrap()..line.find(" -- ").unwrap()];
            for time in times {
                let script = line.replace("$(date", &format!("$(TZ=CET-1CEST,M3.5.0,M10.5.0/3 date -d {time}"));
                let machine = || outcome(&mut bash(&folder, &store, &format!("{script} -- true"))).code;
                assert_eq!([machine(), machine()], [0, 75], "{script}");
            }
        }
    }
}
