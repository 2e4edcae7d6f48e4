//! The columns of the table of guarantees, and which guarantees their faults can challenge.

use deposed_checkers::Guarantee;
use deposed_core::FaultFamily;

/// The faults that one column of the table stands for, in the order of the columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Column {
    /// None at all.
    NoFaults,
    /// Those of one family, unless they struck at a crash point.
    Family(FaultFamily),
    /// Those that struck at a crash point.
    CrashPoints,
    /// Several together. A guarantee holds here under the injections that overlapped another, and
    /// is violated here by a trial whose faults belong to more than one column.
    Mixes,
}

impl Column {
    /// Returns the column of an injection of a family, which may have struck at a crash point.
    pub const fn of(family: FaultFamily, at_crash_point: bool) -> Self {
        if at_crash_point { Self::CrashPoints } else { Self::Family(family) }
    }

    /// Returns the column's heading.
    pub const fn title(self) -> &'static str {
        match self {
            Self::NoFaults => "no faults",
            Self::Family(family) => family.title(),
            Self::CrashPoints => "crash points",
            Self::Mixes => "random mixes",
        }
    }

    /// Returns whether a validation is `valid` only if the faults under a heading have challenged a guarantee, as far
    /// as they apply.
    pub fn is_required(title: &str, guarantee: Guarantee) -> bool {
        use FaultFamily::{Crash, Partition, Pause, PowerLoss};
        [Partition, Crash, Pause].iter().any(|family| family.title() == title)
            || guarantee == Guarantee::Durability && PowerLoss.title() == title
    }

    /// Returns whether the column's faults can challenge a guarantee. Otherwise the pair does not
    /// apply, although a violation may still be seen in it.
    pub const fn can_challenge(self, guarantee: Guarantee) -> bool {
        use FaultFamily::{Clock, Crash, Damage, Partition, Pause, PowerLoss, Suspend};
        let is_outage =
            matches!(self, Self::Family(Partition | Crash | Pause | Suspend | PowerLoss));
        match guarantee {
            // The nodes stay in touch. All that changes is that clients give up, retry or lose their locks.
            _ if matches!(self, Self::Family(FaultFamily::Clients)) => matches!(
                guarantee,
                Guarantee::WritesOnce
                    | Guarantee::LogOrder
                    | Guarantee::Delivery
                    | Guarantee::Fencing
                    | Guarantee::ZombieFencing
                    | Guarantee::Recovery
                    | Guarantee::NoCrash
            ),
            // These need a lock, a lease or a subscription that lasts from the fault's beginning to its end.
            Guarantee::MutualExclusion
            | Guarantee::LeaseExpiry
            | Guarantee::Fencing
            | Guarantee::ChangeEvents
                if matches!(self, Self::Family(FaultFamily::Storm)) =>
            {
                false
            }
            // These are about what a fault leaves behind.
            Guarantee::Durability | Guarantee::WritesOnce | Guarantee::Recovery => {
                !matches!(self, Self::NoFaults)
            }
            // A crash point picks a moment between two file operations, not between two timers.
            Guarantee::MutualExclusion
            | Guarantee::LeaseExpiry
            | Guarantee::Fencing
            | Guarantee::ZombieFencing => !matches!(self, Self::CrashPoints),
            // A storm restarts the store so often that most exits pass for failed starts.
            Guarantee::NoCrash => !matches!(self, Self::Family(FaultFamily::Storm)),
            // It takes a leader that was replaced without being asked.
            Guarantee::OneLeader => {
                is_outage
                    || matches!(self, Self::Family(Clock | FaultFamily::ControlPlane) | Self::Mixes)
            }
            // Under any other fault, a correct store may be stuck.
            Guarantee::Progress => is_outage,
            Guarantee::Damage => matches!(self, Self::Family(Damage)),
            _ => true,
        }
    }
}
