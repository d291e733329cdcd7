//! `hasp migrate`.

use clap::Args;

use crate::failure::Failure;
use crate::runtime;
use crate::store::StoreOptions;

const HELP: &str = "\
Examples:
  hasp migrate --store postgres://owner@db.internal/shop

Run it once after an upgrade, as the owner of the tables, and with the ?schema and
?prefix of your clients. Locks may stay held, and older clients keep working.
`hasp doctor` says whether it is due. In MySQL it only creates a missing table.
The other stores need no migration.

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
        #[cfg(feature = "postgres")]
        let due = postgres::due(&store).await;
        // This explains a wrong URL or login, and creates tables that are missing.
        runtime::close(&store.connect().await?).await;
        match &store.kind {
            #[cfg(feature = "postgres")]
            lock_any::store::Kind::Postgres(store) => postgres::migrate(store, due).await?,
            #[cfg(feature = "mysql")]
            lock_any::store::Kind::MySql(store) => {
                tracing::info!("the table {}_lease is up to date", store.options.prefix);
            }
            _ => tracing::info!("this store needs no migration"),
        }
        Ok(0)
    })
}

/// These connections log nothing, because they would repeat the warnings about the URL.
#[cfg(feature = "postgres")]
mod postgres {
    use lock_any::store::Kind;
    use lock_any::store::postgres::Postgres;
    use tracing::instrument::WithSubscriber as _;
    use tracing::subscriber::NoSubscriber;

    use crate::store::Store;

    /// The tables and functions that need a migration. Call it before `Store::connect`, which creates missing tables.
    /// Their names are printed, so that the user notices a mistyped prefix.
    pub(super) async fn due(store: &Store) -> Option<Vec<String>> {
        let Kind::Postgres(store) = &store.kind else { return None };
        store.outdated().with_subscriber(NoSubscriber::new()).await.ok()
    }

    pub(super) async fn migrate(store: &Postgres, due: Option<Vec<String>>) -> lock_core::Result<()> {
        let changed = store.migrate().with_subscriber(NoSubscriber::new()).await?;
        let changed = due.unwrap_or(changed);
        if !changed.is_empty() {
            tracing::info!("created or updated {}", changed.join(", "));
        }
        tracing::info!("the tables and functions are up to date");
        Ok(())
    }
}
