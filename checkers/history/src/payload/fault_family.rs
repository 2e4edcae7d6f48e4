//! The families into which reports, validations and waivers group faults.

use serde::{Deserialize, Serialize};

use crate::disturbance::{Clock, ControlPlane, Disk, Links, Processes};
use crate::{Disturbance, Injection};

/// A group of faults that look alike to a store. It follows from a fault's [`Disturbance`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultFamily {
    /// Links that are cut.
    Partition,
    /// Processes that die.
    Crash,
    /// Processes that stand still, or nearly so.
    Pause,
    /// Processes that stand still together with their monotonic clock.
    Suspend,
    /// Processes that die and lose their unsynced writes.
    PowerLoss,
    /// Clocks that jump or drift.
    Clock,
    /// Packets that are lost or late.
    Packets,
    /// Links between clients and nodes that lose or hold packets.
    Clients,
    /// Links that close and open faster than a controller could order it, with restarts in between.
    Storm,
    /// An API server or an operator that is out of reach, stands still or is slow.
    ControlPlane,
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
    /// All families, in the order in which tables list them.
    pub const ALL: [Self; 16] = [
        Self::Partition,
        Self::Crash,
        Self::Pause,
        Self::Suspend,
        Self::PowerLoss,
        Self::Clock,
        Self::Packets,
        Self::Clients,
        Self::Storm,
        Self::ControlPlane,
        Self::Disk,
        Self::Membership,
        Self::Damage,
        Self::Operation,
        Self::Upgrade,
        Self::Other,
    ];

    /// Returns the name that files use: `power-loss`.
    pub fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().into()
    }

    /// Returns whether an effect includes that of the family. Whatever ends the store's processes is also a
    /// crash, a suspend is also a pause, damage is also a fault of the disk, and storms and
    /// faults of the clients' links are partitions and late packets too. A cut from the API server is a partition, and a
    /// control plane that stands still a pause.
    pub fn is_part_of(self, effect: Disturbance) -> bool {
        let own = Self::of(effect);
        let alike = match effect.control_plane {
            ControlPlane::Intact => None,
            ControlPlane::CutOff | ControlPlane::HostCutOff => Some(Self::Partition),
            ControlPlane::ApiServerPaused | ControlPlane::OperatorPaused => Some(Self::Pause),
            ControlPlane::ApiServerSlow | ControlPlane::OperatorSlow => Some(Self::Packets),
        };
        match self {
            _ if alike == Some(self) => true,
            Self::ControlPlane => alike.is_some(),
            Self::Crash => effect.restarts_store(),
            Self::Pause => matches!(own, Self::Pause | Self::Suspend),
            Self::Disk => matches!(own, Self::Disk | Self::Damage),
            Self::Partition | Self::Packets => {
                own == self || matches!(own, Self::Storm | Self::Clients)
            }
            _ => own == self,
        }
    }

    /// Returns the family of the faults that have an effect.
    pub const fn of(disturbance: Disturbance) -> Self {
        let Disturbance { processes, links, disk, clock, is_removed, .. } = disturbance;
        match (disk, processes, links, clock) {
            _ if is_removed => Self::Membership,
            (.., Links::Stormy, _) => Self::Storm,
            (.., Links::ClientsCutOff | Links::ClientsUnanswered, _) => Self::Clients,
            (Disk::Corrupted | Disk::Wiped | Disk::WipedAtOnce, ..) => Self::Damage,
            (Disk::LosesUnsynced, ..) => Self::PowerLoss,
            (Disk::Slow | Disk::Failing, ..) => Self::Disk,
            (_, Processes::Stopped | Processes::PoweredOff, ..) => Self::Crash,
            (.., Clock::Stopped) => Self::Suspend,
            (_, Processes::Held | Processes::Unsupervised | Processes::Paused, ..) => Self::Pause,
            (_, Processes::Operated | Processes::Restarted | Processes::TakenDown, ..) => {
                Self::Operation
            }
            (_, Processes::Upgraded, ..) => Self::Upgrade,
            (.., Links::FarSide | Links::Cut | Links::CutOff, _) => Self::Partition,
            (.., Links::Degraded, _) => Self::Packets,
            (.., Clock::Wrong | Clock::JumpMs(_) | Clock::DriftPpm(_)) => Self::Clock,
            _ if !matches!(disturbance.control_plane, ControlPlane::Intact) => Self::ControlPlane,
            _ => Self::Other,
        }
    }

    /// Returns the family of a recorded injection. That of one without nodes is `Other`.
    pub fn of_injection(injection: &Injection) -> Self {
        injection.disturbances.values().next().map_or(Self::Other, |&first| Self::of(first))
    }

    /// Returns the family's name in reports, such as `partitions`.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Partition => "partitions",
            Self::Crash => "crashes",
            Self::Pause => "pauses",
            Self::Suspend => "suspends",
            Self::PowerLoss => "power loss",
            Self::Clock => "clock jumps",
            Self::Packets => "slow network",
            Self::Clients => "client links",
            Self::Storm => "storms",
            Self::ControlPlane => "control plane faults",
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
            Self::Partition
                | Self::Crash
                | Self::Pause
                | Self::Suspend
                | Self::PowerLoss
                | Self::ControlPlane
                | Self::Membership
        )
    }
}
