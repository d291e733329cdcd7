//! Keeps the error that a server sends before it closes a new connection.
//!
//! A server in protected mode or at `maxclients` sends one error and closes the connection. The redis crate waits for
//! the replies to all commands of its handshake, and reports only that the connection was closed.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use redis::{RedisError, Value};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The first reply on a connection, if it is an error.
#[derive(Clone, Default)]
pub(crate) struct FirstError(Arc<OnceLock<Option<RedisError>>>);

/// A stream whose first bytes are examined.
pub(crate) struct InspectedStream<S> {
    stream: S,
    first_error: FirstError,
}

impl FirstError {
    pub(crate) fn of<S>(&self, stream: S) -> InspectedStream<S> {
        InspectedStream { stream, first_error: self.clone() }
    }

    pub(crate) fn refusal(&self) -> Option<RedisError> {
        self.0.get()?.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for InspectedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buf))?;
        self.first_error.0.get_or_init(|| refusal(&buf.filled()[before..]));
        Poll::Ready(Ok(()))
    }
}

/// The error at the beginning of `bytes`. An incomplete line could be mistaken for another error, so it is ignored. The
/// exception is `DENIED`, whose long text may not arrive in one read.
fn refusal(bytes: &[u8]) -> Option<RedisError> {
    let line = bytes.split(|byte| *byte == b'\r').next().filter(|line| line.starts_with(b"-"))?;
    if line.len() == bytes.len() && !line.starts_with(b"-DENIED ") {
        return None;
    }
    let error = redis::parse_redis_value(&[line, b"\r\n"].concat()).and_then(Value::extract_error).err()?;
    // With RESP2 the first command may be `CLIENT SETINFO`. A server that refuses it keeps the connection open.
    let words = error.detail().unwrap_or_default().to_ascii_lowercase();
    (!["setinfo", "'client'", "`client`"].iter().any(|command| words.contains(command))).then_some(error)
}

impl<S: AsyncWrite + Unpin> AsyncWrite for InspectedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
