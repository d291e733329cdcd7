//! Why a lock broke, in its own commands. A rule names a flaw only if the commands prove it. Otherwise it says what was
//! sent and what followed, because the lab does not read scripts or SQL.

use lock_testkit::history::{Anomaly, Phase};

use super::Explanation;
use super::remedy::Remedy;
use crate::driver::Driver;
use crate::driver::sent::Sent;
use crate::scenario::{Damage, Outcome, Scenario};

// Commands of Redis. None of those that delete or expire can compare a value.
const READS: &[&str] = &["GET", "MGET", "HGET", "HMGET", "HGETALL", "HEXISTS"];
const DELETES: &[&str] = &["DEL", "UNLINK", "GETDEL"];
const EXPIRES: &[&str] = &["EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "GETEX"];

/// Why two clients get the lock without a fault, if they do.
pub(super) fn without_fault(driver: &Driver) -> Option<Explanation> {
    let harm = if driver.found.excludes_nobody {
        "it answered `ok` while another client held the lock"
    } else if driver.found.has_race {
        "B asked in between, and both clients got the lock"
    } else {
        return None;
    };
    let cause = format!("Your acquire sends {}; {harm}.", in_order(&driver.found.acquire));
    Some(Explanation::new(cause, Remedy::TakeAtomically.for_lock(driver)))
}

/// Why a fault broke a lock that could survive it. `broke` says whether another fault of the run did so, too.
pub(super) fn of(scenario: &Scenario, driver: &Driver, outcome: &Outcome, broke: &dyn Fn(&str) -> bool) -> Explanation {
    let (sent, anomalies) = (&outcome.sent, outcome.anomalies());
    let acquire = in_order(&driver.found.acquire);
    match scenario.id {
        "S52" if anomalies.contains(&Anomaly::LostWakeup) => Explanation::new(
            format!(
                "Your waiter sends {}; it slept on after the holder's lease had ended.",
                each_once(&sent.rival_acquire)
            ),
            Remedy::WakeUp.for_lock(driver),
        ),
        "S01" | "S52" => crash(driver, sent),
        "S04" => lost_reply(driver, sent),
        "S07+f" => tokens(driver, sent),
        "S11" => Explanation::new(
            format!(
                "With its clock a minute ahead, your acquire sends {}; it took a held lock.",
                in_order(&sent.rival_acquire)
            ),
            Remedy::UseClockOfStore.for_lock(driver),
        ),
        "S12" => takeover(driver, sent),
        "S18" | "S19" => release(driver, sent, broke("S18")),
        "S29" => renewal_of_anothers(driver, outcome),
        "S31" => Explanation::new(
            format!(
                "Your renewal sends {}; it took the lock again after B had held and released it.",
                each_once(&late_renewal(driver, sent))
            ),
            Remedy::RenewOnlyOwn.for_lock(driver),
        ),
        "S28" => Explanation::new(
            format!(
                "Your holder sends {} during the work, and {} to release; the lock then stayed held.",
                usual_renewal(driver),
                each_once(&sent.release)
            ),
            Remedy::EndHold.for_lock(driver),
        ),
        "S30" => failed_renewal(driver),
        "S59" => Explanation::new(
            "A was cut off, and B got the lock. A whole lease later, A still answered `held` with `ok`.",
            Remedy::NoticeLoss.for_lock(driver),
        ),
        "S67" => long_work(driver),
        "S68" => Explanation::new(
            "Your acquire answered `ok` although the store gave only errors; B got the same lock.",
            Remedy::FailClosed.for_lock(driver),
        ),
        "S69" => Explanation::new(
            format!(
                "Your renewal sends {}; it found no entry, but two leases later A still answered `held` with `ok`.",
                usual_renewal(driver)
            ),
            Remedy::HeedRefusal.for_lock(driver),
        ),
        "S33" | "S36" => Explanation::new(
            format!("Your acquire sends {acquire}; B got the same lock after one server had failed."),
            Remedy::SurviveServer.for_lock(driver),
        ),
        _ => Explanation::new(format!("Your acquire sends {acquire}; the cause is unknown."), "Read the time line."),
    }
}

fn crash(driver: &Driver, sent: &Sent) -> Explanation {
    let (commands, acquire) = (&driver.found.acquire, in_order(&driver.found.acquire));
    if driver.found.outlasts_its_lease {
        return Explanation::new(
            format!(
                "Your acquire sends {acquire}; its entry does not expire, or later than the lease that it was given."
            ),
            Remedy::UseLease.for_lock(driver),
        );
    }
    let cause = if has_any(commands, EXPIRES) && !has_any(&sent.acquire, EXPIRES) {
        format!("Your acquire sends {acquire}; A crashed before it had set the ttl, and the lock stayed held.")
    } else if sent.acquire.len() < commands.len() {
        format!("Your acquire sends {acquire}; A crashed after {}, and the lock stayed held.", in_order(&sent.acquire))
    } else {
        let renewal = usual_renewal(driver);
        return Explanation::new(
            format!(
                "Your acquire sends {acquire}, and your renewal sends {renewal}; the lock outlasted a crashed \
                 holder's lease."
            ),
            Remedy::CheckEachTtl.for_lock(driver),
        );
    };
    Explanation::new(cause, Remedy::CreateWithTtl.for_lock(driver))
}

fn lost_reply(driver: &Driver, sent: &Sent) -> Explanation {
    let (harm, remedy) = match sent.answer {
        Some(Phase::Busy) => ("A answered `busy`, and its own entry kept everybody out", Remedy::FindOwnEntry),
        Some(Phase::Ok) => ("A got the lock and released it, but it stayed held", Remedy::CountOnce),
        _ => ("A gave up with an error, and left its entry behind", Remedy::FindOwnEntry),
    };
    let cause = format!("Your acquire sends {}; after a lost reply {harm}.", in_order(&driver.found.acquire));
    Explanation::new(cause, remedy.for_lock(driver))
}

fn takeover(driver: &Driver, sent: &Sent) -> Explanation {
    let cause = format!(
        "To take over a crashed holder's entry, your acquire sends {}; C asked in between, and both got the lock.",
        in_order(&sent.rival_acquire)
    );
    Explanation::new(cause, Remedy::TakeOverAtomically.for_lock(driver))
}

fn tokens(driver: &Driver, sent: &Sent) -> Explanation {
    let acquire = in_order(&driver.found.acquire);
    let tokens: Vec<_> = sent.tokens.iter().map(u64::to_string).collect();
    Explanation::new(
        format!(
            "Your acquire sends {acquire}; its holders got the tokens {}, so a resource cannot tell the later one.",
            in_order(&tokens)
        ),
        Remedy::CountTokens.for_lock(driver),
    )
}

/// `needs_no_race` says that the release also does harm if the lock has changed hands before it begins.
fn release(driver: &Driver, sent: &Sent, needs_no_race: bool) -> Explanation {
    let sends = format!("Your release sends {}", in_order(&sent.release));
    let cause = if has_only(&sent.release, DELETES) {
        format!("{sends}, which does not check the owner; it deleted B's lock.")
    } else if sent.has_same_value {
        format!("{sends}, but all clients store the same value; it deleted B's lock.")
    } else if !needs_no_race && reads_first(&sent.release) {
        format!("{sends}; B got the lock in between.")
    } else {
        format!("{sends}; afterwards B's lock was gone. {}", suspicion(driver))
    };
    Explanation::new(cause, Remedy::ReleaseOnlyOwn.for_lock(driver))
}

/// The general cause of a late request that harms the next holder.
const fn suspicion(driver: &Driver) -> &'static str {
    if driver.found.has_race {
        "This may follow from C1, so fix that first."
    } else {
        "Probably the step that writes does not check the owner, or two clients have the same owner."
    }
}

