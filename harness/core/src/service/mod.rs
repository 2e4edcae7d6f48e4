//! Services on nodes: their processes, their directories and the record of what deposed owns.
//!
//! The node side is POSIX shell, so that it works on any Linux host and a node can restart its
//! services without the controller.

mod control;
pub mod data_disk;
mod error;
mod image;
pub(crate) mod lifecycle;
mod node_state;
mod packages;
mod port;
mod status;
mod termination;
pub mod timekeeper;

pub use control::{Readiness, Service};
pub use error::{SystemError, run_step};
pub use image::{ImageMount, ServiceImage};
pub use lifecycle::preflight_services;
pub use node_state::NodeState;
pub use packages::Package;
pub use port::ServicePort;
pub use status::{Exit, ExitStatus, Process, ServiceStatus};
pub use termination::Termination;
