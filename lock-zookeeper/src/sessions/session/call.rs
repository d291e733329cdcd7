use std::sync::Arc;

use futures_util::FutureExt;
use lock_core::Moment;
use zookeeper_client::{CheckWriteError, Client, Error as ClientError};

use super::Session;
use crate::error::{Failure, ends_session, is_answer, is_server_fault};
use crate::sessions::vote::Approval;

/// Requests that are sent together on an open connection, with one timeout for all.
///
/// The client library sends each request when its method is called, and not when its future is polled. So the order of
/// the calls is the order of the requests.
pub(crate) struct Call<'a> {
    pub(super) session: &'a Session,
    pub(super) client: Arc<Client>,
    pub(super) approval: Approval,
    /// Just before the first request was sent.
    pub(crate) sent_at: Moment,
    pub(super) until: Moment,
}

impl Call<'_> {
    pub(crate) const fn session(&self) -> &Session {
        self.session
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Whether no other call uses the client. The session has one handle of it, and each call has one.
    pub(crate) fn is_alone(&self) -> bool {
        Arc::strong_count(&self.client) <= 2
    }

    /// Waits for one reply.
    pub(crate) async fn reply<T>(&self, reply: impl Future<Output = Result<T, ClientError>>) -> Result<T, Failure> {
        self.check(self.replies(reply).await?)
    }

    /// Waits for several joined replies. Pass each one to [`check`](Call::check).
    pub(crate) fn replies<T>(&self, replies: impl Future<Output = T>) -> impl Future<Output = Result<T, Failure>> {
        let limit = &self.session.dialer.request_timeout;
        // The future of an `async fn` would be twice as large.
        limit.timeout(self.until.remaining(), replies.map(Ok::<T, !>)).map(move |replies| match replies {
            Ok(Ok(replies)) => Ok(replies),
            Err(waited) => {
                // The server answers in order, so the reply to a `sync` shows when the late replies have arrived.
                let client = Arc::clone(&self.client);
                limit.await_late_reply(waited, async move { client.sync("/").await.is_ok() });
                Err(Failure::Timeout(self.session.current_request_timeout()))
            }
        })
    }

    /// Sends a write that changes nothing. Its answer proves that the session is alive (see [`Proofs`](super::Proofs)),
    /// and later reads see everything that a majority had agreed on.
    pub(crate) fn confirm(&self) -> impl Future<Output = Result<(), ClientError>> {
        let committed = self.client.new_check_writer("/", None).expect("the root is a valid path").commit();
        async move {
            match committed.await {
                // A refused transaction goes through a majority too, and the leader checks the session first.
                Ok(_) | Err(CheckWriteError::CheckFailed { source: ClientError::NoAuth | ClientError::NoNode }) => {
                    self.approval.check()?;
                    self.session.note_write(self.sent_at);
                    Ok(())
                }
                Err(error) => Err(error.into()),
            }
        }
    }

    /// The children of a node, read after a [write](Self::confirm); none if there is no such node.
    pub(crate) async fn confirmed_children(&self, path: &str) -> Result<Option<Vec<String>>, Failure> {
        self.children_after(self.confirm(), path).await
    }

    /// The children of a node, read after a `sync`; none if there is no such node. This needs no write, but a leader
    /// that was replaced gives a stale answer.
    pub(crate) async fn children(&self, path: &str) -> Result<Option<Vec<String>>, Failure> {
        self.children_after(self.client.sync(path), path).await
    }

    async fn children_after(
        &self,
        sent: impl Future<Output = Result<(), ClientError>>,
        path: &str,
    ) -> Result<Option<Vec<String>>, Failure> {
        let listed = self.client.list_children(path);
        let (answer, listed) = self.replies(async { tokio::join!(sent, listed) }).await?;
        self.check(answer)?;
        self.check_children(listed)
    }

    /// The children of a node as the session's server knows them; none if there is no such node.
    pub(crate) async fn known_children(&self, path: &str) -> Result<Option<Vec<String>>, Failure> {
        self.check_children(self.replies(self.client.list_children(path)).await?)
    }

    fn check_children(&self, listed: Result<Vec<String>, ClientError>) -> Result<Option<Vec<String>>, Failure> {
        match self.check(listed) {
            Err(Failure::Client(ClientError::NoNode)) => Ok(None),
            listed => listed.map(Some),
        }
    }

    /// Notes what a reply shows about the session.
    pub(crate) fn check<T>(&self, reply: Result<T, ClientError>) -> Result<T, Failure> {
        match reply {
            Ok(value) => {
                self.approval.check()?;
                self.session.note_answer(self.sent_at);
                Ok(value)
            }
            // The server closes the connection after this answer.
            Err(error @ ClientError::Unimplemented) => Err(error.into()),
            Err(error) if is_answer(&error) => {
                if error == ClientError::NoAuth {
                    self.session.denied.notify_one();
                }
                self.approval.check()?;
                self.session.note_answer(self.sent_at);
                Err(error.into())
            }
            Err(ClientError::SessionExpired) if self.session.may_resume() => Err(ClientError::ConnectionLoss.into()),
            Err(error) if ends_session(&error) => Err(self.session.note_end(error)),
            Err(error) => {
                if is_server_fault(&error) {
                    self.session.note_fault();
                }
                Err(error.into())
            }
        }
    }
}
