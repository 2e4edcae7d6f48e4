//! Fault injection: the built-in nemeses, their scheduling, their evidence and recovery.
//!
//! [`Nemeses`] turns a [`FaultPlan`](deposed_core::FaultPlan) into experiments, and into the [`Executor`]
//! that plays them. For each injection, that asks
//! its [`Nemesis`](deposed_core::Nemesis) to inject, verify and heal, and records each step in the
//! history. The built-in faults are applied by an agent on each node, which journals the undo first
//! and runs it when the controller stops renewing its lease. Their evidence is read from the
//! kernel by requests that know nothing of the fault, so its own account is never the only source.
//!
//! A fault that acts on each node independently is a [`NodeFault`]. Describe it with a
//! [`NemesisKind`] whose constructor calls [`adapt`], and [register](Nemeses::register) that.
//!
//! The user's reference is `harness/docs/faults.md`.

mod agents;
mod clock;
mod command;
mod disk;
mod evidence;
mod footprint;
mod kind;
mod kubernetes;
mod machine;
mod managers;
mod members;
mod membership;
mod memo;
mod network;
mod node_fault;
mod orchestrator;
mod process;
mod recovery;
mod registry;
mod replicas;
mod schedule;
mod shared;
mod syntax;
mod target;

pub use agents::{AGENT_PATH, AGENT_PROGRAM, Agents};
pub use command::perform_action;
pub use deposed_agent::{Observation, Process};
pub use disk::WIPE_AT_ONCE;
pub use kind::{AT_CRASH_POINTS, Abilities, Built, FaultArgs, NemesisKind};
pub use kubernetes::keeps_data;
pub use membership::MemberList;
pub use node_fault::{FaultScope, NodeFault, TargetNode, TargetService, adapt};
pub use orchestrator::cordon_removal;
pub use recovery::{heal_all, heal_faults, release_nodes};
pub use registry::Nemeses;
pub use schedule::executor::{Executor, FirstStart};
pub use schedule::own_outages::{AnnouncedExits, OwnOutages};
pub use shared::{DamageLog, ObstructedLinks, Removed, SharedState};
pub use syntax::Keyword;

type Result<T, E = deposed_core::FaultError> = std::result::Result<T, E>;

/// Locks a mutex even if a task has panicked with it, since faults must still be healed then.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
