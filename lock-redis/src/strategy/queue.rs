//! The fair lock: the lock of [`Token`](crate::Token), with a queue of waiters in Redis. Redisson's `RFairLock` has
//! such a queue, too; here the release also reserves the lock for the next waiter.
//! The scripts that acquire and release share the functions in `queue.lua`.
//!
//! 1. **Acquire** (`acquire.lua`): take the lock if it is free and nobody waits. Otherwise subscribe to the client's
//!    channel, and then join the queue with a *ticket*, the number by which the queue is sorted.
//! 2. **Wait**: repeat that request at each heartbeat, to show that the waiter is alive, and after each message. If the
//!    lock is reserved for the claim, the request confirms the hand-over, and the lease counts from it.
//! 3. **Renew** as `Token` does.
//! 4. **Release** (`release.lua`): delete the key if it has the claim's value. In the same step reserve the lock for
//!    the first live waiter, with a short ttl, and send it a message. A waiter that gives up leaves by this script.
//!
//! A script never takes back a reservation that it has announced. If the waiter does not confirm, the reservation
//! expires after at most half a heartbeat, so an unresponsive waiter costs seconds and not a whole lease. A waiter also
//! repeats its request when the holder's ttl ends, because no message announces an expiry.
//!
//! Readers and permits wait in the same way, also the permits of `Token`. Their scripts are in [`holds`].

pub(crate) mod holds;
pub(crate) mod input;
pub(crate) mod options;
pub(crate) mod place;
pub(crate) mod tickets;

use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::{BoxFuture, OptionFuture, join};
use lock_core::backend::wait::{Attempt, WakeSource};
use lock_core::backend::{Claim, Grant, Inspection, Renew, Renewal, Stop};
use lock_core::{Effect, FencingToken, Lease, LockKey, Moment, Owner, Release, Result};
use redis::RedisError;

use self::holds::HoldScripts;
use self::input::ScriptInput;
use self::options::FairOptions;
use self::place::Place;
use self::tickets::{NO_TICKET, Tickets};
use crate::connection::subscriber::Subscriber;
use crate::connection::transport::permit::Needs;
use crate::connection::{Call, Channel, Connection, Script};
use crate::error::Failure;
use crate::strategy::entry::{self, Entries};
use crate::strategy::fence::ANY_GRANT;
use crate::strategy::force::Target;
use crate::strategy::{Scripts, answer, fence, keys, renewal};
use crate::wire::release_code::{MESSAGE_REFUSED, RELEASED};

/// The queues that one client uses.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) connection: Connection,
    pub(crate) entries: Entries,
    pub(crate) channel: Channel,
    pub(crate) scripts: Scripts<Script>,
    pub(crate) holds: HoldScripts<Script>,
    /// The release script of `Token`, which ignores the queue.
    release_alone: Script,
    options: FairOptions,
    /// How long a waiter counts as alive after a request, and the ttl of a lock that is handed over, in milliseconds.
    life: String,
    pickup_ttl: String,
    /// Names the channel of this client: 64 random bits in hex.
    client: String,
    tickets: Tickets,
    /// Whether waiters also subscribe to the channel of `Token`, whose releases ignore the queue.
    pub(crate) is_woken_by_token: bool,
}

/// The answer to an acquire request.
pub(crate) enum Answer {
    Granted(Grant),
    Waiting(Place),
}

// The codes in `left`, the last number of a script's result. They say what is left to do for the waiters.
/// Nothing is left to do.
const DONE: i64 = 0;
/// The script has stopped at its limit of waiters, so another request must continue.
const MORE: i64 = 1;
/// The user may not send the message to the next waiter. That waiter is served when it asks again.
const REFUSED: i64 = 2;
/// A group holds the lock, and may have room for waiters now. `holds/release.lua` admits them.
const ADMIT: i64 = 3;

/// Stands in place of a ticket, if the claim does not join the queue.
const WITHOUT_JOINING: Option<&AtomicU64> = None;

impl Queue {
    /// The scripts that may run in batches. Holds are acquired and released alone, because each may admit many waiters.
    pub(crate) fn batched_scripts(&mut self) -> [&mut Script; 4] {
        [&mut self.scripts.acquire, &mut self.scripts.renew, &mut self.scripts.release, &mut self.holds.renew]
    }

