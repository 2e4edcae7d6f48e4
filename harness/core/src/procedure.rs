//! The procedure by which an operator brings a store back, and the occasions on which its manual calls for that.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_history::FaultFamily;
use serde::{Deserialize, Serialize};

/// The procedure that a store's manual prescribes when the store does not recover by itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RecoveryProcedure {
    /// The shell script for each replica, by name. They run one after another.
    pub scripts: BTreeMap<String, String>,
    /// The time limit of each script.
    pub timeout: Duration,
    /// The occasions on which the store may need it. `None` stands for a lost majority.
    pub after: Option<Vec<ProcedureOccasion>>,
}

/// An event after which a store may need its [`RecoveryProcedure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum ProcedureOccasion {
    /// Faults have taken away at least half of the replicas at once.
    LostMajority,
    /// A fault of this family has struck any node.
    Fault(FaultFamily),
}

impl From<ProcedureOccasion> for String {
    fn from(occasion: ProcedureOccasion) -> Self {
        match occasion {
            ProcedureOccasion::LostMajority => "lost-majority".into(),
            ProcedureOccasion::Fault(family) => family.name(),
        }
    }
}

impl TryFrom<String> for ProcedureOccasion {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        let all = [Self::LostMajority].into_iter().chain(FaultFamily::ALL.map(Self::Fault));
        all.clone().find(|&occasion| String::from(occasion) == name).ok_or_else(|| {
            let names = Vec::from_iter(all.map(String::from)).join(", ");
            format!("unknown value `{name}`, expected one of {names}")
        })
    }
}
