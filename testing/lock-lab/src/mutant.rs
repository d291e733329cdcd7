//! Mutants: strategies with one deliberate flaw each. The flaw is a published defect of another library, or one that a
//! careless change could introduce here. A scenario or the sweep must detect each mutant. If a mutant goes undetected,
//! they are too weak. A mutant that needs the client of etcd, ZooKeeper or PostgreSQL belongs in `lock-stores`.

mod cancel;
pub mod catalogue;
mod clock;
mod connection;
mod deadline;
mod fence;
pub(crate) mod hidden;
mod majority;
mod owner;
mod queue;
mod release;
mod renewal;
mod retry;
mod script;
mod session;
pub mod swept;
mod ttl;
mod waiter;

pub use lock_stores::mutant::Mutant;