    /// Asks for the lock without waiting.
    pub(crate) async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let input = ScriptInput::new(self, claim, "acquire")?;
        Ok(answer::granted(self.attempt(claim, &input, WITHOUT_JOINING).await?))
    }

    /// Waits in the queue. Returns `None` after `stop`, and has left the queue by then.
    pub(crate) async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let input = ScriptInput::new(self, claim, "acquire")?;
        let ticket = AtomicU64::new(self.tickets.take(claim.id.bits()));
        let waited = match self.connection.subscriber().filter(|_| self.channel.pushes()) {
            Some(subscriber) => self.listen(claim, &input, stop, subscriber, &ticket).await,
            None => self.poll(claim, &input, stop, &ticket).await,
        };
        match waited {
            Ok(None) => self.release(claim, ANY_GRANT, "acquire").await.map(|_| None),
            Ok(granted) => Ok(granted),
            Err(error) => match ticket.into_inner() {
                NO_TICKET => Err(error),
                ticket => {
                    self.tickets.keep(claim.id.bits(), ticket, self.options.life());
                    // The claim is still in the queue, whatever happened to the last request.
                    Err(error.with_effect(Effect::Unknown))
                }
            },
        }
    }

    /// Waits until a request finds the lock handed over to the claim, or free. A message only wakes the waiter: it may
    /// be late, and the lock that it announces has only the pickup ttl.
    async fn listen(
        &self,
        claim: &Claim,
        input: &ScriptInput,
        stop: &Stop,
        subscriber: Subscriber<'_>,
        ticket: &AtomicU64,
    ) -> Result<Option<Grant>> {
        let channel = input.channel_of(&self.client);
        let subscription = match subscriber.subscriptions.rejoin(|| channel.clone()) {
            Some(subscription) => subscription,
            None => {
                // A waiter must subscribe before it joins the queue, or a release would skip it. So the first request
                // has no ticket.
                match self.send_in_turn(claim, input, stop, WITHOUT_JOINING).await? {
                    None => return Ok(None),
                    Some(Answer::Granted(grant)) => return Ok(Some(grant)),
                    Some(Answer::Waiting(_)) => {}
                }
                subscriber.join(&channel).await
            }
        };
        let hand_overs = subscriber.subscriptions.hand_overs.expect(claim.id.bits());
        // Boxed, like its future below, because most waiters do not have this subscription.
        let of_token =
            self.is_woken_by_token.then(|| Box::new(subscriber.subscriptions.add(&keys::channel_of(&input.lock))));
        loop {
            subscriber.ensure_worker();
            // Before the request, so that a message that overtakes its reply is not missed.
            let woken = subscription.woken();
            let handed_over = hand_overs.next();
            let released = OptionFuture::from(of_token.as_deref().map(|of_token| Box::pin(of_token.woken())));
            let place = match self.send_in_turn(claim, input, stop, Some(ticket)).await? {
                None => return Ok(None),
                Some(Answer::Granted(grant)) => return Ok(Some(grant)),
                Some(Answer::Waiting(place)) => place,
            };
            stop.report_waiting();
            let pause = place.pause(self.options.heartbeat, fastrand::f64());
            tokio::select! {
                biased;
                () = stop.fired() => return Ok(None),
                () = woken => {}
                () = handed_over => {}
                Some(()) = released => {}
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Polls, because no message can reach this client. A release still reserves the lock for it when its turn comes.
    async fn poll(&self, claim: &Claim, input: &ScriptInput, stop: &Stop, ticket: &AtomicU64) -> Result<Option<Grant>> {
        let attempt = || self.attempt(claim, input, Some(ticket));
        let no_channel = String::new;
        self.channel.wait(&self.connection, no_channel, stop, Needs::AnyConnection, &attempt).await
    }

    /// Makes one attempt. That may take several requests, because a script removes a limited number of dead waiters.
    async fn attempt(&self, claim: &Claim, input: &ScriptInput, ticket: Option<&AtomicU64>) -> Result<Attempt> {
        loop {
            match self.send_acquire(claim, input, ticket).await? {
                Answer::Granted(grant) => return Ok(Attempt::Granted(grant)),
                Answer::Waiting(place) if place.is_unfinished => {}
                Answer::Waiting(place) => return Ok(Attempt::Busy { remaining: place.remaining }),
            }
        }
    }

    /// Sends an acquire request. Over a pool, it first waits for a `WaiterPermit`. Returns `None` if `stop` fires
    /// first.
    async fn send_in_turn(
        &self,
        claim: &Claim,
        input: &ScriptInput,
        stop: &Stop,
        ticket: Option<&AtomicU64>,
    ) -> Result<Option<Answer>> {
        let permit = tokio::select! {
            biased;
            () = stop.fired() => return Ok(None),
            permit = self.connection.transport().attempt_permit(Needs::AnyConnection) => permit,
        };
        permit.run(self.send_acquire(claim, input, ticket)).await.map(Some)
    }

    /// Sends an acquire request. With a ticket the claim joins the queue, or stays in it.
    pub(crate) async fn send_acquire(
        &self,
        claim: &Claim,
        input: &ScriptInput,
        ticket: Option<&AtomicU64>,
    ) -> Result<Answer> {
        let ticket_text = ticket.map_or_default(|ticket| ticket.load(Ordering::Relaxed).to_string());
        let [value, entry, fence_ttl, publish, channels, pickup_ttl] = input.common_args();
        let ttl = &*input.ttl.millis;
        let life = &*self.life;
        let args = [value, entry, fence_ttl, publish, channels, pickup_ttl, ttl, life, &ticket_text];
        let [lock, fence, queue, alive] = input.common_keys();
        let (script, call) = match &input.holds {
            None => (&self.scripts.acquire, Call { keys: &[lock, fence, queue, alive], args: &args }),
            Some(holds) => (&self.holds.acquire, Call { keys: &[lock, fence, queue, alive, holds], args: &args }),
        };
        let sent_at = Moment::now();
        let answer: Result<Vec<i64>, _> = script.run_idempotent(&self.connection, &call).await;
        let answer = answer.map_err(|failure| self.entries.explain(&failure, "acquire", &claim.key))?;
        let unsigned = |number: i64| u64::try_from(number).unwrap_or_default();
        // `acquire.lua` describes the two forms of the answer.
        match *answer {
            [token] if token > 0 => {
                let grant = Grant::new(claim.clone(), sent_at, input.ttl.given);
                Ok(Answer::Granted(grant.with_fencing_token(FencingToken::new(unsigned(token)))))
            }
            [0, pttl, ahead, .., given_ticket, left] => {
                if let Some(ticket) = ticket {
                    ticket.store(unsigned(given_ticket), Ordering::Relaxed);
                }
                let ahead = u32::try_from(ahead).unwrap_or(u32::MAX);
                Ok(Answer::Waiting(Place { remaining: answer::remaining(pttl), ahead, is_unfinished: left == MORE }))
            }
            _ => {
                let error = RedisError::from((redis::ErrorKind::UnexpectedReturnType, "neither a token nor a place"));
                Err(self.entries.explain(&error.into(), "acquire", &claim.key))
            }
        }
    }

    pub(crate) async fn renew(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        if batch.iter().all(|renew| renew.grant.claim.mode.is_exclusive()) {
            self.renew_locks(batch).await
        } else {
            self.renew_with_holds(batch).await
        }
    }

    /// Renews exclusive locks in batches.
    async fn renew_locks(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let add = |renew: &Renew<'_>, calls: &mut _| renewal::add_entry(&self.entries, renew, calls);
        let min_replicas = None;
        renewal::run(&self.connection, min_replicas, &self.scripts.renew, self.entries.strategy, batch, &add).await
    }

    /// Releases the lock if the claim holds it, and removes the claim from the queue. Hands the lock over if it is free
    /// then. With a token, it ends only that grant of the claim.
    pub(crate) async fn release(
        &self,
        claim: &Claim,
        token: Option<FencingToken>,
        operation: &'static str,
    ) -> Result<Release> {
        if !claim.mode.is_exclusive() {
            return self.release_hold(claim, token, operation).await;
        }
        let input = ScriptInput::new(self, claim, operation)?;
        let [value, entry, fence_ttl, publish, channels, pickup_ttl] = input.common_args();
        let token = &*fence::argument(token);
        let args = &[value, entry, fence_ttl, publish, channels, pickup_ttl, token];
        let call = Call { keys: &input.common_keys(), args };
        let freed = match self.free(&self.scripts.release, &call, &input).await {
            // While a cluster moves the keys of a lock to another node, it may refuse requests with several of them.
            // The waiters then find the free lock by themselves.
            Err(failure) if failure.is_server_code("TRYAGAIN") => {
                let no_channel = "";
                let no_publish = "";
                let args = [value, no_channel, no_publish, token];
                fence::release(&self.release_alone, &self.connection, &input.lock, &args).await
            }
            freed => freed,
        };
        self.released(freed, operation, &claim.key)
    }

    /// Reads the lock, ends the grants that it has found, and serves the waiters.
    pub(crate) async fn force(&self, key: &LockKey, seen: Option<&Inspection>) -> Result<Release> {
        // The scripts of the queue always take a claim, so this passes one that holds nothing.
        let nobody = Claim::new(key.clone(), Owner::random(), Lease::default());
        let input = ScriptInput::new(self, &nobody, "force_release")?;
        let target = Target::read(&self.connection, &self.entries, key, seen).await?;
        let keys: Vec<_> = input.common_keys().into_iter().chain(target.holds.as_deref()).collect();
        let args: Vec<_> = input.common_args().into_iter().chain(target.args.iter().map(String::as_str)).collect();
        let freed = self.free(&self.scripts.force_release, &Call { keys: &keys, args: &args }, &input).await;
        self.released(freed, "force_release", key)
    }

    fn released(&self, freed: Result<i64, Failure>, operation: &'static str, key: &LockKey) -> Result<Release> {
        let answer = freed.map_err(|failure| self.entries.explain(&failure, operation, key))?;
        Ok(self.channel.released(answer))
    }

    /// Runs a script that releases the lock, and completes the hand-over. Returns a
    /// [release code](crate::wire::release_code).
    async fn free(&self, script: &Script, call: &Call<'_>, input: &ScriptInput) -> Result<i64, Failure> {
        let (released, mut left): (i64, i64) = script.run(&self.connection, call).await?;
        while left == MORE {
            // The claim holds nothing now, so this only hands the lock over.
            let answer = self.scripts.release.run::<(i64, i64)>(&self.connection, call).await;
            left = answer.map_or_else(|failure| hand_over_failed(&failure), |(_, left)| left);
        }
        if left == ADMIT {
            left = Box::pin(self.leave_group(input, ANY_GRANT))
                .await
                .map_or_else(|failure| hand_over_failed(&failure), |_| DONE);
        }
        Ok(release_code(released, left))
    }
}

// Readers and permits, whose steps `queue/holds.rs` describes.
impl Queue {
    /// Renews readers and permits in batches.
    async fn renew_holds(&self, batch: &[Renew<'_>]) -> Vec<Result<Renewal>> {
        let add = |renew: &Renew<'_>, calls: &mut _| renewal::add_entry(&self.entries, renew, calls);
        let min_replicas = None;
        renewal::run(&self.connection, min_replicas, &self.holds.renew, self.entries.strategy, batch, &add).await
    }

    /// Renews a batch that contains holds.
    fn renew_with_holds<'a>(&'a self, batch: &'a [Renew<'a>]) -> BoxFuture<'a, Vec<Result<Renewal>>> {
        Box::pin(async move {
            let (locks, holds) = holds::by_mode(batch);
            holds::in_order(batch, join(self.renew_locks(&locks), self.renew_holds(&holds)).await)
        })
    }

    /// Releases a reader or a permit, or removes its claim from the queue.
    fn release_hold<'a>(
        &'a self,
        claim: &'a Claim,
        token: Option<FencingToken>,
        operation: &'static str,
    ) -> BoxFuture<'a, Result<Release>> {
        Box::pin(async move {
            let input = ScriptInput::new(self, claim, operation)?;
            self.released(self.leave_group(&input, token).await, operation, &claim.key)
        })
    }

    /// Removes the claim from the group and from the queue, and admits the waiters that fit. The result is that of
    /// [`free`](Queue::free).
    async fn leave_group(&self, input: &ScriptInput, token: Option<FencingToken>) -> Result<i64, Failure> {
        let [lock, fence, queue, alive] = input.common_keys();
        let [value, entry, fence_ttl, publish, channels, pickup_ttl] = input.common_args();
        let holds = keys::sibling(keys::HOLDS, lock);
        let of_token = keys::channel_of(lock);
        let args = &[value, entry, fence_ttl, publish, channels, pickup_ttl, &of_token, &fence::argument(token)];
        let call = Call { keys: &[lock, fence, queue, alive, &holds], args };
        let (released, mut left): (i64, i64) = match self.holds.release.run(&self.connection, &call).await {
            // While a cluster moves a slot, it refuses a request if one of its keys does not exist.
            Err(failure) if failure.is_server_code("TRYAGAIN") => {
                let [without_token @ .., _token] = args;
                self.holds.release.run(&self.connection, &Call { keys: &[lock, &holds], args: without_token }).await?
            }
            answer => answer?,
        };
        while left == MORE {
            let answer = self.holds.release.run::<(i64, i64)>(&self.connection, &call).await;
            left = answer.map_or_else(|failure| hand_over_failed(&failure), |(_, left)| left);
        }
        Ok(release_code(released, left))
    }
}

