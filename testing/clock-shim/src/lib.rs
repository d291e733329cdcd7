//! Moves the clocks of real, unmodified processes: a redis-server, a JVM, a program in Rust.
//!
//! Locks fail over time: a holder sleeps past its lease, a server's wall clock jumps, a laptop is suspended. Waiting
//! for the end of a lease of one minute takes a minute; stepping a clock takes no time. [`Clocks`] is one set of
//! offsets, which every process of a lab shares through a file. Each process gets a [`Slot`]. The slot's [environment
//! variables](Slot::env) make ld.so(8) preload a small library. The library adds the offsets to the times that
//! clock_gettime(2) and similar functions return, and subtracts them from the times until which a process waits.
//!
//! # Two offsets
//!
//! The *common* offset is added to every clock of every process. It means that time has passed for servers, contenders
//! and the history ([`Clocks::step`]). The *own* offsets of a slot are added to the clocks of one process. They mean
//! that a clock is wrong ([`Slot::step_wall_forward`] and the others).
//!
//! They test different things. A common step ends the ttl of a lease, which every lock must survive. An own step lets
//! one server's clock jump, which few locks survive. Stepping only the server's clock never tests the former.
//!
//! # The lab clock
//!
//! CLOCK_MONOTONIC_RAW gets only the common offset. It is the one clock that all processes share, so use it to
//! timestamp a history. The real CLOCK_MONOTONIC_RAW does not show a step, so with its timestamps a correct lock would
//! look broken. A process under the shim reads the lab clock with clock_gettime(2). The lab itself is not under the
//! shim, and uses [`Clocks::lab_now`].
//!
//! # Rules for stepping clocks
//!
//! 1. Step only while every contender is stopped: stop the process, wait until all its threads are stopped, step, and
//!    let it continue. A running process does not notice a step, because a step does not end a wait that has begun.
//!    SIGCONT interrupts epoll_wait(2), so the timers of tokio fire within milliseconds. It does not interrupt a wait
//!    for a futex or a condition variable: a `recv_timeout` that began before the step lasts its full real time. (A
//!    server may run, because it reads its clock for every request.)
//! 2. Step while no request is in flight, because a step also triggers the timeouts of the client library.
//! 3. MONOTONIC and BOOTTIME only go forward, because programs rely on that. There is no method to step them back, and
//!    [`Clocks::suspend`] keeps MONOTONIC where it is. The wall clock may go in both directions.
//! 4. Call [`Slot::prove`] before you judge a lock: it checks that a process sees the moved clocks. The shim does not
//!    reach a process that is linked statically or makes system calls without libc, such as etcd and other programs
//!    written in Go.
//!
//! # Which functions are converted
//!
//! CLOCK_REALTIME, MONOTONIC, BOOTTIME, their COARSE and ALARM variants and TAI get the common offset and an own
//! offset. MONOTONIC_RAW gets only the common offset. Clocks of processor time get none. This applies to
//! `clock_gettime`, `gettimeofday` and `time`.
//!
//! Waits until a time are converted: `clock_nanosleep` with TIMER_ABSTIME, `timerfd_settime` with TFD_TIMER_ABSTIME,
//! the timed waits for condition variables, semaphores, mutexes and read-write locks of pthreads(7), and
//! FUTEX_WAIT_BITSET through `syscall`, which the standard library of Rust uses to wait.
//!
//! Not converted are system calls that a program makes without libc, `timer_settime`, `mq_timedsend`,
//! `mq_timedreceive`, `pthread_timedjoin_np`, and the other absolute operations of futex(2). No program of the lab uses
//! them to wait.
//!
//! The crate needs Linux with glibc, on x86_64 or aarch64.
//!
//! # Examples
//!
//! ```
//! use std::process::Command;
//! use std::time::Duration;
//!
//! use lock_clock::Clocks;
//!
//! let clocks = Clocks::start()?;
//! let slot = clocks.slot()?;
//! slot.step_wall_forward(Duration::from_secs(100 * 365 * 86_400))?;
//! let year = Command::new("date").arg("+%Y").envs(slot.env()).output()?;
//! assert!(String::from_utf8_lossy(&year.stdout).starts_with("21"));
//! # Ok::<(), std::io::Error>(())
//! ```

mod clocks;
#[path = "../preload/layout.rs"]
mod layout;
mod reach;
mod shared;
mod slot;
mod table;

pub use clocks::Clocks;
pub use reach::Snapshot;
#[doc(hidden)]
pub use slot::set_own_boottime;
pub use slot::{Clock, Slot};
