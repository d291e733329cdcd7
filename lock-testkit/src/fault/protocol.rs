mod etcd;
mod http2;
mod kind;
mod kubernetes;
mod mysql;
mod opaque;
mod postgres;
#[cfg(test)]
mod properties;
mod refusal;
mod resp;
mod scripts;
mod turns;
mod zookeeper;

use std::io;

use bytes::{Bytes, BytesMut};

pub(crate) use self::kind::Kind;
pub(crate) use self::refusal::Refusal;
pub(crate) use self::scripts::Scripts;
use super::flow::Direction;

/// The parts of a protocol that a proxy must understand, for one connection: where a frame ends, and which reply
/// belongs to which request. It does no I/O. The proxy passes it every frame, in order for each direction.
///
/// `T` is a value that the caller attaches to a request, and gets back with its reply.
pub(super) trait Framing<T>: Send {
    /// Removes the first complete frame from the received bytes of a direction.
    fn split(&mut self, direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>>;

    /// Records that a frame with a request was sent to the server.
    fn request_sent(&mut self, frame: &Frame, tag: T);

    /// Finds the request that a frame from the server answers. The frame is a reply, or ends its lane.
    fn match_reply(&mut self, frame: &Frame) -> io::Result<Reply<T>>;

    /// Whether a lane that the client cancels has an unanswered request whose tag `matches`.
    fn has_pending(&self, _lane: u32, _matches: fn(&T) -> bool) -> bool {
        false
    }

    /// Records that the client has cancelled a lane.
    fn cancelled(&mut self, _lane: u32) {}

    /// Whether the server may drop a request that it has read when the client disconnects.
    fn drops_requests_on_disconnect(&self) -> bool {
        true
    }
}

/// A piece of a stream that is forwarded as a whole.
#[derive(Debug)]
pub(super) struct Frame {
    /// The lane: frames of one lane stay in order, and a held frame delays the later ones. Lanes are independent of
    /// each other.
    pub(super) lane: u32,
    pub(super) bytes: Bytes,
    pub(super) part: Part,
}

/// What a frame contains.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Part {
    /// Nothing that a fault can select.
    Other,
    /// A request, or its last part: the command and its arguments.
    Request(Vec<Bytes>),
    /// A reply or a push, or its last part: the content.
    Reply(Bytes),
    /// The end of the lane, ended by the server or cancelled by the client.
    End,
}

/// What a frame from the server means.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Reply<T> {
    /// The reply to the request with this tag, or the first part of the reply.
    To(T),
    /// A message without a request: its name, and its content.
    Push(Vec<Bytes>),
    /// A later part of a reply.
    Further,
}

fn invalid(message: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