impl Queue {
    /// Tests only the permissions for the channels. `name` is the strategy's name in errors.
    pub(crate) async fn new(connection: Connection, options: FairOptions, name: &'static str) -> Result<Self> {
        options.check(name)?;
        let entries = Entries::new(name, &options.prefix, Some(options.fence_outlives))?;
        let sample = |name: &str| input::channels(&connection, &format!("{}{name}", entries.prefix)) + "probe";
        let channel = Channel::probe(&connection, &sample, name).await?;
        // A reservation lasts only for the pickup ttl, so a waiter must poll more often than that.
        let channel = channel.with_longest_poll_interval(options.pickup_ttl() / 2);
        let client = format!("{:016x}", Owner::random().bits() >> 64);
        Ok(Self::with_channel(connection, entries, channel, options, client))
    }

    /// The queues of the same client, without batches.
    pub(crate) fn duplicate(&self) -> Self {
        let Self { connection, entries, channel, options, client, .. } = self;
        Self::with_channel(connection.clone(), entries.clone(), channel.duplicate(), options.clone(), client.clone())
    }

    fn with_channel(
        connection: Connection,
        entries: Entries,
        channel: Channel,
        options: FairOptions,
        client: String,
    ) -> Self {
        Self {
            connection,
            entries,
            channel,
            scripts: SCRIPTS.map(Script::new),
            holds: holds::SCRIPTS.map(Script::new),
            release_alone: Script::new(entry::RELEASE),
            life: options.life().as_millis().to_string(),
            pickup_ttl: options.pickup_ttl().as_millis().to_string(),
            options,
            client,
            tickets: Tickets::default(),
            is_woken_by_token: false,
        }
    }
}

