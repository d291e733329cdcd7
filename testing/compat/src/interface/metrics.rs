//! The metrics, with their types and labels, as Prometheus reads them.

use std::collections::BTreeSet;

use lock_core::Locks;
use lock_memory::Memory;
use metrics_exporter_prometheus::PrometheusBuilder;

use crate::output::Result;

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn lines() -> Result<Vec<String>> {
    let recorder = PrometheusBuilder::new().set_buckets(&[1.0])?.install_recorder()?;
    // The first acquisition creates all series.
    Locks::new(Memory::new()).lock("a")?.acquire().await?.release().await?;
    let page = recorder.render();
    let lines = page.lines().filter(|line| !line.contains("_bucket{") && !line.contains("_sum{"));
    let lines = lines.filter_map(|line| line.strip_prefix("# TYPE ").or_else(|| Some(&line[..=line.find('}')?])));
    Ok(Vec::from_iter(lines.map(str::to_owned).collect::<BTreeSet<_>>()))
}
