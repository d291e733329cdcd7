//! What do my locks do, and when must I act?
//!
//! Locks report log events to the crate `tracing`, and metrics to the crate `metrics` (with the feature `metrics` of
//! `lock-core`). This service prints the events, and serves the metrics for Prometheus at `/metrics`. Then it loses a
//! lock, which is what everybody should have an alert for: `docs/monitoring/alerts.yml` has one.

use std::error::Error;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use lock_any::{Connector, Lease, Locks, LossReason, Options};
use lock_testkit::RedisServer;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tracing::Level;

/// Starts to record metrics. Call it before the first lock is used.
pub fn record_metrics() -> Result<PrometheusHandle, BuildError> {
    // With buckets, Prometheus can add up the histograms of several processes.
    let buckets = [0.001, 0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 300.0];
    PrometheusBuilder::new().set_buckets(&buckets)?.install_recorder()
}

/// Serves `/metrics` until the program ends.
pub async fn serve(metrics: PrometheusHandle) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    // Without this task, the histograms grow while nobody reads the page.
    let recorder = metrics.clone();
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(5)).await;
            recorder.run_upkeep();
        }
    });
    let app = Router::new().route("/metrics", get(async move || metrics.render()));
    tokio::spawn(axum::serve(listener, app).into_future());
    Ok(address)
}

/// Holds a lock until it is renewed, and another one until an operator frees it by force.
pub async fn use_locks(locks: &Locks) -> lock_any::Result<()> {
    let guard = locks.lock("orders/42")?.acquire().await?;
    let first_deadline = guard.deadline();
    while guard.deadline() == first_deadline {
        guard.check()?;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    guard.release().await?;

    let guard = locks.lock("orders/43")?.acquire().await?;
    locks.force_release(guard.key()).await?;
    assert_eq!(guard.lost().await, LossReason::NotHeld);
    Ok(())
}

/// A short lease, so that this example does not have to wait for the next renewal for long.
pub fn options() -> Options {
    Options::new().with_lease(Lease::renewed(Duration::from_secs(3)))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    tracing_subscriber::fmt().with_max_level(Level::DEBUG).init();
    let address = serve(record_metrics()?).await?;

    let server = RedisServer::start()?;
    let locks = Connector::new(server.url()).with_options(options()).connect().await?;
    use_locks(&locks).await?;
    locks.shutdown().await?;

    let page = request(address, "/metrics").await?;
    println!("\nSome of what Prometheus reads from http://{address}/metrics:");
    for line in
        page.lines().filter(|line| line.starts_with("hasp_") && line.contains("_total{") && !line.ends_with(" 0"))
    {
        println!("{line}");
    }
    assert!(page.contains(r#"hasp_losses_total{backend="redis-token",reason="not_held"} 1"#), "{page}");
    Ok(())
}

/// Sends a request as Prometheus does.
pub async fn request(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut connection = TcpStream::connect(address).await?;
    connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).await?;
    Ok(answer)
}
