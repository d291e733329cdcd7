//! The requests about the queue of a fair lock, and the wait in it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use lock_core::backend::wait::{Attempt, WakeSource};
use lock_core::backend::{Claim, Grant, Inspection, Stop};
use lock_core::{Effect, FencingToken, Lease, LockKey, Moment, Owner, Release, Result};
use redis::RedisError;

use super::options::FairOptions;
use super::place::Place;
use super::tickets::Tickets;
use crate::connection::subscriber::Subscriber;
use crate::connection::{Call, Channel, Connection, Script, Ttl};
use crate::error::Failure;
use crate::strategy::Scripts;
use crate::strategy::entry::{Entries, Found};
use crate::strategy::token::Token;
use crate::strategy::{answer, keys, probe};

/// The beginning of the channels on which locks are handed over.
pub(crate) const GRANTED: &str = "hasp-granted";

/// The ttl of a test lock that must not expire before its release.
const LONG_ENOUGH: Duration = Duration::from_secs(10);

/// The queues that one client uses.
#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) connection: Connection,
    pub(crate) entries: Entries,
    pub(crate) channel: Channel,
    pub(crate) scripts: Scripts<Script>,
    /// Releases the lock without a look at the queue.
    release_alone: Script,
    inspect: Script,
    options: FairOptions,
    /// How long a waiter counts as alive after a request, and the ttl of a lock that is handed over, in milliseconds.
    life: String,
    pickup_ttl: String,
    /// Names the channel of this client: 64 random bits in hex.
    client: String,
    tickets: Tickets,
}

/// The keys and arguments in the requests of one claim. They stay the same for all its requests.
struct Texts {
    /// The lock, its fence, the queue, and the ends of the waiters' lives.
    keys: [String; 4],
    /// The value of the claim; its entry in the queue; the ttl of the fence; PUBLISH or SPUBLISH; the beginning of the
    /// waiters' channels; the ttl of a lock that is handed over.
    args: [String; 6],
    ttl: Ttl,
}

/// The answer to an acquiring request.
enum Answer {
    Granted(Grant),
    Waiting(Place),
}

/// What a script has left to do: nothing, to look at more waiters, or to send a message that the server refuses.
const DONE: i64 = 0;
const MORE: i64 = 1;
const REFUSED: i64 = 2;

impl Queue {
    pub(crate) fn new(
        connection: Connection,
        entries: Entries,
        channel: Channel,
        scripts: Scripts<Script>,
        options: FairOptions,
    ) -> Self {
        Self {
            connection,
            entries,
            channel,
            scripts,
            release_alone: Script::new(Token::SCRIPTS.release),
            inspect: Script::new(include_str!("inspect.lua")),
            life: options.life().as_millis().to_string(),
            pickup_ttl: options.pickup_ttl().as_millis().to_string(),
            options,
            client: format!("{:016x}", Owner::random().bits() >> 64),
            tickets: Tickets::default(),
        }
    }

    /// A channel with the same kind of name as those of the waiters.
    pub(crate) fn sample_channel(connection: &Connection, entries: &Entries) -> String {
        channels(connection, &format!("{}probe", entries.prefix)) + "probe"
    }

    /// Lets a claim wait for a test lock and acquire it. So a missing right or command is reported now, and not when a
    /// real lock is busy.
    pub(crate) async fn rehearse(&self) -> Result<()> {
        let holder = probe::claim(LONG_ENOUGH);
        let next = Claim::new(holder.key.clone(), Owner::random(), holder.lease);
        let (texts, ticket) = (self.texts(&next, "acquire")?, AtomicU64::new(0));
        self.try_acquire(&holder).await?;
        self.ask(&next, &texts, Some(&ticket)).await?;
        self.release(&holder, "release").await?;
        self.ask(&next, &texts, Some(&ticket)).await?;
        self.release(&next, "release").await.map(drop)
    }

    /// Asks for the lock without waiting.
    pub(crate) async fn try_acquire(&self, claim: &Claim) -> Result<Option<Grant>> {
        let texts = self.texts(claim, "acquire")?;
        Ok(answer::granted(self.attempt(claim, &texts, None).await?))
    }

