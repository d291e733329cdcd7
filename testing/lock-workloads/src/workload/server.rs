//! What the work costs a private Redis, by its own statistics.

use lock_lab::failure::Failure;
use lock_testkit::RedisServer;

use crate::measure::{Figures, median, ratio};

/// The cost of the parts of one subject's round.
#[derive(Clone, Debug, Default)]
pub(super) struct ServerCost {
    seconds: Option<f64>,
    /// The median and the longest script of each part, in microseconds. Redis reports them from 7.0 on.
    scripts: Vec<(f64, f64)>,
}

impl ServerCost {
    /// Runs `work`, and adds what it costs `server`, which must do nothing else meanwhile.
    pub(super) async fn add<T>(
        &mut self,
        server: Option<&RedisServer>,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let Some(server) = server else { return work.await };
        let has_times = server.command::<()>(&["CONFIG", "SET", "latency-tracking-info-percentiles", "50 100"]).is_ok();
        server.command::<()>(&["CONFIG", "RESETSTAT"])?;
        let before = processor_seconds(server)?;
        let value = work.await?;
        *self.seconds.get_or_insert(0.0) += processor_seconds(server)? - before;
        if has_times {
            self.scripts.extend(script_times(&server.command::<String>(&["INFO", "latencystats"])?));
        }
        Ok(value)
    }

    pub(super) fn write(&self, figures: &mut Figures) {
        let costs = [
            ("server_cpu_us", self.seconds.map(|seconds| ratio(seconds * 1e6, figures["ops"]))),
            ("script_us", median(self.scripts.iter().map(|(median, _)| *median))),
            ("longest_script_us", self.scripts.iter().map(|(_, longest)| *longest).max_by(f64::total_cmp)),
        ];
        figures.extend(costs.into_iter().filter_map(|(name, value)| Some((name, value?))));
    }
}

fn processor_seconds(server: &RedisServer) -> Result<f64, Failure> {
    let info: String = server.command(&["INFO", "cpu"])?;
    let seconds = |name| field(&info, name)?.parse::<f64>().ok();
    let both = seconds("used_cpu_sys").zip(seconds("used_cpu_user"));
    Ok(both.map(|(system, user)| system + user).ok_or("INFO has no processor time")?)
}

fn script_times(info: &str) -> Option<(f64, f64)> {
    let (median, longest) =
        field(info, "latency_percentiles_usec_evalsha")?.strip_prefix("p50=")?.split_once(",p100=")?;
    median.parse().ok().zip(longest.parse().ok())
}

fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}
