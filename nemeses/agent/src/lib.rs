//! The agent, which does everything of deposed's on a node.
//!
//! The controller uploads this small static program, starts it over SSH, and sends it [`Request`]s in
//! the [`protocol`]. It opens no port. It runs the [services](deployment) and keeps the record of what
//! deposed has created, [watches](watch) them, runs a description's [commands](command), unpacks and
//! enters container [`image`]s, and is the store's [`power_switch`]. It acts only for the command that
//! holds the node's [`claim`].
//!
//! Each fault is a [`Primitive`], which is taken through the same steps:
//!
//! 1. Plan: inspect the node and build an undo record, changing nothing.
//! 2. Record: sync the undo record to the node's [`Journal`].
//! 3. Apply, verify, undo, and verify the undo.
//!
//! Faults last only while the controller renews a [`Lease`]. When it expires, a separate process
//! ([`run_watchdog`]) undoes everything in the journal, even if the connection, the controller and
//! the agent are all gone.
//!
//! To add a fault, implement [`Primitive`] and add a line to `registry.rs`. To add a request,
//! implement [`Request`] and add a line to `dispatch.rs`.

#[cfg(not(target_arch = "x86_64"))]
compile_error!("deposed can be built only for x86-64");

pub mod brought_up;
pub mod claim;
pub mod client_watchdog;
pub mod clock;
pub mod command;
pub mod deployment;
pub mod disk;
mod dispatch;
mod end_session;
mod error;
mod fault_handler;
mod fault_request;
pub mod files;
mod heal;
mod holder;
pub mod host;
pub mod image;
mod journal;
mod lease;
pub mod member;
pub mod network;
pub mod power_switch;
mod primitive;
mod process;
pub mod protocol;
mod registry;
pub mod relay;
mod request;
mod serve;
pub mod session;
mod state_dir;
pub mod store_build;
mod sys;
pub mod trace;
mod undo_steps;
pub mod watch;
mod watchdog;

pub use clock::system::SystemClock;
pub use end_session::EndSession;
pub use error::{AgentError, Result};
pub use fault_request::{FaultReply, FaultRequest};
pub use heal::{Heal, ListFaults, heal};
pub use holder::Holder;
pub use journal::{Journal, Record};
pub use lease::Lease;
pub use network::cut::{BlockAction, Cut, Mac, Roaming, SshExemption};
pub use network::links::connections::ConnectionShare;
pub use network::links::fault::{LinkEffect, LinkFault};
pub use network::links::shape::Shape;
pub use network::links::storm::{Closure, Storm, StormRates, StormRestart};
pub use network::links::table::{LinkCounts, LinkStatus};
pub use primitive::{Observation, Primitive};
pub use process::kill::Kill;
pub use process::stop::Stop;
pub use process::supervisor::{Supervisor, SupervisorAction};
pub use registry::{Spec, Undo};
pub use request::{Bytes, Listed, Request, RequestKind};
pub use serve::serve;
pub use state_dir::StateDir;
pub use sys::files::sha256;
pub use sys::machine::DiskSpace;
pub use sys::process::{Process, ProcessStatus, ThreadStatus};
pub use sys::procfs;
pub use sys::sockets::{ServicePort, wildcard_ports};
pub use undo_steps::UndoSteps;
pub use watchdog::run_watchdog;
