//! What the comparison tells the author of a lock.

use serde_json::{Value, json};

use super::{Run, row, script};
use crate::report::browser::Browser;
use crate::report::check;

fn ids<'a>(run: &'a Value, group: &str) -> Vec<&'a str> {
    run["verdicts"][0][group].as_array().unwrap().iter().map(|entry| entry["scenario"].as_str().unwrap()).collect()
}

/// Checks that the lock must fix exactly these faults, and that each cause contains these words.
fn must_fix(faults: &str, driver: String, causes: &[(&str, &str)]) -> (Run, Value) {
    let run = Run::of(format!("faults --stores redis --strict {faults}").trim(), &[driver]);
    let json = run.json_with_code(1);
    assert_eq!(ids(&json, "fix"), causes.iter().map(|(id, _)| *id).collect::<Vec<_>>(), "{}", run.stdout);
    for (entry, (_, cause)) in json["verdicts"][0]["fix"].as_array().unwrap().iter().zip(causes) {
        assert!(entry["cause"].as_str().unwrap().contains(cause), "{entry}");
    }
    (run, json)
}

fn naive(strategy: &str, causes: &[(&str, &str)]) -> Run {
    let (run, json) = must_fix("", format!(r#"mine="$BENCH" __drive naive-{strategy}"#), causes);
    assert_eq!(ids(&json, "limits"), ["S07", "S33", "S36", "S36reach", "S40flush"], "{}", run.stdout);
    assert_eq!(ids(&json, "not_tested"), ["S07+f"], "{}", run.stdout);
    run
}

const OWN_ENTRY: (&str, &str) = ("S04", "its own entry");
const GET_THEN_DEL: (&str, &str) = ("S19", "sends GET and then DEL; B got the lock in between");

#[test]
fn setnx_expire_gets_its_known_flaws_and_nothing_else() {
    let crash = ("S01", "SETNX and then EXPIRE; A crashed before it had set the ttl");
    naive("setnx-expire", &[crash, OWN_ENTRY, GET_THEN_DEL, ("S29", "sends EXPIRE, which does not check the owner")]);
}

#[test]
fn getset_gets_its_known_flaws_and_nothing_else() {
    naive("getset", &[OWN_ENTRY, ("S11", "SETNX, GET and then GETSET"), GET_THEN_DEL, ("S29", "renewal sends SET;")]);
}

#[test]
fn blind_delete_gets_its_known_flaws_at_the_top_of_the_page_and_in_junit() {
    let blind = "sends DEL, which does not check the owner";
    let run = naive("blind-delete", &[OWN_ENTRY, ("S18", blind), ("S19", blind), ("S29", "sends PEXPIRE, which")]);
    let headings: Vec<_> = run.stdout.lines().filter(|line| line.starts_with("- ") && line.ends_with(':')).collect();
    let harms: Vec<_> = headings.iter().map(|line| line.split_once(':').unwrap().0).collect();
    assert_eq!(harms, ["- Two holders", "- Two holders", "- Only time is lost"], "{}", run.stdout);
    assert!(
        run.stdout.contains("any lease: S07, S33, S36, S36reach, S40flush.") && run.stdout.lines().count() <= 36,
        "{}",
        run.stdout
    );
    assert!(run.file("md").contains("What helps:") && !run.file("md").contains("## Faults"));
    let mut browser = Browser::start();
    for (width, colours) in [(1280, "light"), (360, "dark")] {
        browser.resize(width, colours);
        browser.open(&format!("file://{}/faults-1.html", run.folder.path().display()));
        for name in ["beyondTheEdge", "lowContrast", "structure"] {
            assert_eq!(check(&mut browser, name), json!([]), "{name}, {width} pixels");
        }
    }
    assert_eq!(
        browser.evaluate("document.querySelector('h2, table').innerText"),
        "mine: 4 faults to fix, 1 not tested"
    );
    let open = browser.evaluate("[...document.querySelectorAll('.telling')].map(({ id }) => id).join()");
    assert_eq!(open, "S18/mine,S19/mine,S29/mine,S04/mine");
    let text = browser.evaluate("document.body.innerText").to_string();
    assert!(["every strategy", "documented", "matrix"].iter().all(|words| !text.contains(words)), "{text}");

    let junit = format!("new DOMParser().parseFromString({}, 'text/xml')", json!(run.file("xml")));
    let failed = format!("[...{junit}.querySelectorAll('testcase:has(failure), parsererror')]");
    assert_eq!(browser.evaluate(&format!("{failed}.map((one) => one.getAttribute('name')).join()")), "S04,S18,S19,S29");
}

#[test]
fn a_sleepy_waiter_a_constant_token_and_an_unnoticed_loss_each_spoil_only_their_own_cell() {
    let causes = [("S07+f", "the tokens 1 and then 1"), ("S52", "it slept on"), ("S59", "`held` with `ok`")];
    let (_, json) = must_fix("S18 S07+f S52 S59", script("mine", "careless"), &causes);
    assert_eq!(row(&json, "mine", "observed"), ["holds", "unsafe", "stuck", "unsafe"]);
}

#[test]
fn a_refused_attempt_that_extends_the_lock_spoils_no_hand_over() {
    let (_, json) = must_fix("S18 S29 S52", script("mine", "renews-when-refused"), &[("S52", "outlasted")]);
    assert_eq!(row(&json, "mine", "observed"), ["holds", "holds", "stuck"]);
}

#[test]
fn a_loss_must_outlast_the_silence() {
    must_fix("S59", script("mine", "forgets-its-loss"), &[("S59", "`held` with `ok`")]);
}

#[test]
fn a_renewal_must_not_recreate_the_lock() {
    must_fix("S31", script("mine", "renews-by-set"), &[("S31", "sends SET; it took the lock again")]);
}

#[test]
fn a_lock_that_refuses_an_unreplicated_grant_holds_and_needs_no_optional_command() {
    let run = Run::of("faults S33 S07+f S29 S59 --stores redis --strict", &[script("mine", "waits")]).json();
    assert_eq!(row(&run, "mine", "observed"), ["holds", "not_played", "not_played", "not_played"]);
}

#[test]
fn a_lock_that_always_waits_for_a_replica_gets_one_and_can_still_break() {
    let run = Run::of("faults S11 S33 S36 --stores redis", &[script("mine", "waits-too-early")]).json();
    assert_eq!(row(&run, "mine", "observed"), ["holds", "unsafe", "unsafe"]);
}

#[test]
fn a_lock_that_excludes_nobody_fails_and_gets_no_other_cause() {
    must_fix("S11", script("mine", "excludes-nobody"), &[("C1", "while another client held the lock")]);
}

#[test]
fn an_error_is_no_grant_whether_it_comes_from_the_connection_or_from_the_server() {
    for flaw in ["fails-open", "fails-open-in-acquire", "takes-any-reply"] {
        must_fix("S68", script("mine", flaw), &[("S68", "although the store gave only errors")]);
    }
}

#[test]
fn a_lock_that_still_waits_for_its_store_has_not_survived_its_errors() {
    let run = Run::of("faults S68 --stores redis --strict", &[script("mine", "waits-for-its-store")]).json();
    assert_eq!(row(&run, "mine", "observed"), ["not_played"]);
    let entries = run["verdicts"][0]["not_tested"].as_array().unwrap();
    let entry = entries.iter().find(|entry| entry["scenario"] == "S68").unwrap();
    assert!(entry["remedy"].as_str().unwrap().contains("your client library's error within 10 s"), "{entry}");
}

#[test]
fn only_one_of_two_clients_may_take_over_an_expired_entry() {
    must_fix("S12", script("mine", "takes-over"), &[("S12", "sends GET, DEL and then SETNX; C asked in between")]);
}

#[test]
fn a_holder_must_renew_again_after_an_error() {
    must_fix("S30", script("mine", "renews-until-an-error-for-good"), &[("S30", "not even renew its next lock")]);
}

#[test]
fn a_holder_that_gives_up_after_an_error_must_know_it() {
    must_fix("S30", script("mine", "renews-until-an-error-and-says-held"), &[("S30", "`held` with `ok`")]);
}

#[test]
fn a_lock_that_may_stop_its_work_after_an_error_gets_a_warning_and_passes() {
    let run = Run::of("faults S30 --stores redis --strict", &[script("mine", "renews-until-an-error")]);
    assert_eq!(row(&run.json(), "mine", "observed"), ["not_played"]);
    assert!(run.stdout.contains("Warning about mine: It stops renewing after an error"), "{}", run.stdout);
}

#[test]
fn a_holder_must_heed_a_refused_renewal() {
    must_fix("S69", script("mine", "renews-on-and-says-held"), &[("S69", "sends EVAL; it found no entry")]);
}

#[test]
fn a_renewal_must_end_with_the_release() {
    must_fix("S28", script("mine", "renews-for-ever"), &[("S28", "the lock then stayed held")]);
}

#[test]
fn what_may_be_on_purpose_gets_a_warning_and_passes() {
    for (flaw, warning) in [("reenters", "gets it again"), ("renews-on", "It goes on renewing a lock")] {
        let run = Run::of("faults S11 --stores redis --strict", &[script("mine", flaw)]);
        assert!(run.json()["strategies"][0]["warnings"][0].as_str().unwrap().contains(warning), "{}", run.stdout);
        assert!(run.stdout.starts_with("Warning about mine") && run.stdout.contains(warning), "{}", run.stdout);
    }
}

#[test]
fn a_fault_that_older_lines_with_allow_do_not_name_fails_only_a_lock_that_it_breaks() {
    let run = Run::of("faults S28 --stores redis --strict", &[script("mine", "dies-in-S28")]);
    assert_eq!(row(&run.json(), "mine", "observed"), ["inconclusive"]);
    assert!(run.stdout.contains("(exit status: 3)"), "{}", run.stdout);
    Run::of("faults S12 --stores redis --strict", &[script("mine", "never-expires")]).json();
}

#[test]
fn a_lock_that_skips_a_late_release_is_told_so_and_not_blamed_for_it() {
    let run = Run::of("faults S01 S19 --stores redis", &[script("mine", "keeps-a-margin")]);
    assert_eq!(row(&run.json(), "mine", "observed"), ["holds", "not_played"]);
    assert!(run.stdout.contains("with a lease of 2 s, the release sends nothing"), "{}", run.stdout);
}

mod full {
    use super::*;

    #[test]
    fn a_lock_that_always_waits_for_two_replicas_survives_the_failover() {
        let run = Run::of("faults S18 S33 S36 --stores redis", &[script("mine", "waits-for-two")]).json();
        assert_eq!(row(&run, "mine", "observed"), ["holds", "holds", "unsafe"]);
    }

    #[test]
    fn a_shared_owner_is_named_and_one_option_allows_the_faults_of_two_locks() {
        let drivers = [script("mine", "shares-its-owner"), script("other", "expires-late")];
        let run = Run::of("faults S01 S18 --stores redis --strict", &drivers);
        let cause = run.json_with_code(1)["verdicts"][0]["fix"][0]["cause"].to_string();
        assert!(cause.contains("all clients store the same value"), "{cause}");
        assert_eq!(run.stdout.matches(" --strict --allow S01,S18\n").count(), 2, "{}", run.stdout);
    }

    #[test]
    fn a_late_renewal_does_not_hide_the_end_of_the_lease() {
        must_fix("S67", script("mine", "renews-too-late"), &[("S67", "B got the lock while A was still working")]);
    }

    #[test]
    fn each_request_of_a_renewal_is_delayed_in_turn() {
        let cause = "GET and then PEXPIRE; B got the lock in between";
        must_fix("S29 S31", script("mine", "checks-then-renews"), &[("S29", cause)]);
    }

    #[test]
    fn a_blind_renewal_that_never_shortens_a_lease_is_found() {
        must_fix("S29", script("mine", "renews-upwards"), &[("S29", "kept the lock held after B had crashed")]);
    }

    #[test]
    fn a_renewal_in_the_wrong_unit_is_found_and_no_other_play_hides_it() {
        let (_, json) = must_fix("S31 S52", script("mine", "renews-in-seconds"), &[("S52", "renewal sends EXPIRE")]);
        assert_eq!(row(&json, "mine", "observed"), ["not_played", "stuck"]);
    }
}
