use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::names::Names;
use super::value::{self, Value};

/// How long a statement waits for another transaction's lock, as when two clients insert the same row, or when somebody
/// has locked our tables.
pub(crate) const LOCK_TIMEOUT: Duration = Duration::from_millis(500);

/// One statement. A direct connection prepares it. Behind a pooler, each request may run in a different session, so the
/// client calls a stored function instead, or sends the text with its values filled in.
#[derive(Debug)]
pub(crate) struct Statement {
    /// The text with the client's prefix and schema.
    pub(crate) sql: String,
    /// The text with the default names.
    pub(crate) template: String,
    /// Whether it consists of several statements. They cannot be prepared, and may commit before a later one fails.
    pub(crate) is_script: bool,
    names: Names,
    function: Option<String>,
    is_callable: AtomicBool,
}

impl Statement {
    pub(crate) fn new(names: &Names, template: String, function: Option<&str>) -> Self {
        Self {
            sql: names.apply(&template),
            template,
            is_script: false,
            names: names.clone(),
            function: function.map(|function| names.apply(function)),
            is_callable: AtomicBool::new(true),
        }
    }

    pub(crate) fn into_script(self) -> Self {
        Self { is_script: true, ..self }
    }

    /// Whether the database has the function of this statement, as far as we know.
    pub(crate) fn is_callable(&self) -> bool {
        self.is_callable.load(Ordering::Relaxed)
    }

    /// Whether the SQL for a pooler is the call of a function.
    pub(crate) fn calls_function(&self) -> bool {
        self.function.is_some() && self.is_callable()
    }

    pub(crate) fn set_callable(&self, is_callable: bool) {
        self.is_callable.store(is_callable, Ordering::Relaxed);
    }

    /// The SQL for a pooler. The server runs it as one transaction, which leaves nothing in the session.
    pub(crate) fn for_pooler(&self, values: &[Value<'_>]) -> String {
        match &self.function {
            Some(function) if self.is_callable() => {
                let enter = self.names.enter_schema().unwrap_or_default();
                // The comment names the statement in logs.
                let comment = self.template.split_inclusive("*/").next().unwrap_or_default();
                format!("{enter}{comment} SELECT * FROM {}", value::call(function, values))
            }
            _ => format!(
                "SET LOCAL synchronous_commit = on; SET LOCAL lock_timeout = {}; {}",
                LOCK_TIMEOUT.as_millis(),
                self.with_values(values)
            ),
        }
    }

    /// The text with `values` in place of `$1` to `$9`.
    pub(crate) fn with_values(&self, values: &[Value<'_>]) -> String {
        // Remove the comments first. They mention parameters too, and a value with a line break would escape from them.
        let lines = self.template.lines().map(|line| line.split_once("--").map_or(line, |(code, _)| code));
        let code = lines.collect::<Vec<_>>().join("\n");
        let mut parts = code.split('$');
        let mut sql = self.names.apply(parts.next().unwrap_or_default());
        for part in parts {
            let (number, rest) = part.split_at(1);
            let number: usize = number.parse().expect("in our statements, a digit follows each $");
            sql.push_str(&values[number - 1].typed_literal());
            sql.push_str(&self.names.apply(rest));
        }
        sql
    }
}
