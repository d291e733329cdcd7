use std::fmt::Write as _;

use sqlx::Postgres;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;

/// An argument of a statement.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Text(&'a str),
    /// A text or NULL.
    Optional(Option<&'a str>),
    Integer(i64),
    Boolean(bool),
    Texts(&'a [&'a str]),
    Integers(&'a [i64]),
    Booleans(&'a [bool]),
}

impl<'a> Value<'a> {
    pub(crate) fn bind(self, query: Query<'a, Postgres, PgArguments>) -> Query<'a, Postgres, PgArguments> {
        match self {
            Self::Text(text) => query.bind(text),
            Self::Optional(text) => query.bind(text),
            Self::Integer(number) => query.bind(number),
            Self::Boolean(flag) => query.bind(flag),
            Self::Texts(texts) => query.bind(texts),
            Self::Integers(numbers) => query.bind(numbers),
            Self::Booleans(flags) => query.bind(flags),
        }
    }

    /// Returns SQL with the same value and type as the bound parameter.
    pub(crate) fn typed_literal(self) -> String {
        let mut sql = "(".to_owned();
        write_value(&mut sql, self);
        sql.push_str(match self {
            Self::Text(_) | Self::Optional(_) => ")::text",
            Self::Integer(_) => ")::bigint",
            Self::Boolean(_) | Self::Texts(_) | Self::Integers(_) | Self::Booleans(_) => ")",
        });
        sql
    }
}

/// Returns the SQL that calls `function`, with these arguments as text.
pub(crate) fn call(function: &str, values: &[Value<'_>]) -> String {
    let mut sql = format!("{function}(");
    for (position, value) in values.iter().enumerate() {
        if position > 0 {
            sql.push_str(", ");
        }
        write_value(&mut sql, *value);
    }
    sql.push(')');
    sql
}

/// Returns `text` as a literal of SQL.
pub(crate) fn literal(text: &str) -> String {
    let mut sql = String::new();
    write_text(&mut sql, text);
    sql
}

fn write_value(sql: &mut String, value: Value<'_>) {
    match value {
        Value::Text(text) | Value::Optional(Some(text)) => write_text(sql, text),
        Value::Optional(None) => sql.push_str("NULL"),
        Value::Integer(number) => write_plain(sql, number),
        Value::Boolean(flag) => write_plain(sql, flag),
        Value::Texts(texts) => write_array(sql, "text", texts, |sql, text| write_text(sql, text)),
        Value::Integers(numbers) => write_array(sql, "bigint", numbers, |sql, number| write_plain(sql, number)),
        Value::Booleans(flags) => write_array(sql, "boolean", flags, |sql, flag| write_plain(sql, flag)),
    }
}

fn write_array<T>(sql: &mut String, kind: &str, values: &[T], write: impl Fn(&mut String, &T)) {
    sql.push_str("ARRAY[");
    for (position, value) in values.iter().enumerate() {
        if position > 0 {
            sql.push(',');
        }
        write(sql, value);
    }
    sql.push_str("]::");
    sql.push_str(kind);
    sql.push_str("[]");
}

/// Writes `text` so that it has the same value with every setting of `standard_conforming_strings`.
fn write_text(sql: &mut String, text: &str) {
    if text.contains('\\') {
        sql.push_str(" E");
    }
    sql.push('\'');
    for character in text.chars() {
        if matches!(character, '\'' | '\\') {
            sql.push(character);
        }
        sql.push(character);
    }
    sql.push('\'');
}

fn write_plain(sql: &mut String, value: impl std::fmt::Display) {
    write!(sql, "{value}").expect("writing to a string cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_value_can_be_written() {
        let texts = ["a", "b"];
        let values = [
            Value::Text(r"it's \n"),
            Value::Optional(None),
            Value::Integer(-7),
            Value::Boolean(true),
            Value::Texts(&texts),
            Value::Integers(&[1, 2]),
            Value::Booleans(&[]),
        ];
        assert_eq!(
            call("f", &values),
            r"f( E'it''s \\n', NULL, -7, true, ARRAY['a','b']::text[], ARRAY[1,2]::bigint[], ARRAY[]::boolean[])"
        );
    }
}
