use std::collections::{HashMap, VecDeque};
use std::{io, iter, mem};

use bytes::{Buf, Bytes, BytesMut};

use super::{Frame, Framing, Part, Reply, invalid};
use crate::fault::flow::Direction;

/// The longest message that the proxy accepts. The server accepts 1 GB. The first letters of another protocol, read as
/// a length, are far above this limit.
const LONGEST: usize = 64 << 20;

/// The protocol of `PostgreSQL`, version 3.
///
/// Each message starts with its type, one byte, and its length. Only the client's first message has no type. A request
/// is either one Query, or all messages up to a Sync: the client sends SQL with Parse, the values with Bind, and runs
/// it with Execute. A server answers a request with any number of messages, and ReadyForQuery is the last one. A frame
/// is a whole request or a whole reply, unless the other side must react to a part of it.
///
/// Source: the chapter "Frontend/Backend Protocol" of `PostgreSQL`'s documentation. COPY FROM STDIN is supported as a
/// Query only.
#[derive(Debug)]
pub(super) struct Postgres<T> {
    opening: Opening,
    /// The SQL of the prepared statements, by their names.
    statements: HashMap<Bytes, Bytes>,
    request: Request,
    reply: BytesMut,
    /// Whether the client waits for a part of a reply.
    is_flushed: bool,
    pending: VecDeque<T>,
    /// Whether the first part of the current reply has arrived.
    is_answering: bool,
}

/// How far the opening of a connection is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Opening {
    /// The client has not sent its parameters.
    Start,
    /// The client has asked for encryption. The server answers with one byte, and then the client starts again.
    AsksForEncryption,
    Done,
}

/// The messages of a request that is not complete.
#[derive(Debug, Default)]
struct Request {
    bytes: BytesMut,
    /// The SQL that was prepared.
    prepared: Vec<Bytes>,
    /// The SQL that runs, each followed by its values.
    bound: Vec<Bytes>,
}

impl<T> Postgres<T> {
    pub(super) fn new() -> Self {
        Self {
            opening: Opening::Start,
            statements: HashMap::new(),
            request: Request::default(),
            reply: BytesMut::new(),
            is_flushed: false,
            pending: VecDeque::new(),
            is_answering: false,
        }
    }
}

impl<T: Send> Framing<T> for Postgres<T> {
    fn split(&mut self, direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        match direction {
            Direction::ToServer if self.opening != Opening::Done => self.split_opening(received),
            Direction::ToServer => self.split_request(received),
            Direction::ToClient => self.split_reply(received),
        }
    }

    fn request_sent(&mut self, _frame: &Frame, tag: T) {
        self.pending.push_back(tag);
    }

    fn match_reply(&mut self, frame: &Frame) -> io::Result<Reply<T>> {
        let mut rest = frame.bytes.clone();
        let mut is_complete = false;
        while let Some((kind, mut body)) = next_message(&mut rest) {
            // Before the channel and the text is the id of the process that sent it.
            if kind == b'A' && body.try_get_u32().is_ok() {
                let words = [Some(Bytes::from_static(b"notification")), text(&mut body), text(&mut body)];
                return Ok(Reply::Push(words.into_iter().flatten().collect()));
            }
            is_complete |= kind == b'Z';
        }
        let is_first = !mem::replace(&mut self.is_answering, !is_complete);
        Ok(if is_first { self.pending.pop_front() } else { None }.map_or(Reply::Further, Reply::To))
    }

    fn drops_requests_on_disconnect(&self) -> bool {
        // The server notices the disconnect when it reads the next request.
        false
    }
}

impl<T> Postgres<T> {
    /// Splits the messages without a type, with which a connection starts.
    fn split_opening(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        const CANCEL: u32 = 80_877_102;
        const ENCRYPT_BY_TLS: u32 = 80_877_103;
        const ENCRYPT_BY_GSS: u32 = 80_877_104;

        let Some(length) = complete(received, 0)? else { return Ok(None) };
        let bytes = received.split_to(length).freeze();
        let mut body = bytes.slice(4..);
        let code = body.try_get_u32().map_err(|_| invalid("the first message is empty".to_owned()))?;
        let name = match code {
            ENCRYPT_BY_TLS | ENCRYPT_BY_GSS => {
                self.opening = Opening::AsksForEncryption;
                return Ok(Some(Frame { lane: 0, bytes, part: Part::Other }));
            }
            CANCEL => "cancel",
            _ if code >> 16 == 3 => "connect",
            _ => return Err(invalid(format!("a connection starts with {code:#x}: this is not PostgreSQL's protocol"))),
        };
        self.opening = Opening::Done;
        let mut words = vec![Bytes::from_static(name.as_bytes())];
        if code == CANCEL {
            words.push(body);
        } else {
            words.extend(iter::from_fn(|| text(&mut body)).take_while(|word| !word.is_empty()));
        }
        Ok(Some(Frame { lane: 0, bytes, part: Part::Request(words) }))
    }

