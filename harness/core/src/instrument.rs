//! The parts of a description through which deposed observes a store, or reaches its data.

use serde::{Deserialize, Serialize};

/// A part of a description on which challenges rely.
///
/// One that does not work makes a store look better than it is: a digest that never changes agrees on all
/// replicas. So each has a *control*, in which it must be seen to respond.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Instrument {
    /// The digest of `[state]`. A write must change it.
    Digest,
    /// The client. While its node is down, it must fail or name another server.
    Client,
    /// The status query of `[primaries]`. While the leader is paused, it must name a successor.
    Primaries,
    /// The directories under `data`. Once all are emptied, the data must be gone.
    Data,
}

impl Instrument {
    /// Every instrument.
    pub const ALL: [Self; 4] = [Self::Digest, Self::Client, Self::Primaries, Self::Data];

    /// Returns its name in messages.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Digest => "digest",
            Self::Client => "client",
            Self::Primaries => "[primaries]",
            Self::Data => "data",
        }
    }
}
