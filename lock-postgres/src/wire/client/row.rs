use std::fmt::Display;
use std::sync::Arc;

use sqlx::postgres::PgRow;
use sqlx::{ColumnIndex, Decode, Postgres, Row as _, Type};
use tokio_postgres::row::{RowIndex, SimpleQueryRow};
use tokio_postgres::types::FromSqlOwned;

use crate::error::convert;

/// A row of a reply.
#[derive(Clone, Debug)]
pub struct Row(Format);

#[derive(Clone, Debug)]
enum Format {
    Sqlx(Arc<PgRow>),
    Binary(tokio_postgres::Row),
    Text(Arc<SimpleQueryRow>),
}

impl Row {
    /// The column with this name or position.
    ///
    /// # Errors
    ///
    /// If there is no such column, or it has another type.
    pub fn try_get<T: Column, I: ColumnIndex<PgRow> + RowIndex + Display + Copy>(&self, column: I) -> sqlx::Result<T> {
        match &self.0 {
            Format::Sqlx(row) => row.try_get(column),
            Format::Binary(row) => row.try_get(column).map_err(convert),
            Format::Text(row) => T::from_text(row.try_get(column).map_err(convert)?)
                .ok_or_else(|| sqlx::Error::Decode(format!("the column {column} has another type").into())),
        }
    }
}

impl From<PgRow> for Row {
    fn from(row: PgRow) -> Self {
        Self(Format::Sqlx(Arc::new(row)))
    }
}

impl From<tokio_postgres::Row> for Row {
    fn from(row: tokio_postgres::Row) -> Self {
        Self(Format::Binary(row))
    }
}

impl From<SimpleQueryRow> for Row {
    fn from(row: SimpleQueryRow) -> Self {
        Self(Format::Text(Arc::new(row)))
    }
}

/// A type that both libraries can read.
pub trait Column: for<'a> Decode<'a, Postgres> + Type<Postgres> + FromSqlOwned {
    /// Reads the server's text, which is `None` for NULL.
    fn from_text(text: Option<&str>) -> Option<Self>;
}

impl Column for String {
    fn from_text(text: Option<&str>) -> Option<Self> {
        text.map(str::to_owned)
    }
}

impl Column for bool {
    fn from_text(text: Option<&str>) -> Option<Self> {
        text.filter(|text| matches!(*text, "t" | "f")).map(|text| text == "t")
    }
}

impl Column for i32 {
    fn from_text(text: Option<&str>) -> Option<Self> {
        text?.parse().ok()
    }
}

impl Column for i64 {
    fn from_text(text: Option<&str>) -> Option<Self> {
        text?.parse().ok()
    }
}

impl<T: Column> Column for Option<T> {
    fn from_text(text: Option<&str>) -> Option<Self> {
        if text.is_some() { T::from_text(text).map(Some) } else { Some(None) }
    }
}
