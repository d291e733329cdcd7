use std::fmt;
use std::sync::Arc;

use crate::{Advice, LockKey, Remedy};

/// The result of Hasp's fallible calls.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a call failed, and whether the request may still have been applied.
///
/// The message says what was tried, on which key, why it failed and what to do. The source is the error of the client
/// library. Cheap to clone, because one failed batch becomes many errors.
#[derive(Clone)]
pub struct Error(Arc<Inner>);

#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    effect: Effect,
    is_temporary: bool,
    follows_wait: bool,
    backend: Box<str>,
    operation: &'static str,
    key: Option<LockKey>,
    message: Box<str>,
    advice: Option<Advice>,
    source: Option<Arc<dyn std::error::Error + Send + Sync>>,
}

impl Error {
    /// Creates an error of `backend` in `operation`. The `message` says why it failed and what to do, without a full
    /// stop.
    #[must_use]
    pub fn new(
        kind: ErrorKind,
        effect: Effect,
        backend: &str,
        operation: &'static str,
        message: impl Into<String>,
    ) -> Self {
        let backend = backend.into();
        let message = message.into().into_boxed_str();
        let is_temporary = kind == ErrorKind::Unavailable;
        Self(Arc::new(Inner {
            kind,
            effect,
            is_temporary,
            follows_wait: false,
            backend,
            operation,
            key: None,
            message,
            advice: None,
            source: None,
        }))
    }

    /// Adds the key that the error is about.
    #[must_use]
    pub fn with_key(mut self, key: &LockKey) -> Self {
        Arc::make_mut(&mut self.0).key = Some(key.clone());
        self
    }

    /// Sets what to do, in place of any earlier advice. It follows the message, after a semicolon.
    #[must_use]
    pub fn with_advice(mut self, advice: impl Into<Advice>) -> Self {
        Arc::make_mut(&mut self.0).advice = Some(advice.into());
        self
    }

    /// Adds the cause.
    #[must_use]
    pub fn with_source(mut self, source: impl std::error::Error + Send + Sync + 'static) -> Self {
        Arc::make_mut(&mut self.0).source = Some(Arc::new(source));
        self
    }

    /// Shares the cause of `other`. For a cause that cannot be copied and has made several calls fail.
    #[must_use]
    pub fn with_source_of(mut self, other: &Self) -> Self {
        Arc::make_mut(&mut self.0).source.clone_from(&other.0.source);
        self
    }

    /// Replaces the effect. For a call of several requests, whose effect is not only that of the last request.
    #[must_use]
    pub fn with_effect(mut self, effect: Effect) -> Self {
        Arc::make_mut(&mut self.0).effect = effect;
        self
    }

    /// Marks a refusal whose cause is a temporary state of the store, such as being out of memory.
    #[must_use]
    pub fn temporary(mut self) -> Self {
        Arc::make_mut(&mut self.0).is_temporary = true;
        self
    }