pub(crate) const SCRIPTS: Scripts<&str> = Scripts {
    acquire: concat!(
        include_str!("mint.lua"),
        include_str!("queue/queue.lua"),
        include_str!("queue/join.lua"),
        include_str!("queue/acquire.lua")
    ),
    renew: entry::RENEW,
    release: concat!(
        include_str!("mint.lua"),
        include_str!("fence.lua"),
        include_str!("replica.lua"),
        include_str!("queue/queue.lua"),
        include_str!("queue/release.lua")
    ),
    force_release: concat!(
        include_str!("mint.lua"),
        include_str!("fence.lua"),
        include_str!("replica.lua"),
        include_str!("force.lua"),
        include_str!("queue/queue.lua"),
        include_str!("queue/force_release.lua")
    ),
};

/// Combines the two numbers that a script of the queue returns into one code, as `Token`'s script returns it.
fn release_code(released: i64, left: i64) -> i64 {
    if released == RELEASED && left == REFUSED { MESSAGE_REFUSED } else { released }
}

/// Logs that a request to hand the lock over has failed. It is not repeated, because the waiters retry by themselves.
fn hand_over_failed(failure: &Failure) -> i64 {
    // Only the cause is logged, because the rest of the failure may contain the key.
    tracing::debug!(error = ?failure.cause, "the next waiter was not woken; it retries by itself");
    DONE
}