fn renewal_of_anothers(driver: &Driver, outcome: &Outcome) -> Explanation {
    let commands = late_renewal(driver, &outcome.sent);
    let sends = format!("Your renewal sends {}", each_once(&commands));
    let harm = match outcome.damage() {
        Some(Damage::Unsafe) => "it cut B's lease short",
        _ => "it kept the lock held after B had crashed",
    };
    let cause = if has_only(&commands, EXPIRES) {
        format!("{sends}, which does not check the owner; {harm}.")
    } else if outcome.sent.has_same_value {
        format!("{sends}, but all clients store the same value; {harm}.")
    } else if outcome.request > Some(1) && reads_first(&commands) {
        format!("{sends}; B got the lock in between, and {harm}.")
    } else {
        format!("{sends}; {harm}. {}", suspicion(driver))
    };
    Explanation::new(cause, Remedy::RenewOnlyOwn.for_lock(driver))
}

/// The commands of a usual renewal, and those that followed the loss.
fn late_renewal(driver: &Driver, sent: &Sent) -> Vec<String> {
    driver.found.renewal.iter().flatten().chain(&sent.after_hand_over).cloned().collect()
}

fn usual_renewal(driver: &Driver) -> String {
    in_order(driver.found.renewal.as_deref().unwrap_or_default())
}

fn failed_renewal(driver: &Driver) -> Explanation {
    let cause = if driver.found.has_held {
        "One renewal failed, and the lease ended. B got the lock, but A still answered `held` with `ok`."
    } else {
        "After one failed renewal, A did not even renew its next lock, and B got that before A's release. If your \
         work stops at a deadline, let the driver show that by answering `held`."
    };
    Explanation::new(cause, Remedy::RenewAfterError.for_lock(driver))
}

fn long_work(driver: &Driver) -> Explanation {
    match driver.found.renewal.as_deref() {
        None | Some([]) => Explanation::new(
            "Your lock sends no renewal; B got it while A was still working.",
            Remedy::Renew.for_lock(driver),
        ),
        Some(commands) => Explanation::new(
            format!("Your holder sends {}, but B got the lock while A was still working.", in_order(commands)),
            Remedy::RenewInTime.for_lock(driver),
        ),
    }
}

fn has_any(commands: &[String], among: &[&str]) -> bool {
    commands.iter().any(|command| among.contains(&&**command))
}

fn has_only(commands: &[String], among: &[&str]) -> bool {
    !commands.is_empty() && commands.iter().all(|command| among.contains(&&**command))
}

/// Whether a read has a request of its own, and another one follows.
fn reads_first(commands: &[String]) -> bool {
    commands.split_last().is_some_and(|(_, earlier)| has_any(earlier, READS))
}

/// As in "WATCH, GET and then DEL".
fn in_order(commands: &[String]) -> String {
    const MOST: usize = 8;

    match commands {
        [] => "nothing".to_owned(),
        [one] => one.clone(),
        _ if commands.len() > MOST => format!("{} and more", commands[..MOST].join(", ")),
        [earlier @ .., last] => format!("{} and then {last}", earlier.join(", ")),
    }
}

/// The same for the commands of a loop.
fn each_once(commands: &[String]) -> String {
    let first = commands.iter().enumerate().filter(|(at, command)| !commands[..*at].contains(command));
    in_order(&first.map(|(_, command)| command.clone()).collect::<Vec<_>>())
}