    /// Returns whether the cause can go away without a change to the client. That is true of every
    /// [`Unavailable`](ErrorKind::Unavailable), and of a refusal by a store that is full.
    /// [`Lock::elect`](crate::Lock::elect) retries after these errors.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        self.0.is_temporary
    }

    /// Returns the kind of failure.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns whether the request may have been applied.
    #[must_use]
    pub fn effect(&self) -> Effect {
        self.0.effect
    }

    /// Returns the name of the backend.
    #[must_use]
    pub fn backend(&self) -> &str {
        &self.0.backend
    }

    /// Returns the operation that failed, such as `acquire`.
    #[must_use]
    pub fn operation(&self) -> &'static str {
        self.0.operation
    }

    /// Returns the key that the error is about, if any.
    #[must_use]
    pub fn key(&self) -> Option<&LockKey> {
        self.0.key.as_ref()
    }

    /// Returns the message without the backend, the operation, the key and the [advice](Self::advice).
    #[must_use]
    pub fn problem(&self) -> &str {
        &self.0.message
    }

    /// Returns the advice, if the error stores it separately. Otherwise the [problem](Self::problem) includes it.
    #[must_use]
    pub fn advice(&self) -> Option<&Advice> {
        self.0.advice.as_ref()
    }

    /// Records whether the acquisition had waited for a busy lock. If so, its requests are known to work.
    pub(crate) fn after_wait(mut self, has_waited: bool) -> Self {
        Arc::make_mut(&mut self.0).follows_wait |= has_waited;
        self
    }

    pub(crate) fn follows_wait(&self) -> bool {
        self.0.follows_wait
    }

    pub(crate) fn with_kind(mut self, kind: ErrorKind) -> Self {
        let inner = Arc::make_mut(&mut self.0);
        (inner.kind, inner.is_temporary) = (kind, kind == ErrorKind::Unavailable);
        self
    }

    /// Decides for every waiter whether it tries again. `has_worked` says that its requests have worked before.
    ///
    /// The cause of a refusal or an unknown answer is then in the store or a proxy, and may pass. The exception is
    /// advice that asks for a restart, or for a migration, which a program runs when it starts.
    pub(crate) fn is_worth_retrying(&self, has_worked: bool) -> bool {
        let needs_restart = matches!(self.lasting_remedy(), Some(Remedy::Restart | Remedy::Migration));
        match self.kind() {
            ErrorKind::Unavailable => true,
            ErrorKind::Rejected | ErrorKind::Backend => (has_worked || self.follows_wait()) && !needs_restart,
            _ => false,
        }
    }

    /// Whether the store refuses a login that the client cannot replace. That may pass, or a restart may bring a new
    /// login. So a waiter without a timeout retries for [`LONGEST_OUTAGE`](crate::cli::LONGEST_OUTAGE), and then ends.
    pub(crate) fn may_need_new_login(&self) -> bool {
        matches!(self.lasting_remedy(), Some(Remedy::Login | Remedy::Certificate | Remedy::Authority))
    }

    fn lasting_remedy(&self) -> Option<Remedy> {
        self.advice().filter(|_| !self.is_temporary())?.remedy()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { backend, operation, key, message, advice, .. } = &*self.0;
        match key {
            Some(key) => write!(f, "{backend}: {operation} `{key}`: {message}")?,
            None => write!(f, "{backend}: {operation}: {message}")?,
        }
        advice.iter().try_for_each(|advice| write!(f, "; {advice}"))
    }
}

/// `{:?}` is one line for people, because `main` and `unwrap` print an error with it: the message, the kind and the
/// source. `{:#?}` has the fields.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { kind, effect, source, .. } = &*self.0;
        if f.alternate() {
            let mut fields = f.debug_struct("Error");
            fields.field("kind", kind).field("effect", effect).field("message", &format_args!("{self}"));
            return fields.field("source", source).finish();
        }
        write!(f, "{self} ({kind:?}, effect: {effect:?})")?;
        match source {
            Some(source) => write!(f, "; cause: {source}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.0.source.as_deref().map(|source| source as _)
    }
}

/// The kind of an [`Error`], and how a service should react to it.
///
/// `Display` is a short text without the key and the address of the store, so a service may show it to its users.
///
/// # Examples
///
/// ```
/// use lock_core::{Error, ErrorKind};
///
/// /// The HTTP status and the text that a user gets for an error.
/// fn response(error: &Error) -> (u16, String) {
///     let status = match error.kind() {
///         ErrorKind::TimedOut => 409,
///         ErrorKind::Unavailable | ErrorKind::Lost | ErrorKind::ShutDown => 503,
///         _ => 500,
///     };
///     (status, error.kind().to_string())
/// }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Other clients had the lock until the caller's timeout. This is normal contention: answer "busy, try again
    /// later", such as HTTP 409 or 503, or put the message back into its queue.
    TimedOut,
    /// This client no longer holds the lock, and another client may hold it. Stop the work that the lock guards and do
    /// not commit it. The work may be repeated from the start, under a new guard.
    Lost,
    /// The store cannot be reached, or cannot answer now. A call that waits for a lock returns this kind only after it
    /// has retried until its timeout, or for [`Options::unavailable_after`](crate::Options::unavailable_after). Refuse
    /// the work for now, such as with HTTP 503, and try again later.
    Unavailable,
    /// The store refuses the request: wrong credentials, a missing permission, or a limit of the store. A retry does
    /// not help, unless the error [is temporary](Error::is_temporary); alert an operator. The message names what is
    /// missing. A call that has already waited for the lock or led an election retries as in an outage, unless
    /// the store was replaced.
    Rejected,
    /// An argument or option is invalid: a bug in the program or its configuration. The message names the valid range.
    /// If the key comes from a user, refuse the user's request.
    InvalidInput,
    /// The backend does not support this call, as its guarantees say. This is a bug in the program: use another backend
    /// or another call.
    Unsupported,
    /// The backend does not understand the store's answer: the store has an unknown version, or there is a bug. Treat
    /// it like `Unavailable` and report it. A call that has already waited for the lock or led an election retries
    /// after this kind, as in an outage.
    Backend,
    /// [`Locks::shutdown`](crate::Locks::shutdown) has started: no lock can be acquired any more, and every held lock
    /// is lost. Stop or refuse the work, such as with HTTP 503, and let another process do it.
    ShutDown,
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TimedOut => "the lock is busy",
            Self::Lost => "the lock was lost",
            Self::Unavailable => "the locks are unavailable",
            Self::Rejected => "the store of the locks refused the request",
            Self::InvalidInput => "the lock or its options are invalid",
            Self::Unsupported => "the locks do not support this call",
            Self::Backend => "the store of the locks sent an unexpected answer",
            Self::ShutDown => "the program is shutting down",
        })
    }
}