    /// Waits in the queue. Returns `None` after `stop`, and has left the queue by then.
    pub(crate) async fn acquire(&self, claim: &Claim, stop: &Stop) -> Result<Option<Grant>> {
        let texts = self.texts(claim, "acquire")?;
        // Zero until the server has given a ticket.
        let ticket = AtomicU64::new(self.tickets.take(claim.id.bits()));
        let waited = match self.connection.subscriber().filter(|_| self.channel.pushes()) {
            Some(subscriber) => self.listen(claim, &texts, stop, subscriber, &ticket).await,
            None => self.poll(claim, &texts, stop, &ticket).await,
        };
        match waited {
            Ok(None) => self.release(claim, "acquire").await.map(|_| None),
            Ok(granted) => Ok(granted),
            Err(error) => match ticket.into_inner() {
                0 => Err(error),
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
        texts: &Texts,
        stop: &Stop,
        subscriber: Subscriber<'_>,
        ticket: &AtomicU64,
    ) -> Result<Option<Grant>> {
        let channel = keys::joined(&[&texts.args[4], &self.client]);
        let subscription = match subscriber.subscriptions.rejoin(|| channel.clone()) {
            Some(subscription) => subscription,
            None => {
                // A waiter joins the queue only when it can be reached. Otherwise it would be passed over.
                match self.ask_in_turn(claim, texts, stop, None).await? {
                    None => return Ok(None),
                    Some(Answer::Granted(grant)) => return Ok(Some(grant)),
                    Some(Answer::Waiting(_)) => {}
                }
                subscriber.join(&channel).await
            }
        };
        let hand_overs = subscriber.subscriptions.hand_overs.expect(claim.id.bits());
        loop {
            subscriber.ensure_owner();
            // Before the request, so that a message that overtakes its reply is not missed.
            let (woken, handed_over) = (subscription.woken(), hand_overs.next());
            let place = match self.ask_in_turn(claim, texts, stop, Some(ticket)).await? {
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
                () = tokio::time::sleep(pause) => {}
            }
        }
    }

    /// Asks regularly, because no message can reach this client. The lock is kept for it when its turn comes.
    async fn poll(&self, claim: &Claim, texts: &Texts, stop: &Stop, ticket: &AtomicU64) -> Result<Option<Grant>> {
        let attempt = || self.attempt(claim, texts, Some(ticket));
        self.channel.wait(&self.connection, String::new, stop, attempt).await
    }

    /// Asks for the lock until the server has looked at all dead waiters. One script looks at a limited number of them.
    async fn attempt(&self, claim: &Claim, texts: &Texts, ticket: Option<&AtomicU64>) -> Result<Attempt> {
        loop {
            match self.ask(claim, texts, ticket).await? {
                Answer::Granted(grant) => return Ok(Attempt::Granted(grant)),
                Answer::Waiting(place) if place.is_unfinished => {}
                Answer::Waiting(place) => return Ok(Attempt::Busy { remaining: place.remaining }),
            }
        }
    }

    /// Sends an acquiring request when the connection has room for it. Returns `None` if `stop` is fired before.
    async fn ask_in_turn(
        &self,
        claim: &Claim,
        texts: &Texts,
        stop: &Stop,
        ticket: Option<&AtomicU64>,
    ) -> Result<Option<Answer>> {
        let _permit = tokio::select! {
            biased;
            () = stop.fired() => return Ok(None),
            permit = self.connection.transport().attempt_permit() => permit,
        };
        self.ask(claim, texts, ticket).await.map(Some)
    }

    /// Sends an acquiring request. With a ticket the claim joins the queue, or stays in it.
    async fn ask(&self, claim: &Claim, texts: &Texts, ticket: Option<&AtomicU64>) -> Result<Answer> {
        let ticket_text = ticket.map(|ticket| ticket.load(Ordering::Relaxed).to_string()).unwrap_or_default();
        let [value, entry, fence_ttl, publish, channels, pickup_ttl] = texts.args.each_ref().map(|arg| &**arg);
        let (ttl, life) = (&*texts.ttl.millis, &*self.life);
        let args = [value, entry, fence_ttl, publish, channels, pickup_ttl, ttl, life, &ticket_text];
        let call = Call { keys: &texts.keys.each_ref().map(|key| &**key), args: &args };
        let sent_at = Moment::now();
        let answer: Result<Vec<i64>, _> = self.scripts.acquire.run_idempotent(&self.connection, &call).await;
        let answer = answer.map_err(|failure| self.entries.explain(&failure, "acquire", &claim.key))?;
        let number = |number: i64| u64::try_from(number).unwrap_or_default();
        match *answer {
            [token] if token > 0 => {
                let grant = Grant::new(claim.clone(), sent_at, texts.ttl.given);
                Ok(Answer::Granted(grant.with_fencing_token(FencingToken::new(number(token)))))
            }
            [0, pttl, ahead, .., given_ticket, left] => {
                if let Some(ticket) = ticket {
                    ticket.store(number(given_ticket), Ordering::Relaxed);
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

    /// Releases the lock if the claim holds it, and removes the claim from the queue. Hands the lock over if it is free
    /// then.
    pub(crate) async fn release(&self, claim: &Claim, operation: &'static str) -> Result<Release> {
        let texts = self.texts(claim, operation)?;
        let freed = match self.free(&self.scripts.release, &texts).await {
            // While a cluster moves the keys of a lock to another node, it may refuse requests with several of them. The
            // waiters then find the free lock by themselves.
            Err(failure) if failure.is_server_code("TRYAGAIN") => {
                let call = Call { keys: &[&texts.keys[0]], args: &[&texts.args[0], "", ""] };
                self.release_alone.run(&self.connection, &call).await
            }
            freed => freed,
        };
        self.released(freed, operation, &claim.key)
    }

    /// Releases the lock, whichever claim holds it, and hands it over.
    pub(crate) async fn force_release(&self, key: &LockKey) -> Result<Release> {
        // A claim that does not exist, because the scripts also name the claim that they are for.
        let nobody = Claim::new(key.clone(), Owner::random(), Lease::default());
        let texts = self.texts(&nobody, "force_release")?;
        self.released(self.free(&self.scripts.force_release, &texts).await, "force_release", key)
    }

    fn released(&self, freed: Result<i64, Failure>, operation: &'static str, key: &LockKey) -> Result<Release> {
        let answer = freed.map_err(|failure| self.entries.explain(&failure, operation, key))?;
        Ok(self.channel.released(answer))
    }

    /// Runs a script that releases the lock. Returns 0 if the lock was not released, 1 if it was, and 2 if also the server
    /// refused the message to the next waiter.
    async fn free(&self, script: &Script, texts: &Texts) -> Result<i64, Failure> {
        let (keys, args) = (texts.keys.each_ref().map(|key| &**key), texts.args.each_ref().map(|arg| &**arg));
        let call = Call { keys: &keys, args: &args };
        let (released, mut left): (i64, i64) = script.run(&self.connection, &call).await?;
        while left == MORE {
            // The claim holds nothing now, so this only hands the lock over.
            left = match self.scripts.release.run(&self.connection, &call).await {
                Ok((_, left)) => left,
                Err::<(i64, i64), _>(failure) => {
                    // Without `forbidden`, which may contain the key.
                    tracing::debug!(error = ?failure.cause, "the next waiter has not been told; it asks by itself");
                    DONE
                }
            };
        }
        Ok(if released == 1 && left == REFUSED { 2 } else { released })
    }

    pub(crate) async fn inspect(&self, key: &LockKey) -> Result<Inspection> {
        let lock = self.entries.key(key, "inspect")?;
        let keys = [&*lock, &keys::sibling(keys::FENCE, &lock), &keys::sibling(keys::ALIVE, &lock)];
        let found = self.inspect.run(&self.connection, &Call { keys: &keys, args: &[] }).await;
        let (value, remaining, token, waiters) =
            found.map_err(|failure| self.entries.explain(&failure, "inspect", key))?;
        Ok(Found { value, remaining: Some(remaining), token }.inspection(Some(waiters)))
    }

    fn texts(&self, claim: &Claim, operation: &'static str) -> Result<Texts> {
        let ttl = self.entries.ttl(claim.lease.ttl(), operation, &claim.key)?;
        let key = self.entries.key(&claim.key, operation)?;
        let value = keys::of_claim(claim);
        let (id, label) = value.split_at(32);
        let wake_up = if self.channel.pushes() { "push" } else { "poll" };
        let entry = keys::joined(&["1:", wake_up, ":", id, ":", &self.client, ":", &ttl.millis, label]);
        let [fence, queue, alive] = [keys::FENCE, keys::QUEUE, keys::ALIVE].map(|name| keys::sibling(name, &key));
        let publish = self.channel.to_publish(self.channel.publish().to_owned());
        let args = [
            value,
            entry,
            (*ttl.fence_millis).to_owned(),
            publish,
            channels(&self.connection, &key),
            self.pickup_ttl.clone(),
        ];
        Ok(Texts { keys: [key, fence, queue, alive], args, ttl })
    }
}

/// The beginning of the names of the waiters' channels. In a cluster, a message must have the slot of its lock.
fn channels(connection: &Connection, key: &str) -> String {
    if connection.cluster().is_some() { keys::sibling(GRANTED, key) + ":" } else { format!("{GRANTED}:") }
}
