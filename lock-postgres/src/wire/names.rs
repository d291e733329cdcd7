use lock_core::Result;

use super::value::literal;
use crate::error::invalid;

/// The longest prefix that is allowed. With it, all our names still fit into PostgreSQL's limit of 63 bytes.
const MAX_PREFIX: usize = 32;

/// The names of our tables, functions and channel: a prefix, in a schema.
#[derive(Clone, Debug)]
pub(crate) struct Names {
    prefix: String,
    /// `None` means the first schema of the `search_path` that has the tables.
    schema: Option<String>,
}

impl Names {
    pub(crate) fn new(prefix: &str, schema: Option<&str>) -> Result<Self> {
        let is_name = prefix.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
            && prefix.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_')
            && prefix.len() <= MAX_PREFIX;
        if !is_name {
            return Err(invalid(
                "connect",
                format!("the prefix `{prefix}` is not valid; use 1 to {MAX_PREFIX} of a-z, 0-9 and _, such as `hasp`"),
            ));
        }
        if schema.is_some_and(|schema| schema.is_empty() || schema.contains('\0')) {
            return Err(invalid(
                "connect",
                "the schema name is empty or contains a zero byte; leave it out to use the `search_path`",
            ));
        }
        Ok(Self { prefix: prefix.to_owned(), schema: schema.map(str::to_owned) })
    }

    pub(crate) fn schema(&self) -> Option<&str> {
        self.schema.as_deref()
    }

    pub(crate) fn without_schema(&self) -> Self {
        Self { prefix: self.prefix.clone(), schema: None }
    }

    /// The statement that sets the `search_path` before a function call, if the options name a schema. Some functions
    /// find their tables through the caller's path. After a default migration of version 0.1.0, all of them do.
    pub(crate) fn enter_schema(&self) -> Option<String> {
        self.search_path().map(|path| format!("SET LOCAL search_path = {path}; "))
    }

    /// The `search_path` that leads to the named schema.
    pub(crate) fn search_path(&self) -> Option<String> {
        self.schema().map(|schema| format!("{}, pg_temp", quoted(schema)))
    }

    /// Puts the prefix and the schema into each `hasp_...` name in `sql`. A quoted name gets no schema, because the
    /// name of an index or a channel cannot have one. The exception is `'hasp_lease'::regclass`.
    pub(crate) fn apply(&self, sql: &str) -> String {
        if let Some((before, after)) = sql.split_once("'hasp_lease'::regclass") {
            let table = literal(&self.apply("hasp_lease"));
            return format!("{}{table}::regclass{}", self.apply(before), self.apply(after));
        }
        let schema = self.schema().map_or_default(|schema| quoted(schema) + ".");
        let mut applied = String::with_capacity(sql.len() + 64);
        let mut parts = sql.split("hasp_");
        applied.extend(parts.next());
        for part in parts {
            if !applied.ends_with(['"', '\'']) {
                applied.push_str(&schema);
            }
            applied.push_str(&self.prefix);
            applied.push('_');
            applied.push_str(part);
        }
        applied
    }

    /// The channel that wakes waiters. Each notification names a claim, so several schemas can share the channel.
    pub(crate) fn channel(&self) -> String {
        format!("{}_waiter", self.prefix)
    }
}

fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_get_the_schema_and_quoted_names_do_not() {
        let names = Names::new("jobs", Some("my \"own\"")).unwrap();
        let sql = "CREATE INDEX \"hasp_lease_released\" ON hasp_lease; SELECT pg_notify('hasp_waiter', '')";
        assert_eq!(
            names.apply(sql),
            "CREATE INDEX \"jobs_lease_released\" ON \"my \"\"own\"\"\".jobs_lease; SELECT pg_notify('jobs_waiter', '')"
        );
        assert_eq!(Names::new("hasp", None).unwrap().apply(sql), sql);
    }

    #[test]
    fn a_prefix_that_would_need_quotes_is_refused() {
        for prefix in ["", "1", "Hasp", "a-b", "a b", "ä", &"a".repeat(33)] {
            assert!(Names::new(prefix, None).is_err(), "{prefix}");
        }
        assert!(Names::new("a", Some("")).is_err());
    }
}
