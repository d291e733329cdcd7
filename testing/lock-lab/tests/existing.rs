//! Plays a scenario on a PostgreSQL that holds the data of other programs. `lock-bench` tests the other stores.

use std::path::Path;

use lock_lab::existing::ExistingServers;
use lock_lab::matrix;
use lock_lab::named;
use lock_lab::progress::Progress;
use lock_lab::scenario::{Observed, catalogue};
use lock_testkit::PostgresServer;

#[tokio::test(flavor = "multi_thread")]
async fn a_run_leaves_nothing_behind_in_an_existing_postgres() {
    let server = PostgresServer::builder().password("a b%c").start().unwrap();
    server.query("CREATE TABLE hasp_lease (of_another_program int)").unwrap();
    let tables = || server.query("SELECT relnamespace, relname, relkind FROM pg_class ORDER BY 1, 2").unwrap();
    let before = tables();

    let mut existing = ExistingServers::new(&[format!("postgres={}", server.url())]).unwrap();
    existing.check().await.unwrap();
    let (program, mut cells) = (Path::new(env!("CARGO_BIN_EXE_lock-lab")), Vec::new());
    let scenarios = ["C1", "S13"].map(|id| catalogue::find(id).unwrap());
    let strategies = [named::one("postgres-lease").unwrap()];
    matrix::run(program, &existing, &scenarios, &strategies, &mut Progress::on_stderr(), &mut cells).await.unwrap();
    existing.remove_keys().await.unwrap();

    let observed: Vec<_> = cells.into_iter().map(|cell| cell.outcome.observed).collect();
    assert!(matches!(&*observed, [Observed::Holds, Observed::LeftOut(_)]), "{observed:?}");
    assert_eq!(tables(), before);
}
