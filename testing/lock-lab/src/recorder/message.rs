//! A message on the wire as an event.

use bytes::Bytes;
use lock_redis::lab::FAIR_CHANNELS;
use lock_testkit::fault::Message;

use super::Play;
use super::reply::{self, short};
use super::step::{Step, Who};
use crate::driver::Driver;
use crate::recording::EventKind;
use crate::strategy::kind::Store;
use crate::transcript::WireMessage;

/// Describes a message about the lock, with `LOCK` in place of its key, or a fault of the network. None for other
/// messages.
pub(super) fn step(play: &Play<'_>, sent: &WireMessage) -> Option<Step> {
    let (kind, text) = describe(play.store, play.driver, play.key, &sent.message)?;
    Some(Step { port: sent.port, ..Step::new(sent.t_ns, Who::client(&sent.client), kind, text) })
}

fn describe(store: Store, driver: Option<&Driver>, key: &str, message: &Message) -> Option<(EventKind, String)> {
    let is_about = |words: &[Bytes]| {
        // The keys of a driver need not contain the name of the lock.
        if let Some(driver) = driver {
            return driver.may_concern_a_lock(words);
        }
        let has_key = |word: &Bytes| word.windows(key.len()).any(|part| part == key.as_bytes());
        // The channels of `Fair` belong to clients and not to locks. Only its constructor uses the other one.
        let hands_over = |word: &Bytes| word.starts_with(FAIR_CHANNELS.as_bytes()) && !word.ends_with(b"probe");
        // These commands have no key. They belong to a transaction of the lock.
        let is_of_a_transaction = |word: &Bytes| {
            ["MULTI", "EXEC", "DISCARD", "UNWATCH"].iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        words.iter().any(|word| has_key(word) || hands_over(word)) || words.first().is_some_and(is_of_a_transaction)
    };
    match message {
        Message::Request(words) if is_about(words) => Some((EventKind::Request, join(key, words))),
        Message::Reply { request, reply } if is_about(request) => {
            let name = request.first().map_or_default(|name| String::from_utf8_lossy(name).into_owned());
            Some((EventKind::Reply, format!("{} ({name})", reply::describe(store, key, &name, reply))))
        }
        Message::Push(words) if is_about(words) => Some((EventKind::Push, join(key, words))),
        Message::Fault(what) => Some((EventKind::Fault, format!("the network {what}"))),
        _ => None,
    }
}

fn join(key: &str, words: &[Bytes]) -> String {
    const WIDTH: usize = 100;

    // SQL without parameters. Its first word, or a comment, is the command.
    let words = match words {
        [command, sql] if sql.contains(&b' ') && sql.windows(command.len().max(1)).any(|part| part == command) => {
            let comment = sql.windows(3).position(|part| part == b"*/ ").map_or(0, |end| end + 3);
            &[sql.slice(comment..)][..]
        }
        words => words,
    };
    let mut line = String::new();
    for word in words.iter().filter_map(|word| short(key, word)) {
        // A transaction of etcd names the same key several times.
        let is_repeated = word.contains("LOCK") && line.split(' ').any(|earlier| earlier == word);
        if !word.is_empty() && !is_repeated {
            line.push_str(if line.is_empty() { "" } else { " " });
            line.push_str(&word);
        }
    }
    if line.chars().count() > WIDTH {
        line = line.chars().take(WIDTH - 3).collect::<String>() + "...";
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_shortened_and_messages_about_other_keys_are_left_out() {
        let request = |words: &[&str]| {
            Message::Request(words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
        };
        let about = |words| describe(Store::Redis, None, "S19/a/1", &request(words));
        let (_, text) = about(&["SET", "hasp:S19/a/1", "0123456789abcdef0123456789abcdef", "NX"]).unwrap();
        assert_eq!(text, "SET hasp:LOCK 012345.. NX");
        let (_, text) = about(&["hasp release", "/* hasp release */ SELECT f('S19/a/1')"]).unwrap();
        assert_eq!(text, "SELECT f('LOCK')");
        assert!(about(&["PING"]).is_none());
        assert!(about(&["EXEC"]).is_some());
        assert!(about(&["SUBSCRIBE", "hasp-granted:0123456789abcdef"]).is_some());
        assert!(about(&["SUBSCRIBE", "hasp-granted:probe"]).is_none());
    }
}
