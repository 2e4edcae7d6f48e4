//! One step of a scenario, and its syntax in files.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Condition, Load, Role, Victim};
use crate::{FaultSpec, InputError, TargetBias};

/// One step of an [`Experiment`](super::Experiment). A step begins when the one before it is complete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Written", into = "Written")]
pub enum Step {
    /// Injects a fault, which stays active until it is healed. A fault with a trigger is only
    /// armed, and an administrative operation is only started.
    Inject {
        /// The specification, as for `--faults`. Its target may be a [`Role`].
        fault: FaultSpec,
        /// The name by which later steps refer to the injection, until another takes that name.
        name: String,
        /// The nodes to prefer if the fault has no target.
        prefer: TargetBias,
        /// Whether the experiment can do without the step.
        is_optional: bool,
    },
    /// Heals a fault and starts the services that it stopped, without waiting until they are ready.
    Heal {
        /// The name of the injection.
        name: String,
    },
    /// Waits for the first of several conditions.
    Wait {
        /// The conditions.
        any: Vec<Condition>,
        /// The time limit. By default it is the end of the run.
        within: Option<Duration>,
        /// Whether the experiment goes on if no condition is met in time.
        is_optional: bool,
    },
    /// Changes the operations that clients invoke.
    Load(Load),
    /// Lets only the clients of these workloads work from now on, or all if the list is empty.
    Workloads(Vec<String>),
    /// Chooses a new victim, and forgets the nodes of all other roles.
    Victim(Victim),
    /// Tries to make a node lead, by pausing whichever other node does until it has a successor.
    /// The experiment goes on whether or not that succeeds.
    Lead {
        /// The role of the node.
        role: Role,
        /// The time limit of each election. By default it follows from the failover time.
        within: Option<Duration>,
    },
}

impl Step {
    /// The fault with which [`Step::Lead`] removes a leader. It needs no restart and no firewall.
    pub const LEAD_FAULT: &str = "pause";

    /// Injects `fault` under its default name: the specification without its trigger.
    pub fn inject(fault: FaultSpec) -> Self {
        Self::inject_as(fault.without_trigger().to_string(), fault)
    }

    /// Injects `fault` under a name.
    pub fn inject_as(name: impl Into<String>, fault: FaultSpec) -> Self {
        Self::Inject { fault, name: name.into(), prefer: TargetBias::default(), is_optional: false }
    }

    /// Heals the injection called `name`.
    pub fn heal(name: impl Into<String>) -> Self {
        Self::Heal { name: name.into() }
    }

    /// Waits for one condition, at most until the end of the run.
    pub fn wait(condition: Condition) -> Self {
        Self::Wait { any: vec![condition], within: None, is_optional: false }
    }

    /// Makes an injection or a wait optional. Any other step stays as it is.
    #[must_use]
    pub fn optional(mut self) -> Self {
        if let Self::Inject { is_optional, .. } | Self::Wait { is_optional, .. } = &mut self {
            *is_optional = true;
        }
        self
    }

    /// Returns whether an experiment is unfinished without the step. A victim that is not found shows in
    /// the steps that name it.
    pub const fn is_required(&self) -> bool {
        match self {
            Self::Inject { is_optional, .. } | Self::Wait { is_optional, .. } => !*is_optional,
            Self::Heal { .. } | Self::Load(_) | Self::Workloads(_) => true,
            Self::Victim(_) | Self::Lead { .. } => false,
        }
    }

    /// Returns the fault, if the step injects one.
    pub const fn fault(&self) -> Option<&FaultSpec> {
        if let Self::Inject { fault, .. } = self { Some(fault) } else { None }
    }

    /// Returns the fault to name when the step is among the causes of a finding. That includes the pauses of
    /// [`Step::Lead`].
    pub fn cause(&self) -> Option<FaultSpec> {
        match self {
            Self::Lead { .. } => Some(FaultSpec::new(Self::LEAD_FAULT).on(Role::Leader)),
            _ => self.fault().cloned(),
        }
    }

