//! Private `PostgreSQL` servers, and a connection pooler for them.

mod cluster;
mod launch;
mod pgbouncer;
mod processes;
mod program;
mod replica;
mod server;
mod session;

pub(super) use self::cluster::{Tls, finish};
pub use self::pgbouncer::{PgBouncer, PgBouncerBuilder};
pub use self::server::{PostgresServer, PostgresServerBuilder};
