//! The lab's private network: one bridge, with a veth pair for each node.

pub(crate) mod address;
pub(crate) mod hub;
pub(crate) mod ip;
pub(crate) mod veth;
