use std::fmt::{self, Display, Write as _};

use bytes::BytesMut;
use sqlx::Postgres;
use sqlx::error::BoxDynError;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use tokio_postgres::types::{IsNull, ToSql, Type, to_sql_checked};

/// An argument of a statement. It is displayed as SQL.
#[derive(Clone, Copy)]
pub(crate) enum Value<'a> {
    Text(&'a str),
    /// A text or NULL.
    Optional(Option<&'a str>),
    Integer(i64),
    Boolean(bool),
    Texts(&'a [&'a str]),
    Optionals(&'a [Option<&'a str>]),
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
            Self::Optionals(texts) => query.bind(texts),
            Self::Integers(numbers) => query.bind(numbers),
            Self::Booleans(flags) => query.bind(flags),
        }
    }

    /// The value's type on the server.
    pub(crate) fn sql_type(&self) -> Type {
        let (_, sql_type) = self.typed();
        sql_type
    }

    /// The value for `tokio-postgres`, and its type on the server.
    fn typed(&self) -> (&dyn ToSql, Type) {
        match self {
            Self::Text(text) => (text, Type::TEXT),
            Self::Optional(text) => (text, Type::TEXT),
            Self::Integer(number) => (number, Type::INT8),
            Self::Boolean(flag) => (flag, Type::BOOL),
            Self::Texts(texts) => (texts, Type::TEXT_ARRAY),
            Self::Optionals(texts) => (texts, Type::TEXT_ARRAY),
            Self::Integers(numbers) => (numbers, Type::INT8_ARRAY),
            Self::Booleans(flags) => (flags, Type::BOOL_ARRAY),
        }
    }

    /// Returns SQL with the same value and type as the bound parameter.
    pub(crate) fn typed_literal(self) -> String {
        match self {
            Self::Text(_) | Self::Optional(_) => format!("({self})::text"),
            Self::Integer(_) => format!("({self})::bigint"),
            Self::Boolean(_) | Self::Texts(_) | Self::Optionals(_) | Self::Integers(_) | Self::Booleans(_) => {
                format!("({self})")
            }
        }
    }
}

impl ToSql for Value<'_> {
    fn to_sql(&self, kind: &Type, out: &mut BytesMut) -> Result<IsNull, BoxDynError> {
        let (value, _) = self.typed();
        value.to_sql_checked(kind, out)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

/// Shows only the type, because `tokio-postgres` logs the arguments, and they contain keys.
impl fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.sql_type().name())
    }
}

impl Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Text(text) | Self::Optional(Some(text)) => write_text(f, text),
            Self::Optional(None) => f.write_str("NULL"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Boolean(flag) => write!(f, "{flag}"),
            Self::Texts(texts) => write_array(f, "text", texts.iter().copied().map(Self::Text)),
            Self::Optionals(texts) => write_array(f, "text", texts.iter().copied().map(Self::Optional)),
            Self::Integers(numbers) => write_array(f, "bigint", numbers.iter()),
            Self::Booleans(flags) => write_array(f, "boolean", flags.iter()),
        }
    }
}

/// Returns the SQL that calls `function`, with these arguments as text.
pub(crate) fn call(function: &str, values: &[Value<'_>]) -> String {
    let mut sql = format!("{function}(");
    for (position, value) in values.iter().enumerate() {
        write!(sql, "{}{value}", if position > 0 { ", " } else { "" }).expect("writing to a string cannot fail");
    }
    sql + ")"
}

/// Returns `text` as a literal of SQL.
pub(crate) fn literal(text: &str) -> String {
    Value::Text(text).to_string()
}

fn write_array(f: &mut fmt::Formatter<'_>, kind: &str, values: impl Iterator<Item: Display>) -> fmt::Result {
    f.write_str("ARRAY[")?;
    for (position, value) in values.enumerate() {
        write!(f, "{}{value}", if position > 0 { "," } else { "" })?;
    }
    write!(f, "]::{kind}[]")
}

/// Writes `text` so that it has the same value with every setting of `standard_conforming_strings`.
fn write_text(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_str(if text.contains('\\') { " E'" } else { "'" })?;
    for character in text.chars() {
        if matches!(character, '\'' | '\\') {
            f.write_char(character)?;
        }
        f.write_char(character)?;
    }
    f.write_char('\'')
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