    fn split_request(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        while let Some(length) = complete(received, 1)? {
            let bytes = received.split_to(length);
            self.request.bytes.extend_from_slice(&bytes);
            let kind = bytes[0];
            let mut body = bytes.freeze().slice(5..);
            match kind {
                b'P' => {
                    let (Some(name), Some(sql)) = (text(&mut body), text(&mut body)) else { continue };
                    // Copied, because a slice would keep the whole receive buffer alive.
                    self.statements.insert(Bytes::copy_from_slice(&name), Bytes::copy_from_slice(&sql));
                    self.request.prepared.push(sql);
                }
                b'B' => {
                    text(&mut body); // the name of the cursor
                    let sql = text(&mut body).and_then(|name| self.statements.get(&name).cloned());
                    self.request.bound.push(sql.unwrap_or_default());
                    self.request.bound.extend(values(body).unwrap_or_default());
                }
                b'Q' => self.request.bound.extend(text(&mut body)),
                _ => {}
            }
            let part = match kind {
                // Query, Sync and FunctionCall. The server answers each with a ReadyForQuery.
                b'Q' | b'S' | b'F' => {
                    self.is_flushed = false;
                    Part::Request(self.request.take_words())
                }
                // The server must react at once to Flush, to a password, to the data and the end of a COPY, and to
                // Terminate.
                b'H' | b'p' | b'd' | b'c' | b'f' | b'X' => {
                    self.is_flushed |= kind == b'H';
                    Part::Other
                }
                _ => continue,
            };
            return Ok(Some(Frame { lane: 0, bytes: self.request.bytes.split().freeze(), part }));
        }
        Ok(None)
    }

    fn split_reply(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        if self.opening == Opening::AsksForEncryption && !received.is_empty() {
            if received[0] != b'N' {
                return Err(invalid("the connection is encrypted".to_owned()));
            }
            self.opening = Opening::Start;
            return Ok(Some(Frame { lane: 0, bytes: received.split_to(1).freeze(), part: Part::Other }));
        }
        while let Some(length) = complete(received, 1)? {
            let bytes = received.split_to(length);
            let kind = bytes[0];
            // Notifications, notices and changed parameters may arrive at any time, and do not belong to the reply.
            if matches!(kind, b'A' | b'N' | b'S') {
                let bytes = bytes.freeze();
                let part = if kind == b'A' { Part::Reply(bytes.clone()) } else { Part::Other };
                return Ok(Some(Frame { lane: 0, bytes, part }));
            }
            self.reply.extend_from_slice(&bytes);
            let is_end = match kind {
                b'Z' => true,
                // The server asks for a password or for the data of a COPY, or sends the data of a COPY.
                b'R' | b'G' | b'W' | b'd' => true,
                // After a fatal error the server closes the connection.
                b'E' => [&b"VFATAL\0"[..], b"VPANIC\0"].iter().any(|fatal| bytes.windows(7).any(|part| part == *fatal)),
                _ => self.is_flushed,
            };
            if is_end {
                let bytes = self.reply.split().freeze();
                return Ok(Some(Frame { lane: 0, part: Part::Reply(bytes.clone()), bytes }));
            }
        }
        Ok(None)
    }
}

impl Request {
    /// The command and its arguments.
    fn take_words(&mut self) -> Vec<Bytes> {
        let prepared = mem::take(&mut self.prepared);
        let bound = mem::take(&mut self.bound);
        match bound.first() {
            Some(sql) => iter::once(command(sql)).chain(bound).collect(),
            None if prepared.is_empty() => vec![Bytes::from_static(b"Sync")],
            None => iter::once(Bytes::from_static(b"Parse")).chain(prepared).collect(),
        }
    }
}

