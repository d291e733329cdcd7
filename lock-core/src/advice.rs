use std::borrow::Cow;
use std::fmt;

/// What to do about an [`Error`](crate::Error). `Display` is the end of that error's message.
///
/// Advice often names an option of a library. If your program has another name for that option, such as a flag or an
/// environment variable, replace the name with [`with_name`](Advice::with_name).
///
/// # Examples
///
/// ```
/// use lock_core::{Advice, Remedy};
///
/// let advice = Advice::about(Remedy::RequestLimit, "raise {the request timeout}, or check the server");
/// assert_eq!(advice.to_string(), "raise the request timeout, or check the server");
/// assert_eq!(advice.with_name("LOCK_TIMEOUT").to_string(), "raise LOCK_TIMEOUT, or check the server");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advice {
    text: Cow<'static, str>,
    remedy: Option<Remedy>,
    name: Option<&'static str>,
}

impl Advice {
    /// Creates advice about `remedy`. If `text` names an option or a call, enclose that name in braces.
    #[must_use]
    pub const fn about(remedy: Remedy, text: &'static str) -> Self {
        Self { text: Cow::Borrowed(text), remedy: Some(remedy), name: None }
    }

    /// Returns what the advice is about. Match on this value, because the text may change in any release.
    #[must_use]
    pub const fn remedy(&self) -> Option<Remedy> {
        self.remedy
    }

    /// Gives the option or the call another name. Advice that names none stays as it is.
    #[must_use]
    pub fn with_name(self, name: &'static str) -> Self {
        Self { name: Some(name), ..self }
    }
}

/// Advice that is only text. Braces have no meaning in it.
impl<T: Into<Cow<'static, str>>> From<T> for Advice {
    fn from(text: T) -> Self {
        Self { text: text.into(), remedy: None, name: None }
    }
}

impl fmt::Display for Advice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.remedy.is_some()
            && let Some((before, rest)) = self.text.split_once('{')
            && let Some((name, after)) = rest.split_once('}')
        {
            return write!(f, "{before}{}{after}", self.name.unwrap_or(name));
        }
        f.write_str(&self.text)
    }
}

/// What [`Advice`] asks the reader to check, change or call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Remedy {
    /// The form of the address, which selects TLS.
    Address,
    /// The network, because a connection has ended without a reason.
    Network,
    /// The user and the password.
    Login,
    /// The server's certificate, and the CAs that the client trusts.
    Authority,
    /// The client's certificate.
    Certificate,
    /// The connect timeout.
    ConnectLimit,
    /// The request timeout.
    RequestLimit,
    /// How long the caller waits for a lock.
    WaitLimit,
    /// Another attempt after the lock delay, which follows a loss of data.
    LockDelay,
    /// The length of the lease.
    Ttl,
    /// The prefix of the keys.
    Prefix,
    /// The schema of the tables.
    Schema,
    /// The option for a pooler in front of the server.
    Pooler,
    /// The call that creates or updates the tables.
    Migration,
    /// The call that takes a lock away from its holder.
    ForcedRelease,
    /// A change to the program's code. The advice still makes sense with an empty name.
    Code,
    /// A restart of the program, because its store was replaced.
    Restart,
    /// The number of replicas that must have a lock.
    Replicas,
}
