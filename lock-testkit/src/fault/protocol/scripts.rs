use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;

use crate::fault::tap::Message;

/// The Lua scripts that clients have sent to Redis, by their digests. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scripts(Arc<Mutex<HashMap<Bytes, Arc<str>>>>);

impl Scripts {
    /// Remembers the script in a message, if there is one.
    pub(crate) fn learn(&self, message: &Message) {
        if let Message::Request(request) = message {
            self.text(request);
        }
    }

    /// The text of the script that a request runs.
    pub(crate) fn text(&self, request: &[Bytes]) -> Option<Arc<str>> {
        match (&*request.first()?.to_ascii_uppercase(), request) {
            (b"EVALSHA", [_, digest, ..]) => self.known().get(digest).cloned(),
            (b"EVAL", [_, text, ..]) => Some(self.remember(text)),
            (b"SCRIPT", [_, _load, text]) => {
                self.remember(text);
                None
            }
            _ => None,
        }
    }

    /// The commands that the script of a request may call: those in its text, and a PUBLISH in its arguments.
    pub(crate) fn commands(&self, request: &[Bytes]) -> BTreeSet<String> {
        let Some(text) = self.text(request) else { return BTreeSet::new() };
        let quotes = ['\'', '"'];
        let named = text.split("call(").skip(1).filter_map(|rest| rest.strip_prefix(quotes)?.split(quotes).next());
        let passed = ["PUBLISH", "SPUBLISH"].into_iter().filter(|name| request.iter().any(|word| word == name));
        named.chain(passed).map(str::to_ascii_uppercase).collect()
    }

    fn remember(&self, text: &[u8]) -> Arc<str> {
        let text: Arc<str> = String::from_utf8_lossy(text).into();
        let digest = redis::Script::new(&text).get_hash().to_owned();
        self.known().insert(digest.into(), Arc::clone(&text));
        text
    }

    fn known(&self) -> MutexGuard<'_, HashMap<Bytes, Arc<str>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
