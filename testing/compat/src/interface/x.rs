//! What scripts see of `./x`: its help, the names that it takes, its exit codes and its JSON.

use std::path::Path;
use std::process::Command;

use lock_testkit::TempFolder;

use crate::output::{Output, Result};
use crate::{help, json};

const COMMANDS: &[&str] = &[
    "compare --no-such-option",
    "compare --out /dev/null/results",
    "faults S18 --strategy mutant-token-no-compare --out out",
    "bench --quick --workload uncontended --strategy memory --out out --json",
];

/// `program` is the one to which `./x` passes these commands.
pub(crate) fn lines(program: &Path) -> Result<Vec<String>> {
    let (program, folder) = (program.canonicalize()?, TempFolder::new("hasp-results-")?);
    let mut lines = help::lines("./x", || Command::new("./x"))?;
    let list = Output::text(Command::new(&program).arg("list"))?;
    let names = list.lines().filter_map(|line| line.strip_prefix("  ")?.split([' ', ':']).next());
    lines.extend(names.filter(|name| !name.is_empty()).map(|name| format!("./x list names {name}")));
    for arguments in COMMANDS {
        let output = Output::of(Command::new(&program).args(arguments.split(' ')).current_dir(folder.path()))?;
        lines.push(format!("./x {arguments} exits with {}", output.code));
        if arguments.ends_with("--json") {
            lines.extend(json::fields("./x bench --json", &output.printed)?);
        }
    }
    let schema = serde_json::from_str(&Output::text(Command::new(&program).arg("__schema"))?)?;
    lines.extend(json::described("./x compare --json prints ", &schema, &schema));
    Ok(lines)
}
