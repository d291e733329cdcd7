//! How do I run a scheduled job on one machine only, although cron starts it on all of them?
//!
//! Give each run an id that is the same on all machines, such as its date, and call `once`. A lock alone is not enough:
//! it is free again for a machine whose clock is a second behind. `once` leaves a record of the run in the store.
//!
//! Choose what a crash or a failure may do. With `at_most_once` the run is missed. With `at_least_once` another machine
//! repeats it. If the store loses the record, both may run the job again.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use lock_any::{Locks, Result, Run};
use tokio::time::sleep;

/// Far longer than the difference between the machines' clocks.
const KEEP: Duration = Duration::from_secs(48 * 60 * 60);

/// What the jobs have done.
#[derive(Default)]
struct Work {
    reports: AtomicU32,
    mails: AtomicU32,
}

async fn nightly_jobs(machine: &str, locks: &Locks, date: &str, work: &Work) -> Result<()> {
    // The report must exist, and writing it twice does no harm.
    let report = locks.lock("report")?.once(date, KEEP)?;
    match report.at_least_once(async |_| write_report(machine, work).await).await? {
        Run::Done(()) => println!("{machine}: has written the report"),
        Run::Failed(error) => {
            println!("{machine}: {error}, so another machine takes over");
            return Ok(());
        }
        Run::Skipped => println!("{machine}: the report exists"),
    }

    // A second mail is worse than none.
    let mail = locks.lock("mail")?.once(date, KEEP)?;
    match mail.at_most_once(async || work.mails.fetch_add(1, Relaxed)).await? {
        Run::Done(_) => println!("{machine}: has sent the mail"),
        Run::Skipped => println!("{machine}: another machine sends the mail"),
    }
    Ok(())
}

async fn write_report(machine: &str, work: &Work) -> Result<(), &'static str> {
    sleep(Duration::from_millis(100)).await;
    if machine == "machine 1" {
        return Err("the disk is full");
    }
    work.reports.fetch_add(1, Relaxed);
    Ok(())
}

// The clock is paused, so the seconds of this example pass at once.
#[tokio::main(flavor = "current_thread", start_paused = true)]
async fn main() -> Result<()> {
    for date in ["2026-12-01", "2026-12-02"] {
        println!("{date}");
        let work = Work::default();
        // Each machine has its own `Locks` on the common store. Its clock is late by `delay`.
        let machine = async |name, delay| {
            sleep(Duration::from_millis(delay)).await;
            let locks = lock_any::connect("memory:").await?;
            nightly_jobs(name, &locks, date, &work).await
        };
        tokio::try_join!(
            machine("machine 1", 0),
            machine("machine 2, 50 ms late", 50),
            machine("machine 3, 5 s late", 5_000)
        )?;
        assert_eq!((work.reports.load(Relaxed), work.mails.load(Relaxed)), (1, 1));
    }
    Ok(())
}
