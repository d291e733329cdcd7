use std::collections::VecDeque;
use std::io;

use bytes::{Buf, Bytes, BytesMut};

use super::{Frame, Framing, Part, Reply, invalid, postgres};
use crate::fault::flow::Direction;
use crate::server::mysql::session::{LONGEST, MORE_RESULTS, number};

/// The length and the sequence number before each packet.
const HEAD: usize = 4;

/// The start of a `COM_QUERY`, and its start from a client that has negotiated query attributes and sends none.
const QUERY: &[u8] = b"\x03";
const QUERY_WITHOUT_ATTRIBUTES: &[u8] = b"\x03\0\x01";

/// The text protocol of `MySQL` and `MariaDB`.
///
/// The server sends a greeting, and the client answers with its name. Both then exchange packets until the server
/// accepts or refuses the login. After that, a request is one packet with the sequence number 0. Its reply has a result
/// for each statement, and is one frame.
///
/// Source: the chapter "Client/Server Protocol" of `MySQL`'s source documentation.
#[derive(Debug)]
pub(super) struct MySql<T> {
    has_client_spoken: bool,
    expected: Expected,
    reply: BytesMut,
    pending: VecDeque<T>,
}

/// What the server sends next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Greeting,
    Login,
    /// The first packet of a statement's result.
    Result,
    /// The definitions of the columns. With `CLIENT_DEPRECATE_EOF`, the rows follow them without a separator.
    Columns,
    Rows,
}

impl<T> MySql<T> {
    pub(super) fn new() -> Self {
        Self {
            has_client_spoken: false,
            expected: Expected::Greeting,
            reply: BytesMut::new(),
            pending: VecDeque::new(),
        }
    }
}

impl<T: Send> Framing<T> for MySql<T> {
    fn split(&mut self, direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        match direction {
            Direction::ToServer => self.split_request(received),
            Direction::ToClient => self.split_reply(received),
        }
    }

    fn request_sent(&mut self, _frame: &Frame, tag: T) {
        self.pending.push_back(tag);
    }

    fn match_reply(&mut self, _frame: &Frame) -> io::Result<Reply<T>> {
        // No request waits for the later packets of a login, or for the error with which a server closes a connection.
        Ok(self.pending.pop_front().map_or(Reply::Further, Reply::To))
    }
}

impl<T> MySql<T> {
    fn split_request(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        const CLIENT_SSL: u32 = 0x800;
        /// The capabilities, the longest packet, the character set and a filler.
        const BEFORE_USER: usize = 32;

        let Some(&sequence) = received.get(HEAD - 1) else { return Ok(None) };
        if !self.has_client_spoken && sequence != 1 {
            return Err(invalid("the first packet is not a login: this is not MySQL's protocol".to_owned()));
        }
        let Some(bytes) = next_packet(received)? else { return Ok(None) };
        let body = bytes.slice(HEAD..);
        let part = match &body[..] {
            _ if !self.has_client_spoken => {
                if body.clone().try_get_u32_le()? & CLIENT_SSL != 0 {
                    return Err(invalid("the connection is encrypted".to_owned()));
                }
                self.has_client_spoken = true;
                let user = postgres::text(&mut body.slice(BEFORE_USER.min(body.len())..));
                Part::Request(vec![Bytes::from_static(b"connect"), user.unwrap_or_default()])
            }
            // A later packet of the login.
            _ if sequence != 0 => Part::Other,
            // COM_QUIT has no reply.
            [0x01] => Part::Other,
            [0x0e] => Part::Request(vec![Bytes::from_static(b"ping")]),
            [0x03, ..] => Part::Request(words(&body.slice(before_sql(&body).len()..))),
            _ => return Err(invalid(format!("the command {:02x?} is not a text query", &body[..body.len().min(1)]))),
        };
        Ok(Some(Frame { lane: 0, bytes, part }))
    }

