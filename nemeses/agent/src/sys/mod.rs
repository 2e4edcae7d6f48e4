//! Wrappers around the Linux interfaces that several faults use.

pub(crate) mod files;
pub(crate) mod permission;
pub(crate) mod pid_file;
pub(crate) mod process;
pub(crate) mod process_tree;
pub(crate) mod ptrace;
pub(crate) mod rooted;
pub(crate) mod tool;
