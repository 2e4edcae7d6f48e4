//! Clients that are separate programs, on the controller or on the nodes.
//!
//! They exchange one JSON object per line over standard input and output, as documented in
//! `harness/docs/client-protocol.md`.

mod fork_server;
mod local;
mod on_nodes;
mod pipes;
mod process_tree;
mod protocol;
mod serve;
mod sessions;
mod spec;
mod status;

pub use on_nodes::OnNodes;
pub use process_tree::{marker_prefix, program_leaders};
pub use serve::serve_client;
pub(crate) use spec::own_timeout;
pub use spec::{ClientSource, ClientSpec};
pub(crate) use status::{PRIMARIES, READY};
