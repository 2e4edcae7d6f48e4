//! The rule on which workloads can run on a system.

use deposed_checkers::Guarantees;

use super::Workload;
use crate::{OpSet, System};

/// The reason why a workload cannot run on a system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The client lacks these operations.
    Operations(OpSet),
    /// The system has no resource with an audit log.
    AuditLog,
    /// The workload takes every read to be fresh, and `linearizable_reads` is waived.
    StaleReads,
}

impl Obstacle {
    /// Returns what keeps a workload from running on a system with these guarantees, if anything does.
    pub fn of(
        workload: &dyn Workload,
        system: &dyn System,
        guarantees: &Guarantees,
    ) -> Option<Self> {
        let is_stale = workload.needs_fresh_reads() && !guarantees.linearizable_reads;
        Self::whatever_the_guarantees(workload, system.supports(), system.records().is_some())
            .or(is_stale.then_some(Self::StaleReads))
    }

    /// Returns an obstacle that no setting removes. `supports` are the operations of the system's client.
    pub fn whatever_the_guarantees(
        workload: &dyn Workload,
        supports: &OpSet,
        has_audit_log: bool,
    ) -> Option<Self> {
        let lacking = &workload.requires() - supports;
        if !lacking.is_empty() {
            return Some(Self::Operations(lacking));
        }
        (workload.needs_audit_log() && !has_audit_log).then_some(Self::AuditLog)
    }
}
