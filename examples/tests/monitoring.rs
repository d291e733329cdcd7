//! Lets a real Prometheus read the metrics of the example `monitor`, load our alerts, and run every query of the alerts
//! and of the dashboard.

#![allow(clippy::unwrap_used, reason = "helpers of tests may panic")]

#[allow(dead_code, unreachable_pub, reason = "the example is a program, and the test does not run its `main`")]
#[path = "../examples/monitor.rs"]
mod monitor;

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use lock_core::Locks;
use lock_redis::Token;
use lock_testkit::fault::WrongAddress;
use lock_testkit::support::eventually;
use lock_testkit::{Process, RedisServer, TempFolder};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

struct Prometheus {
    address: WrongAddress,
    _process: Process,
    _directory: TempFolder,
}

impl Prometheus {
    /// Starts a server that reads `target` once a second.
    fn start(target: SocketAddr) -> Self {
        let directory = TempFolder::new("prometheus").unwrap();
        let alerts = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/monitoring/alerts.yml");
        let configuration = format!(
            "global: {{ scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 200ms }}\n\
             rule_files: [{alerts:?}]\n\
             scrape_configs: [{{ job_name: service, static_configs: [{{ targets: [{target:?}] }}] }}]\n",
            target = target.to_string(),
        );
        let file = directory.path().join("prometheus.yml");
        fs::write(&file, configuration).unwrap();
        // Prometheus does not report a port that the system has chosen. This one is free, and reserved.
        let address = WrongAddress::closed().unwrap();
        let mut command = Process::command("prometheus");
        command
            .arg(format!("--config.file={}", file.display()))
            .arg(format!("--storage.tsdb.path={}", directory.path().join("data").display()))
            .arg(format!("--web.listen-address={address}"))
            .stderr(Stdio::from(fs::File::create(directory.path().join("log")).unwrap()));
        Self { address, _process: Process::spawn(command).unwrap(), _directory: directory }
    }

    /// Returns the data of an answer; `None` until the server answers.
    async fn get(&self, path: &str) -> Option<Value> {
        let answer = monitor::request(self.address.addr(), path).await.ok()?;
        let answer: Value = serde_json::from_str(answer.split_once("\r\n\r\n")?.1).ok()?;
        assert_eq!(answer["status"], "success", "{path}: {answer}");
        Some(answer["data"].clone())
    }

    /// Returns how many time series a query finds.
    async fn count(&self, query: &str) -> usize {
        let path = format!("/api/v1/query?query={}", utf8_percent_encode(query, NON_ALPHANUMERIC));
        self.get(&path).await.map_or(0, |data| data["result"].as_array().unwrap().len())
    }

    async fn alerts(&self) -> Vec<Value> {
        let rules = self.get("/api/v1/rules").await.unwrap_or_default();
        rules["groups"][0]["rules"].as_array().cloned().unwrap_or_default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prometheus_runs_every_query_and_reports_a_lost_lock() {
    let target = monitor::serve(monitor::record_metrics().unwrap()).await.unwrap();
    let redis = RedisServer::start().unwrap();
    let locks = Locks::with_options(Token::connect(&redis.url()).await.unwrap(), monitor::options());
    locks.lock("a").unwrap().acquire().await.unwrap().release().await.unwrap();
    let prometheus = Prometheus::start(target);
    // Prometheus sees an increase only if it has read the counter before.
    eventually("the metrics are read", async || prometheus.count("hasp_losses_total").await > 0).await;
    monitor::use_locks(&locks).await.unwrap();

    let is_lost = |alert: &Value| alert["name"] == "HaspLockLost" && alert["state"] == "firing";
    eventually("the alert fires", async || prometheus.alerts().await.iter().any(is_lost)).await;
    for alert in prometheus.alerts().await {
        assert_eq!(alert["health"], "ok", "{alert}");
        // Without the threshold at its end, the query finds something even if nothing is wrong.
        let (query, _threshold) = alert["query"].as_str().unwrap().rsplit_once([' ']).unwrap();
        let query = query.trim_end_matches([' ', '<', '>']);
        eventually(query, async || prometheus.count(query).await > 0).await;
    }

    let dashboard: Value = serde_json::from_str(include_str!("../../docs/monitoring/grafana.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap();
    for target in panels.iter().flat_map(|panel| panel["targets"].as_array().unwrap()) {
        let query = target["expr"].as_str().unwrap().replace("$backend", ".*").replace("$__rate_interval", "1m");
        eventually(&query, async || prometheus.count(&query).await > 0).await;
    }

    let names = prometheus.get("/api/v1/label/__name__/values").await.unwrap();
    let names = names.as_array().unwrap().iter().map(|name| name.as_str().unwrap());
    let names: BTreeSet<_> = names
        .filter(|name| name.starts_with("hasp_"))
        .map(|name| ["_bucket", "_sum", "_count"].iter().fold(name, |name, end| name.trim_end_matches(end)))
        .collect();
    let page = include_str!("../../docs/monitoring.md").lines();
    let listed: BTreeSet<_> = page.filter_map(|line| line.strip_prefix("| `hasp_")?.split_once('`')).collect();
    let listed: BTreeSet<_> = listed.iter().map(|(name, _)| format!("hasp_{name}")).collect();
    assert_eq!(
        listed.iter().map(String::as_str).collect::<BTreeSet<_>>(),
        names,
        "docs/monitoring.md lists all metrics"
    );
}
