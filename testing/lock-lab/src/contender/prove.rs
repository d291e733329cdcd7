//! Starts a lab and proves that it controls the clocks of its contenders.

use std::path::Path;
use std::time::Duration;

use lock_clock::Clock;
use lock_testkit::history::History;

use super::link::Link;
use super::protocol::{Answer, Command};
use super::setup::Setup;
use crate::failure::Failure;
use crate::lab::Lab;

/// Starts a lab, and proves that a contender reads the lab's clocks. Without this proof, a lock could pass the clock
/// scenarios only because its clock did not change.
///
/// # Errors
///
/// If the contender reads other clocks, or the lab cannot be started.
pub(crate) async fn start_lab(program: &Path) -> Result<Lab, Failure> {
    let lab = Lab::start(program)?;
    let slot = lab.slot()?;
    let link = Link::start(program, Some(&slot), Setup::lenient(), &History::new(), "clock-check")?;
    let Answer::Clocks { realtime, monotonic, boottime, lab: lab_clock } =
        link.begin(Command::Clocks)?.answer().await?
    else {
        return Err("a contender does not report its clocks".into());
    };
    for (clock, reading) in
        [(Clock::Wall, realtime), (Clock::Monotonic, monotonic), (Clock::Boottime, boottime), (Clock::Lab, lab_clock)]
    {
        slot.prove(clock, || Ok(Duration::from_nanos(reading)))?;
    }
    Ok(lab)
}
