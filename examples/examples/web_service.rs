//! How does a web service use locks?
//!
//! Each order has its own lock, so only one request at a time pays an order, even if several instances of the service
//! run. A request waits for the lock for at most two seconds. The payment is cancelled if the lock is lost, and the
//! fencing token keeps a late holder from changing an order that the next holder has read. If the client
//! disconnects, the payment goes on.
//!
//! The service starts while Redis is down. After a SIGTERM it ends within five seconds: it accepts no new requests,
//! lets the running payments finish, and releases its locks.

use std::error::Error;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use lock_any::{Connector, ErrorKind, Locks};
use lock_testkit::RedisServer;
use rusqlite::Connection;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};

type Failure = Box<dyn Error + Send + Sync>;

struct Orders {
    locks: Locks,
    db: Mutex<Connection>,
    /// Each running payment has a receiver.
    payments: watch::Sender<()>,
}

impl Orders {
    async fn pay(&self, order: u32) -> Result<(), AppError> {
        let lock = self.locks.lock(format!("orders/{order}"))?;
        let paying = lock.run_within(Duration::from_secs(2), async |guard| {
            let token = guard.fencing_token().and_then(|token| i64::try_from(token.value()).ok());
            let token = token.expect("each lock on Redis has a token, and it fits into a `BIGINT`");
            // The read stores our token, so that no earlier holder can change the order before our write.
            let read = "UPDATE orders SET fence = max(fence, ?2) WHERE id = ?1 RETURNING state, fence";
            let (state, fence): (String, i64) = self.db().query_row(read, (order, token), |row| row.try_into())?;
            if fence != token {
                return Err(AppError::Overtaken);
            }
            // A repeated request must not charge the customer again.
            if state != "paid" {
                // Stands for the payment provider. The provider cannot check our token, so give it an idempotency key.
                sleep(Duration::from_millis(200)).await;
                let write = "UPDATE orders SET state = 'paid', fence = ?2 WHERE id = ?1 AND fence <= ?2";
                if self.db().execute(write, (order, token))? == 0 {
                    return Err(AppError::Overtaken);
                }
            }
            Ok::<_, AppError>(())
        });
        paying.await?
    }

    fn db(&self) -> MutexGuard<'_, Connection> {
        self.db.lock().expect("no query panics")
    }
}

enum AppError {
    Lock(lock_any::Error),
    Database(rusqlite::Error),
    /// A later holder of the lock has read the order.
    Overtaken,
    Panic(JoinError),
}

impl From<lock_any::Error> for AppError {
    fn from(error: lock_any::Error) -> Self {
        Self::Lock(error)
    }
}

impl From<rusqlite::Error> for AppError {
    fn from(error: rusqlite::Error) -> Self {
        Self::Database(error)
    }
}

impl IntoResponse for AppError {
    fn into_response(self) -> Response {
        let status = match self {
            Self::Lock(error) => {
                println!("{error}"); // for the log only, because it names the store's address
                match error.kind() {
                    ErrorKind::TimedOut => StatusCode::CONFLICT,
                    ErrorKind::Unavailable | ErrorKind::Lost | ErrorKind::ShutDown => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::INTERNAL_SERVER_ERROR,
                }
            }
            Self::Database(rusqlite::Error::QueryReturnedNoRows) => StatusCode::NOT_FOUND,
            Self::Database(error) => {
                println!("{error}");
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Self::Panic(error) => {
                println!("{error}");
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Self::Overtaken => StatusCode::CONFLICT,
        };
        status.into_response()
    }
}

async fn pay(State(orders): State<Arc<Orders>>, Path(order): Path<u32>) -> Result<&'static str, AppError> {
    // If the client disconnects, axum drops this handler. A task of its own lets the payment finish.
    let running = orders.payments.subscribe();
    let payment = tokio::spawn(async move {
        let _running = running;
        orders.pay(order).await
    });
    payment.await.map_err(AppError::Panic)??;
    Ok("paid")
}

async fn serve(listener: TcpListener, orders: Arc<Orders>) -> Result<(), Failure> {
    let app = Router::new().route("/orders/{id}/pay", post(pay)).with_state(Arc::clone(&orders));
    #[cfg(unix)]
    let mut terminated = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminated = tokio::signal::windows::ctrl_shutdown()?;
    let draining = Arc::new(Notify::new());
    let begun = Arc::clone(&draining);
    let server = axum::serve(listener, app).with_graceful_shutdown(async move {
        terminated.recv().await;
        begun.notify_one();
    });
    let drained = async {
        let ended = server.await;
        orders.payments.closed().await;
        ended
    };
    tokio::select! {
        ended = drained => ended?,
        () = async { draining.notified().await; sleep(Duration::from_secs(3)).await } => println!("aborts slow requests"),
    }
    Ok(orders.locks.shutdown_within(Duration::from_secs(2)).await?)
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let redis = RedisServer::start()?;
    redis.stop()?;

    let locks = Connector::new(redis.url()).connect_lazy()?;
    let db = Connection::open_in_memory()?;
    db.execute_batch("CREATE TABLE orders (id, state, fence); INSERT INTO orders VALUES (1, 'new', 0), (2, 'new', 0)")?;
    db.execute("INSERT INTO orders VALUES (3, 'new', ?1), (5, 'new', 0)", [i64::MAX])?;
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let orders = Arc::new(Orders { locks, db: Mutex::new(db), payments: watch::Sender::new(()) });
    let service = tokio::spawn(serve(listener, Arc::clone(&orders)));

    println!("Redis does not answer yet:");
    assert!(request(address, 1).await?.starts_with("HTTP/1.1 503"));
    redis.cont()?;
    println!("Redis is back, and the browser sends the payment twice, but it is only charged once:");
    for _ in 0..2 {
        assert!(request(address, 1).await?.starts_with("HTTP/1.1 200"));
    }
    println!("An order that a later holder has read, and one that does not exist:");
    assert!(request(address, 3).await?.starts_with("HTTP/1.1 409"));
    assert!(request(address, 4).await?.starts_with("HTTP/1.1 404"));

    let impatient = tokio::spawn(request(address, 5));
    until_payment_begins(&orders, 5).await?;
    impatient.abort();
    orders.payments.closed().await;
    assert!(orders.db().query_row("SELECT state = 'paid' FROM orders WHERE id = 5", [], |row| row.get::<_, bool>(0))?);
    println!("A browser has disconnected during its payment, and the order is paid all the same.");

    // A container runtime ends a service with SIGTERM. The running request is still answered.
    let last = tokio::spawn(request(address, 2));
    until_payment_begins(&orders, 2).await?;
    println!("SIGTERM during a payment:");
    Command::new("sh").args(["-c", &format!("kill -TERM {}", std::process::id())]).status()?;
    timeout(Duration::from_secs(5), service).await???;
    assert!(last.await??.starts_with("HTTP/1.1 200"));
    println!("the service has answered the request, released its locks, and ended");
    Ok(())
}

async fn until_payment_begins(orders: &Orders, order: u32) -> Result<(), Failure> {
    let begun = async {
        while orders.db().query_row("SELECT fence = 0 FROM orders WHERE id = ?1", [order], |row| row.get(0))? {
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    };
    timeout(Duration::from_secs(60), begun).await?
}

/// Sends a request as a customer's browser does.
async fn request(address: SocketAddr, order: u32) -> Result<String, Failure> {
    let mut connection = TcpStream::connect(address).await?;
    let request = format!("POST /orders/{order}/pay HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n");
    connection.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    println!("order {order}: {}", answer.lines().next().unwrap_or_default());
    Ok(answer)
}
