//! Faults whose holder process decides on each packet, which waits in a netfilter queue.
//!
//! Packets are queued on arrival. On the sending side they would stay charged to their socket and
//! throttle TCP. The rules are in the `mangle` table, because a packet that leaves a queue skips the
//! rest of its table, and must still pass the host's filter. Unlike netem, which many container and
//! cloud kernels lack, this leaves the qdiscs of the host alone.

pub(crate) mod degrade;
pub(crate) mod delay;
mod netlink;
mod pump;
mod queues;
pub(crate) mod shape;
