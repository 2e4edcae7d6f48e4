//! The programs that the controller starts on a node: shell commands, and clients.

mod client;
mod script;

pub use client::{
    AskClient, ClientAnswer, ClientSignal, CloseClient, SignalClient, StartClient, become_client,
};
pub use script::{RunScript, ScriptEnd};
pub(crate) use script::{memory_file, run_shell};
