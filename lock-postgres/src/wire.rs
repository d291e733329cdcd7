//! How a statement reaches the server: connections, names and values as SQL, and the rows that come back.

pub(crate) mod connections;
pub(crate) mod login;
pub(crate) mod names;
mod pool;
pub(crate) mod row;
pub(crate) mod statement;
pub(crate) mod value;
