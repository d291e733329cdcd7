//! Shows which faults break which locks. A scenario starts private servers and *contenders*, which are processes that
//! use a lock. Then it injects a fault: it stops processes, disturbs their network, or sets their clocks. A run
//! compares the effect on each strategy with the documented one. It is also an error if a weak strategy survives a
//! fault that must break it.
//!
//! | module | contents |
//! | --- | --- |
//! | [`strategy`] | the strategies and their guarantees |
//! | [`scenario`] | the fault catalogue |
//! | [`matrix`] | plays many scenarios with many strategies |
//! | [`mutant`], [`mutation`] | strategies with a deliberate flaw, and the run that must detect it |
//! | [`script_mutants`] | changes each condition of the Lua and SQL, and runs their tests |
//! | [`soak`] | random faults |
//! | [`sweep`] | each disturbance at each message |
//! | [`recording`] | what happened in a play, as data |
//! | [`outline`] | the main steps of a play, in sentences |
//! | [`timeline`] | one scenario with one strategy, step by step |
//! | [`contender`] | the processes that use the locks |
//! | [`driver`] | runs a lock that is not ours, in a program of its own |
//! | [`verdict`] | what to fix in such a lock |
//! | [`faults_page`] | the generated tables of `benches/faults.md` and `docs/faults.md` |

pub mod contender;
pub mod driver;
pub mod existing;
pub mod failure;
pub mod faults_page;
pub mod figure;
pub mod invocation;
mod lab;
pub mod matrix;
pub mod mutant;
pub mod mutation;
mod mutex;
pub mod named;
mod observer;
pub mod outline;
pub mod progress;
mod recorder;
pub mod recording;
mod replicas;
pub mod scenario;
pub mod script_mutants;
pub mod soak;
pub mod strategy;
pub mod sweep;
pub mod timeline;
mod transcript;
pub mod verdict;

pub use lock_stores::deployment;
