//! The effect of a fault on one node: on its processes, links, disk, clock, orchestrator and membership.
//!
//! A fault states this once, and every [`Injection`](crate::Injection) records it for each of its
//! nodes, together with the times at which it began and ended. Families, excuses, challenges and the
//! rules on which faults can be combined all follow from it, so none of them knows a fault by its name.

use serde::{Deserialize, Serialize};

/// The effect of a fault on one node. The default leaves the node alone.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disturbance {
    /// The effect on the store's processes.
    #[serde(skip_serializing_if = "is_default")]
    pub processes: Processes,
    /// The effect on the links to its peers or its clients.
    #[serde(skip_serializing_if = "is_default")]
    pub links: Links,
    /// The effect on the store's files.
    #[serde(skip_serializing_if = "is_default")]
    pub disk: Disk,
    /// The effect on the clocks.
    #[serde(skip_serializing_if = "is_default")]
    pub clock: Clock,
    /// The effect on its orchestrator.
    #[serde(skip_serializing_if = "is_default")]
    pub control_plane: ControlPlane,
    /// Whether the node is removed from the cluster's members.
    #[serde(skip_serializing_if = "is_default")]
    pub is_removed: bool,
    /// Whether the fault is limited to some of the node's services or ports.
    #[serde(skip_serializing_if = "is_default")]
    pub is_partial: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The effect of a fault on the store's processes on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Processes {
    /// They are left alone.
    #[default]
    Running,
    /// The fault does not say. Nothing is then expected of the node's help to its peers.
    Unknown,
    /// They carry out a command from the store's manual.
    Operated,
    /// Such a command ends them, and they are started again at once.
    Restarted,
    /// Such a command takes them out of service until it is undone.
    TakenDown,
    /// One thread stands still.
    Held,
    /// Only the supervisor stands still or is dead.
    Unsupervised,
    /// They all stand still.
    Paused,
    /// They end, and are started again when the fault is healed.
    Stopped,
    /// They are killed again and again, and each time started at once.
    KilledRepeatedly,
    /// They end with their machine, which does not answer the controller either.
    PoweredOff,
    /// They end, and are started again on another build.
    Upgraded,
}

/// The effect of a fault on one node's links. They are those to its peers, unless a variant says otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Links {
    /// They are left alone.
    #[default]
    Intact,
    /// They lose or delay some packets.
    Degraded,
    /// Those to the nodes that a partition is aimed at are cut. This node is on the other side.
    FarSide,
    /// Some are cut, perhaps in one direction only.
    Cut,
    /// It is in a minority that is entirely cut off from a connected majority.
    CutOff,
    /// Each keeps closing and opening on its own, and may deliver packets late.
    Stormy,
    /// Those to its clients pass nothing. Those to its peers are left alone.
    ClientsCutOff,
    /// Its clients' requests arrive, if only late, but get no timely reply. The other links are left alone.
    ClientsUnanswered,
}

/// The effect of a fault on the store's files on one node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Disk {
    /// They are left alone.
    #[default]
    Intact,
    /// Syncs take long.
    Slow,
    /// File operations fail. A store may give up on that, and is restarted when it is healed.
    Failing,
    /// Writes that were not synced are lost.
    LosesUnsynced,
    /// A file has wrong contents.
    Corrupted,
    /// All files are deleted, and the node stays down until its peers hold all the data.
    Wiped,
    /// All files are deleted, and the node starts whatever its peers hold.
    WipedAtOnce,
}

/// The effect of a fault on one node's clocks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Clock {
    /// They are left alone.
    #[default]
    True,
    /// They are wrong by an amount that is not known, or not yet chosen.
    Wrong,
    /// The wall clock is ahead by this many milliseconds, or behind if they are negative.
    JumpMs(i64),
    /// All are fast by this many parts per million, or slow if those are negative.
    DriftPpm(i64),
    /// The monotonic clock stands still, and never makes up for that.
    Stopped,
}

/// The effect of a fault on the API server or the operator, as one member has it. A fault on either of those
/// themselves affects every member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ControlPlane {
    /// They are left alone.
    #[default]
    Intact,
    /// The member cannot reach the API server. Its host can.
    CutOff,
    /// Nothing on the member's host can reach the API server.
    HostCutOff,
    /// The API server stands still.
    ApiServerPaused,
    /// The API server answers late.
    ApiServerSlow,
    /// The operator stands still.
    OperatorPaused,
    /// The operator acts late.
    OperatorSlow,
}

impl Disturbance {
    /// Returns whether the store's processes may end, and be started again.
    pub const fn restarts_store(self) -> bool {
        use Processes::{PoweredOff, Restarted, Stopped, TakenDown, Unsupervised, Upgraded};
        self.excuses_crashes()
            || matches!(self.processes, Processes::KilledRepeatedly)
            || matches!(
                self.processes,
                Restarted | TakenDown | Unsupervised | Stopped | PoweredOff | Upgraded
            )
    }

    /// Returns whether the store's files are changed or deleted.
    pub const fn damages_data(self) -> bool {
        matches!(self.disk, Disk::Corrupted | Disk::Wiped | Disk::WipedAtOnce)
    }

    /// Returns whether a crash is a correct response.
    pub const fn excuses_crashes(self) -> bool {
        self.damages_data() || matches!(self.disk, Disk::Failing)
    }

    /// Returns whether the node cannot lead meanwhile, so that a failover is expected.
    pub const fn disables_node(self) -> bool {
        use Processes::{Paused, PoweredOff, Stopped, TakenDown, Unsupervised, Upgraded};
        let is_down = matches!(
            self.processes,
            TakenDown | Unsupervised | Paused | Stopped | PoweredOff | Upgraded
        );
        // A damaged node is started again at once.
        is_down && !self.damages_data() || matches!(self.links, Links::CutOff)
    }

    /// Returns whether the node is entirely out of the cluster, and nothing else about the cluster
    /// changes. The other nodes must then make progress, if they are a majority.
    pub const fn is_absence(self) -> bool {
        let is_out = matches!(self.links, Links::CutOff)
            || matches!(
                self.processes,
                Processes::Paused | Processes::Stopped | Processes::PoweredOff
            );
        is_out && !self.is_partial && !self.is_removed && !self.damages_data()
    }
}

impl From<Processes> for Disturbance {
    fn from(processes: Processes) -> Self {
        Self { processes, ..Self::default() }
    }
}

impl From<Links> for Disturbance {
    fn from(links: Links) -> Self {
        Self { links, ..Self::default() }
    }
}

/// Files can be lost or damaged only under a store that has stopped.
impl From<Disk> for Disturbance {
    fn from(disk: Disk) -> Self {
        let runs_on = matches!(disk, Disk::Intact | Disk::Slow | Disk::Failing);
        let processes = if runs_on { Processes::Running } else { Processes::Stopped };
        Self { disk, processes, ..Self::default() }
    }
}

impl From<Clock> for Disturbance {
    fn from(clock: Clock) -> Self {
        Self { clock, ..Self::default() }
    }
}

impl From<ControlPlane> for Disturbance {
    fn from(control_plane: ControlPlane) -> Self {
        Self { control_plane, ..Self::default() }
    }
}
