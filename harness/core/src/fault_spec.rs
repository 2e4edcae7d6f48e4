//! A fault as a plan names it: `FAULT[:OPTION][:TARGET][@SERVICE] [TRIGGER]`.
//!
//! The text is parsed here and nowhere else. Whether the names in it exist depends on the system, and
//! is checked when a plan is resolved.

use std::fmt;
use std::str::FromStr;

use deposed_history::{Trigger, UPGRADE_FAULT};
use serde::{Deserialize, Serialize};

use crate::role::Role;
use crate::{InputError, Target};

/// The specification of a fault, such as `clock:jump=5s:primaries` or `kill:one after sync *`. It is
/// serialized as that text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct FaultSpec {
    /// The name of the kind of fault.
    pub kind: String,
    /// The option, whose syntax is that of the kind.
    pub option: Option<String>,
    /// The nodes. Without a target, each injection draws its own.
    ///
    /// A lone word such as the `jump` of `clock:jump` could name a node as well as an option. It is a
    /// target until the fault is built for a cluster.
    pub target: Option<Target>,
    /// The services, or for a partition also the ports, to which the fault is limited.
    pub services: Vec<String>,
    /// The crash point for which the fault waits.
    pub trigger: Option<Trigger>,
}

impl FaultSpec {
    /// The name that stands for no fault at all, where an empty list would select the default faults.
    pub const NONE: &str = "none";

    /// Creates the specification that names only a kind.
    pub fn new(kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), option: None, target: None, services: Vec::new(), trigger: None }
    }

    /// Sets the target.
    #[must_use]
    pub fn on(self, target: impl Into<Target>) -> Self {
        Self { target: Some(target.into()), ..self }
    }

    /// Returns the specification without its trigger.
    #[must_use]
    pub fn without_trigger(&self) -> Self {
        Self { trigger: None, ..self.clone() }
    }

    /// Returns whether this is [`Self::NONE`].
    pub fn is_none(&self) -> bool {
        *self == Self::new(Self::NONE)
    }

    /// Returns whether this is a step of an upgrade or of its rollback.
    pub fn is_upgrade(&self) -> bool {
        self.kind == UPGRADE_FAULT
    }

    /// Returns whether the fault strikes in a node's very first start.
    pub fn is_at_first_start(&self) -> bool {
        self.roles().contains(&Role::FirstStart)
    }

    /// Returns the name and the value of an option of the form `NAME=VALUE`.
    pub fn setting(&self) -> Option<(&str, &str)> {
        self.option.as_ref()?.split_once('=')
    }

    /// Returns the roles of a scenario that the target names.
    pub fn roles(&self) -> Vec<Role> {
        let role = |side: &Target| match side {
            Target::Role(role) => Some(*role),
            _ => None,
        };
        self.sides().filter_map(role).collect()
    }

    /// Returns the nodes that the target names.
    pub fn named_nodes(&self) -> Vec<String> {
        let names = |side: &Target| match side {
            Target::Nodes(names) => names.clone(),
            _ => Vec::new(),
        };
        self.sides().flat_map(names).collect()
    }

    /// Returns whether the target depends on who leads at the moment of the injection.
    pub fn names_primaries(&self) -> bool {
        self.sides().any(|side| *side == Target::Primaries)
    }

    fn sides(&self) -> impl Iterator<Item = &Target> {
        self.target.iter().flat_map(Target::sides)
    }
}

impl FromStr for FaultSpec {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        let (head, trigger) = split(text.trim(), ' ');
        let (head, services) = split(head, '@');
        let (kind, arguments) = split(head, ':');
        let (option, target) = match arguments.map(|arguments| split(arguments, ':')) {
            None => (None, None),
            Some((option, Some(target))) => (Some(option), Some(target)),
            Some((option, None)) if option.contains('=') => (Some(option), None),
            Some(("", None)) if services.is_some() => (None, None),
            Some((target, None)) => (None, Some(target)),
        };
        let trigger = trigger.map(str::parse::<Trigger>).transpose();
        Ok(Self {
            kind: kind.to_owned(),
            option: option.map(str::to_owned),
            target: target.map(Target::parse),
            services: services.iter().flat_map(|names| names.split('+')).map(Into::into).collect(),
            trigger: trigger.map_err(|error| format!("`{text}`: {error}"))?,
        })
    }
}

fn split(text: &str, separator: char) -> (&str, Option<&str>) {
    text.split_once(separator).map_or((text, None), |(head, tail)| (head, Some(tail)))
}

impl fmt::Display for FaultSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.kind)?;
        if let Some(option) = &self.option {
            write!(f, ":{option}")?;
        }
        if let Some(target) = &self.target {
            write!(f, ":{target}")?;
        }
        if !self.services.is_empty() {
            write!(f, "@{}", self.services.join("+"))?;
        }
        if let Some(trigger) = &self.trigger {
            write!(f, " {trigger}")?;
        }
        Ok(())
    }
}

impl TryFrom<String> for FaultSpec {
    type Error = InputError;

    fn try_from(text: String) -> Result<Self, InputError> {
        text.parse()
    }
}

impl From<FaultSpec> for String {
    fn from(spec: FaultSpec) -> Self {
        spec.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_specification_prints_as_it_was_written() {
        for text in [
            "kill",
            "clock:jump",
            "clock:jump=-5s:n2+n1",
            "corrupt:flip=wal/#.log",
            "partition:primaries/n1+n2@tcp/2379+main",
            "partition:majorities-ring",
            "failed-call:eio:victim before 2nd write a@b:c",
        ] {
            assert_eq!(text.parse::<FaultSpec>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn each_part_is_typed() {
        let spec: FaultSpec = "packets:loss=1%:victim/n2+n3".parse().unwrap();
        assert_eq!(spec.setting(), Some(("loss", "1%")));
        assert_eq!(spec.roles(), [Role::Victim]);
        assert_eq!(spec.named_nodes(), ["n2", "n3"]);
        let error = "kill:one after fsync *".parse::<FaultSpec>().unwrap_err();
        assert!(error.to_string().contains("expected a call, found `fsync`"), "{error}");
    }
}
