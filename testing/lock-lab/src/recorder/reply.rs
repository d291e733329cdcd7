//! A store's reply as a short text.

use bytes::{Buf, Bytes};

use crate::strategy::kind::Store;

/// Describes a store's reply to this command.
pub(super) fn describe(store: Store, key: &str, command: &str, reply: &Bytes) -> String {
    let text = match store {
        Store::Process | Store::Folder | Store::Redis | Store::Nodes => Some(redis(key, reply)),
        Store::Etcd => etcd(command, reply),
        Store::ZooKeeper => zookeeper(command, reply.clone()),
        Store::Postgres => postgres(key, reply.clone()),
        Store::MySql => None,
        Store::Kubernetes => kubernetes(key, reply),
    };
    text.unwrap_or_else(|| format!("{} bytes", reply.len()))
}

/// Shortens an argument or a value with its random ids, and writes `LOCK` for the key. None if it is not text.
pub(super) fn short(key: &str, word: &[u8]) -> Option<String> {
    const WIDTH: usize = 40;

    let text = std::str::from_utf8(word).ok()?.replace(key, "LOCK");
    if text.chars().any(char::is_control) {
        return None;
    }
    let text = without_ids(&text);
    Some(if text.chars().count() > WIDTH { text.chars().take(WIDTH - 2).collect::<String>() + ".." } else { text })
}

/// Keeps only the beginning of digests, UUIDs and other long hexadecimal ids. A long decimal number may be a fencing
/// token, and stays.
fn without_ids(text: &str) -> String {
    const LONG: usize = 16;

    let is_of_id = |letter: char| letter.is_ascii_hexdigit() || letter == '-';
    let mut short = String::new();
    let mut rest = text;
    while !rest.is_empty() {
        let length = rest.find(|letter| !is_of_id(letter)).unwrap_or(rest.len());
        let (id, after) = rest.split_at(length);
        if id.len() >= LONG && id.contains(|letter: char| !letter.is_ascii_digit()) {
            short.push_str(&id[..6]);
            short.push_str("..");
        } else {
            short.push_str(id);
        }
        let other = after.find(is_of_id).unwrap_or(after.len());
        short.push_str(&after[..other]);
        rest = &after[other..];
    }
    short
}

/// The status code of an API server, and the holder if the reply is a Lease.
fn kubernetes(key: &str, reply: &Bytes) -> Option<String> {
    let (status, body) = str::from_utf8(reply).ok()?.split_once(' ')?;
    let body: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
    Some(match (body["spec"]["holderIdentity"].as_str(), body["reason"].as_str()) {
        (Some(holder), _) => format!("{status}, holder \"{}\"", short(key, holder.as_bytes())?),
        (None, Some(reason)) => format!("{status} {reason}"),
        (None, None) => status.to_owned(),
    })
}

/// A reply in RESP.
fn redis(key: &str, reply: &Bytes) -> String {
    let Ok(text) = std::str::from_utf8(reply) else { return format!("{} bytes", reply.len()) };
    let mut lines = text.split("\r\n");
    let Some(first) = lines.next() else { return String::new() };
    let rest: Vec<_> = lines.filter(|line| !line.is_empty() && !line.starts_with(['$', '*', '%', '>'])).collect();
    match first.split_at_checked(1) {
        Some(("+" | ":" | "#" | ",", value)) => short(key, value.as_bytes()).unwrap_or_default(),
        Some(("-", error)) => format!("error: {error}"),
        Some(("_", _) | ("$" | "*", "-1")) => "nil".into(),
        Some(("$", _)) => rest.first().and_then(|value| short(key, value.as_bytes())).unwrap_or_default(),
        Some(("*" | "%" | "~" | ">", _)) => {
            let values: Vec<_> = rest
                .iter()
                .filter_map(|value| short(key, value.trim_start_matches([':', '+', '#']).as_bytes()))
                .collect();
            format!("[{}]", values.join(", "))
        }
        _ => format!("{} bytes", reply.len()),
    }
}

/// The part of an etcd reply that matters to a lock (`rpc.proto` of etcd 3.4).
fn etcd(command: &str, reply: &[u8]) -> Option<String> {
    let number = |message: &[u8], wanted| {
        fields(message)?.into_iter().find_map(|(field, value)| match value {
            Value::Number(number) if field == wanted => Some(number),
            _ => None,
        })
    };
    let fields = fields(reply)?;
    let header = fields.iter().find_map(|(field, value)| match value {
        Value::Bytes(header) if *field == 1 => Some(*header),
        _ => None,
    })?;
    let at = number(header, 3).map_or_else(String::new, |revision| format!(", at revision {revision}"));
    Some(match command {
        "Txn" if number(reply, 2) == Some(1) => format!("the conditions hold{at}"),
        "Txn" => format!("the conditions do not hold{at}"),
        "Range" => format!("{} keys{at}", number(reply, 4).unwrap_or(0)),
        // protobuf omits a zero. It means that the lease does not exist.
        "LeaseGrant" | "LeaseKeepAlive" => format!("a ttl of {} s", number(reply, 3).unwrap_or(0)),
        _ => format!("done{at}"),
    })
}

