use std::io;

use bytes::BytesMut;

use super::{Frame, Framing, Part, Reply};
use crate::fault::flow::Direction;

/// Bytes of an unknown protocol.
#[derive(Debug)]
pub(super) struct Opaque;

impl<T> Framing<T> for Opaque {
    fn split(&mut self, _direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        let bytes = received.split().freeze();
        Ok((!bytes.is_empty()).then_some(Frame { lane: 0, bytes, part: Part::Other }))
    }

    fn request_sent(&mut self, _frame: &Frame, _tag: T) {}

    fn match_reply(&mut self, _frame: &Frame) -> io::Result<Reply<T>> {
        Ok(Reply::Further)
    }
}
