//! The slots of a cluster, and the slot of a command.

use std::collections::HashSet;

use redis::{Arg, Cmd, Value, from_redis_value_ref};

use crate::wire::address::Address;
use crate::wire::slot::slot;

/// A range of slots and its master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Slots {
    pub(super) first: u16,
    pub(super) last: u16,
    pub(super) master: Address,
}

pub(super) fn masters_in(slots: &[Slots]) -> HashSet<Address> {
    slots.iter().map(|slots| slots.master.clone()).collect()
}

pub(super) fn master_in(masters: &[Slots], slot: u16) -> Option<&Address> {
    masters.iter().find(|slots| (slots.first..=slots.last).contains(&slot)).map(|slots| &slots.master)
}

/// The slot of the key or the channel in one of our commands; `None` for a command without a key.
pub(super) fn slot_of(command: &Cmd) -> Option<u16> {
    // The positions in `NAME key …` and in `EVAL script count key …`.
    const NAME: usize = 0;
    const KEY: usize = 1;
    const SCRIPT_KEY_COUNT: usize = 2;
    const SCRIPT_FIRST_KEY: usize = 3;

    let argument = |at| match command.args_iter().nth(at) {
        Some(Arg::Simple(argument)) => std::str::from_utf8(argument).ok(),
        _ => None,
    };
    let key = match argument(NAME)? {
        "EVAL" | "EVALSHA" if argument(SCRIPT_KEY_COUNT)? == "0" => return None,
        "EVAL" | "EVALSHA" => argument(SCRIPT_FIRST_KEY)?,
        "HELLO" | "INFO" | "SCRIPT" | "SCAN" | "PUBSUB" | "CLUSTER" | "ROLE" => return None,
        _ => argument(KEY)?,
    };
    Some(slot(key))
}

/// Reads one range of CLUSTER SLOTS: the first slot, the last slot, the master (host, port, and more), and its
/// replicas.
pub(super) fn slots(range: &Value, answered_by: &Address) -> Option<Slots> {
    let [first, last, master, ..] = range.as_sequence()? else { return None };
    let first = from_redis_value_ref(first).ok()?;
    let last = from_redis_value_ref(last).ok()?;
    Some(Slots { first, last, master: node(master, answered_by)? })
}

/// The replicas in all ranges of CLUSTER SLOTS.
pub(super) fn replicas_in(ranges: &[Value], answered_by: &Address) -> HashSet<Address> {
    let replicas = ranges.iter().filter_map(|range| {
        let [_first, _last, _master, replicas @ ..] = range.as_sequence()? else { return None };
        Some(replicas)
    });
    replicas.flatten().filter_map(|replica| node(replica, answered_by)).collect()
}

fn node(node: &Value, answered_by: &Address) -> Option<Address> {
    let [host, port, ..] = node.as_sequence()? else { return None };
    let host = from_redis_value_ref::<Option<String>>(host).ok()?;
    // If the reply has no host for the node, the host is that of the node that was asked.
    let host = host.filter(|host| !matches!(&**host, "" | "?")).unwrap_or_else(|| answered_by.host.clone());
    Some(Address { host, port: from_redis_value_ref(port).ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_goes_to_the_node_of_its_key() {
        let command = |words: &[&str]| redis::cmd(words[0]).arg(&words[1..]).to_owned();
        for (words, key) in [
            (&["EVALSHA", "abc", "2", "a", "b", "c"][..], Some("a")),
            (&["EVAL", "return 1", "0"], None),
            (&["GET", "a"], Some("a")),
            (&["SPUBLISH", "x:{a}", "0"], Some("a")),
            (&["SCAN", "0", "MATCH", "a"], None),
            (&["PUBSUB", "SHARDNUMSUB", "a"], None),
            (&["INFO", "server"], None),
        ] {
            assert_eq!(slot_of(&command(words)), key.map(slot), "{words:?}");
        }
    }

    #[test]
    fn the_slots_of_each_server_version_are_understood() {
        let answered_by = Address { host: "seed".into(), port: 1 };
        let range = |text: &str| slots(&redis::parse_redis_value(text.as_bytes()).unwrap(), &answered_by);
        let expected =
            |host: &str| Some(Slots { first: 0, last: 5, master: Address { host: host.into(), port: 7000 } });
        let seven = "*3\r\n:0\r\n:5\r\n*4\r\n$2\r\nh1\r\n:7000\r\n$2\r\nid\r\n*2\r\n$8\r\nhostname\r\n$1\r\nx\r\n";
        assert_eq!(range(seven), expected("h1"));
        assert_eq!(range("*3\r\n:0\r\n:5\r\n*2\r\n$2\r\nh1\r\n:7000\r\n"), expected("h1"));
        for unknown in ["$-1", "$0\r\n", "$1\r\n?"] {
            assert_eq!(range(&format!("*3\r\n:0\r\n:5\r\n*2\r\n{unknown}\r\n:7000\r\n")), expected("seed"));
        }
        assert_eq!(range("*1\r\n:0\r\n"), None);
        assert_eq!(range("+OK\r\n"), None);
    }
}