/// A value of a field in protobuf.
enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// The numbered fields of a message; none if it cannot be decoded.
fn fields(mut message: &[u8]) -> Option<Vec<(u64, Value<'_>)>> {
    let mut fields = Vec::new();
    while !message.is_empty() {
        let tag = varint(&mut message)?;
        let value = match tag & 7 {
            0 => Value::Number(varint(&mut message)?),
            2 => {
                let length = usize::try_from(varint(&mut message)?).ok()?;
                Value::Bytes(message.split_off(..length)?)
            }
            _ => return None,
        };
        fields.push((tag >> 3, value));
    }
    Some(fields)
}

fn varint(message: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *message.split_off_first()?;
        number |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// A ZooKeeper reply (`zookeeper.jute`): the request's number, the transaction, an error, and the result.
fn zookeeper(command: &str, mut reply: Bytes) -> Option<String> {
    reply.try_get_i32().ok()?;
    reply.try_get_i64().ok()?;
    let error = match reply.try_get_i32().ok()? {
        0 => None,
        -101 => Some("NoNode"),
        -102 => Some("NoAuth"),
        -103 => Some("BadVersion"),
        -110 => Some("NodeExists"),
        -111 => Some("NotEmpty"),
        -112 => Some("SessionExpired"),
        -118 => Some("SessionMoved"),
        other => return Some(format!("error {other}")),
    };
    if let Some(error) = error {
        return Some(format!("error: {error}"));
    }
    Some(match command {
        "create" | "create2" | "createContainer" => path_end(&mut reply)?,
        "getChildren" | "getChildren2" => {
            let count = reply.try_get_i32().ok()?;
            let mut children = (0..count).map(|_| path_end(&mut reply)).collect::<Option<Vec<_>>>()?;
            children.sort();
            format!("[{}]", children.join(", "))
        }
        "exists" | "getData" => "exists".to_owned(),
        _ => "done".to_owned(),
    })
}

/// The rows of a `PostgreSQL` reply, or its error.
fn postgres(key: &str, mut reply: Bytes) -> Option<String> {
    let mut rows = Vec::new();
    while reply.has_remaining() {
        let kind = reply.try_get_u8().ok()?;
        let length = usize::try_from(reply.try_get_u32().ok()?).ok()?.checked_sub(4)?;
        let mut body = (length <= reply.len()).then(|| reply.split_to(length))?;
        match kind {
            b'D' => {
                let mut values = Vec::new();
                for _ in 0..body.try_get_u16().ok()? {
                    // The length of NULL is -1.
                    let Ok(length) = usize::try_from(body.try_get_i32().ok()?) else { continue };
                    values.extend(short_value(key, &body.split_to(length.min(body.len()))));
                }
                rows.push(values.join(" "));
            }
            // The tag of a write, such as `UPDATE 1`, ends with the number of rows that it has changed.
            b'C' if rows.is_empty() && [b"INSERT", b"UPDATE", b"DELETE"].iter().any(|tag| body.starts_with(*tag)) => {
                rows.push(String::from_utf8_lossy(body.strip_suffix(b"\0")?).into_owned());
            }
            b'E' => {
                let field = |letter| body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[letter]));
                return Some(format!("error: {}", String::from_utf8_lossy(field(b'M')?).replace(key, "LOCK")));
            }
            _ => {}
        }
    }
    Some(match &*rows {
        [] => "no rows".to_owned(),
        [row] => row.clone(),
        rows => format!("[{}]", rows.join(", ")),
    })
}

/// A value in the text format, or a binary number or truth value.
fn short_value(key: &str, value: &[u8]) -> Option<String> {
    match value {
        [0] => Some("false".to_owned()),
        [1] => Some("true".to_owned()),
        _ => match <[u8; 8]>::try_from(value).map(i64::from_be_bytes) {
            Ok(number) if !value.iter().all(u8::is_ascii_graphic) => Some(number.to_string()),
            _ => short(key, value),
        },
    }
}

