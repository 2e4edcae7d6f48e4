//! `standby`: a small replicated store whose protections against a deposed leader can be switched
//! on and off.
//!
//! Nodes replicate a log, with a leader chosen by an observer or by election ([`Failover`]). The
//! leader also writes to two unreplicated components: a volume, which can check tokens or revoke a
//! node's access ([`Fencing`]), and an external service, which knows nothing about leadership. Each
//! protection is an option of [`Config`], and each [`Mistake`] enables a common bug so that the
//! checkers can be shown to find it.
//!
//! The store exists only to be tested. It keeps its whole log in memory, and takes no snapshots.

mod clock;
mod config;
mod daemon;
mod external;
mod journal;
mod lease;
mod node;
mod observer;
mod state;
mod volume;
mod wire;

pub use clock::Clock;
pub use config::{
    Acks, Config, External, Failover, Fencing, Mistake, OnStale, ParsePeerError, Peer, Reads, Role,
};
pub use daemon::{main, run};
pub use wire::{CallError, Link, Reply, Request};