/// The length of the first message, if all of it has arrived. `before` is the number of bytes before the length.
fn complete(received: &[u8], before: usize) -> io::Result<Option<usize>> {
    let Some(length) = received.get(before..).and_then(<[u8]>::first_chunk) else { return Ok(None) };
    let length = usize::try_from(u32::from_be_bytes(*length)).expect("usize has 32 bits and more");
    if !(4..=LONGEST).contains(&length) {
        return Err(invalid(format!("a message of {length} bytes: this is not PostgreSQL's protocol")));
    }
    Ok((received.len() >= before + length).then_some(before + length))
}

/// Removes the first of several complete messages, and returns its type and its content.
fn next_message(messages: &mut Bytes) -> Option<(u8, Bytes)> {
    let length = complete(messages, 1).ok()??;
    let message = messages.split_to(length);
    Some((message[0], message.slice(5..)))
}

/// Removes a text that ends with a zero byte.
pub(super) fn text(body: &mut Bytes) -> Option<Bytes> {
    let end = body.iter().position(|byte| *byte == 0)?;
    let text = body.split_to(end);
    body.advance(1);
    Some(text)
}

/// The values in the rest of a Bind: the number of formats, the formats, the number of values, and each value after its
/// length. NULL, which has the length -1, counts as empty.
fn values(mut body: Bytes) -> Option<Vec<Bytes>> {
    let formats = usize::from(body.try_get_u16().ok()?);
    body = (body.len() >= 2 * formats).then(|| body.slice(2 * formats..))?;
    let mut values = Vec::new();
    for _ in 0..body.try_get_u16().ok()? {
        let length = usize::try_from(body.try_get_i32().ok()?).unwrap_or(0);
        values.push((body.len() >= length).then(|| body.split_to(length))?);
    }
    Some(values)
}

