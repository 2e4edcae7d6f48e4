//! The families into which reports and validations group faults.

use serde::{Deserialize, Serialize};

/// A group of faults that look alike to a store. Each kind of fault declares its own.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultFamily {
    /// Links that are cut.
    Partition,
    /// Processes that die.
    Crash,
    /// Processes that stand still, or nearly so.
    Pause,
    /// Processes that die and lose their unsynced writes.
    PowerLoss,
    /// Clocks that jump or drift.
    Clock,
    /// Packets that are lost or late.
    Packets,
    /// Disks that are full, slow or failing.
    Disk,
    /// Nodes that leave the cluster and join it again.
    Membership,
    /// Files that are corrupt or gone.
    Damage,
    /// Commands from the store's manual.
    Operation,
    /// Restarts on another build.
    Upgrade,
    /// Any other fault.
    #[default]
    Other,
}

impl FaultFamily {
    /// Returns the family's name in reports, such as `partitions`.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Partition => "partitions",
            Self::Crash => "crashes",
            Self::Pause => "pauses",
            Self::PowerLoss => "power loss",
            Self::Clock => "clock jumps",
            Self::Packets => "slow network",
            Self::Disk => "disk errors",
            Self::Membership => "membership changes",
            Self::Damage => "damaged data",
            Self::Operation => "admin operations",
            Self::Upgrade => "upgrades",
            Self::Other => "other faults",
        }
    }

    /// Returns whether the family's faults take nodes out of the cluster while they last.
    pub const fn is_disruptive(self) -> bool {
        matches!(
            self,
            Self::Partition | Self::Crash | Self::Pause | Self::PowerLoss | Self::Membership
        )
    }
}
