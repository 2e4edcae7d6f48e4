//! What hurts on a node.
//!
//! One small program is put on each node and spoken to over its SSH channel, a JSON object a line
//! ([`Request`], [`Reply`]); it opens no port. Each fault is a [`Primitive`], and each goes the same
//! way ([`Agent`]):
//!
//! 1. *plan*: look at the node, touch nothing, and say all that undoing will take;
//! 2. *record*: write that to the node's own journal, synced ([`Journal`]);
//! 3. *apply*, *prove*, hold, *undo*, *prove undone*.
//!
//! A fault lives under a lease that whoever asked for it must renew ([`Lease`]). A second process,
//! the keeper ([`keep`]), undoes everything from the journal when the lease runs out, whatever
//! became of the connection, the controller or the agent. So [`Primitive::undo`] gets nothing but
//! the record, and may be asked twice.
//!
//! # A new primitive
//! A file with a type that is its own specification and implements [`Primitive`], its module below,
//! and a line in `registry.rs`. Nothing else changes.

mod agent;
pub mod clock;
pub mod disk;
mod error;
mod journal;
mod lease;
mod network;
mod primitive;
mod process;
mod protocol;
mod registry;
mod serve;
mod state_dir;
mod sys;
mod watchdog;

pub use agent::Agent;
pub use clock::system::SystemClock;
pub use clock::vdso;
pub use error::{AgentError, Result};
pub use journal::{Journal, Record};
pub use lease::Lease;
pub use network::cut::{Answer, Backend, Cut, Protocol, Scope, Spare};
pub use network::flap::Flap;
pub use network::{netem, nfqueue};
pub use primitive::{Observation, Primitive};
pub use process::freeze::Freeze;
pub use process::kill::Kill;
pub use process::limit::{Limit, Quota};
pub use process::slow::Slow;
pub use process::stop::Stop;
pub use process::supervisor::{Supervisor, SupervisorAction};
pub use protocol::{Reply, Request};
pub use registry::{Spec, Undo};
pub use serve::serve;
pub use state_dir::StateDir;
pub use sys::process::{Process, ProcessStatus};
pub use watchdog::{heal, keep};
