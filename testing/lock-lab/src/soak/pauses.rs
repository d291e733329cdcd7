//! A soak with one kind of fault: holders are stopped at random points, for longer than their leases. The locks and the
//! data are in one database. The soak counts the updates that are lost, with and without fenced transactions.

use std::io::Write;
use std::path::Path;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::try_join_all;
use lock_core::Lease;
use lock_testkit::history::History;
use tokio::time::{Instant, sleep};

use super::expectation::NotSoakable;
use crate::contender::Contender;
use crate::contender::handles::RemoteHold;
use crate::contender::prove;
use crate::contender::resource::Resource;
use crate::contender::setup::Setup;
use crate::failure::Failure;
use crate::lab::Lab;
use crate::scenario::case::Case;
use crate::strategy::Strategy;
use crate::strategy::kind::{Kind, Store};

/// The options of a soak with pauses.
#[derive(Debug)]
#[allow(clippy::exhaustive_structs, reason = "the program decides every option")]
pub struct PausesOptions {
    /// The strategy, which must keep its locks in `PostgreSQL`.
    pub strategy: Strategy,
    /// How often a contender is paused.
    pub pauses: u32,
    /// The seed of the points at which holders are stopped.
    pub seed: u64,
}

const CONTENDERS: u32 = 6;

/// The lease of a holder that is paused.
const TTL: Duration = Duration::from_millis(150);

/// The lease of a holder that is not paused.
const LONG_TTL: Duration = Duration::from_secs(10);

/// How long a session may be idle. A session lock ends then.
const SESSION: Duration = Duration::from_millis(200);

/// How long a contender is paused.
const PAUSE: Duration = Duration::from_millis(300);

/// Runs the soak, and writes its report to `out`. Returns whether no update was lost in fenced transactions.
///
/// # Errors
///
/// [`NotSoakable`] if the strategy does not keep its locks in `PostgreSQL`. Another error if the server does not start.
pub async fn soak(program: &Path, options: &PausesOptions, out: &mut (dyn Write + Send)) -> Result<bool, Failure> {
    let PausesOptions { strategy, pauses, seed } = *options;
    let name = strategy.name();
    if strategy.kind().store() != Store::Postgres {
        return Err(NotSoakable(format!("{name} cannot be used with --pauses: its locks are not in PostgreSQL")).into());
    }
    writeln!(out, "soak of {name} with {pauses} pauses, seed {seed}")?;
    let lab = prove::start_lab(program).await?;
    let key = format!("pauses-{:x}", fastrand::u64(..));
    let case = Case::new(&lab, strategy, key, History::with_clock(lab.now()), None);

    let can_fence = strategy.kind() == Kind::PostgresLease;
    let rows = if can_fence { vec![case.row(true)?, case.row(false)?] } else { vec![case.row(false)?] };
    let mut setup = Setup::lenient();
    setup.limits.session = SESSION;
    let names: Vec<_> = (0..CONTENDERS).map(|number| format!("contender {number}")).collect();
    let contenders = try_join_all(names.iter().map(|name| case.contender_with(name, setup))).await?;
    let play = |(number, contender)| {
        let rng = Rng::with_seed(seed.wrapping_add(number));
        compete(contender, &rows, pauses.div_ceil(CONTENDERS), rng)
    };
    try_join_all((0..).zip(&contenders).map(play)).await?;

    let mut is_sound = true;
    for row in &rows {
        let (writes, lost) = count(&lab, row)?;
        let is_fenced = matches!(row, Resource::Row(row) if row.fenced);
        let kind = if is_fenced { "fenced" } else { "plain" };
        writeln!(out, "{writes} writes in {kind} transactions, {lost} updates lost")?;
        is_sound &= !is_fenced || lost == 0;
    }
    Ok(is_sound)
}

/// Adds one to a row twice for each pause. The first write is not disturbed, so that there are updates to lose however
/// slow the machine is. The pause begins at a random point of the second.
async fn compete(contender: &Contender, rows: &[Resource], pauses: u32, mut rng: Rng) -> Result<(), Failure> {
    for _ in 0..pauses {
        let held = acquire(contender, LONG_TTL).await?;
        let started = Instant::now();
        write(contender, &rows[rng.usize(..rows.len())], held).await?;
        let point = started.elapsed().min(TTL).mul_f64(rng.f64());

        let held = acquire(contender, TTL).await?;
        let pausing = async {
            sleep(point).await;
            contender.stop()?;
            sleep(PAUSE).await;
            contender.cont()?;
            Ok(())
        };
        tokio::try_join!(pausing, write(contender, &rows[rng.usize(..rows.len())], held))?;
    }
    Ok(())
}

/// Tries again after an error, because the server may have ended the session during a pause.
async fn acquire(contender: &Contender, ttl: Duration) -> Result<RemoteHold, Failure> {
    loop {
        if let Ok(held) = contender.acquiring(Lease::fixed(ttl), PAUSE * 10)?.outcome().await? {
            return Ok(held);
        }
    }
}

/// Adds one to the row, and releases the lock.
async fn write(contender: &Contender, row: &Resource, held: RemoteHold) -> Result<(), Failure> {
    // The server may have closed the connection. The row itself has the truth.
    drop(contender.increment(row, &held).await);
    held.release().await.map(drop)
}

/// How many writes were committed, and how many of them replaced the update of another one.
fn count(lab: &Lab, row: &Resource) -> Result<(u64, u64), Failure> {
    let read = format!("SELECT writes, writes - value FROM guarded WHERE name = '{}'", row.name());
    let values = lab.postgres()?.query(&read)?.concat();
    match &*values.into_iter().flatten().map(|value| value.parse()).collect::<Result<Vec<_>, _>>()? {
        [writes, lost] => Ok((*writes, *lost)),
        _ => Err("the guarded row is gone".into()),
    }
}
