use std::io;

use bytes::{Bytes, BytesMut};

use super::{Frame, Framing, Part, Reply};
use crate::fault::flow::Direction;

/// An unknown protocol in which client and server take turns. The bytes that arrive together from a client are a
/// request, and the next bytes from the server are its reply.
#[derive(Debug)]
pub(super) struct Turns<T>(Option<T>);

impl<T> Turns<T> {
    pub(super) const fn new() -> Self {
        Self(None)
    }
}

impl<T: Send> Framing<T> for Turns<T> {
    fn split(&mut self, direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        let bytes = received.split().freeze();
        let part = match direction {
            Direction::ToServer => Part::Request(vec![Bytes::from_static(b"request"), bytes.clone()]),
            Direction::ToClient => Part::Reply(bytes.clone()),
        };
        Ok((!bytes.is_empty()).then_some(Frame { lane: 0, bytes, part }))
    }

    fn request_sent(&mut self, _frame: &Frame, tag: T) {
        self.0.get_or_insert(tag);
    }

    fn match_reply(&mut self, _frame: &Frame) -> io::Result<Reply<T>> {
        Ok(self.0.take().map_or(Reply::Further, Reply::To))
    }
}
