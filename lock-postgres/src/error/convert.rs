//! Converts `tokio-postgres` errors to `sqlx::Error`, which programs expect as the source of our errors.

use std::borrow::Cow;
use std::error::Error;
use std::{fmt, io};

use sqlx::error::{DatabaseError, ErrorKind};
use sqlx::postgres::PgDatabaseError;
use tokio_postgres::error::DbError;

pub(crate) fn convert(error: tokio_postgres::Error) -> sqlx::Error {
    if let Some(refusal) = error.as_db_error() {
        return Refusal(refusal.clone()).into();
    }
    if error.is_closed() {
        return io::Error::from(io::ErrorKind::UnexpectedEof).into();
    }
    // Only this text tells the other kinds apart.
    let kind = error.to_string();
    match error.into_source() {
        Some(cause) if kind.contains("encoding") => sqlx::Error::Encode(cause),
        Some(cause) if ["communicating", "connecting", "TLS"].iter().any(|word| kind.contains(word)) => {
            cause.downcast().map_or_else(sqlx::Error::Tls, |cause| sqlx::Error::Io(*cause))
        }
        Some(cause) => sqlx::Error::Protocol(format!("{kind}: {cause}")),
        None => sqlx::Error::Protocol(kind),
    }
}

/// Turns the warning that a commit may be missing on the synchronous replicas into an error. It matches the name of the
/// server's routine, because the text may be translated.
pub(crate) fn unreplicated(notice: DbError) -> Option<sqlx::Error> {
    (notice.routine() == Some("SyncRepWaitForLSN")).then(|| Refusal(notice).into())
}

/// The source file of the server that has raised the error. Unlike the message, it is never translated.
pub(super) fn source_file(error: &dyn DatabaseError) -> Option<&str> {
    let path = match error.try_downcast_ref::<Refusal>() {
        Some(refusal) => refusal.0.file(),
        None => error.try_downcast_ref::<PgDatabaseError>()?.file(),
    };
    path?.rsplit(['/', '\\']).next()
}

#[derive(Debug)]
struct Refusal(DbError);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.message())
    }
}

impl Error for Refusal {}

impl DatabaseError for Refusal {
    fn message(&self) -> &str {
        self.0.message()
    }

    fn code(&self) -> Option<Cow<'_, str>> {
        Some(self.0.code().code().into())
    }

    fn as_error(&self) -> &(dyn Error + Send + Sync + 'static) {
        self
    }

    fn as_error_mut(&mut self) -> &mut (dyn Error + Send + Sync + 'static) {
        self
    }

    fn into_error(self: Box<Self>) -> Box<dyn Error + Send + Sync + 'static> {
        self
    }

    fn kind(&self) -> ErrorKind {
        ErrorKind::Other
    }
}