/// The text of the first comment in the SQL, or else its first word.
pub(super) fn command(sql: &Bytes) -> Bytes {
    let find = |from: usize, part: &[u8]| Some(from + sql[from..].windows(2).position(|window| window == part)?);
    let comment = find(0, b"/*").and_then(|start| Some(&sql[start + 2..find(start + 2, b"*/")?]));
    let word = || sql.trim_ascii().split(|byte| !byte.is_ascii_alphanumeric()).next().unwrap_or_default();
    sql.slice_ref(comment.map_or_else(word, <[u8]>::trim_ascii))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: &str, body: &[u8]) -> Vec<u8> {
        let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
        [kind.as_bytes(), &length, body].concat()
    }

    fn startup() -> Vec<u8> {
        message("", b"\0\x03\0\0user\0a\0\0")
    }

    fn bind(statement: &str, value: &str) -> Vec<u8> {
        let value = [&u32::try_from(value.len()).unwrap().to_be_bytes(), value.as_bytes()].concat();
        message(
            "B",
            &[b"\0", statement.as_bytes(), b"\0", b"\0\x01\0\0", b"\0\x02", &value, &[0xff; 4], b"\0\0"].concat(),
        )
    }

    /// The frames in these bytes, which arrive in pieces of this size.
    fn split(postgres: &mut Postgres<usize>, direction: Direction, bytes: &[u8], piece: usize) -> Vec<Frame> {
        let (mut received, mut frames) = (BytesMut::new(), Vec::new());
        for piece in bytes.chunks(piece) {
            received.extend_from_slice(piece);
            while let Some(frame) = postgres.split(direction, &mut received).unwrap() {
                frames.push(frame);
            }
        }
        assert!(received.is_empty());
        frames
    }

    #[test]
    fn a_request_ends_with_a_query_or_a_sync_wherever_the_bytes_are_split() {
        let sync = message("S", b"");
        let acquire = "WITH a AS (SELECT 1) /* hasp acquire */ SELECT $1, $2";
        let bytes = [
            startup(),
            message("P", format!("s1\0{acquire}\0\0\0").as_bytes()),
            message("D", b"Ss1\0"),
            sync.clone(),
            bind("s1", "orders/42"),
            message("E", b"\0\0\0\0\0"),
            sync.clone(),
            message("Q", b" begin; SELECT 1\0"),
            sync,
            message("X", b""),
        ]
        .concat();
        for piece in 1..=bytes.len() {
            let frames = split(&mut Postgres::new(), Direction::ToServer, &bytes, piece);
            let parts: Vec<_> = frames.iter().map(|frame| &frame.part).collect();
            let request = |words: &[&'static str]| Part::Request(words.iter().copied().map(Bytes::from).collect());
            assert_eq!(
                parts,
                [
                    &request(&["connect", "user", "a"]),
                    &request(&["Parse", acquire]),
                    &request(&["hasp acquire", acquire, "orders/42", ""]),
                    &request(&["begin", " begin; SELECT 1"]),
                    &request(&["Sync"]),
                    &Part::Other,
                ]
            );
            assert_eq!(frames.iter().flat_map(|frame| frame.bytes.clone()).collect::<Vec<_>>(), bytes);
        }
    }

    #[test]
    fn a_reply_ends_when_the_server_is_ready_and_notifications_are_pushes() {
        let mut postgres = Postgres::new();
        let requests = [startup(), message("Q", b"SELECT 1\0"), message("Q", b"SELECT 2\0")].concat();
        for (tag, frame) in split(&mut postgres, Direction::ToServer, &requests, 64).iter().enumerate() {
            postgres.request_sent(frame, tag);
        }
        let ready = message("Z", b"I");
        let notification = message("A", b"\0\0\0\x07free\0orders/42\0");
        let replies = [
            message("R", &[0; 4]),
            message("S", b"a\0b\0"),
            [message("K", &[0; 8]), ready.clone()].concat(),
            notification.clone(),
            [message("D", b""), message("C", b""), ready].concat(),
            notification,
            [message("T", b""), message("E", b"SFATAL\0VFATAL\0\0")].concat(),
        ];
        for piece in [1, 7, 1000] {
            let frames = split(&mut Postgres::new(), Direction::ToClient, &replies.concat(), piece);
            assert_eq!(frames.iter().map(|frame| &frame.bytes[..]).collect::<Vec<_>>(), replies);
        }
        let frames = split(&mut postgres, Direction::ToClient, &replies.concat(), 64);
        assert_eq!(frames[1].part, Part::Other);
        let answers = [0, 2, 3, 4, 5, 6].map(|at| postgres.match_reply(&frames[at]).unwrap());
        let push = || Reply::Push(["notification", "free", "orders/42"].map(Bytes::from).to_vec());
        assert_eq!(answers, [Reply::To(0), Reply::Further, push(), Reply::To(1), push(), Reply::To(2)]);
    }

    #[test]
    fn a_client_may_ask_for_encryption_first() {
        let mut postgres = Postgres::new();
        let ask = message("", &80_877_103_u32.to_be_bytes());
        assert_eq!(split(&mut postgres, Direction::ToServer, &ask, 3)[0].part, Part::Other);
        assert_eq!(split(&mut postgres, Direction::ToClient, b"N", 1)[0].part, Part::Other);
        assert!(matches!(split(&mut postgres, Direction::ToServer, &startup(), 3)[0].part, Part::Request(_)));
        let mut encrypted = Postgres::new();
        split(&mut encrypted, Direction::ToServer, &ask, 3);
        assert!(encrypted.split(Direction::ToClient, &mut BytesMut::from("S")).is_err());
    }

    #[test]
    fn a_reply_is_forwarded_in_parts_if_the_client_waits_for_them() {
        let mut postgres = Postgres::new();
        let flush = [message("P", b"\0SELECT 1\0\0\0"), message("H", b"")].concat();
        let frames = split(&mut postgres, Direction::ToServer, &[startup(), flush].concat(), 64);
        assert_eq!(frames[1].part, Part::Other);
        assert_eq!(split(&mut postgres, Direction::ToClient, &message("1", b""), 64).len(), 1);
    }

    #[test]
    fn bytes_of_another_protocol_are_an_error() {
        let split = |bytes: &[u8]| Postgres::<()>::new().split(Direction::ToServer, &mut BytesMut::from(bytes));
        for other in [&b"GET / HTTP/1.1"[..], &[0, 0, 0, 8, 0, 0, 0, 0]] {
            let error = split(other).unwrap_err();
            assert!(error.to_string().contains("not PostgreSQL's protocol"), "{error}");
        }
    }
}