/// The last characters of the next string in a ZooKeeper reply. The path of a lock's node ends with its sequence
/// number.
fn path_end(reply: &mut Bytes) -> Option<String> {
    const WIDTH: usize = 12;

    let length = usize::try_from(reply.try_get_i32().ok()?).ok().filter(|length| *length <= reply.len())?;
    let text = String::from_utf8(reply.split_to(length).to_vec()).ok()?;
    let cut = text.char_indices().nth_back(WIDTH - 1).map_or(0, |(at, _)| at);
    Some(if cut == 0 { text } else { format!("..{}", &text[cut..]) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_etcd_reply_shows_its_decision() {
        // Each reply has a header with revision 5. Then follows the result: for a range, the number of keys.
        for (command, reply, text) in [
            ("Txn", &[10, 2, 24, 5, 16, 1][..], "the conditions hold, at revision 5"),
            ("Txn", &[10, 2, 24, 5], "the conditions do not hold, at revision 5"),
            ("Range", &[10, 2, 24, 5, 32, 2], "2 keys, at revision 5"),
            ("LeaseKeepAlive", &[10, 2, 24, 5, 16, 9], "a ttl of 0 s"),
            ("LeaseRevoke", &[10, 2, 24, 5], "done, at revision 5"),
            ("Txn", &[255], "1 bytes"),
        ] {
            assert_eq!(describe(Store::Etcd, "k", command, &Bytes::from_static(reply)), text, "{reply:?}");
        }
    }

    #[test]
    fn a_zookeeper_reply_shows_names_and_errors() {
        let reply = |error: i32, rest: &[u8]| [&[0; 12][..], &error.to_be_bytes(), rest].concat();
        let string = |text: &str| [&u32::try_from(text.len()).unwrap().to_be_bytes()[..], text.as_bytes()].concat();
        for (command, reply, text) in [
            ("create2", reply(0, &string("/hasp/a/_c_1-lock-0000000007")), "..k-0000000007"),
            ("create2", reply(-101, &[]), "error: NoNode"),
            ("getChildren", reply(0, &[&[0, 0, 0, 2][..], &string("b"), &string("a")].concat()), "[a, b]"),
            ("delete", reply(0, &[]), "done"),
            ("delete", reply(-4, &[]), "error -4"),
            ("getChildren", reply(0, &[0, 0, 0, 9]), "20 bytes"),
        ] {
            assert_eq!(describe(Store::ZooKeeper, "k", command, &reply.into()), text, "{command}");
        }
    }

    #[test]
    fn a_postgres_reply_shows_its_rows_or_its_error() {
        let message =
            |kind: u8, body: &[u8]| [&[kind][..], &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat();
        let row = message(b'D', b"\0\x04\0\0\0\x07granted\0\0\0\x08\0\0\0\0\0\0\0\x07\xff\xff\xff\xff\0\0\0\x01\x01");
        let ready = message(b'Z', b"I");
        let error = message(b'E', b"SERROR\0C55P03\0Mcanceling statement\0\0");
        for (reply, text) in [
            ([&row[..], &ready].concat(), "granted 7 true"),
            ([&row[..], &row, &ready].concat(), "[granted 7 true, granted 7 true]"),
            (ready.clone(), "no rows"),
            ([&message(b'C', b"UPDATE 1\0")[..], &ready].concat(), "UPDATE 1"),
            ([&error[..], &ready].concat(), "error: canceling statement"),
        ] {
            assert_eq!(describe(Store::Postgres, "k", "hasp acquire", &reply.into()), text);
        }
    }

    #[test]
    fn ids_are_shortened_and_numbers_stay() {
        for (word, text) in [
            ("0123456789abcdef0123456789abcdef", "012345.."),
            ("1798034342157:a5ac8fc1fa07fd949992a9fe1c", "1798034342157:a5ac8f.."),
            (
                "/hasp/S1/_c_32dc5e36-9de0-22ee-ccaf-7ca5f1d0aa11-lock-0000000007",
                "/hasp/LOCK/_c_32dc5e..lock-0000000007",
            ),
            ("1798034123444710", "1798034123444710"),
            ("hasp-released:{hasp:S1}", "hasp-released:{hasp:LOCK}"),
        ] {
            assert_eq!(short("S1", word.as_bytes()).unwrap(), text);
        }
    }

    #[test]
    fn a_redis_reply_shows_its_value() {
        for (reply, text) in [
            ("+OK\r\n", "OK"),
            (":1\r\n", "1"),
            ("$-1\r\n", "nil"),
            ("_\r\n", "nil"),
            ("$3\r\nabc\r\n", "abc"),
            ("*2\r\n:1\r\n$2\r\nhi\r\n", "[1, hi]"),
            ("-OOM no\r\n", "error: OOM no"),
        ] {
            assert_eq!(redis("k", &Bytes::from_static(reply.as_bytes())), text, "{reply:?}");
        }
    }
}
