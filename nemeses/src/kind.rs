//! The description of a kind of fault: its name, its effect, its abilities and its constructor.

use std::sync::Arc;

use deposed_core::{
    FaultFamily, FaultSpec, InputError, NemesisHooks, Node, PartitionShape, PointCall, System,
    Target,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::Processes;

use crate::footprint::Footprint;
use crate::shared::SharedState;
use crate::syntax::Keyword;

/// The words after the name of a fault under which a run reports that it cannot be used with a trigger.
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
    /// The keywords of its options, with descriptions.
    pub options: Vec<Keyword>,
    /// The keywords of its targets, with descriptions.
    pub targets: Vec<Keyword>,
    /// The effect on each of its nodes, which [`NemesisHooks::disturbance_on`] may make more exact. The
    /// faults that it conflicts with follow from this.
    pub disturbance: Disturbance,
    /// The ways in which it can be injected.
    pub abilities: Abilities,
    /// Whether the fault can destroy data. On an attached store it then needs the user's consent.
    pub destroys_data: bool,
    /// Whether the fault is a single event, which by default is not held.
    pub instantaneous: bool,
    /// The commands by which it changes anything from the controller, for a dry run.
    pub commands: &'static str,
    /// The reason why it cannot work on a member that an orchestrator runs, if it cannot.
    pub obstacle_in_containers: Option<&'static str>,
    /// The constructor. It validates the arguments and must not touch the nodes.
    pub build: Arc<dyn Fn(&FaultArgs<'_>) -> Built + Send + Sync>,
}

/// The ways in which a kind of fault can be injected, and a store should survive it. `deposed validate`
/// plans from these. The default is a fault that hits one node at once, while others may be active elsewhere.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Abilities {
    /// Whether it can hit any number of nodes, whatever else happens to them.
    pub hits_any_nodes: bool,
    /// Whether it can hit only the links between two sides.
    pub hits_links: bool,
    /// Whether it always affects every node, and so takes no target.
    pub hits_cluster: bool,
    /// Whether only a store in containers has it.
    pub needs_orchestrator: bool,
    /// The shapes that it can have.
    pub shapes: Vec<PartitionShape>,
    /// Whether the cluster must be healthy apart from it.
    pub needs_healthy_cluster: bool,
    /// The calls for which it can wait. Empty if it takes no trigger.
    pub calls: Vec<PointCall>,
    /// Whether it exists only at a crash point, because it replaces or delays the call.
    pub needs_crash_point: bool,
    /// Whether it takes the options `jump=OFFSET` and `drift=RATE`.
    pub skews_clocks: bool,
    /// Whether it takes the option `grace=TIME`, after which it no longer waits for the store.
    pub takes_grace: bool,
    /// Whether it traces the store even without a trigger. A thread has only one tracer.
    pub traces: bool,
    /// Whether it only observes the store, and so is no fault.
    pub only_observes: bool,
}

impl NemesisKind {
    /// Describes a fault that takes a [`Target`]. Its effect is unknown, and all flags start out false.
    pub fn new(
        name: &str,
        about: &str,
        build: impl Fn(&FaultArgs<'_>) -> Built + Send + Sync + 'static,
    ) -> Self {
        Self {
            name: name.to_owned(),
            about: about.to_owned(),
            options: Vec::new(),
            targets: Target::KEYWORDS.to_vec(),
            disturbance: Processes::Unknown.into(),
            abilities: Abilities::default(),
            destroys_data: false,
            instantaneous: false,
            commands: "",
            obstacle_in_containers: None,
            build: Arc::new(build),
        }
    }

    /// Sets the keywords of the option that may precede the target.
    pub fn with_options(self, options: &[Keyword]) -> Self {
        Self { options: options.to_vec(), ..self }
    }

    /// Declares the fault's effect on each of its nodes.
    pub fn causing(self, disturbance: impl Into<Disturbance>) -> Self {
        Self { disturbance: disturbance.into(), ..self }
    }

    /// Declares [`Abilities::hits_any_nodes`].
    pub fn on_any_nodes(mut self) -> Self {
        self.abilities.hits_any_nodes = true;
        self
    }

    /// Declares [`Abilities::hits_cluster`].
    pub fn on_cluster(mut self) -> Self {
        self.abilities.hits_cluster = true;
        self.targets.clear();
        self
    }

    /// Declares an [obstacle](Self::obstacle_in_containers).
    pub fn not_in_containers(self, reason: &'static str) -> Self {
        Self { obstacle_in_containers: Some(reason), ..self }
    }

    /// Declares [`Abilities::needs_healthy_cluster`].
    pub fn alone(mut self) -> Self {
        self.abilities.needs_healthy_cluster = true;
        self
    }

    /// Lets the fault wait for any crash point.
    pub fn taking_trigger(mut self) -> Self {
        self.abilities.calls = PointCall::ALL.into();
        self
    }

    /// Declares that the fault exists only at these calls.
    pub fn only_at(mut self, calls: &[PointCall]) -> Self {
        self.abilities.calls = calls.into();
        self.abilities.needs_crash_point = true;
        self
    }

    /// Declares [`Abilities::traces`].
    pub fn tracing(mut self) -> Self {
        self.abilities.traces = true;
        self
    }

    /// Declares that the fault can destroy data.
    pub fn destructive(self) -> Self {
        Self { destroys_data: true, ..self }
    }

    /// Returns the family under which reports count the fault.
    pub const fn family(&self) -> FaultFamily {
        FaultFamily::of(self.disturbance)
    }

    /// Returns the keywords that may follow the name: those of the options, then those of the targets.
    pub fn keywords(&self) -> impl Iterator<Item = &Keyword> {
        self.options.iter().chain(&self.targets)
    }

    /// Returns the footprint of an injection with this specification.
    pub(crate) const fn footprint(&self, spec: &FaultSpec) -> Footprint {
        let has_trigger = spec.trigger.is_some() || self.abilities.needs_crash_point;
        Footprint {
            effect: self.disturbance,
            traces: has_trigger || self.abilities.traces,
            has_trigger,
            names_services: !spec.services.is_empty(),
        }
    }

    /// Settles what the words of a specification mean on a cluster. The name of a node is just that,
    /// even if it is also a role. A lone word that is no node's name may be an option, or a misspelled one,
    /// so that its error suggests the right word.
    pub(crate) fn bind(&self, spec: &FaultSpec, nodes: &[String]) -> FaultSpec {
        let mut bound = spec.clone();
        match &spec.target {
            Some(Target::Role(role)) if nodes.iter().any(|node| node == role.keyword()) => {
                bound.target = Some(Target::Nodes(vec![role.to_string()]));
            }
            Some(Target::Nodes(words)) if spec.option.is_none() && !nodes.contains(&words[0]) => {
                let options = self.options.iter().map(|option| option.0);
                let is_amount = words[0].starts_with(|c: char| c.is_ascii_digit());
                if is_amount || deposed_core::closest(&words[0], options).is_some() {
                    bound.option = Some(words.join("+"));
                    bound.target = None;
                }
            }
            _ => {}
        }
        bound
    }
}

/// The input to a nemesis constructor: a specification in context.
pub struct FaultArgs<'a> {
    /// The specification. It has an option or a trigger only if the kind takes one.
    pub spec: &'a FaultSpec,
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

    /// Returns the specification's option.
    pub fn option(&self) -> Option<&str> {
        self.spec.option.as_deref()
    }
}
