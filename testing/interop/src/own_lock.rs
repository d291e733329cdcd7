//! The trials of the two locks that users may copy, and of the verdict on locks in PostgreSQL.

use std::fs;

use libtest_mimic::{Failed, Trial};
use lock_lab::driver::{Driver, SCENARIOS};
use lock_lab::verdict::{Entry, Strict, Verdict};
use lock_stores::kind::Store;
use lock_testkit::TempFolder;

use crate::comparison::cells;

const REDIS: &str = include_str!("../../../examples/redis_lock.py");
const POSTGRES: &str = include_str!("../../../examples/postgres_lock.py");

/// A session's lock on one connection. It answers `held` from its own memory, which is a flaw.
const ADVISORY: &str = r#"
import sys
import psycopg

connection = psycopg.connect(sys.argv[1], autocommit=True)
functions = {"try": "pg_try_advisory_lock", "acquire": "pg_try_advisory_lock", "release": "pg_advisory_unlock"}
call = lambda function, name: connection.execute(f"SELECT {function}(hashtext(%s))", [name]).fetchone()[0]
print("ready")
for line in sys.stdin:
    command, name = line.split()[:2]
    try:
        is_done = command == "held" or call(functions[command], name)
        print("ok" if is_done else "lost" if command == "release" else "busy")
    except (KeyError, psycopg.Error):
        print("error")
"#;

pub(crate) fn trials() -> Vec<Trial> {
    let templates = [(Store::Redis, REDIS), (Store::Postgres, POSTGRES)].map(|(store, program)| {
        Trial::test(format!("the_lock_to_copy_for_{}_passes_every_fault", store.name()), move || {
            let (verdict, warnings) = judge(store, program, &SCENARIOS)?;
            assert!(verdict.fix.is_empty() && verdict.passes() && warnings.is_empty(), "{verdict:#?} {warnings:?}");
            Ok(())
        })
    });
    let takeover = Trial::test("only_one_of_two_clients_may_take_over_an_expired_row", || {
        let takes_over = r#"
            if self.run("SELECT 1 FROM leases WHERE name = %(name)s AND expires_at < clock_timestamp()"):
                self.run("DELETE FROM leases WHERE name = %(name)s RETURNING 1")
            self.token = self.run(ACQUIRE)"#;
        let program = POSTGRES.replace("\n            self.token = self.run(ACQUIRE)", takes_over);
        let (verdict, _) = judge(Store::Postgres, &program, &["S12"])?;
        assert_eq!(ids(&verdict.fix), ["S12"], "{verdict:#?}");
        let entry = &verdict.fix[0];
        assert!(entry.cause.contains("SELECT, DELETE and then INSERT") && entry.remedy.contains("ON CONFLICT"));
        Ok(())
    });
    let advisory = Trial::test("a_lock_that_ends_with_its_connection_is_not_judged_as_a_lease", || {
        let (verdict, warnings) = judge(Store::Postgres, ADVISORY, &SCENARIOS)?;
        assert_eq!([ids(&verdict.fix), ids(&verdict.limits)], [&["S59"][..], &["S33", "S36"]], "{verdict:#?}");
        assert!(verdict.not_tested.iter().all(|entry| entry.strict == Strict::Passes));
        assert!(warnings.concat().contains("postgres-advisory"), "{warnings:?}");
        Ok(())
    });
    templates.into_iter().chain([takeover, advisory]).collect()
}

/// Plays these faults with a driver in Python. Returns its verdict and its warnings.
fn judge(store: Store, program: &str, ids: &[&str]) -> Result<(Verdict, Vec<&'static str>), Failed> {
    let folder = TempFolder::new("hasp-own-lock-")?;
    fs::write(folder.path().join("driver.py"), program)?;
    let mut driver = Driver::of_shell("mine", store, r#""$HASP_INTEROP/redis-py/bin/python" driver.py"#);
    driver.folder = folder.path().to_owned();
    let cells = cells(driver, ids);
    let driver = cells[0].strategy.driver().ok_or("the cells are not those of a driver")?;
    Ok((Verdict::new(driver, &[], &cells, &[]), driver.found.warnings()))
}

fn ids(entries: &[Entry]) -> Vec<&str> {
    entries.iter().map(|entry| &*entry.scenario).collect()
}
