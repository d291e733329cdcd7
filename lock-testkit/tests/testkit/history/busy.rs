use lock_testkit::history::Anomaly;

use super::{assert_good, times};

/// `b` is refused: it sends its request at 50, and gets the answer at 60.
fn refused(before: &str) -> String {
    format!("{before}\n50 b acquire invoke hold=2\n60 b acquire busy hold=2")
}

#[test]
fn a_busy_that_no_other_client_explains_is_unjustified() {
    for bad in [
        "",
        // Released before; lost before; another key.
        "10 a acquire ok hold=1\n 20 a release invoke hold=1\n 49 a release ok hold=1",
        "10 a acquire ok hold=1\n 20 a release invoke hold=1\n 49 a release not_held hold=1",
        "10 a acquire ok hold=1\n 20 a renew not_held hold=1",
        "10 a acquire ok hold=1 key=other",
        // Refused or failed before.
        "10 a acquire invoke hold=1\n 20 a acquire fail hold=1",
        "10 a acquire invoke hold=1\n 20 a acquire busy hold=1\n 5 c acquire ok hold=3\n 15 c stop ok hold=3\n 16 c free ok",
        // Killed or of unknown effect, and found free afterwards.
        "10 a acquire ok hold=1 deadline=20\n 15 a stop ok\n 30 z free ok",
        "10 a acquire invoke hold=1\n 20 a acquire unknown hold=1\n 30 z free ok",
        "10 a acquire invoke hold=1\n 20 a stop ok\n 30 z free ok",
        // Granted afterwards.
        "61 a acquire invoke hold=1\n 62 a acquire ok hold=1",
    ] {
        assert_eq!(times(Anomaly::UnjustifiedBusy, &refused(bad)), [[50, 60]], "{bad}");
    }
}

#[test]
fn a_busy_is_justified_by_any_possible_holder() {
    for good in [
        // Held until the start of the attempt, or requested at its end.
        "10 a acquire ok hold=1\n 20 a release invoke hold=1\n 50 a release ok hold=1",
        "60 a acquire invoke hold=1\n 70 a acquire ok hold=1",
        // Its deadline has passed or its holder was killed, but the store may keep the entry longer.
        "10 a acquire ok hold=1 deadline=20",
        "10 a acquire ok hold=1 deadline=20\n 15 a stop ok",
        // A release or an acquisition of unknown effect.
        "10 a acquire ok hold=1\n 20 a release invoke hold=1\n 30 a release unknown hold=1",
        "10 a acquire invoke hold=1\n 20 a acquire unknown hold=1",
        "10 a acquire invoke hold=1",
        // Found free before the acquisition started.
        "10 z free ok\n 20 a acquire invoke hold=1\n 30 a acquire ok hold=1",
        // The lock was found free while the request was pending. The request may still acquire it.
        "10 a acquire invoke hold=1\n 20 z free ok\n 70 a acquire ok hold=1",
        // A waiter with a queue entry that is refused in the end.
        "10 a acquire invoke hold=1\n 55 a acquire busy hold=1\n 5 c acquire ok hold=3",
        // Another hold of the same actor.
        "10 b acquire ok hold=1",
    ] {
        assert_good(Anomaly::UnjustifiedBusy, &refused(good));
    }
    // Two clients refuse each other, as in a split vote.
    let lines =
        "10 a acquire invoke hold=1\n 11 b acquire invoke hold=2\n 20 a acquire busy hold=1\n 21 b acquire busy hold=2";
    assert_good(Anomaly::UnjustifiedBusy, lines);
}
