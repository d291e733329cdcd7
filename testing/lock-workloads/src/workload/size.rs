//! How much of each workload is measured.

use super::Workload;
use crate::data::Profile;

/// How much of a workload is measured.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The values of the workload's parameter. Empty if it has none.
    pub at: &'static [u32],
    /// How often each subject is measured.
    pub rounds: usize,
    /// What each subject does in one round: for `contended` and `herd` a number of grants, for the others a time in
    /// milliseconds. For `loss` and `takeover` it is the ttl of the lease, for `leases` the time between two renewals.
    /// For `sharing` it is the time for the pairs of each mode.
    pub work: u32,
    /// Whether it is the size for tests, which also has fewer tasks and longer request timeouts.
    pub is_tiny: bool,
}

/// With more tasks or leases than this, a round takes seconds. So there are fewer rounds.
const MANY: u32 = 1_000;

impl Size {
    /// The size of a workload in a profile.
    pub const fn of(workload: Workload, profile: Profile) -> Self {
        use Profile::{Default, Full, Quick};
        use Workload::{
            Contended, FarNode, Handover, Herd, Leases, Loss, Renewal, Sharing, SlowNetwork, Takeover, Throughput,
            Uncontended,
        };

        let (at, rounds, work): (&'static [u32], _, _) = match (workload, profile) {
            (Uncontended, Quick) => (&[], 5, 40),
            (Uncontended, Default) => (&[], 9, 60),
            (Uncontended, Full) => (&[], 15, 150),
            (Throughput, Quick) => (&[256], 3, 50),
            (Throughput, Default) => (&[1, 64], 7, 50),
            (Throughput, Full) => (&[1, 16, 256, 4_096], 9, 100),
            (Contended, Quick) => (&[8], 3, 50),
            (Contended, Default) => (&[8], 7, 100),
            (Contended, Full) => (&[8, 64], 9, 200),
            (Handover, Quick) => (&[], 5, 800),
            (Handover, Default) => (&[], 7, 1_500),
            (Handover, Full) => (&[], 15, 3_000),
            (Herd, Quick) => (&[], 3, 50),
            (Herd, Default) => (&[], 5, 100),
            (Herd, Full) => (&[], 5, 500),
            (Renewal, Quick) => (&[100], 2, 1_000),
            (Renewal, Default) => (&[100, 1_000], 6, 1_000),
            (Renewal, Full) => (&[100, 1_000, 10_000], 6, 1_000),
            (Leases, Quick) => (&[100], 1, 300),
            (Leases, Default) => (&[100], 1, 3_000),
            (Leases, Full) => (&[1, 100, 1_000, 10_000, 100_000], 1, 3_000),
            (Loss, Quick) => (&[], 3, 3_000),
            (Loss, Default) => (&[], 7, 3_000),
            (Loss, Full) => (&[], 15, 3_000),
            (Takeover, Quick) => (&[], 3, 3_000),
            (Takeover, Default) => (&[], 21, 3_000),
            (Takeover, Full) => (&[], 30, 3_000),
            (SlowNetwork, Quick) => (&[10], 3, 200),
            (SlowNetwork, Default) => (&[10], 7, 400),
            (SlowNetwork, Full) => (&[1, 10, 100], 9, 1_000),
            (FarNode, Quick) => (&[0, 1], 3, 50),
            (FarNode, Default) => (&[0, 1], 9, 100),
            (FarNode, Full) => (&[0, 1, 2, 3], 9, 200),
            (Sharing, Quick) => (&[], 1, 40),
            (Sharing, Default) => (&[], 3, 60),
            (Sharing, Full) => (&[], 9, 150),
        };
        Self { at, rounds, work, is_tiny: false }
    }

    /// The size for tests of the benchmark: one round of little work, with leases that a busy machine can renew.
    pub const fn tiny(workload: Workload) -> Self {
        let (at, work): (&'static [u32], _) = match workload {
            Workload::Uncontended | Workload::Handover | Workload::Herd | Workload::Sharing => (&[], 8),
            Workload::Throughput | Workload::Contended => (&[2], 8),
            Workload::Renewal | Workload::Leases => (&[4], 1_500),
            Workload::Loss | Workload::Takeover => (&[], 5_000),
            Workload::SlowNetwork => (&[10], 8),
            Workload::FarNode => (&[1], 8),
        };
        Self { at, rounds: 1, work, is_tiny: true }
    }

    /// The same with only one value of the parameter.
    pub fn only(self, at: Option<u32>) -> Self {
        let position = self.at.iter().position(|one| Some(*one) == at);
        Self { at: position.map_or(&[], |position| &self.at[position..=position]), ..self }
    }

    /// How many tasks run where a workload has a fixed number of them.
    pub(super) const fn tasks(&self, usual: u32) -> u32 {
        if self.is_tiny { usual.div_ceil(25) } else { usual }
    }

    /// How many rounds there are with this value of the parameter.
    pub(super) fn rounds_with(self, at: Option<u32>) -> usize {
        if at > Some(MANY) { self.rounds.div_ceil(3) } else { self.rounds }
    }
}
