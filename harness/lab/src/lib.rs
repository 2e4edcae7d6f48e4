//! A cluster on one Linux machine: namespaces, a bridge, and an sshd for each node.
//!
//! A [`Lab`] has 1 to 16 nodes. Each has its own network, UTS, IPC, mount, PID and cgroup namespaces,
//! an overlay of the host's root file system, a data disk at [`DATA_DIR`] and a real sshd. The nodes
//! are attached to a bridge in a private network namespace, the [`Hub`], so several labs can use the
//! same addresses and no packet leaves the machine.
//!
//! ```text
//!  controller process (network namespace = the hub)
//!    br0 10.73.0.254 ── n1 ═ eth0 10.73.0.1   init ── sshd     one set of namespaces per node
//!                    ├─ n2 ═ eth0 10.73.0.2   init ── sshd
//!                    └─ …
//! ```
//!
//! A node's *machine* is the state that survives a reboot, chiefly its disks. The [`control`] socket
//! powers machines off and on.
//!
//! The nodes may be the hosts of an [`orchestrator`]: Kubernetes, or a container engine.
//!
//! A lab disappears when the process that owns it exits, even by SIGKILL: each init process dies
//! with its parent, and the kernel then releases links, mounts and loop devices. A helper process
//! removes the cgroups. A [detached] lab is owned by a background process and found by a state file.
//!
//! Helper processes are started by re-executing the current program, which must therefore call
//! [`run_helper_if_requested`] first in `main`.
//!
//! Nodes cannot change the host's network, clock or files (see [`capabilities`]). This guards against
//! accidents, not hostile code: nodes run as root on the host's kernel.

#[cfg(not(target_os = "linux"))]
compile_error!(
    "the lab is made of Linux namespaces; point deposed at a cluster over SSH from elsewhere"
);

mod error;
mod lifecycle;
mod network;
mod node;
pub mod orchestrator;
pub mod packages;
mod process;
mod spec;
mod storage;

pub use error::LabError;
pub use lifecycle::lab::{Lab, LabNode};
pub use lifecycle::reexec::run_helper_if_requested;
pub use lifecycle::{control, detached};
pub use network::address::{MAX_NODES, NODE_INTERFACE, SPARE_V4, node_v4};
pub use network::hub::Hub;
pub use node::capabilities;
pub use spec::{DATA_DEVICE, DATA_DIR, LabSpec};
