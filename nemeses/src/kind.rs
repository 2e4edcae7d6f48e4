//! The description of a kind of fault: its name, its properties and its constructor.

use std::sync::Arc;

use deposed_core::{FaultFamily, InputError, NemesisHooks, Node, System, Trigger};
use deposed_history::Disturbance;
use deposed_history::disturbance::{Disk, Processes};

use crate::shared::SharedState;
use crate::syntax::Keyword;
use crate::target::Target;

/// The words after the name of a fault under which a walk reports that it cannot be used with a trigger.
pub const AT_CRASH_POINTS: &str = " at crash points";

/// A nemesis, or the error in its specification.
pub type Built = Result<Box<dyn NemesisHooks>, InputError>;

/// A kind of fault that `--faults` can name.
#[derive(Clone)]
pub struct NemesisKind {
    /// The name: letters, digits, `-` and `_`.
    pub name: String,
    /// A one-line description.
    pub about: String,
    /// The keywords that may follow the name, with descriptions.
    pub arguments: Vec<Keyword>,
    /// The effect on each of its nodes, which [`NemesisHooks::disturbance_on`] may make more exact.
    pub disturbance: Disturbance,
    /// The ways in which `deposed validate` uses the fault.
    pub usage: Usage,
    /// The resource that an injection needs for itself.
    pub exclusion: Exclusion,
    /// Whether the fault can destroy data. On an attached store it then needs the user's consent.
    pub destroys_data: bool,
    /// Whether the fault is a single event, which by default is not held.
    pub instantaneous: bool,
    /// Whether a [`Trigger`] may follow the specification.
    pub takes_trigger: bool,
    /// The constructor. It validates the arguments and must not touch the nodes.
    pub build: Arc<dyn Fn(&FaultArgs<'_>) -> Built + Send + Sync>,
}

impl NemesisKind {
    /// Describes a fault that takes a [`Target`] and locks its nodes. Its effect is unknown, and all
    /// flags start out false.
    pub fn new(
        name: &str,
        about: &str,
        build: impl Fn(&FaultArgs<'_>) -> Built + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: name.to_owned(),
            about: about.to_owned(),
            arguments: Target::KEYWORDS.to_vec(),
            disturbance: Processes::Unknown.into(),
            usage: Usage::OneNode,
            exclusion: Exclusion::Nodes,
            destroys_data: false,
            instantaneous: false,
            takes_trigger: false,
            build: Arc::new(build),
        }
    }

    /// Adds the keywords of an option that may precede the target.
    pub fn with_options(mut self, options: &[Keyword]) -> Self {
        self.arguments = [options, &self.arguments].concat();
        self
    }

    /// Declares the fault's effect on each of its nodes.
    pub fn causing(self, disturbance: impl Into<Disturbance>) -> Self {
        Self { disturbance: disturbance.into(), ..self }
    }

    /// Sets the ways in which `deposed validate` uses the fault.
    pub fn used_as(self, usage: Usage) -> Self {
        Self { usage, ..self }
    }

    /// Lets a [`Trigger`] follow the specification.
    pub fn taking_trigger(self) -> Self {
        Self { takes_trigger: true, ..self }
    }

    /// Sets the resource that an injection locks.
    pub fn excluding(self, exclusion: Exclusion) -> Self {
        Self { exclusion, ..self }
    }

    /// Declares that the fault can destroy data.
    pub fn destructive(self) -> Self {
        Self { destroys_data: true, ..self }
    }

    /// Returns the family under which reports count the fault.
    pub const fn family(&self) -> FaultFamily {
        FaultFamily::of(self.disturbance)
    }

    /// Returns whether the fault may leave services down. After healing, the lane then starts them
    /// and waits until they are ready. A store may give up on a disk that is merely slow.
    pub(crate) fn restarts_services(&self) -> bool {
        self.disturbance.restarts_store() || self.disturbance.disk == Disk::Slow
    }
}

/// The ways in which `deposed validate` may use a fault: those that a store should survive. It also
/// uses any fault that takes a trigger at crash points.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// On one node or on many, and together with any other fault.
    AnyNodes,
    /// On one node, which no other fault hits meanwhile. This is the default.
    OneNode,
    /// On one node at a time and a minority in all, while the other nodes take any fault.
    Minority,
    /// On one node, while the cluster is otherwise healthy.
    Alone,
    /// Around one node, on the link between two, and with each of these further arguments.
    Links(&'static [&'static str]),
    /// On one node of three or more, which is then made to lead, unless the system waives `damage`.
    Damage,
    /// Like [`Self::Damage`], for a fault that leaves no data at all. With this option it starts the
    /// node even if the others lack writes that it had, which only some stores claim to survive.
    Erasure(&'static str),
    /// Only at crash points.
    AtCrashPoints,
    /// Once for each replica, without a target, and each time while the cluster is otherwise healthy.
    Series,
    /// Not at all, because it only observes the store.
    NoFault,
}

/// The resource that an injection locks, so that concurrent faults do not spoil its evidence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exclusion {
    /// The services on the chosen nodes.
    Nodes,
    /// The right to trace the services on the chosen nodes, since a thread has only one tracer.
    /// Faults that need no tracer may hit the same services.
    Tracer,
    /// Both [`Exclusion::Nodes`] and [`Exclusion::Tracer`].
    NodesAndTracer,
    /// The chosen machines, which become unreachable for all other faults.
    Machines,
    /// A cluster-wide resource with this name, such as the firewall.
    Cluster(&'static str),
}

impl Exclusion {
    /// Returns whether the fault traces the store.
    pub(crate) const fn needs_tracer(self) -> bool {
        matches!(self, Self::Tracer | Self::NodesAndTracer)
    }

    /// Returns whether the fault acts between nodes, and so also on one that is no member.
    pub(crate) const fn is_on_links(self) -> bool {
        matches!(self, Self::Cluster(_))
    }
}

/// The input to a nemesis constructor: a specification `FAULT[:ARGUMENT][@QUALIFIER] [TRIGGER]` in
/// context.
pub struct FaultArgs<'a> {
    /// The text between the first `:` and the `@`.
    pub argument: Option<&'a str>,
    /// The text after the `@`: service names, or also ports for partitions.
    pub qualifier: Option<&'a str>,
    /// The trigger, if the kind takes one.
    pub trigger: Option<&'a Trigger>,
    /// The nodes of the cluster.
    pub nodes: &'a [Node],
    /// The system under test.
    pub system: &'a dyn System,
    /// The state shared with the other nemeses.
    pub shared: &'a SharedState,
}

impl FaultArgs<'_> {
    /// Returns the names of the nodes.
    pub fn node_names(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.name.to_string()).collect()
    }

    /// Splits an argument of the form `OPTION`, `TARGET` or `OPTION:TARGET`. A misspelled option
    /// counts as an option, so that its error suggests the right word.
    pub fn option_and_target(&self, options: &[Keyword]) -> (Option<&str>, Option<&str>) {
        let Some(text) = self.argument else { return (None, None) };
        if let Some((option, target)) = text.split_once(':') {
            return (Some(option), Some(target));
        }
        let first = text.split('+').next().unwrap_or(text);
        let is_option = Target::parse(first, &self.node_names()).is_err()
            && (first.contains('=')
                || first.starts_with(|c: char| c.is_ascii_digit())
                || deposed_core::closest(first, options.iter().map(|option| option.0)).is_some());
        if is_option { (Some(text), None) } else { (None, Some(text)) }
    }
}
