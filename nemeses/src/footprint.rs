//! The rules on which faults can be active together. They follow from the faults' effects.

use deposed_core::FaultFamily::{self, Clock, Membership, Pause, Suspend};
use deposed_history::Disturbance;
use deposed_history::disturbance::{ControlPlane, Disk, Links, Processes};

/// The effect of a fault on each of its nodes, and whether it needs their only tracer for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Footprint {
    pub(crate) effect: Disturbance,
    pub(crate) traces: bool,
    /// Whether it lets go of the store once a trigger has fired.
    pub(crate) has_trigger: bool,
    /// Whether it is limited to some services, so that another fault may have others.
    pub(crate) names_services: bool,
}

impl Footprint {
    pub(crate) const fn family(self) -> FaultFamily {
        FaultFamily::of(self.effect)
    }

    /// Returns whether the fault acts only on links or on what lies beyond them, and so also on a node that is no member.
    pub(crate) fn is_on_links(self) -> bool {
        let is_outside =
            self.effect.links != Links::Intact || self.effect.control_plane != ControlPlane::Intact;
        is_outside && !self.effect.restarts_store()
    }

    /// Returns whether the fault leaves its nodes unreachable for all other faults.
    pub(crate) fn powers_off(self) -> bool {
        self.effect.processes == Processes::PoweredOff
    }

    /// Returns whether the fault may leave services down. They are then started after its healing. A
    /// store may give up on a disk that is merely slow.
    pub(crate) fn restarts_services(self) -> bool {
        self.effect.restarts_store() || self.effect.disk == Disk::Slow
    }

    /// Returns whether `next` cannot be injected on a node while this fault is active there.
    pub(crate) fn rules_out(self, next: Self) -> bool {
        self.powers_off()
            || self.pauses_twice(next)
            || self.disturbs_clock(next)
            || self.disturbs_change_of_members(next)
            || self.disturbs_tracer(next)
            || self.restarts_under(next)
            || next.restarts_under(self)
    }

    /// Returns whether a fault that draws its own nodes should rather not have those of this one, since
    /// each would spoil the other's evidence.
    pub(crate) fn crowds(self, next: Self) -> bool {
        let both_hit_store = !self.is_on_links() && !next.is_on_links();
        both_hit_store || self.rules_out(next)
    }

    /// Signals do not nest: the first SIGCONT would end both pauses, and neither could be healed alone.
    fn pauses_twice(self, next: Self) -> bool {
        let manager = self.effect.control_plane;
        if matches!(manager, ControlPlane::ApiServerPaused | ControlPlane::OperatorPaused) {
            return manager == next.effect.control_plane;
        }
        [self, next].iter().all(|fault| fault.effect.processes == Processes::Paused)
            && !(self.names_services && next.names_services)
    }

    /// A clock fault begins by running code in the store. A frozen process runs none, and one that is
    /// paused must not run. So a plain pause may only come second, and is healed first. Nor can a process
    /// have two wrong clocks, or be woken while its clock stands still.
    fn disturbs_clock(self, next: Self) -> bool {
        match (self.family(), next.family()) {
            (Clock, Pause) => !next.effect.is_absence() || next.traces,
            (Clock | Pause | Suspend, Clock | Suspend) | (Suspend, Pause) => true,
            _ => false,
        }
    }

    /// A change of membership stops, wipes and starts its node in an order that must not be disturbed.
    fn disturbs_change_of_members(self, next: Self) -> bool {
        let families = [self.family(), next.family()];
        families.contains(&Membership)
            && !families.contains(&Clock)
            && !self.is_on_links()
            && !next.is_on_links()
    }

    /// A storm starts the store whenever it likes, even on damage or without a disk. Only the links and the
    /// commands of the manual can take that.
    fn restarts_under(self, other: Self) -> bool {
        self.effect.processes == Processes::KilledRepeatedly
            && !other.is_on_links()
            && other.effect != Processes::Operated.into()
    }

    /// A thread has only one tracer, and one that a tracer keeps stopping looks paused.
    fn disturbs_tracer(self, next: Self) -> bool {
        if self.keeps_tracing() {
            return next.traces || next.family() == Pause;
        }
        next.keeps_tracing() && matches!(self.family(), Clock | Pause | Suspend)
    }

    /// Returns whether the fault stops the store at its system calls for as long as it lasts.
    fn keeps_tracing(self) -> bool {
        self.family() == FaultFamily::Disk && self.traces && !self.has_trigger
    }
}
