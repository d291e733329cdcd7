//! Hooks with which the fault lab gives a strategy deliberate flaws, and finds its requests. They may change in any
//! release.

use lock_core::LockKey;
use lock_core::backend::Claim;

pub use crate::connection::Shortcut;
pub use crate::strategy::Scripts;
pub use crate::strategy::queue::holds::HoldScripts;
use crate::strategy::{keys, queue, token};
use crate::{Fair, Reentrant, Script, Token, TokenOptions};

pub const TOKEN_SCRIPTS: Scripts<&str> = Token::SCRIPTS;
pub const REENTRANT_SCRIPTS: Scripts<&str> = Reentrant::SCRIPTS;
pub const FAIR_SCRIPTS: Scripts<&str> = queue::SCRIPTS;
pub const HOLD_SCRIPTS: HoldScripts<&str> = queue::holds::SCRIPTS;

/// The shortcuts that [`Token`] puts before two of its scripts. [`token_with_scripts`] removes them.
pub const ACQUIRE_SHORTCUT: Shortcut = token::shortcut::ACQUIRE;
pub const RELEASE_SHORTCUT: Shortcut = token::shortcut::RELEASE;

/// The beginning of the channels on which fair locks are handed over.
pub const FAIR_CHANNELS: &str = queue::input::GRANTED;

/// The same strategy with other scripts, for example one with a deliberate flaw.
pub fn token_with_scripts(mut token: Token, texts: Scripts<&'static str>) -> Token {
    token.scripts = texts.map(Script::new);
    token
}

pub fn reentrant_with_scripts(mut reentrant: Reentrant, texts: Scripts<&'static str>) -> Reentrant {
    reentrant.scripts = texts.map(Script::new);
    reentrant
}

pub fn fair_with_scripts(mut fair: Fair, texts: Scripts<&'static str>) -> Fair {
    fair.queue.scripts = texts.map(Script::new);
    fair
}

pub fn fair_with_hold_scripts(mut fair: Fair, texts: HoldScripts<&'static str>) -> Fair {
    fair.queue.holds = texts.map(Script::new);
    fair
}

/// The key of a lock of [`Token`].
pub fn key_of(options: &TokenOptions, name: &LockKey) -> String {
    keys::joined(&[&options.prefix, name.as_str()])
}

/// The value that [`Token`] and [`Fair`] store for a claim.
pub fn value_of(claim: &Claim) -> String {
    keys::of_hold(claim)
}

/// The channel on which [`Token`] publishes the releases of the lock with this key.
pub fn channel_of(key: &str) -> String {
    keys::channel_of(key)
}
