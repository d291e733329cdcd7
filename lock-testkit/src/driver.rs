//! Puts a backend into Hasp's comparison, as a program for `./x compare --driver`.

use std::collections::HashMap;
use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use lock_core::backend::{Backend, Claim, Grant, Renew, Stop};
use lock_core::{ErrorKind, Lease, LockKey, Locks, Options, Owner, Release};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

type Failure = Box<dyn Error + Send + Sync>;

/// Connects a backend, and answers the comparison's commands until standard input ends. It is the whole `main` of a
/// driver. `docs/drivers.md` in Hasp's repository describes the protocol.
///
/// `connect` gets the last two arguments of the program: the address of the store, and the lease. Only a backend with
/// sessions needs the lease, which it uses as the session timeout. If `connect` fails, the error is printed, and the
/// exit code is 1.
///
/// Held locks are renewed. A failed acquire is not undone, and the next one repeats its claim. So the comparison shows
/// how the backend itself handles a lost reply.
///
/// # Panics
///
/// If it is called from async code, because it starts a runtime of its own.
///
/// # Examples
///
/// ```no_run
/// # struct MyBackend;
/// # impl MyBackend {
/// #     async fn connect(_: &str) -> lock_core::Result<lock_memory::Memory> { Ok(lock_memory::Memory::new()) }
/// # }
/// fn main() -> std::process::ExitCode {
///     lock_testkit::driver::serve(async |address, _lease| MyBackend::connect(address).await)
/// }
/// ```
pub fn serve<B: Backend>(connect: impl AsyncFnOnce(&str, Duration) -> lock_core::Result<B>) -> ExitCode {
    serve_with(async |address, ttl| Ok(Client::new(Arc::new(connect(address, ttl).await?), ttl)), Client::answer)
}

/// As [`serve`], for Hasp's own drivers whose lock is not a bare backend. `answer` gets the words of each line.
#[doc(hidden)]
pub fn serve_with<C>(
    connect: impl AsyncFnOnce(&str, Duration) -> lock_core::Result<C>,
    answer: impl AsyncFnMut(&mut C, &[&str]) -> Result<String, Failure>,
) -> ExitCode {
    match run(connect, answer) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run<C>(
    connect: impl AsyncFnOnce(&str, Duration) -> lock_core::Result<C>,
    mut answer: impl AsyncFnMut(&mut C, &[&str]) -> Result<String, Failure>,
) -> Result<(), Failure> {
    const USAGE: &str = "the last two arguments must be the address of the store, and the lease in milliseconds";

    let arguments: Vec<_> = std::env::args_os().skip(1).map(|word| word.to_string_lossy().into_owned()).collect();
    let [.., address, lease] = &arguments[..] else { return Err(USAGE.into()) };
    let ttl = Duration::from_millis(lease.parse().map_err(|_| USAGE)?);
    let runtime = Runtime::new()?;
    let mut client = runtime.block_on(async { connect(address, ttl).await })?;
    writeln!(io::stdout(), "ready")?;
    for line in io::stdin().lines() {
        let outcome = runtime.block_on(answer(&mut client, &line?.split(' ').collect::<Vec<_>>()));
        writeln!(io::stdout(), "{}", outcome.unwrap_or_else(|error| format!("error {error}")).replace('\n', " "))?;
    }
    Ok(())
}

struct Client {
    locks: Locks,
    lease: Lease,
    /// The claims whose last attempt ended with an error, by the names of their locks.
    failed: HashMap<String, Claim>,
    /// The grants, each with the task that renews it. The task ends when the lock is lost.
    held: HashMap<String, (Grant, JoinHandle<()>)>,
}

impl Client {
    fn new(backend: Arc<dyn Backend>, ttl: Duration) -> Self {
        let lease = Lease::renewed(ttl);
        let locks = Locks::with_options(backend, Options::new().with_lease(lease));
        Self { locks, lease, failed: HashMap::new(), held: HashMap::new() }
    }

    async fn answer(&mut self, words: &[&str]) -> Result<String, Failure> {
        const NOT_HELD: &str = "this driver does not hold the lock";

        Ok(match *words {
            ["try", name] => self.acquire(name, false).await?.to_owned(),
            ["acquire", name] => self.acquire(name, true).await?.to_owned(),
            ["release", name] => {
                let (grant, renewals) = self.held.remove(name).ok_or(NOT_HELD)?;
                renewals.abort();
                match self.locks.backend().release(&grant).await? {
                    Release::Released => "ok".to_owned(),
                    Release::NotHeld => "lost".to_owned(),
                }
            }
            ["token", name] => {
                let (grant, _) = self.held.get(name).ok_or(NOT_HELD)?;
                grant.fencing_token.ok_or("this lock has no fencing token")?.value().to_string()
            }
            ["held", name] => {
                let (_, renewals) = self.held.get(name).ok_or(NOT_HELD)?;
                if renewals.is_finished() { "lost" } else { "ok" }.to_owned()
            }
            ["time", name, count] => self.time(name, count.parse()?).await?,
            _ => return Err("unknown command".into()),
        })
    }

    async fn acquire(&mut self, name: &str, waits: bool) -> Result<&'static str, Failure> {
        let key = LockKey::new(name)?;
        let backend = self.locks.backend();
        let claim = self.failed.entry(name.to_owned()).or_insert_with(|| Claim::new(key, Owner::random(), self.lease));
        let granted =
            if waits { backend.acquire(claim, &Stop::new()).await } else { backend.try_acquire(claim).await }?;
        self.failed.remove(name);
        let Some(grant) = granted else { return Ok("busy") };
        let renewals = tokio::spawn(renew(Arc::clone(backend), grant.clone()));
        self.held.insert(name.to_owned(), (grant, renewals));
        Ok("ok")
    }

    /// Measures as the comparison measures its own strategies: through [`Locks`], on a worker of the runtime.
    async fn time(&self, name: &str, count: usize) -> Result<String, Failure> {
        let lock = self.locks.lock(name)?;
        let pairs = tokio::spawn(async move {
            let mut times = Vec::new();
            for _ in 0..count {
                let started = Instant::now();
                lock.acquire().await?.release().await?;
                times.push(started.elapsed().as_nanos().to_string());
            }
            Ok(times.join(" "))
        });
        pairs.await?
    }
}

/// Renews a grant until it is lost, or its lease has ended.
async fn renew(backend: Arc<dyn Backend>, grant: Grant) {
    let mut end = grant.sent_at.saturating_add(grant.ttl);
    loop {
        tokio::time::sleep(end.remaining() / 3).await;
        if end.remaining().is_zero() {
            return;
        }
        let request = [Renew::new(&grant, grant.claim.lease.ttl())];
        let Ok(mut answers) = tokio::time::timeout(end.remaining(), backend.renew(&request)).await else { return };
        match answers.pop() {
            Some(Ok(renewal)) => end = renewal.sent_at.saturating_add(renewal.ttl),
            Some(Err(error)) if error.kind() != ErrorKind::Lost => eprintln!("warning: {error}"),
            _ => return,
        }
    }
}
