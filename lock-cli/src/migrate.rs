//! `hasp migrate`.

use clap::Args;

use crate::failure::Failure;
use crate::runtime;
use crate::store::StoreOptions;

const HELP: &str = "\
Examples:
  hasp migrate --store postgres://owner@db.internal/shop

Run it once for a new database and after an upgrade, as the owner of the tables,
and with the ?schema and ?prefix of your clients. Locks may stay held, and older
clients keep working. `hasp doctor` says whether it is due. Only PostgreSQL and
MySQL need it.

Do not run it before each command. If the tables are dropped, their holders work
on for a while, and new tables would grant their locks again.

Exit codes:
  0   the store is up to date
  64  wrong usage
  69  the store cannot be reached, or refuses the request";

/// Create or update the tables and functions in a database
#[derive(Debug, Args)]
#[command(after_long_help = HELP)]
pub(crate) struct Options {
    #[command(flatten)]
    store: StoreOptions,
}

pub(crate) fn run(options: &Options) -> Result<u8, Failure> {
    let mut store = options.store.read()?;
    runtime::block_on(async {
        let Some(changed) = store.migrate().await? else {
            tracing::info!("this store needs no migration");
            return Ok(0);
        };
        // The names let the user notice a mistyped prefix.
        if !changed.is_empty() {
            tracing::info!("created or updated {}", changed.join(", "));
        }
        tracing::info!("the tables of the locks are up to date");
        Ok(0)
    })
}
