use std::io::{self, Read, Write};
use std::iter::repeat_with;
use std::net::Shutdown;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use bytes::{Bytes, BytesMut};
use redis::{FromRedisValue, RedisResult, Value};

use crate::resp;
use crate::support::TEST_LIMIT;
use crate::system::{self, UnixStream};

/// The Redis user of the testkit.
pub(super) const USER: &str = "testkit";

/// The testkit's own access to a private server. It uses the Unix socket and a separate user, so it works whatever a
/// test does to other users and connections.
pub(super) struct AdminClient {
    socket: PathBuf,
    secret: String,
    /// How many commands this client has sent to the running server. They are subtracted from the server's count.
    /// Locked during each exchange, so that the count is consistent.
    sent: Mutex<u64>,
}

impl AdminClient {
    pub(super) fn new(socket: PathBuf) -> Self {
        let secret = repeat_with(fastrand::alphanumeric).take(20).collect();
        Self { socket, secret, sent: Mutex::new(0) }
    }

    pub(super) fn socket(&self) -> &Path {
        &self.socket
    }

    pub(super) fn secret(&self) -> &str {
        &self.secret
    }

    /// Sends a command and reads its reply.
    pub(super) fn command<T: FromRedisValue>(&self, arguments: &[&str]) -> RedisResult<T> {
        self.exchange(arguments).map(|(reply, ..)| reply)
    }

    /// Sends a command, reads its reply, and returns the connection.
    pub(super) fn connection_after(&self, arguments: &[&str]) -> RedisResult<Connection> {
        self.exchange::<()>(arguments).map(|(_, connection, _)| connection)
    }

    pub(super) fn commands_processed(&self) -> RedisResult<u64> {
        let (info, _, sent) = self.exchange::<redis::InfoDict>(&["INFO", "stats"])?;
        let total = info.get::<u64>("total_commands_processed").ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidData, "the reply to INFO lacks total_commands_processed")
        })?;
        // The server counts a command after executing it, so its reply does not include this INFO.
        Ok(total.saturating_sub(sent - 1))
    }

    /// Resets the count of sent commands for a new server process.
    pub(super) fn reset_count(&self) {
        *self.sent.lock().unwrap_or_else(PoisonError::into_inner) = 0;
    }

    fn exchange<T: FromRedisValue>(&self, arguments: &[&str]) -> RedisResult<(T, Connection, u64)> {
        let mut sent = self.sent.lock().unwrap_or_else(PoisonError::into_inner);
        let mut connection = Connection::open(&self.socket)?;
        *sent += 1;
        connection.send(&["AUTH", USER, &self.secret])?;
        *sent += 1;
        let reply = connection.send(arguments)?;
        Ok((redis::from_redis_value(reply)?, connection, *sent))
    }
}

/// A connection that sends only the given commands. The connections of the `redis` crate also send commands of their
/// own, which would change the count.
pub(super) struct Connection {
    stream: UnixStream,
    received: BytesMut,
}

impl Connection {
    fn open(socket: &Path) -> io::Result<Self> {
        let stream = system::connect(socket)?;
        stream.set_read_timeout(Some(TEST_LIMIT))?;
        stream.set_write_timeout(Some(TEST_LIMIT))?;
        Ok(Self { stream, received: BytesMut::new() })
    }

    fn send(&mut self, arguments: &[&str]) -> RedisResult<Value> {
        let mut command = redis::Cmd::new();
        command.arg(arguments);
        self.stream.write_all(&command.get_packed_command())?;
        let frame = self.next_frame()?;
        redis::parse_redis_value(&frame)?.extract_error()
    }

    /// Waits for the next frame; without a timeout after [`remove_read_timeout`](Connection::remove_read_timeout).
    pub(super) fn next_frame(&mut self) -> io::Result<Bytes> {
        loop {
            if let Some(frame) = resp::split_frame(&mut self.received)? {
                return Ok(frame);
            }
            let mut chunk = [0; 16 * 1024];
            match self.stream.read(&mut chunk) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(length) => self.received.extend_from_slice(&chunk[..length]),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    pub(super) fn remove_read_timeout(&self) -> io::Result<()> {
        self.stream.set_read_timeout(None)
    }

    /// A handle that closes this connection from another thread when it is dropped.
    pub(super) fn close_on_drop(&self) -> io::Result<CloseOnDrop> {
        self.stream.try_clone().map(CloseOnDrop)
    }
}

/// Closes a connection when it is dropped, which also ends a pending read.
pub(super) struct CloseOnDrop(UnixStream);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        // It fails only if the server has already closed the connection.
        drop(self.0.shutdown(Shutdown::Both));
    }
}
