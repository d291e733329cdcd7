use std::io;

use bytes::{Bytes, BytesMut};

use super::{Frame, Framing, Part, Reply};
use crate::fault::connection::READ_SIZE;
use crate::fault::flow::Direction;

/// An unknown protocol in which client and server take turns. The bytes that arrive together from a client are a
/// request, and the next bytes from the server are its reply. A long request arrives in pieces, so it lasts until the
/// server sends something.
#[derive(Debug)]
pub(super) struct Turns<T> {
    pending: Option<T>,
    is_in_long_request: bool,
}

impl<T> Turns<T> {
    pub(super) const fn new() -> Self {
        Self { pending: None, is_in_long_request: false }
    }
}

impl<T: Send> Framing<T> for Turns<T> {
    fn split(&mut self, direction: Direction, received: &mut BytesMut) -> io::Result<Option<Frame>> {
        if received.is_empty() {
            return Ok(None);
        }
        let bytes = received.split().freeze();
        let part = match direction {
            Direction::ToServer if self.is_in_long_request => Part::Other,
            Direction::ToServer => Part::Request(vec![Bytes::from_static(b"request"), bytes.clone()]),
            Direction::ToClient => Part::Reply(bytes.clone()),
        };
        self.is_in_long_request =
            direction == Direction::ToServer && (self.is_in_long_request || bytes.len() >= READ_SIZE);
        Ok(Some(Frame { lane: 0, bytes, part }))
    }

    fn request_sent(&mut self, _frame: &Frame, tag: T) {
        self.pending.get_or_insert(tag);
    }

    fn match_reply(&mut self, _frame: &Frame) -> io::Result<Reply<T>> {
        Ok(self.pending.take().map_or(Reply::Further, Reply::To))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use crate::fault::{Kind, Proxy};

    #[tokio::test]
    async fn a_write_of_any_length_is_one_request() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Proxy::start_with(listener.local_addr().unwrap(), Kind::Turns).unwrap();
        let mut client = TcpStream::connect(proxy.addr()).await.unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        for (count, length) in (1..).zip([65, 700, 4_096, 4_097, 300_000, 1]) {
            let (sent, mut received) = (vec![b'x'; length], vec![0; length]);
            tokio::try_join!(client.write_all(&sent), server.read_exact(&mut received)).unwrap();
            tokio::try_join!(server.write_u8(1), client.read_u8()).unwrap();
            assert_eq!(proxy.count("REQUEST"), count, "after {length} bytes");
        }
    }
}
