//! Turns the figures of the rounds into measurements.

use super::Workload;
use super::run::Round;
use super::subject::Subject;
use crate::data::{Measurement, Ratio, Spread};
use crate::floor::FloorKind;
use crate::measure::{median, round};

/// The measurement of each subject: the spread of each figure over the rounds, and the ratios to the floors.
pub(super) fn measurements(
    workload: Workload,
    at: Option<u32>,
    subjects: &[Subject],
    rounds: &[Round],
) -> Vec<Measurement> {
    let info = workload.info();
    let of = |subject: usize, figure: &str| -> Vec<_> {
        rounds.iter().map(|round| round[subject].get(figure).copied()).collect()
    };
    let ratio = |subject: usize, floor: &FloorKind| {
        let to = subjects.iter().position(|subject| matches!(subject, Subject::Floor(kind) if kind == floor))?;
        let pairs = of(subject, &info.main).into_iter().zip(of(to, &info.main));
        let ratios = pairs.filter_map(|(figure, floor)| Some(figure? / floor.filter(|floor| *floor > 0.0)?));
        Some(Ratio { to: workload.name_of(&subjects[to]).to_owned(), spread: spread(ratios)? })
    };
    let measurement = |(number, subject): (usize, &Subject)| {
        let figure = |name: &String| Some((name.clone(), spread(of(number, name).into_iter().flatten())?));
        Measurement {
            workload: info.name.clone(),
            subject: workload.name_of(subject).to_owned(),
            at,
            figures: info.figures.iter().filter_map(|info| figure(&info.name)).collect(),
            ratios: subject.floors().iter().filter_map(|floor| ratio(number, floor)).collect(),
        }
    };
    // Only a connected backend tells whether it has shared locks or permits.
    let takes_part = |one: &Measurement| workload != Workload::Sharing || !one.figures.is_empty();
    subjects.iter().enumerate().map(measurement).filter(takes_part).collect()
}

/// The spread of these values; none without values.
fn spread(values: impl Iterator<Item = f64>) -> Option<Spread> {
    let values: Vec<_> = values.map(round).collect();
    Some(Spread {
        lowest: values.iter().copied().min_by(f64::total_cmp)?,
        median: median(values.iter().copied())?,
        highest: values.iter().copied().max_by(f64::total_cmp)?,
    })
}

#[cfg(test)]
mod tests {
    use lock_lab::named;

    use super::*;
    use crate::measure::Figures;

    #[test]
    fn a_ratio_is_the_median_of_the_ratios_in_each_round() {
        let etcd = named::one("etcd").unwrap();
        let subjects = [Subject::Floor(FloorKind::SetNx), Subject::Floor(FloorKind::EtcdTxns), Subject::Strategy(etcd)];
        let round = |latencies: [f64; 3]| latencies.map(|p50| Figures::from([("p50_us", p50)])).to_vec();
        // The second round is slow for all. The ratio of the medians would be 4 and 40.
        let rounds = [[10.0, 100.0, 200.0], [100.0, 1_000.0, 4_000.0], [1.0, 10.0, 400.0]].map(round);
        let measured = measurements(Workload::Uncontended, None, &subjects, &rounds);
        let [set_nx, _, etcd] = &measured[..] else { panic!("{measured:?}") };
        assert_eq!(set_nx.ratios, []);
        assert_eq!(etcd.figures["p50_us"], Spread { lowest: 200.0, median: 400.0, highest: 4_000.0 });
        let ratios = [("raw-etcd-txns", [2.0, 4.0, 40.0]), ("raw-set-nx", [20.0, 40.0, 400.0])];
        let ratios = ratios.map(|(to, [lowest, median, highest])| Ratio {
            to: to.to_owned(),
            spread: Spread { lowest, median, highest },
        });
        assert_eq!(etcd.ratios, ratios);
    }
}