/// Whether a failed request may have been applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(clippy::exhaustive_enums, reason = "a request either may have been applied or it cannot have been")]
pub enum Effect {
    /// It was not applied: it was never sent, or the store refused it.
    None,
    /// It may have been applied, or may still be.
    Unknown,
}

#[cfg(test)]
mod tests {
    use std::error::Error as _;

    use super::*;

    #[test]
    fn the_message_reads_as_a_sentence() {
        let error = Error::new(
            ErrorKind::Rejected,
            Effect::None,
            "redis",
            "acquire",
            "the server refused AUTH (WRONGPASS); check user and password in the URL",
        );
        assert_eq!(
            error.clone().with_key(&LockKey::new("orders/42").unwrap()).to_string(),
            "redis: acquire `orders/42`: the server refused AUTH (WRONGPASS); check user and password in the URL"
        );
        assert_eq!(
            error.to_string(),
            "redis: acquire: the server refused AUTH (WRONGPASS); check user and password in the URL"
        );
    }

    #[test]
    fn the_message_can_be_quoted_without_its_prefix() {
        let key = LockKey::new("orders/42").unwrap();
        let error = Error::new(ErrorKind::Unavailable, Effect::None, "redis", "acquire", "no; do this").with_key(&key);
        assert_eq!(error.problem(), "no; do this");
        assert_eq!(error.to_string(), format!("redis: acquire `orders/42`: {}", error.problem()));
    }

    #[test]
    fn another_name_changes_only_the_marked_words_of_the_advice() {
        let advice = Advice::about(Remedy::Ttl, "use a longer {ttl} than this ttl");
        let error = Error::new(ErrorKind::Lost, Effect::None, "redis", "renew", "{ttl}; no").with_advice(advice);
        assert_eq!(error.to_string(), "redis: renew: {ttl}; no; use a longer ttl than this ttl");
        let renamed = error.advice().unwrap().clone().with_name("--ttl");
        assert_eq!(error.with_advice(renamed).to_string(), "redis: renew: {ttl}; no; use a longer --ttl than this ttl");
        assert_eq!(Advice::from("delete {key}").with_name("--ttl").to_string(), "delete {key}");
    }

    #[test]
    fn main_and_unwrap_print_a_readable_line() {
        let error =
            Error::new(ErrorKind::Unavailable, Effect::Unknown, "redis", "renew", "no answer; check the server");
        assert_eq!(format!("{error:?}"), "redis: renew: no answer; check the server (Unavailable, effect: Unknown)");
        let error = error.with_source(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert!(format!("{error:?}").ends_with("(Unavailable, effect: Unknown); cause: broken pipe"));
        assert!(format!("{error:#?}").starts_with("Error {\n    kind: Unavailable,"));
    }

    #[test]
    fn a_clone_keeps_the_source() {
        let error = Error::new(ErrorKind::Unavailable, Effect::Unknown, "redis", "renew", "the connection was lost")
            .with_source(std::io::Error::from(std::io::ErrorKind::BrokenPipe));
        assert_eq!(error.clone().source().unwrap().to_string(), "broken pipe");
    }
}
