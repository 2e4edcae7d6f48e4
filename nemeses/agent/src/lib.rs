//! Node-side fault injection.
//!
//! The controller uploads this small static program to each node and exchanges JSON lines with it
//! over SSH ([`Request`], [`Reply`]). It opens no port. Each fault is a [`Primitive`], which the
//! [`Agent`] takes through the same steps:
//!
//! 1. Plan: inspect the node and build an undo record, changing nothing.
//! 2. Record: sync the undo record to the node's [`Journal`].
//! 3. Apply, verify, undo, and verify the undo.
//!
//! Faults last only while the controller renews a [`Lease`]. When it expires, a separate process
//! ([`run_watchdog`]) undoes everything in the journal, even if the connection, the controller and
//! the agent are all gone.
//!
//! To add a fault, implement [`Primitive`] and add a line to `registry.rs`.
//!
//! The same program unpacks and enters container [`image`]s, lets the controller [`watch`]
//! services and their logs, and is the store's [`power_switch`].

mod agent;
pub mod clock;
pub mod disk;
mod error;
mod holder;
pub mod image;
mod journal;
mod lease;
mod network;
pub mod power_switch;
mod primitive;
mod process;
mod protocol;
mod registry;
mod serve;
mod state_dir;
mod sys;
pub mod trace;
mod undo_script;
pub mod watch;
mod watchdog;

pub use agent::Agent;
pub use clock::system::SystemClock;
pub use error::{AgentError, Result};
pub use holder::Holder;
pub use journal::{Journal, Record};
pub use lease::Lease;
pub use network::cut::{BlockAction, Cut, Mac, Port, Protocol, Roaming, SshExemption};
pub use network::queue::degrade::Degrade;
pub use network::queue::delay::Delay;
pub use network::queue::shape::Shape;
pub use primitive::{Observation, Primitive};
pub use process::kill::Kill;
pub use process::stop::Stop;
pub use process::supervisor::{Supervisor, SupervisorAction};
pub use protocol::{Reply, Request};
pub use registry::{Spec, Undo};
pub use serve::serve;
pub use state_dir::StateDir;
pub use sys::process::{Process, ProcessStatus};
pub use undo_script::UndoScript;
pub use watchdog::{heal, heal_faults, run_watchdog};
