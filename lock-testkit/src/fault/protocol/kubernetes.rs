//! HTTP/1.1, as the API server of Kubernetes speaks it. A connection has one request at a time.

use std::io;

use bytes::{Bytes, BytesMut};

use super::{Frame, Framing, Part, Reply, invalid};
use crate::fault::flow::Direction;

#[derive(Debug)]
pub(super) struct Kubernetes<T> {
    pending: Option<T>,
    /// Whether the last request was a watch.
    is_watch: bool,
    /// Whether its head has passed, so that each further line is an event.
    has_events: bool,
}

impl<T> Kubernetes<T> {
    pub(super) const fn new() -> Self {
        Self { pending: None, is_watch: false, has_events: false }
    }

    /// The length of the next frame from the server, and its meaning.
    fn reply(&mut self, received: &[u8]) -> io::Result<Option<(usize, Part)>> {
        if self.has_events {
            let Some((length, line)) = chunks(received, |data| data.ends_with(b"\n"))? else { return Ok(None) };
            self.has_events = !line.is_empty();
            let is_change = self.has_events && !line.starts_with(br#"{"type":"BOOKMARK""#);
            return Ok(Some((length, if is_change { Part::Reply(line.into()) } else { Part::Other })));
        }
        let Some(head) = Head::of(received)? else { return Ok(None) };
        let status = head.first_line.split(' ').nth(1).unwrap_or_default();
        self.has_events = self.is_watch && head.is_chunked && status == "200";
        let body = if self.has_events { Some((head.length, Vec::new())) } else { head.with_body(received)? };
        Ok(body.map(|(length, body)| (length, Part::Reply([status.as_bytes(), b" ", &body].concat().into()))))
    }
}

impl<T: Send> Framing<T> for Kubernetes<T> {
    fn split(&mut self, direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        let next = match direction {
            Direction::ToServer => request(received)?,
            Direction::ToClient => self.reply(received)?,
        };
        Ok(next.map(|(length, part)| Frame { lane: 0, bytes: received.split_to(length).freeze(), part }))
    }

    fn request_sent(&mut self, frame: &Frame, tag: T) {
        self.is_watch = matches!(&frame.part, Part::Request(words) if words[0] == "watch");
        self.pending = Some(tag);
    }

