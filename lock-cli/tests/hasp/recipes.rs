//! The recipes for shells, as the manual and the help print them, beside a rival.

use std::fs;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};

use lock_testkit::TempFolder;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use crate::program::{Running, outcome, program, run};
use crate::servers::local_store;

/// The blocks of code from a heading of the recipes onwards.
fn blocks(heading: &str) -> Vec<String> {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/shell-recipes.md")).unwrap();
    let blocks = page.split_once(&format!("# {heading}\n")).unwrap().1.split("```").skip(1).step_by(2);
    blocks.map(|block| block.split_once('\n').unwrap().1.trim_end().to_owned()).collect()
}

fn recipe(heading: &str) -> String {
    blocks(heading).remove(0)
}

fn example_of_hold() -> String {
    let help = run("", "hold --help").output;
    help[help.find("coproc").unwrap()..].split_once("\n\n").unwrap().0.to_owned()
}

/// The call of `hasp` in the line of a crontab that contains `job`, as the shell gets it, and without its command.
fn cron_line(crontab: &str, job: &str) -> String {
    let line = crontab.lines().find(|line| line.contains(job)).unwrap();
    assert_eq!(line.matches('%').count(), line.matches("\\%").count(), "cron ends a command at a bare %: {line}");
    line[line.find("hasp run").unwrap()..line.find(" -- ").unwrap()].replace("\\%", "%")
}

fn bash(directory: &TempFolder, store: &str, script: &str) -> Command {
    let mut bash = program("bash");
    bash.args(["-c", script]).current_dir(directory.path()).env("HASP_STORE", store);
    bash.stdin(Stdio::piped()).process_group(0);
    bash
}

#[test]
fn a_script_holds_its_lock_until_its_last_program_has_ended() {
    for (script, key) in [(&*recipe("In one shell"), "deploy/shop"), (&example_of_hold(), "deploy")] {
        let (directory, store) = local_store();
        directory.write_script("recipe", script).unwrap();
        directory.write_script("build", "#!/bin/sh\n").unwrap();
        directory.write_script("publish", "#!/bin/sh\ntrap '' TERM; echo publishes; cat\n").unwrap();
        // With `-c`, the last program replaces bash. With a file, the signal ends bash before that program.
        for start in [script.strip_suffix(" || exit").unwrap(), "bash -e recipe"] {
            let mut running = Running::start(&mut bash(&directory, &store, start));
            assert_eq!(running.line(), "publishes", "{}", running.messages());
            killpg(Pid::from_raw(running.pid().cast_signed()), Signal::SIGTERM).unwrap();
            assert_eq!(run(&store, &format!("run --no-wait {key} -- true")).code, 75, "{start}");
            drop(running.take_input());
            assert_eq!(run(&store, &format!("run --wait 1m {key} -- true")).code, 0, "{start}");
        }
        directory.write_script("build", &format!("#!/bin/sh\nhasp unlock --force --yes {key}\n")).unwrap();
        let ended = outcome(&mut bash(&directory, &store, script));
        assert_eq!((ended.code, &*ended.output), (76, ""), "{ended:?}");
    }
}

#[test]
fn two_agents_in_one_directory_each_use_only_their_own_grant() {
    let recipe = recipe("Each step in a new shell");
    let [first, further, last] = recipe.split("\n\n").collect::<Vec<_>>()[..] else { panic!("{recipe}") };
    let (directory, store) = local_store();
    directory.write_script("deploy.sh", "#!/bin/sh\nhasp run -n deploy/shop -- true || echo alone\n").unwrap();
    let step = |agent: &str, step: &str, expected: (i32, &str)| {
        let ended = outcome(&mut bash(&directory, &store, &format!("{agent}{step}")));
        assert_eq!((ended.code, &*ended.output), expected, "{step}: {}", ended.messages);
    };
    let one = outcome(&mut bash(&directory, &store, first)).output;
    let two = Running::start(&mut bash(&directory, &store, first));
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
fn each_recipe_works_in_a_strict_script_with_parallel_steps_and_ends_at_a_failing_step() {
    const PARALLEL: &str = "true & true & wait";

    let headings = ["In one shell", "Each step in a new shell", "A leader with a standby", "Deploys and migrations"];
    let with_text = |text| blocks("cron").into_iter().find(|block| block.contains(text)).unwrap();
    for recipe in headings.map(recipe).into_iter().chain([example_of_hold(), with_text("unlock")]) {
        let steps = Vec::from_iter(recipe.split_whitespace().filter_map(|word| word.strip_prefix("./")));
        for failing in steps.iter().map(Some).chain([None]) {
            let (directory, store) = local_store();
            for step in &steps {
                let code = if Some(step) == failing { 3 } else { 0 };
                directory.write_script(step, &format!("#!/bin/sh\n{PARALLEL}; exit {code}\n")).unwrap();
            }
            let script = format!("set -euo pipefail; IFS=$'\\n\\t'\n{recipe}\n{PARALLEL}\necho done");
            // The messages end only when `hasp hold` has ended, too.
            let ended = Running::start(&mut bash(&directory, &store, &script)).end();
            let expected = if failing.is_some() { (3, false) } else { (0, true) };
            assert_eq!((ended.code, ended.output.contains("done")), expected, "{script}: {failing:?}: {ended:?}");
            let locks = run(&store, "status --all").output;
            let is_held = locks.lines().any(|line| line.contains(" held ") && !line.contains("#hasp-once:"));
            assert_eq!(is_held, failing.is_some() && recipe.contains("--detach"), "{script}: {locks}");
        }
    }
}

#[test]
fn each_cron_job_runs_once_when_the_clocks_change() {
    // Both times of a job have the same date in UTC, or the same local hour.
    let days = ["2026-03-29T00:30Z", "2026-03-29T23:30Z"];
    let unit = blocks("systemd").remove(0).replace("\\\n", "").replace("%%", "\\%").replace("$$", "$");
    for (line, times) in [
        (cron_line(&recipe("cron"), "report --"), days),
        (cron_line(&recipe("cron"), "sync --"), ["2026-10-25T00:00Z", "2026-10-25T01:00Z"]),
        (cron_line(&run("", "run --help").output, "* * *"), days),
        (cron_line(&unit, "ExecStart"), days),
    ] {
        assert!(line.contains("--wait ") && line.contains("--max-hold "), "{line}");
        let (directory, store) = local_store();
        for time in times {
            let script = line.replace("$(date", &format!("$(TZ=CET-1CEST,M3.5.0,M10.5.0/3 date -d {time}"));
            for (code, output) in [(0, "ran\n"), (if line.contains("-E 0") { 0 } else { 75 }, "")] {
                let ended = outcome(&mut bash(&directory, &store, &format!("{script} -- echo ran")));
                assert_eq!((ended.code, &*ended.output, &*ended.messages), (code, output, ""), "{script}");
            }
        }
    }
}

#[test]
fn the_hourly_job_skips_no_run_after_ids_in_local_time() {
    let (directory, store) = local_store();
    let earlier = "hasp run --at-most-once $(date +%FT%H) --keep 2d sync".to_owned();
    for (line, time) in [(earlier, "2026-12-01T00:00Z"), (cron_line(&recipe("cron"), "sync --"), "2026-12-01T09:00Z")] {
        let script = line.replace("$(date", &format!("$(TZ=JST-9 date -d {time}")) + " -- true";
        assert_eq!(outcome(&mut bash(&directory, &store, &script)).code, 0, "{script}");
    }
}
