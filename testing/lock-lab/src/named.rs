//! Finds strategies and mutants by name.

use crate::failure::{Failure, Unknown};
use crate::mutant::{catalogue, swept};
use crate::strategy::{Strategy, ours};

/// The strategies and mutants with these names, in this order; [the usual strategies](ours::all) if the list is empty.
/// Their stores need not be built.
///
/// # Errors
///
/// If a name is unknown. The message lists the strategies.
pub fn all(names: &[String]) -> Result<Vec<Strategy>, Unknown> {
    if names.is_empty() { Ok(ours::all()) } else { names.iter().map(|name| find(name)).collect() }
}

/// The strategy or the mutant with this name.
///
/// # Errors
///
/// As for [`all`], or if its store is not built.
pub fn one(name: &str) -> Result<Strategy, Failure> {
    let strategy = find(name)?;
    lock_stores::client(strategy.kind().store())?;
    Ok(strategy)
}

fn find(name: &str) -> Result<Strategy, Unknown> {
    let mutants = catalogue::all().chain(swept::all().map(|(mutant, _)| mutant)).map(|mutant| mutant.strategy());
    let found = ours::every().chain(mutants).find(|strategy| strategy.name() == name);
    found.ok_or_else(|| Unknown::new("strategy", name, ours::every().map(|strategy| strategy.name())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_name_is_an_error_that_lists_the_known_ones() {
        let names = ["memory".to_owned(), "redis-tokn".to_owned()];
        let error = all(&names).unwrap_err().to_string();
        assert!(
            error.starts_with("there is no strategy `redis-tokn`; choose one of memory, local, naive-setnx-expire"),
            "{error}"
        );
    }

    #[test]
    fn strategies_come_in_the_order_in_which_they_are_named() {
        let names = ["naive-getset".to_owned(), "memory".to_owned()];
        let found: Vec<_> = all(&names).unwrap().iter().map(Strategy::name).collect();
        assert_eq!(found, names);
        assert_eq!(all(&[]).unwrap().len(), ours::all().len());
    }

    #[test]
    fn a_mutant_is_found_by_its_name_only() {
        for mutant in catalogue::all() {
            let name = mutant.strategy().name();
            assert_eq!(all(&[name.to_owned()]).unwrap()[0].summary(), mutant.strategy().summary());
            assert!(all(&[]).unwrap().iter().all(|strategy| strategy.name() != name), "{name}");
        }
    }
}
