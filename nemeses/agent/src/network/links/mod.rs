//! A node's table of links, which any number of faults can change at once.
//!
//! Each [`LinkFault`](fault::LinkFault) is one entry of the [table](table::Table), and has firewall rules
//! that send the packets of its links to a netfilter queue. One process, the [forwarder], takes each packet
//! through all entries that select it. A link that is slow and also in a storm thus has both effects:
//!
//! ```text
//! n2 -> queue -> delay of 20 ms -> storm: closed for 800 ms -> filter: a cut drops it, or -> the store
//! ```
//!
//! A [cut](super::cut) decides nothing about single packets, so the kernel applies it without a process.
//!
//! Packets are held on arrival. On the sending side they would stay charged to their socket and
//! throttle TCP. The rules are in the `mangle` table, because a packet that leaves a queue skips the
//! rest of its table, and must still pass the host's filter. Unlike netem, which many container and
//! cloud kernels lack, this leaves the qdiscs of the host alone.

pub(crate) mod connections;
mod entry;
pub(crate) mod fault;
pub(crate) mod forwarder;
mod netlink;
mod packet;
mod queue;
mod restarts;
pub(crate) mod shape;
pub(crate) mod storm;
pub(crate) mod table;
