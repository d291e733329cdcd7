//! Delta debugging: finds a short part of a list that still causes a failure (Zeller and Hildebrandt, "Simplifying and
//! Isolating Failure-Inducing Input", 2002).

use std::future::Future;

use crate::failure::Failure;

/// Tests whether a part of a list causes the failure. On real servers a trial may miss a failure, but it never reports
/// one that did not occur.
pub(super) trait Trial<T> {
    /// Returns none if the part does not fail, or else those of its items that may have caused the failure.
    fn fails(&mut self, part: &[T]) -> impl Future<Output = Result<Option<Vec<T>>, Failure>> + Send;
}

/// Returns the shortest part that was found to fail, which is empty if the failure needs no item. It tests at most
/// `tries` parts.
///
/// # Errors
///
/// The errors of the trial.
pub(super) async fn shrink<T: Clone + Send + Sync>(
    mut items: Vec<T>,
    mut tries: usize,
    trial: &mut (impl Trial<T> + Send),
) -> Result<Vec<T>, Failure> {
    let mut chunks = 1;
    while !items.is_empty() {
        let size = items.len().div_ceil(chunks);
        let mut shorter = None;
        for from in (0..items.len()).step_by(size) {
            if tries == 0 {
                return Ok(items);
            }
            tries -= 1;
            let to = (from + size).min(items.len());
            let rest: Vec<T> = items[..from].iter().chain(&items[to..]).cloned().collect();
            shorter = trial.fails(&rest).await?;
            if shorter.is_some() {
                break;
            }
        }
        match shorter {
            Some(rest) => {
                items = rest;
                chunks = chunks.saturating_sub(1).max(2);
            }
            None if size == 1 => break,
            None => chunks = (chunks * 2).min(items.len()),
        }
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A part fails if it contains all `needed` items.
    struct Needs<'a> {
        needed: &'a [u32],
        tried: usize,
    }

    impl Trial<u32> for Needs<'_> {
        async fn fails(&mut self, part: &[u32]) -> Result<Option<Vec<u32>>, Failure> {
            self.tried += 1;
            let fails = self.needed.iter().all(|needed| part.contains(needed));
            Ok(fails.then(|| part.to_vec()))
        }
    }

    async fn shrunk(length: u32, tries: usize, needed: &[u32]) -> (Vec<u32>, usize) {
        let mut trial = Needs { needed, tried: 0 };
        let left = shrink((0..length).collect(), tries, &mut trial).await.unwrap();
        (left, trial.tried)
    }

    #[tokio::test]
    async fn only_the_needed_items_are_left() {
        for needed in [&[][..], &[0], &[8], &[3, 4], &[0, 8], &[1, 4, 7], &[0, 1, 2, 3, 4, 5, 6, 7, 8]] {
            let (left, tried) = shrunk(9, 1_000, needed).await;
            assert_eq!(left, needed, "in {tried} tries");
            assert!(tried <= 60, "{tried} tries for {needed:?}");
        }
    }

    #[tokio::test]
    async fn the_number_of_trials_is_limited_and_the_result_still_fails() {
        for tries in 0..12 {
            let (left, tried) = shrunk(9, tries, &[2, 7]).await;
            assert!(tried <= tries);
            assert!(left.contains(&2) && left.contains(&7), "{left:?}");
        }
    }
}
