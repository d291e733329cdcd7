//! Compares a run with an earlier one.

use super::data::{ChangedFault, ChangedRatio, Changes, Comparison, FaultResult, Measurement};

/// The differences between two runs. Only what both runs have is compared.
pub(crate) fn changes(before: &Comparison, now: &Comparison) -> Changes {
    let mut changes = Changes {
        since: before.started.clone(),
        hasp: before.hasp.clone(),
        faults_compared: 0,
        faults: Vec::new(),
        ratios_compared: 0,
        ratios_within: 0,
        ratios: Vec::new(),
    };
    for fault in &now.faults {
        let same = |other: &&_| same_fault(other, fault);
        let Some(earlier) = before.faults.iter().find(same) else { continue };
        changes.faults_compared += 1;
        if earlier.observed != fault.observed {
            changes.faults.push(ChangedFault {
                scenario: fault.scenario.clone(),
                strategy: fault.strategy.clone(),
                before: earlier.observed,
                now: fault.observed,
            });
        }
    }
    for measurement in &now.measurements {
        let of = |other: &&Measurement| {
            (&other.workload, &other.subject, other.at) == (&measurement.workload, &measurement.subject, measurement.at)
        };
        let Some(earlier) = before.measurements.iter().find(of) else { continue };
        for ratio in &measurement.ratios {
            let Some(earlier) = earlier.ratios.iter().find(|other| other.to == ratio.to) else { continue };
            let (before, now) = (earlier.spread, ratio.spread);
            changes.ratios_compared += 1;
            if before.contains(now.median) {
                changes.ratios_within += 1;
            } else if !now.contains(before.median) {
                changes.ratios.push(ChangedRatio {
                    workload: measurement.workload.clone(),
                    subject: measurement.subject.clone(),
                    at: measurement.at,
                    to: ratio.to.clone(),
                    before,
                    now,
                });
            }
        }
    }
    changes
}

fn same_fault(one: &FaultResult, other: &FaultResult) -> bool {
    (&one.scenario, &one.strategy) == (&other.scenario, &other.strategy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::data::Spread;
    use crate::comparison::data::{Effect, Ratio};
    use crate::comparison::tests::sample;

    #[test]
    fn a_ratio_has_changed_only_if_each_median_is_outside_the_other_range() {
        let spread = |lowest, median, highest| Spread { lowest, median, highest };
        let of = |spread| {
            let mut run = sample();
            run.measurements.truncate(1);
            run.measurements[0].ratios = vec![Ratio { to: "raw-set-nx".to_owned(), spread }];
            run
        };
        let before = of(spread(1.0, 1.2, 1.4));
        for (now, within, changed) in [
            (spread(1.1, 1.3, 1.5), 1, 0),
            // A noisy run says nothing about a change.
            (spread(1.1, 1.5, 2.0), 0, 0),
            (spread(1.3, 1.5, 1.6), 0, 1),
        ] {
            let changes = changes(&before, &of(now));
            assert_eq!((changes.ratios_within, changes.ratios.len()), (within, changed), "{now:?}");
        }
    }

    #[test]
    fn another_effect_of_a_fault_is_a_change() {
        let (before, mut now) = (sample(), sample());
        now.faults[0].observed = Effect::Unsafe;
        assert_eq!(changes(&before, &before).faults, []);
        let changes = changes(&before, &now);
        assert_eq!(changes.faults_compared, before.faults.len());
        assert_eq!((changes.faults[0].before, changes.faults[0].now), (Effect::Holds, Effect::Unsafe));
    }
}
