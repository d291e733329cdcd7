//! Processes move money between accounts in a file. Only their sets of locks keep them from losing an update.

use std::env;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use futures_util::future::try_join_all;
use lock_core::{Locks, Moment};
use lock_stores::Failure;
use lock_testkit::TempFolder;
use lock_testkit::tier::quick_or_full;
use serde::{Deserialize, Serialize};

use crate::neighbour;
use crate::store::{Client, Servers, patient};
use crate::worker::{Fleet, report};

pub(crate) const ROLE: &str = "--transfer";

const ACCOUNTS: usize = 20;
const PROCESSES: usize = 4;
/// In each process, so that sets also meet in its local queue.
const TASKS: usize = 2;

/// What a transfer adds to each of its accounts.
type Transfer = Vec<(usize, i64)>;

#[derive(Serialize, Deserialize)]
pub(crate) struct Setup {
    client: Client,
    balances: PathBuf,
    /// For each task.
    transfers: usize,
}

/// `HASP_TRANSFERS` sets the number of transfers.
pub(crate) fn test(servers: &Servers) -> Result<(), Failure> {
    let wanted: usize =
        env::var("HASP_TRANSFERS").map_or_else(|_| Ok(quick_or_full(200, 2_000)), |count| count.parse())?;
    let (folder, transfers) = (TempFolder::new("hasp-fleet-")?, wanted.div_ceil(PROCESSES * TASKS));
    let setup = Setup { client: servers.client(), balances: folder.path().join("balances"), transfers };
    let _neighbour = neighbour::compete_for(&setup.client, &[0, ACCOUNTS / 2].map(key))?;
    fs::write(&setup.balances, [0; ACCOUNTS * size_of::<i64>()])?;
    let (mut fleet, started) = (Fleet::<Transfer>::new(ROLE)?, Moment::now());
    let workers = (0..PROCESSES).map(|_| fleet.start(&setup, None)).collect::<Result<_, _>>()?;

    let mut done = 0;
    while done < transfers * PROCESSES * TASKS {
        let what = format!("a transfer follows the first {done}");
        done = fleet.wait_for(&what, |all| (all.len() > done).then_some(all.len()))?;
    }
    let mut expected = [0; ACCOUNTS];
    fleet.end(workers).into_iter().flatten().for_each(|(account, change)| expected[account] += change);
    let file = File::open(&setup.balances)?;
    let balances = (0..ACCOUNTS).map(|account| read(&file, account)).collect::<Result<Vec<_>, _>>()?;
    assert_eq!(balances.iter().sum::<i64>(), 0, "the sum has changed");
    assert_eq!(balances, expected, "an update is lost");
    println!("{}: {done} transfers in {:.1?}", setup.client.strategy, Moment::now().saturating_duration_since(started));
    Ok(())
}

pub(crate) async fn work(setup: Setup) -> Result<(), Failure> {
    let locks = setup.client.connect(patient()).await?;
    let file = File::options().read(true).write(true).open(&setup.balances)?;
    let task = async || {
        for _ in 0..setup.transfers {
            transfer(&locks, &file).await?;
        }
        Ok::<_, Failure>(())
    };
    try_join_all((0..TASKS).map(|_| task())).await?;
    Ok(locks.shutdown().await?)
}

/// One account pays one or two others.
async fn transfer(locks: &Locks, file: &File) -> Result<(), Failure> {
    let mut accounts: Vec<_> = (0..ACCOUNTS).collect();
    fastrand::shuffle(&mut accounts);
    let mut changes: Transfer = accounts[1..fastrand::usize(2..=3)].iter().map(|to| (*to, amount())).collect();
    changes.push((accounts[0], -changes.iter().map(|(_, amount)| amount).sum::<i64>()));

    let keys = changes.iter().map(|(account, _)| locks.lock(key(*account)));
    let set = locks.all(keys.collect::<Result<Vec<_>, _>>()?)?;
    let booking = set.run(async |held| {
        let before = changes.iter().map(|(account, _)| read(file, *account)).collect::<Result<Vec<_>, _>>()?;
        // Gives the other tasks and processes the time to interfere.
        tokio::task::yield_now().await;
        std::thread::yield_now();
        held.check()?;
        for ((account, change), balance) in changes.iter().zip(before) {
            file.write_all_at(&(balance + change).to_le_bytes(), offset(*account))?;
        }
        Ok::<_, Failure>(())
    });
    booking.await??;
    report(&changes);
    Ok(())
}

fn key(account: usize) -> String {
    format!("account/{account}")
}

fn amount() -> i64 {
    fastrand::i64(1..1_000_000)
}

fn read(file: &File, account: usize) -> std::io::Result<i64> {
    let mut bytes = [0; size_of::<i64>()];
    file.read_exact_at(&mut bytes, offset(account)).map(|()| i64::from_le_bytes(bytes))
}

const fn offset(account: usize) -> u64 {
    (account * size_of::<i64>()) as u64
}
