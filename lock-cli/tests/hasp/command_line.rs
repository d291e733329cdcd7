//! The command line: help, errors, completions and manual pages.

use std::fs;
use std::process::{Command, Stdio};

use crate::program::{HASP, hasp, outcome, run};
use lock_testkit::TempFolder;
use lock_testkit::fault::WrongAddress;

const COMMANDS: [&str; 10] =
    ["run", "status", "unlock", "hold", "check", "release", "doctor", "migrate", "completions", "man"];

#[test]
fn hasp_alone_prints_the_help_which_begins_with_run() {
    let alone = run("", "");
    assert_eq!((alone.code, &*alone.output), (64, ""));
    let help = run("", "--help");
    assert_eq!((help.code, &*help.messages), (0, ""));
    assert_eq!(help.output, alone.messages);
    let listed: Vec<_> = help.output.lines().skip_while(|line| *line != "Commands:").skip(1).collect();
    let listed = listed.iter().map_while(|line| line.split_whitespace().next());
    assert_eq!(listed.collect::<Vec<_>>(), COMMANDS, "no hidden command appears");
    assert!(help.output.contains("hasp run nightly-report -- "), "{}", help.output);
}

#[test]
fn the_help_of_each_command_has_an_example() {
    for command in COMMANDS {
        let help = run("", &format!("{command} --help"));
        assert_eq!(help.code, 0);
        assert!(help.output.contains(&format!("  hasp {command} ")), "{}", help.output);
        assert!(!help.output.contains("TODO"), "{}", help.output);
    }
}

#[test]
fn the_short_help_of_run_fits_a_screen_and_the_other_pages_have_the_rest() {
    let short = outcome(hasp("", "run -h").env("COLUMNS", "80")).output;
    assert!(short.lines().count() <= 24 && short.lines().all(|line| line.len() <= 80), "{short}");
    assert!(["--store", "--wait", "--max-hold"].iter().all(|option| short.contains(option)), "{short}");
    for page in ["help run", "man run", "completions fish"] {
        assert!(run("", page).output.contains("Send signals only to the command"), "{page}");
    }
}

#[test]
fn an_error_is_one_sentence_that_names_the_fix() {
    let closed = WrongAddress::closed().unwrap();
    for (arguments, message) in [
        ("stats", "a similar subcommand exists: 'status'; see `hasp --help`"),
        ("status", "write: hasp status KEY, or hasp status --all; see `hasp status --help`"),
        ("status k --jsn", "a similar argument exists: '--json'; see `hasp status --help`"),
        ("status k --all", "cannot be used with"),
        ("hold k --wait 5", "write 5s for seconds; see `hasp hold --help`"),
        ("hold k --wait soon", "write a number with a unit, such as 500ms, 30s, 5m or 1h30m"),
        ("completions tcsh", "possible values: bash"),
        ("man stat", "there is no command `stat`"),
        ("man __execute", "there is no command `__execute`"),
        ("run", "the name of the lock and the command are missing"),
        ("run deploy --wiat 5s -- make", "a similar argument exists: '--wait'; see `hasp run --help`"),
        ("run my key -- make", "`key` is one word too many before `--`; write a key with spaces in quotes"),
        ("run deploy", "write: hasp run KEY -- COMMAND; see `hasp run --help`"),
        ("run deploy make -j4", "write `--` before the command: hasp run KEY -- "),
    ] {
        let refused = run(&format!("redis://{closed}"), arguments);
        assert_eq!((refused.code, &*refused.output), (64, ""), "{arguments}");
        assert!(refused.messages.contains(message), "{arguments}: {}", refused.messages);
        assert_eq!(refused.messages.lines().count(), 1, "{arguments}: {}", refused.messages);
    }
    let empty = outcome(hasp("", "status").arg(""));
    assert!(empty.messages.contains("the key is empty; use the name of the resource"), "{}", empty.messages);
    let json = run("", "--json-log status");
    let json: serde_json::Value = serde_json::from_str(&json.messages).unwrap();
    assert_eq!(
        json["message"],
        "the name of the lock is missing; write: hasp status KEY, or hasp status --all; see `hasp status --help`"
    );
}

#[test]
fn completions_offer_the_visible_commands() {
    let complete = r#"source <("$0" completions bash); COMP_CWORD=1; COMP_WORDS=(hasp ""); _hasp hasp "" hasp
        echo "${COMPREPLY[@]}""#;
    let offered = outcome(Command::new("bash").args(["-c", complete, HASP]).stdin(Stdio::null()));
    let offered: Vec<_> = offered.output.split_whitespace().filter(|word| !word.starts_with('-')).collect();
    assert_eq!(offered, COMMANDS);
    for shell in ["zsh", "fish", "elvish", "powershell"] {
        let script = run("", &format!("completions {shell}"));
        assert_eq!(script.code, 0);
        assert!(script.output.contains("unlock") && !script.output.contains("__execute"), "{shell}");
    }
}

#[test]
fn each_visible_command_has_a_manual_page() {
    let directory = TempFolder::new("man").unwrap();
    let man1 = directory.path().join("share/man1");
    assert_eq!(outcome(hasp("", "man --write").arg(&man1)).code, 0);
    let mut written: Vec<_> =
        fs::read_dir(&man1).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap()).collect();
    written.sort();
    let mut expected: Vec<_> = COMMANDS.iter().map(|command| format!("hasp-{command}.1")).collect();
    expected.push("hasp.1".to_owned());
    expected.sort();
    assert_eq!(written, expected);

    let page = run("", "man status").output;
    assert_eq!(page, fs::read_to_string(man1.join("hasp-status.1")).unwrap());
    assert!(page.contains(".SH EXAMPLES\n.nf\n") && page.contains(".SH \"EXIT CODES\"\n.nf\n"), "{page}");
    let refused = run("", "man --write /dev/null/x");
    assert_eq!(refused.code, 64);
    assert!(refused.messages.contains("choose another directory"), "{}", refused.messages);
}