    fn match_reply(&mut self, frame: &Frame) -> io::Result<Reply<T>> {
        Ok(match (self.pending.take(), &frame.part) {
            (Some(tag), _) => Reply::To(tag),
            (None, Part::Reply(event)) => Reply::Push(vec![Bytes::from_static(b"watch"), event.clone()]),
            (None, _) => Reply::Further,
        })
    }
}

fn request(received: &[u8]) -> io::Result<Option<(usize, Part)>> {
    let Some(head) = Head::of(received)? else { return Ok(None) };
    let Some((length, body)) = head.with_body(received)? else { return Ok(None) };
    let [method, target, _] = head.first_line.split(' ').collect::<Vec<_>>()[..] else {
        return Err(invalid(format!("`{}` is not a request of HTTP", head.first_line)));
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let selected = query.split('&').find_map(|part| part.strip_prefix("fieldSelector=metadata.name%3D"));
    let last = path.rsplit('/').next().unwrap_or_default();
    let command = match method {
        _ if query.contains("dryRun=") => "check",
        "GET" if query.contains("watch=true") => "watch",
        "GET" if last == "leases" => "list",
        "GET" => "get",
        "PUT" if position(&body, br#""uid":"#).is_some() => "update",
        "PUT" | "POST" => "create",
        "DELETE" => "delete",
        other => other,
    };
    let words = [command, selected.unwrap_or(last)].map(|word| Bytes::copy_from_slice(word.as_bytes()));
    Ok(Some((length, Part::Request(words.into_iter().chain([body.into()]).collect()))))
}

/// The lines of a message before its body.
struct Head<'a> {
    first_line: &'a str,
    length: usize,
    body_length: usize,
    is_chunked: bool,
}

impl<'a> Head<'a> {
    fn of(received: &'a [u8]) -> io::Result<Option<Self>> {
        if received.first().is_some_and(|first| !first.is_ascii_uppercase()) {
            return Err(invalid("a message does not begin as one of HTTP".to_owned()));
        }
        let Some(end) = position(received, b"\r\n\r\n") else { return Ok(None) };
        let text = str::from_utf8(&received[..end]).map_err(io::Error::other)?;
        let field = |wanted: &str| {
            let mut fields = text.lines().filter_map(|line| line.split_once(':'));
            fields.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim())
        };
        Ok(Some(Self {
            first_line: text.lines().next().unwrap_or_default(),
            length: end + 4,
            body_length: field("content-length").unwrap_or("0").parse().map_err(io::Error::other)?,
            is_chunked: field("transfer-encoding") == Some("chunked"),
        }))
    }

    /// The length of the whole message, and its body.
    fn with_body(&self, received: &[u8]) -> io::Result<Option<(usize, Vec<u8>)>> {
        let rest = &received[self.length..];
        let body = if self.is_chunked {
            chunks(rest, |_| false)?
        } else {
            rest.get(..self.body_length).map(|body| (body.len(), body.to_vec()))
        };
        Ok(body.map(|(length, body)| (self.length + length, body)))
    }
}

/// Reads chunks up to the empty one, or until their data `is_enough`. Returns their length and their data.
fn chunks(received: &[u8], is_enough: impl Fn(&[u8]) -> bool) -> io::Result<Option<(usize, Vec<u8>)>> {
    let mut length = 0;
    let mut data = Vec::new();
    loop {
        let Some(digits) = position(&received[length..], b"\r\n") else { return Ok(None) };
        let size = String::from_utf8_lossy(&received[length..length + digits]);
        let size = usize::from_str_radix(&size, 16).map_err(io::Error::other)?;
        let start = length + digits + 2;
        length = start + size + 2;
        if received.len() < length {
            return Ok(None);
        }
        data.extend_from_slice(&received[start..start + size]);
        if size == 0 || is_enough(&data) {
            return Ok(Some((length, data)));
        }
    }
}

fn position(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Passes the bytes one by one, and returns what each frame means.
    fn pass(protocol: &mut Kubernetes<()>, direction: Direction, stream: &str) -> Vec<String> {
        let (mut received, mut meanings) = (BytesMut::new(), Vec::new());
        for byte in stream.bytes() {
            received.extend([byte]);
            let Some(frame) = protocol.split(direction, &mut received).unwrap() else { continue };
            meanings.push(match &frame.part {
                Part::Request(words) => {
                    protocol.request_sent(&frame, ());
                    format!("{:?}", &words[..2])
                }
                Part::Reply(content) if protocol.match_reply(&frame).unwrap() == Reply::To(()) => {
                    format!("{content:?}")
                }
                Part::Reply(content) => format!("push {content:?}"),
                _ => "other".to_owned(),
            });
        }
        assert!(received.is_empty());
        meanings
    }

    #[test]
    fn a_watch_has_one_reply_and_a_push_for_each_line_and_the_connection_goes_on() {
        let protocol = &mut Kubernetes::new();
        let watch = "GET /leases?watch=true&fieldSelector=metadata.name%3Da HTTP/1.1\r\n\r\n";
        assert_eq!(pass(protocol, Direction::ToServer, watch), [r#"[b"watch", b"a"]"#]);
        let head = "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let events = format!("{head}1\r\nx\r\n2\r\ny\n\r\n13\r\n{{\"type\":\"BOOKMARK\"\n\r\n0\r\n\r\n");
        assert_eq!(pass(protocol, Direction::ToClient, &events), [r#"b"200 ""#, r#"push b"xy\n""#, "other", "other"]);

        let update = "PUT /leases/a?b=c HTTP/1.1\r\ncontent-length: 6\r\n\r\n\"uid\":";
        assert_eq!(pass(protocol, Direction::ToServer, update), [r#"[b"update", b"a"]"#]);
        let reply = format!("{head}2\r\nx\n\r\n1\r\ny\r\n0\r\n\r\n");
        assert_eq!(pass(protocol, Direction::ToClient, &reply), [r#"b"200 x\ny""#]);
    }
}
