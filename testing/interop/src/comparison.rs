//! The trials of `docs/drivers.md` that need other languages: its Python example, and its table of libraries.

use std::path::Path;

use libtest_mimic::Trial;
use lock_lab::driver::{self, Driver};
use lock_lab::existing::ExistingServers;
use lock_lab::matrix::{self, Cell};
use lock_lab::progress::Progress;
use lock_lab::scenario::{Damage, Observed, catalogue};
use lock_lab::verdict::{Entry, Verdict};
use lock_stores::kind::Store;
use lock_stores::library::{self, Library};

const PAGE: &str = include_str!("../../../docs/drivers.md");

pub(crate) fn trials() -> Vec<Trial> {
    // A JVM and a Go program. Not etcdctl, whose `try` takes a slow machine for a held lock.
    let libraries = [library::REDISSON, library::REDSYNC].map(|library| {
        Trial::test(format!("{}::a_fast_clock_has_the_published_effect", library.name), move || {
            assert_eq!(play(library.driver()?, &["S11"]), [published(&library, "S11")]);
            Ok(())
        })
    });
    let versions = Trial::test("the_published_table_has_the_pinned_versions", || {
        for library in library::ALL.iter().filter(|library| library.name != library::ETCDCTL.name) {
            let row = format!("| {} {} |", library.name, library.driver()?.version.unwrap());
            assert!(PAGE.contains(&row), "there is no `{row}`; run ./x faults --peers --docs docs/drivers.md");
        }
        Ok(())
    });
    let example = Trial::test("the_python_example_breaks_as_the_manual_says", || {
        let line = r#""$HASP_INTEROP/redis-py/bin/python" examples/my_lock.py"#;
        let cells = cells(Driver::of_shell("mine", Store::Redis, line), &["S18", "S19"]);
        assert_eq!(cells[0].outcome.observed, Observed::Holds);
        let verdict = Verdict::new(cells[0].strategy.driver().unwrap(), &[], &cells, &[]);
        let Entry { name, cause, remedy, .. } = &verdict.fix[0];
        let excerpt = format!("- Two holders: {name} (S19): {cause} Fix: {remedy}");
        assert!(include_str!("../../../README.md").replace("\n  ", " ").contains(&excerpt), "{excerpt}");
        Ok(())
    });
    // A driver that blocks its event loop on standard input sends no renewal.
    let event_loops = Trial::test("the_templates_with_an_event_loop_renew_their_locks", || {
        let line = r#""$HASP_INTEROP/redis-py/bin/python" testing/interop/drivers/redis-py/driver_asyncio.py"#;
        for driver in [Driver::of_shell("asyncio", Store::Redis, line), library::NODE_REDLOCK.driver()?] {
            assert_eq!(play(driver, &["S67"]), ["holds"]);
        }
        Ok(())
    });
    let errors = Trial::test("the_template_for_node_reports_an_unreachable_store_in_time", || {
        assert_eq!(play(library::NODE_REDLOCK.driver()?, &["S68"]), ["holds"]);
        Ok(())
    });
    libraries.into_iter().chain([versions, example, event_loops, errors]).collect()
}

#[tokio::main]
pub(crate) async fn cells(driver: Driver, ids: &[&str]) -> Vec<Cell> {
    let (mut progress, mut cells) = (Progress::on_stderr(), Vec::new());
    let strategy = driver::check(driver, &progress).await.unwrap();
    let scenarios: Vec<_> = ids.iter().map(|id| catalogue::find(id).unwrap()).collect();
    // Only our own strategies need a program for their contenders.
    let (program, existing) = (Path::new(""), ExistingServers::default());
    matrix::run(program, &existing, &scenarios, &[strategy], &mut progress, &mut cells).await.unwrap();
    cells
}

/// The effects of these faults, in the words of the table.
fn play(driver: Driver, ids: &[&str]) -> Vec<String> {
    let word = |Cell { outcome, .. }| match (outcome.damage(), outcome.observed) {
        (Some(Damage::Unsafe), _) => "breaks".to_owned(),
        (_, Observed::Holds) => "holds".to_owned(),
        (_, Observed::LeftOut(_)) => "not run".to_owned(),
        other => format!("{other:?}"),
    };
    cells(driver, ids).into_iter().map(word).collect()
}

fn published(library: &Library, id: &str) -> &'static str {
    let cells = |first: &str| PAGE.lines().find(|line| line.starts_with(&format!("| {first} "))).unwrap().split(" | ");
    let column = cells("library").position(|title| title.ends_with(&format!("({id})"))).unwrap();
    cells(library.name).nth(column).unwrap()
}