    /// Returns the conditions, if the step waits for any.
    pub fn conditions(&self) -> &[Condition] {
        if let Self::Wait { any, .. } = self { any } else { &[] }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Inject { fault, .. } => write!(f, "inject {fault}"),
            Self::Heal { name } => write!(f, "heal {name}"),
            Self::Wait { any, .. } => {
                let conditions = Vec::from_iter(any.iter().map(Condition::to_string));
                write!(f, "wait for {}", conditions.join(" or "))
            }
            Self::Load(load) => write!(f, "set the load to {load}"),
            Self::Workloads(names) if names.is_empty() => f.write_str("run all workloads"),
            Self::Workloads(names) => write!(f, "run only {}", names.join(", ")),
            Self::Victim(_) => f.write_str("choose a victim"),
            Self::Lead { role, .. } => write!(f, "try to make the {role} lead"),
        }
    }
}

/// A step as a table, such as `{ wait = "failover", within = "10s" }`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Written {
    #[serde(skip_serializing_if = "Option::is_none")]
    inject: Option<FaultSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    heal: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait: Option<Conditions>,
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    within: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    victim: Option<Victim>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lead: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workloads: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    prefer: Option<TargetBias>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    optional: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a condition in quotes, or a list of them")]
enum Conditions {
    One(String),
    Any(Vec<String>),
}

impl TryFrom<Written> for Step {
    type Error = InputError;

    fn try_from(written: Written) -> Result<Self, InputError> {
        let Written { inject, name, wait, within, lead, prefer, optional, .. } = written;
        if name.is_some() && inject.is_none() {
            return Err("`name` belongs to `inject`".into());
        }
        if prefer.is_some() && inject.is_none() {
            return Err("`prefer` belongs to `inject`".into());
        }
        if optional && inject.is_none() && wait.is_none() {
            return Err("`optional` belongs to `inject` or `wait`".into());
        }
        if within.is_some() && wait.is_none() && lead.is_none() {
            return Err("`within` belongs to `wait` or `lead`".into());
        }
        let mut steps = Vec::new();
        if let Some(fault) = inject {
            let name = name.unwrap_or_else(|| fault.without_trigger().to_string());
            let prefer = prefer.unwrap_or_default();
            steps.push(Self::Inject { fault, name, prefer, is_optional: optional });
        }
        steps.extend(written.workloads.map(Self::Workloads));
        steps.extend(written.heal.map(Self::heal));
        steps.extend(written.victim.map(Self::Victim));
        if let Some(conditions) = wait {
            let texts = match conditions {
                Conditions::One(text) => vec![text],
                Conditions::Any(texts) => texts,
            };
            if texts.is_empty() {
                return Err("`wait` needs at least one condition".into());
            }
            let any = texts.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
            steps.push(Self::Wait { any, within, is_optional: optional });
        }
        if let Some(load) = written.load {
            steps.push(Self::Load(load.parse()?));
        }
        if let Some(role) = lead {
            steps.push(Self::Lead { role: role.parse()?, within });
        }
        steps.pop().filter(|_| steps.is_empty()).ok_or_else(|| {
            "a step has exactly one of `inject`, `heal`, `wait`, `load`, `workloads`, `victim`, `lead`".into()
        })
    }
}

impl From<Step> for Written {
    fn from(step: Step) -> Self {
        let empty = Self::default();
        match step {
            Step::Inject { fault, name, prefer, is_optional } => {
                let prefer = (prefer != TargetBias::default()).then_some(prefer);
                let name = (name != fault.without_trigger().to_string()).then_some(name);
                Self { inject: Some(fault), name, prefer, optional: is_optional, ..empty }
            }
            Step::Heal { name } => Self { heal: Some(name), ..empty },
            Step::Workloads(names) => Self { workloads: Some(names), ..empty },
            Step::Wait { any, within, is_optional } => {
                let conditions = match &any[..] {
                    [only] => Conditions::One(only.to_string()),
                    any => Conditions::Any(any.iter().map(Condition::to_string).collect()),
                };
                Self { wait: Some(conditions), within, optional: is_optional, ..empty }
            }
            Step::Load(load) => Self { load: Some(load.to_string()), ..empty },
            Step::Victim(victim) => Self { victim: Some(victim), ..empty },
            Step::Lead { role, within } => Self { lead: Some(role.to_string()), within, ..empty },
        }
    }
}
