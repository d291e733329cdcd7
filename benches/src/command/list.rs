use std::fmt::Write as _;

use lock_lab::scenario::catalogue;
use lock_lab::strategy::ours;
use lock_testkit::history::Anomaly;

/// The strategies, the faults step by step, and the anomalies.
pub(crate) fn text() -> String {
    let mut text = "Strategies\n\n".to_owned();
    for strategy in ours::every() {
        let _ = writeln!(text, "  {:20} {}", strategy.name(), strategy.summary());
    }
    text.push_str("\nFaults\n");
    for scenario in catalogue::all() {
        let _ = writeln!(text, "\n  {}: {}", scenario.id, scenario.title);
        for (number, step) in scenario.steps.iter().enumerate() {
            let _ = writeln!(text, "    {}. {step}", number + 1);
        }
    }
    text.push_str("\nAnomalies\n\n");
    for anomaly in Anomaly::ALL {
        let _ = writeln!(text, "  {:20} {}", anomaly.to_string(), anomaly.summary());
    }
    text.push_str(
        "\nIn Hasp's repository, benches/faults.md explains the faults, and has their effect on each strategy.\n",
    );
    text
}
