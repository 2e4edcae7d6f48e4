//! Wrappers around the Linux interfaces that several parts of the agent use.

pub(crate) mod account;
pub(crate) mod files;
pub(crate) mod machine;
pub(crate) mod permission;
pub(crate) mod pid_file;
pub(crate) mod process;
pub(crate) mod process_tree;
pub mod procfs;
pub(crate) mod ptrace;
pub(crate) mod rooted;
pub(crate) mod sockets;
pub(crate) mod timekeeper;
pub(crate) mod tool;
