//! Network faults: partitions and degraded links. All of them select packets with iptables, which
//! is a front end to nftables on current distributions.

mod chain;
pub(crate) mod cut;
pub(crate) mod queue;
