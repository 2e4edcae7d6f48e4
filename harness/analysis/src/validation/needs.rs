//! The conditions that bring a finding about.

use deposed_core::FaultFamily;
use serde::{Deserialize, Serialize};

use crate::injected::Injected;

/// The faults that a finding takes, from the most likely to occur in production to the least.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultsNeeded {
    /// The load alone.
    #[default]
    NoFault,
    /// One partition, pause, kill, clock jump or action of an operator.
    OrdinaryFault,
    /// One power loss.
    PowerLoss,
    /// One disk that is full, slow or failing.
    FailingDisk,
    /// More than one fault.
    SeveralFaults,
    /// A fault at a crash point.
    ExactCall,
    /// Files that are corrupt or gone.
    DamagedFiles,
}

impl FaultsNeeded {
    /// Classifies the injections of the simplest trial that showed a finding.
    pub fn of(injections: &[&Injected]) -> Self {
        let alone = |injection: &&Injected| match injection.family {
            FaultFamily::Damage => Self::DamagedFiles,
            _ if injection.hit.is_some() => Self::ExactCall,
            FaultFamily::Storm => Self::SeveralFaults,
            FaultFamily::Disk => Self::FailingDisk,
            FaultFamily::PowerLoss => Self::PowerLoss,
            _ => Self::OrdinaryFault,
        };
        let rarest = injections.iter().map(alone).max().unwrap_or(Self::NoFault);
        if injections.len() > 1 { rarest.max(Self::SeveralFaults) } else { rarest }
    }

    /// Returns the words that follow "it takes".
    pub const fn phrase(self) -> &'static str {
        match self {
            Self::NoFault => "no fault",
            Self::OrdinaryFault => "one ordinary fault",
            Self::PowerLoss => "a power loss",
            Self::FailingDisk => "a failing disk",
            Self::SeveralFaults => "several faults",
            Self::ExactCall => "a fault at one exact call",
            Self::DamagedFiles => "damaged files",
        }
    }
}
