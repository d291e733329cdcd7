use std::process::Command;

use serde_json::Value;

use crate::json::{elements, entries, text};
use crate::output::{Output, Result};

/// A program shares the runtime, the recorder and the subscriber with us, although no signature names them.
const SHARED: [&str; 3] = ["tokio", "metrics", "tracing"];

/// The `Cargo.toml` of a crate.
#[derive(Debug)]
pub(crate) struct Manifest(Value);

impl Manifest {
    pub(crate) fn of_published_crates() -> Result<Vec<Self>> {
        let metadata = Output::text(Command::new("cargo").args(["metadata", "--no-deps", "--format-version=1"]))?;
        let metadata: Value = serde_json::from_str(&metadata)?;
        let published = elements(&metadata["packages"]).filter(|package| package["publish"].is_null());
        Ok(published.cloned().map(Self).collect())
    }

    pub(crate) fn is_library(&self) -> bool {
        elements(&self.0["targets"]).any(|target| target["kind"][0] == "lib")
    }

    pub(crate) fn name(&self) -> &str {
        text(&self.0["name"])
    }

    /// The oldest compiler, the features, and the versions of the crates whose types are in `items`.
    pub(crate) fn lines(&self, items: &[String]) -> Vec<String> {
        let mut lines = vec![format!("builds with Rust {}", text(&self.0["rust_version"]))];
        for (feature, enables) in entries(&self.0["features"]) {
            lines.push(format!("feature {feature}"));
            let own = elements(enables).map(text).filter(|other| !other.contains([':', '/']));
            lines.extend(own.map(|other| format!("feature {feature} enables {other}")));
        }
        let words = || items.iter().flat_map(|line| line.split([' ', '<', '(', '&', '[']));
        for dependency in elements(&self.0["dependencies"]).filter(|it| it["kind"].is_null() && it["path"].is_null()) {
            let name = text(&dependency["name"]);
            let path = name.replace('-', "_");
            // The types of `sqlx` are in `sqlx_core` and `sqlx_postgres`.
            if self.is_library() && SHARED.contains(&name)
                || words().any(|word| word.starts_with(&path) && word.contains("::"))
            {
                let numbers: Vec<_> = text(&dependency["req"]).trim_start_matches(['^', '=']).split('.').collect();
                let significant = numbers.split_inclusive(|number| *number != "0").next().unwrap_or_default();
                lines.push(format!("works with {name} {}", significant.join(".")));
            }
        }
        lines
    }
}
