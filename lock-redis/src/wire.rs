//! What is sent to a server, and how its replies are read.

pub(crate) mod address;
pub(crate) mod info;
pub(crate) mod pubsub_command;
pub(crate) mod release_code;
pub(crate) mod request;
pub(crate) mod role;
pub(crate) mod slot;
pub(crate) mod url;
