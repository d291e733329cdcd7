//! Disturbs each message of a backend in each way, and checks that its lock never has too many holders.
//! After a short disturbance, each call that may retry must also succeed.
//!
//! The sweep plays a few short *plots* on real servers, and records their requests and pushes: the *positions*. Then it
//! plays each plot again for each position and each *disturbance*, such as a lost reply or a late request. A rival
//! tries to acquire the lock all the time.
//!
//! | plot | steps |
//! | --- | --- |
//! | `free` | acquire, release, try, release |
//! | `queue` | a holder and two waiters take turns |
//! | `extend` | acquire, extend, release |
//! | `cancel` | the first of two waiters gives up |
//! | `release-after` | a delayed release that outlasts the lease |
//! | `expiry` | a fixed lease ends, and a waiter takes the lock and renews it |
//! | `force`, `permit-force` | a forced release; another client takes the lock, and the former holder notices |
//! | `re-entry` | an owner extends its lease, enters twice more, and releases out of order |
//! | `missing-vote` | a minority of the servers refuses the acquisition, and the holder restores those votes |
//! | `fence`, `late-fence` | a transaction fenced before the deadline, or after the next grant, tries to commit |
//! | `all` | two clients take turns with a set of two keys, which they name in opposite orders |
//! | `batch` | a client takes, renews and drops four locks at once; another one tries them while one is held |
//! | `at-most-once` | two clients and the rival call it with one id; the rival goes on until the lease is long over |
//! | `at-least-once` | a job fails, a waiter takes over and succeeds, and the first client waits to try again |
//! | `shared` | two readers release out of order, before a waiting writer and a reader behind it |
//! | `shared-queue` | the release of a writer admits two readers |
//! | `shared-extend` | one reader extends its lease, and the other delays its release beyond that of the first |
//! | `shared-fence`, `shared-late-fence` | as `fence` and `late-fence`, with a reader's transaction |
//! | `permits` | three clients want two permits; the first waiter gives up, and the later holder releases first |
//! | `permit-expiry` | one of two permits expires, a waiter takes it, and its former holder releases too late |
//! | `elect` | one candidate leads for a lease, and then the other |
//! | `tasks` | one client holds a permit, briefly waits for another, and later waits in all modes at once |
//! | `crowd` | twelve readers of one client join a group and leave it at once, before a writer |
//!
//! `missing-vote` needs a target [with votes](Target::has_votes), and the fences need its
//! [transactions](Target::transactions). The two plots with a job need a store that
//! [keeps a lock without its client](lock_core::backend::Guarantees::outlives_client). Those with readers or permits
//! need a backend that [supports](lock_core::backend::Backend::supports) the mode, and `re-entry` a re-entrant one.
//! Other targets leave them out.
//!
//! | disturbance | what happens |
//! | --- | --- |
//! | `lost`, `cut` | the message never arrives; the connection stays silent, or is closed |
//! | `late:STEP` | the message arrives after this step |
//! | `reply-lost`, `reply-late:STEP` | the request is applied; the connection is closed, or the reply is late |
//! | `torn` | the connection ends in the middle of the reply or the push |
//! | `pause` | from this write on, the client's writes wait for one and a half request timeouts; reads are answered |
//! | `outage` | from this write on, and for the same time, each request of the client ends its connection |
//! | `error:full` | in `elect`, the store refuses the write because it has no room |
//! | `error:NAME` | the request is not applied, and gets a transient error of its protocol |
//! | `error:timed-out` | on Kubernetes, the request is applied, and answered with 504 |
//! | `refused:COMMAND` | Redis runs the script, and refuses this command in it |
//! | `cancel` | the caller drops its future while the message travels |
//! | `event:NAME` | a planned event that loses no data, such as a failover, happens while the message travels |
//!
//! `refused` needs the text of the script, which the proxy sees only when a client loads it. So use a new Redis, or one
//! into which only the sweeps of this process have loaded scripts.
//!
//! To sweep a backend, you need only its servers' addresses and its constructor. If the proxy does not know the
//! protocol, the backend gets all disturbances of requests and replies except the errors.
//!
//! ```no_run
//! # async fn connect(_: std::net::SocketAddr, _: std::time::Duration) -> lock_core::Result<lock_memory::Memory> { panic!() }
//! use lock_testkit::RedisServer;
//! use lock_testkit::sweep::{Protocol, Sweep, on_servers};
//!
//! # async fn test() -> std::io::Result<()> {
//! let server = RedisServer::start()?;
//! let target = on_servers(Protocol::Redis, vec![server.addr()], |at, request_limit| connect(at[0], request_limit));
//! let report = Sweep::new().run(target).await?;
//! assert!(report.failures.is_empty(), "{}", report.failures[0]);
//! # Ok(())
//! # }
//! ```
//!
//! # What it checks
//!
//! - No two guards are valid at once, and their tokens grow. The holder's entry lasts until its deadline, and no fenced
//!   transaction commits after the next grant.
//! - In the end the rival gets the lock, and no holder or waiter is left. With a set or a batch, all checks apply to
//!   each key.
//! - Guards of readers and permits are valid at once only as far as their modes allow, and the store counts them all.
//!   The rival tries as a writer. While a writer holds the lock or the semaphore is full, it also tries in the plot's
//!   mode.
//! - A forced release ends no later grant, however late it arrives. If the former holder's grant has a token, that
//!   grant cannot be renewed again.
//! - Holds of one owner may overlap, and each lasts until its own deadline.
//! - The record of a job lasts three times as long as a lease, and then expires.
//! - With `at_most_once`, the job does not run again while its record lasts. No late request shortens or removes a
//!   confirmed record.
//! - With `at_least_once`, no two jobs overlap within their leases. There is a record, or the answer `Skipped`, only
//!   after a job has succeeded. In the end the rival runs the job or skips it.
//! - After a short disturbance, each call that may retry succeeds. The source file `sweep/run/progress.rs` lists the
//!   exceptions.
//!
//! # Limits
//!
//! The servers run in real time, so a run can differ from its recording. A case whose message is never sent counts as
//! "not reached", and a failure may need several runs to recur.
//!
//! The sweep does not cover a loss of data, blocking calls, constructors, the first loading of a script, or ZooKeeper's
//! deletion of empty paths. Many runs share the servers, so the proxies simulate a pause of writes and a full store for
//! one client. They tear a reply only in its middle.

mod aim;
mod case;
mod checks;
mod network;
mod plot;
mod run;
mod runner;
mod search;
mod status;
mod target;
mod timeline;

pub use self::case::Case;
pub use self::run::Outcome;
pub use self::search::{Report, Sweep};
pub use self::target::{Protocol, Target, Transactions, on_servers};
