//! Mutants whose flaw does no harm on a corrected etcd, so that no scenario can detect them there.

use std::io;

use lock_testkit::EtcdCluster;

use super::Mutant;

/// Major, minor and patch.
type Version = [u32; 3];

/// Each mutant, and the first corrected version of each line. All later lines are corrected too.
const CORRECTIONS: &[(&str, &[Version])] = &[
    // The Lock service checks that the waiter's own key still exists.
    ("mutant-etcd-server-lock", &[[3, 5, 0]]),
    // A leader that has stalled confirms its leadership before it renews a lease (`ensureLeadership`).
    ("mutant-etcd-believes-a-keep-alive", &[[3, 4, 31], [3, 5, 13]]),
];

/// Whether the etcd that the lab starts hides the flaw of this mutant.
pub(crate) fn is_hidden(mutant: &Mutant) -> io::Result<bool> {
    let Some((_, corrections)) = CORRECTIONS.iter().find(|(name, _)| *name == mutant.name) else { return Ok(false) };
    Ok(is_corrected(EtcdCluster::start()?.member(0).version()?, corrections))
}

fn is_corrected(version: Version, corrections: &[Version]) -> bool {
    let of_its_line = corrections.iter().find(|first| first[..2] == version[..2]);
    of_its_line.or_else(|| corrections.last()).is_some_and(|first| version >= *first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutant::catalogue;

    #[test]
    fn a_correction_holds_for_the_rest_of_its_line_and_for_later_lines() {
        let is_corrected = |version| is_corrected(version, &[[3, 4, 31], [3, 5, 13]]);
        assert!([[3, 4, 31], [3, 5, 13], [3, 5, 36], [3, 6, 0], [4, 0, 0]].into_iter().all(is_corrected));
        assert!(![[3, 3, 40], [3, 4, 23], [3, 5, 0], [3, 5, 12]].into_iter().any(is_corrected));
    }

    #[test]
    fn each_name_belongs_to_a_mutant() {
        for (name, _) in CORRECTIONS {
            assert!(catalogue::all().any(|mutant| mutant.name == *name), "{name}");
        }
    }
}