    fn split_reply(&mut self, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        while let Some(bytes) = next_packet(received)? {
            if self.expected == Expected::Greeting {
                self.expected = Expected::Login;
                return Ok(Some(Frame { lane: 0, bytes, part: Part::Other }));
            }
            self.reply.extend_from_slice(&bytes);
            if self.advance(&bytes[HEAD..])? {
                let bytes = self.reply.split().freeze();
                return Ok(Some(Frame { lane: 0, part: Part::Reply(bytes.clone()), bytes }));
            }
        }
        Ok(None)
    }

    /// Follows a packet from the server, and returns whether it ends a frame.
    fn advance(&mut self, body: &[u8]) -> io::Result<bool> {
        let status = match (self.expected, body) {
            // MariaDB reports progress as an error with this code.
            (_, [0xff, 0xff, 0xff, ..]) => return Ok(false),
            // An error, or the end of the login.
            (_, [0xff, ..]) | (Expected::Login, [0x00, ..]) => 0,
            (Expected::Greeting | Expected::Login, _) => return Ok(true),
            // An EOF packet has five bytes. The OK packet that replaces it has more.
            (Expected::Columns, [0xfe, _, _, _, _]) => {
                self.expected = Expected::Rows;
                return Ok(false);
            }
            (Expected::Rows, [0xfe, _, _, low, high]) => u16::from_le_bytes([*low, *high]),
            (Expected::Result, [0x00, rest @ ..]) | (Expected::Columns, [0xfe, rest @ ..]) => {
                let mut rest = rest;
                // The affected rows and the insert id.
                number(&mut rest)?;
                number(&mut rest)?;
                rest.try_get_u16_le()?
            }
            (Expected::Result, _) => {
                self.expected = Expected::Columns;
                return Ok(false);
            }
            (Expected::Columns | Expected::Rows, _) => return Ok(false),
        };
        self.expected = Expected::Result;
        Ok(status & MORE_RESULTS == 0)
    }
}

/// A request that replaces `frame`, and fails with this error.
pub(super) fn failing_request(frame: &Frame, code: u16, message: &str) -> Bytes {
    let sql = format!("SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO={code}, MESSAGE_TEXT='{message}'");
    packet(0, &[before_sql(&frame.bytes[HEAD..]), sql.as_bytes()].concat()).into()
}

pub(super) fn packet(sequence: u8, body: &[u8]) -> Vec<u8> {
    [&body.len().to_le_bytes()[..HEAD - 1], &[sequence], body].concat()
}

/// Removes the first packet, if all of it has arrived.
fn next_packet(received: &mut BytesMut) -> io::Result<Option<Bytes>> {
    let Some(head) = received.first_chunk() else { return Ok(None) };
    let length = u32::from_le_bytes(*head) & LONGEST;
    if length == LONGEST {
        return Err(invalid("a packet has 16 MiB or more".to_owned()));
    }
    let length = HEAD + usize::try_from(length).expect("usize has 32 bits and more");
    Ok((received.len() >= length).then(|| received.split_to(length).freeze()))
}

fn before_sql(body: &[u8]) -> &'static [u8] {
    if body.starts_with(QUERY_WITHOUT_ATTRIBUTES) { QUERY_WITHOUT_ATTRIBUTES } else { QUERY }
}

/// The command, the SQL, and the value of each hex literal.
fn words(sql: &Bytes) -> Vec<Bytes> {
    // Only a comment at the start is a name. A later one may be a hint for the optimiser.
    let has_name = sql.trim_ascii_start().starts_with(b"/*");
    let end = sql.iter().position(|byte| *byte == b'/' && !has_name).unwrap_or(sql.len());
    let mut words = vec![postgres::command(&sql.slice(..end)), sql.clone()];
    let pieces: Vec<_> = sql.split(|byte| *byte == b'\'').collect();
    for pair in pieces.windows(2) {
        if let [[.., b'X' | b'x'], digits] = pair {
            words.extend(decode(digits));
        }
    }
    words
}

fn decode(digits: &[u8]) -> Option<Bytes> {
    let byte = |pair: &[u8]| u8::from_str_radix(str::from_utf8(pair).ok().filter(|pair| pair.len() == 2)?, 16).ok();
    digits.chunks(2).map(byte).collect()
}
