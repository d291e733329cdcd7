//! The option `--stores`, and the stores that this machine does not have.

use std::ffi::OsStr;
use std::str::FromStr;

use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{ArgMatches, Args};
use lock_lab::existing::ExistingServers;
use lock_lab::failure::Failure;
use lock_lab::strategy::kind::Store;
use lock_lab::strategy::{Strategy, ours};
use lock_lab::{invocation, named};

use crate::exit::Misuse;

/// The option `--stores`.
#[derive(Debug, Default, Args)]
pub(crate) struct StoreOptions {
    /// Install, build and use only these stores, separated by commas. `redis` includes Redlock [default: those of
    /// --strategy, or all except kubernetes].
    #[arg(long, value_delimiter = ',', value_name = "NAMES", value_parser = PossibleValuesParser::new(values()))]
    stores: Vec<String>,
}

impl StoreOptions {
    /// The strategies with these names, or all on the chosen stores if there is no name.
    pub(crate) fn wanted(&self, names: &[String]) -> Result<Vec<Strategy>, Failure> {
        let is_chosen = |strategy: &Strategy| {
            self.stores.is_empty() || self.stores.iter().any(|name| name == name_of(strategy.kind().store()))
        };
        let all =
            if names.is_empty() && !self.stores.is_empty() { ours::every().collect() } else { named::all(names)? };
        // An installed program may have been built for some stores only. `./x` says itself which ones are missing.
        if names.is_empty() && self.stores.is_empty() && invocation::caller_of_x().is_none() {
            return Ok(all.into_iter().filter(|one| lock_stores::client(one.kind().store()).is_ok()).collect());
        }
        let (chosen, others): (Vec<_>, _) = all.into_iter().partition(is_chosen);
        match others.first() {
            Some(other) if !names.is_empty() => {
                Err(Misuse(format!("{} is on none of the --stores; leave out one of the options", other.name())).into())
            }
            _ => Ok(chosen),
        }
    }

    /// As [`wanted`](Self::wanted), but all must be built.
    pub(crate) fn strategies(&self, names: &[String]) -> Result<Vec<Strategy>, Failure> {
        built(self.wanted(names)?)
    }
}

/// These strategies, or an error that names the feature which one of them needs.
pub(crate) fn built(strategies: Vec<Strategy>) -> Result<Vec<Strategy>, Failure> {
    for strategy in &strategies {
        lock_stores::client(strategy.kind().store())?;
    }
    Ok(strategies)
}

/// Refuses a command line that asks more of a strategy [outside the lab](ours::OUTSIDE_LAB) than a sweep or a benchmark
/// on a private server. Such a strategy has the name of its store.
pub(crate) fn refuse_outside_lab(matches: &ArgMatches) -> Result<(), Misuse> {
    let Some((command, options)) = matches.subcommand() else { return Ok(()) };
    // It is an error to ask for an option that the command does not have.
    let values = |id| options.try_get_raw(id).into_iter().flatten().flatten().filter_map(OsStr::to_str);
    let servers = values("servers").flat_map(|list| list.split(',')).filter_map(|one| Some(one.split_once('=')?.0));
    let mut named: Vec<_> = servers.collect();
    if !matches!(command, "sweep" | "bench") {
        named.extend(values("strategy").chain(values("stores")));
    }
    match named.into_iter().find(|name| is_outside_lab(name)) {
        Some(name) => Err(Misuse(format!(
            "{name} has no faults, time lines, comparison, soak, drivers or --servers; run `{program} sweep --strategy \
             {name}` or `{program} bench --strategy {name}`, which start a private server",
            program = invocation::command()
        ))),
        None => Ok(()),
    }
}

pub(crate) fn is_outside_lab(name: &str) -> bool {
    ours::OUTSIDE_LAB.iter().any(|strategy| strategy.name() == name)
}

/// The values of `--stores`. The help leaves out those that most commands refuse.
fn values() -> impl Iterator<Item = PossibleValue> {
    names().map(|name| PossibleValue::new(name).hide(is_outside_lab(name)))
}

/// The names of the stores, as they are installed.
fn names() -> impl Iterator<Item = &'static str> {
    Store::ALL.into_iter().filter(|store| *store != Store::Nodes).map(Store::name)
}

fn name_of(store: Store) -> &'static str {
    if store == Store::Nodes { Store::Redis } else { store }.name()
}

/// A store that `./x` could not install. It passes `NAME=SENTENCE`.
#[derive(Clone, Debug)]
pub(crate) struct Missing {
    store: &'static str,
    /// What is missing, and how to add it.
    pub(crate) sentence: String,
}

impl Missing {
    /// Whether a run must do without this store. The user's own servers need only the client.
    pub(crate) fn rules_out(&self, store: Store, existing: &ExistingServers) -> bool {
        self.store == name_of(store) && !(existing.contains(store) && lock_stores::client(store).is_ok())
    }
}

impl FromStr for Missing {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (store, sentence) = text.split_once('=').ok_or("write NAME=SENTENCE")?;
        let store = names().find(|name| *name == store).ok_or("there is no such store")?;
        Ok(Self { store, sentence: sentence.to_owned() })
    }
}
