//! A `tokio-postgres` connection without a background task: each request's future drives the socket. This saves two
//! task switches, and ensures that nothing is sent after the future is dropped.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt as _, TryStreamExt as _};
use sqlx::Result;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_postgres::{AsyncMessage, Client, Connection, Error, SimpleQueryMessage, Statement};
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;
use tracing::{Dispatch, dispatcher};

use super::row::Row;
use crate::error::{convert, unreplicated};
use crate::wire::value::Value;

pub(crate) struct TokioConnection {
    client: Client,
    socket: Socket,
    /// There are too few to need a map.
    statements: Vec<Prepared>,
}

struct Prepared {
    sql: String,
    statement: Statement,
}

struct Socket {
    events: BoxStream<'static, Result<AsyncMessage, Error>>,
    /// The unread notifications. Only a listener collects them, and it reads them after each request.
    messages: VecDeque<String>,
    listens: bool,
    /// The warning that a commit has stopped waiting for its replicas. The server still reports success.
    unreplicated: Option<sqlx::Error>,
}

impl TokioConnection {
    pub(crate) fn new<T>((client, mut connection): (Client, Connection<tokio_postgres::Socket, T>)) -> Self
    where
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let events = stream::poll_fn(move |context| connection.poll_message(context)).boxed();
        Self {
            client,
            socket: Socket { events, messages: VecDeque::new(), listens: false, unreplicated: None },
            statements: Vec::new(),
        }
    }

    /// Sets whether to keep notifications. Behind a pooler, a connection may receive those of another client.
    pub(crate) const fn set_listens(&mut self, listens: bool) {
        self.socket.listens = listens;
    }

    pub(super) async fn prepared(&mut self, sql: &str, values: &[Value<'_>]) -> Result<Vec<Row>> {
        let at = self.statements.iter().position(|known| known.sql == sql).unwrap_or(self.statements.len());
        if at == self.statements.len() {
            let types: Vec<_> = values.iter().map(Value::sql_type).collect();
            let statement = self.socket.drive(self.client.prepare_typed(sql, &types)).await?;
            self.statements.push(Prepared { sql: sql.to_owned(), statement });
        }
        let reply = self.client.query_raw(&self.statements[at].statement, values);
        self.socket.drive(async { reply.await?.map_ok(Row::from).try_collect().await }).await
    }

    pub(super) async fn text_into(&mut self, sql: &str, rows: &mut Vec<Row>) -> Result<()> {
        let request = async {
            let mut reply = pin!(unlogged(self.client.simple_query_raw(sql)).await?);
            while let Some(part) = reply.try_next().await? {
                if let SimpleQueryMessage::Row(row) = part {
                    rows.push(row.into());
                }
            }
            Ok(())
        };
        self.socket.drive(request).await
    }

    pub(super) async fn message(&mut self) -> Result<String> {
        poll_fn(|context| {
            let end = self.socket.poll_end(context);
            self.socket.messages.pop_front().map_or_else(|| end.map(Err), |message| Poll::Ready(Ok(message)))
        })
        .await
    }

    pub(super) async fn log_out(self) {
        let Self { client, mut socket, .. } = self;
        // Without a client, the library sends `Terminate`.
        drop(client);
        poll_fn(|context| socket.poll_end(context)).await;
    }
}

impl Socket {
    async fn drive<T>(&mut self, request: impl Future<Output = Result<T, Error>> + Send) -> Result<T> {
        let mut request = pin!(request);
        let answer = poll_fn(|context| {
            if let Poll::Ready(answer) = request.as_mut().poll(context) {
                return Poll::Ready(answer.map_err(convert));
            }
            let end = self.poll_end(context);
            // If the connection has closed, prefer the server's last reply. Without a reply, report the socket's error.
            match (request.as_mut().poll(context), end) {
                (Poll::Ready(Err(error)), Poll::Ready(cause)) if error.is_closed() => Poll::Ready(Err(cause)),
                (Poll::Ready(answer), _) => Poll::Ready(answer.map_err(convert)),
                (Poll::Pending, end) => end.map(Err),
            }
        })
        .await;
        self.unreplicated.take().map_or(answer, Err)
    }

    /// Sends and receives until the connection ends.
    fn poll_end(&mut self, context: &mut Context<'_>) -> Poll<sqlx::Error> {
        let cause = loop {
            match ready!(self.events.poll_next_unpin(context)) {
                Some(Ok(AsyncMessage::Notification(message))) if self.listens => {
                    self.messages.push_back(message.payload().to_owned());
                }
                Some(Ok(AsyncMessage::Notice(notice))) => {
                    self.unreplicated = self.unreplicated.take().or_else(|| unreplicated(notice));
                }
                Some(Ok(_)) => {}
                Some(Err(error)) => break convert(error),
                None => break io::Error::from(io::ErrorKind::UnexpectedEof).into(),
            }
        };
        self.events = stream::empty().boxed();
        Poll::Ready(cause)
    }
}

/// Hides the library's `log` records from the program's subscriber, because they contain SQL text with keys.
async fn unlogged<T>(request: impl Future<Output = T> + Send) -> T {
    // If the program has no subscriber, setting one here would stop `tracing` from passing its events to `log`.
    if dispatcher::get_default(Dispatch::is::<NoSubscriber>) {
        request.await
    } else {
        request.with_subscriber(Dispatch::none()).await
    }
}
