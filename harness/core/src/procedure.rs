//! The procedure by which an operator brings a store back, and the occasions on which its manual calls for that.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_history::disturbance::Links;
use deposed_history::{Disturbance, Effect, FaultFamily, Injection};
use serde::{Deserialize, Serialize};

use crate::scenario::Repair;
use crate::{Cluster, Command, SystemError, majority, run_step};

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

impl RecoveryProcedure {
    /// Runs the scripts, and returns what they have printed on each node. The caller starts the services that they have stopped.
    ///
    /// # Errors
    /// That of the first script that fails or exceeds its time.
    pub async fn run(&self, cluster: &Cluster) -> Result<BTreeMap<String, String>, SystemError> {
        let mut outputs = BTreeMap::new();
        for remote in cluster.remotes() {
            if let Some(script) = self.scripts.get(&*remote.node().name) {
                let command = Command::new(script).deadline(self.timeout);
                let output = run_step(&**remote, "recover", command).await?;
                outputs.insert(remote.node().name.to_string(), output);
            }
        }
        Ok(outputs)
    }

    /// Returns the occasions on which the store may need it.
    pub fn occasions(&self) -> &[ProcedureOccasion] {
        self.after.as_deref().unwrap_or(&[ProcedureOccasion::LostMajority])
    }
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

impl ProcedureOccasion {
    /// Returns whether some injections have brought it about in a store with these replicas. Repairs do not count.
    pub fn has_come<'a>(
        self,
        faults: impl IntoIterator<Item = &'a Injection>,
        replicas: &[String],
    ) -> bool {
        let mut faults = Vec::from_iter(faults);
        faults.retain(|fault| fault.effect() != Effect::Skipped && !Repair::is_repair(fault));
        faults.iter().any(|fault| match self {
            Self::LostMajority => lacks_majority(replicas, &faults, fault.begin.time),
            Self::Fault(family) => fault.has(|effect| family.is_part_of(effect)),
        })
    }
}

fn lacks_majority(replicas: &[String], faults: &[&Injection], at_ns: u64) -> bool {
    let is_away = |node: &str| {
        faults.iter().any(|fault| {
            let is_over = fault.healed.is_some_and(|healed| healed.time <= at_ns)
                && fault.failed_restarts().iter().all(|(failed, _)| *failed != node);
            fault.begin.time <= at_ns && !is_over && may_take_node_away(fault.disturbance_on(node))
        })
    };
    replicas.iter().filter(|node| !is_away(node)).count() < majority(replicas.len())
}

const fn may_take_node_away(effect: Disturbance) -> bool {
    effect.disables_node()
        || effect.restarts_store()
        || matches!(effect.links, Links::Cut | Links::Stormy)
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
