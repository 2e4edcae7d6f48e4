//! Services on nodes: their processes, their directories and the record of what deposed owns.
//!
//! These are descriptions, and requests to the node's [agent](deposed_agent::deployment), which does the work.

mod back_off;
mod control;
pub mod data_disk;
mod error;
mod image;
pub(crate) mod lifecycle;
mod node_state;
mod packages;

pub use control::{Readiness, Service};
pub use deposed_agent::deployment::{
    Exit, ExitStatus, ServiceAction, ServiceStatus, Steps, Termination,
};
pub use deposed_agent::{Process, ServicePort};
pub use error::{SystemError, run_step};
pub use image::{ImageMount, ServiceImage};
pub use lifecycle::preflight_services;
pub use node_state::NodeState;
pub use packages::Package;
