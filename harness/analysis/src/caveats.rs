//! The limits of what a run shows that do not prevent `valid`, because healthy stores meet them too.

use deposed_checkers::Guarantee;

use crate::{Assessment, GuaranteeStatus, Stall};

/// Something that a run did not show, although it is valid.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Caveat {
    /// The data of some replica was not compared with another's, so it may differ unnoticed.
    UncomparedReplicas,
    /// The store made no progress for a while, but that has an excuse, such as being a single case.
    Stall(Stall),
}

impl Assessment<'_> {
    /// Returns the caveats of the run.
    pub fn caveats(&self) -> Vec<Caveat> {
        let is_uncompared = self.guarantees.iter().any(|row| {
            row.guarantee == Guarantee::Convergence
                && matches!(row.status, GuaranteeStatus::NotTested { required: false, .. })
        });
        let stalls = self.recovery.excused_stalls().cloned().map(Caveat::Stall);
        is_uncompared.then_some(Caveat::UncomparedReplicas).into_iter().chain(stalls).collect()
    }
}
