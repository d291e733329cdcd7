//! The machine on which a comparison runs, as Linux describes it.

use std::fs;
use std::thread::available_parallelism;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::StoreInfo;

/// The machine and the stores of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Environment {
    /// The operating system and its kernel.
    pub(crate) system: String,
    /// The name of the processor.
    pub(crate) processor: String,
    /// How many processors the run could use.
    pub(crate) cores: usize,
    /// The memory, in MiB.
    pub(crate) memory_mib: u64,
    /// The machine's load before the run: the average number of processes that ran or waited in the last minute.
    pub(crate) load: f64,
    /// The stores.
    pub(crate) stores: Vec<StoreInfo>,
}

impl Environment {
    /// Reads it. What cannot be read is shown as unknown, because a report does not depend on it.
    pub(crate) fn read() -> Self {
        Self {
            system: format!("{}, Linux {}", distribution(), line("/proc/sys/kernel/osrelease")),
            processor: field("/proc/cpuinfo", "model name", ':').unwrap_or_else(unknown),
            cores: available_parallelism().map_or(1, usize::from),
            memory_mib: memory_mib().unwrap_or(0),
            load: line("/proc/loadavg").split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0),
            stores: Vec::new(),
        }
    }
}

fn distribution() -> String {
    field("/etc/os-release", "PRETTY_NAME", '=').map_or_else(unknown, |name| name.trim_matches('"').to_owned())
}

fn memory_mib() -> Option<u64> {
    const KIB_PER_MIB: u64 = 1_024;

    let kib: u64 = field("/proc/meminfo", "MemTotal", ':')?.split(' ').next()?.parse().ok()?;
    Some(kib / KIB_PER_MIB)
}

/// The value of a field in a file with a field on each line.
fn field(file: &str, name: &str, separator: char) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    let (_, value) =
        text.lines().filter_map(|line| line.split_once(separator)).find(|(field, _)| field.trim() == name)?;
    Some(value.trim().to_owned())
}

fn line(file: &str) -> String {
    fs::read_to_string(file).map_or_else(|_| unknown(), |text| text.trim().to_owned())
}

fn unknown() -> String {
    "unknown".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_machine_of_this_test_is_described() {
        let environment = Environment::read();
        assert!(environment.memory_mib > 100 && environment.cores > 0, "{environment:?}");
        assert!(!environment.system.contains("unknown"), "{environment:?}");
    }
}
