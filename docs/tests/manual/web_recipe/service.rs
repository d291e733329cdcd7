use std::error::Error;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Router, http::StatusCode, routing::post};
use lock_any::{ErrorKind, Locks};
use tokio::{net::TcpListener, sync::watch};

#[derive(Clone)]
struct Shop {
    locks: Locks,
    /// Each running payment has a receiver.
    payments: watch::Sender<()>,
}

async fn pay(State(shop): State<Shop>, Path(order): Path<u64>) -> StatusCode {
    let running = shop.payments.subscribe();
    let payment = tokio::spawn(async move {
        let _running = running;
        let lock = shop.locks.lock(format!("orders/{order}"))?;
        lock.run_within(Duration::from_secs(2), async |_| charge(order).await).await
    });
    match payment.await {
        Ok(Ok(())) => StatusCode::OK,
        Ok(Err(error)) if error.kind() == ErrorKind::TimedOut => StatusCode::CONFLICT,
        Ok(Err(_)) => StatusCode::SERVICE_UNAVAILABLE,
        Err(_panic) => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

async fn serve(
    listener: TcpListener,
    locks: Locks,
    sigterm: impl Future<Output = ()> + Send + 'static,
) -> Result<(), Box<dyn Error>> {
    let shop = Shop { locks, payments: watch::Sender::new(()) };
    let app = Router::new().route("/orders/{id}/pay", post(pay)).with_state(shop.clone());
    axum::serve(listener, app).with_graceful_shutdown(sigterm).await?;
    // `shutdown` would cancel the payments that are still running.
    shop.payments.closed().await;
    Ok(shop.locks.shutdown().await?)
}
