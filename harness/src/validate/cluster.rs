//! A store on a cluster of one size: the faults that it allows, and the targets of each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_analysis::validation::Column;
use deposed_core::scenario::{Role, Victim};
use deposed_core::{
    CrashPoint, FaultFamily, FaultSpec, Operation, PartitionShape, PointCall, Target,
    WaiverForecast, When,
};
use deposed_history::Disturbance;
use deposed_history::disturbance::{Disk, Processes};
use deposed_nemeses::{AT_CRASH_POINTS, Abilities, NemesisKind};

use super::timers::Skew;
use crate::campaign::trial::Record;
use crate::plan::Test;

/// The store on a cluster of one size.
#[derive(Debug, Clone)]
pub(super) struct SizedCluster {
    pub(super) nodes: usize,
    /// The number of nodes that run the store itself.
    pub(super) replicas: usize,
    /// Whether the store names its leader, and has another node to take over.
    pub(super) can_move_leader: bool,
    /// The time within which the store must make progress, if it promises to.
    pub(super) progress_bound: Option<Duration>,
    /// The most replicas that may have lost their memory at once.
    pub(super) crashes_max: usize,
    /// Whether a replica may lose its disk while its peers are behind.
    pub(super) may_wipe_at_once: bool,
    /// Whether a node must not run once it is no member.
    pub(super) stops_before_removal: bool,
    pub(super) faults: Vec<UsableFault>,
}

/// A kind of fault that can be used on one cluster.
#[derive(Debug, Clone)]
pub(super) struct UsableFault {
    pub(super) name: String,
    pub(super) family: FaultFamily,
    pub(super) effect: Disturbance,
    pub(super) abilities: Abilities,
    /// The targets that it accepts there.
    pub(super) targets: Vec<TargetRule>,
    /// Whether it is a single event, which ends by itself.
    pub(super) is_event: bool,
    /// The kind of administrative operation that it is, if it is one.
    pub(super) operation: Option<Operation>,
    /// The directions and sizes that it can have, if it is a clock fault.
    pub(super) skews: Vec<Skew>,
    pub(super) at_crash_points: bool,
    /// Whether those include the points of a node's very first start.
    pub(super) at_first_start: bool,
}

/// The nodes that a fault hits, by their role at that moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetRule {
    /// One node that no fault holds. It becomes the victim.
    Node(Victim),
    /// The victim of the fault before, while that is still active.
    SameNode,
    /// All nodes but the leader.
    Followers,
    /// All nodes but one follower.
    Majority,
    All,
    /// The links from a follower to the leader and, among five nodes, to one more.
    Link,
    Shape(PartitionShape),
    /// The nodes that have a role around the present victim.
    Role(Role),
    /// The default target of a fault that only some nodes can have, or that affects all alike.
    Default,
}

impl SizedCluster {
    /// Finds the faults that a test's cluster allows. Each of the others gets an entry in `left_out`.
    pub(super) fn new(test: &Test, left_out: &mut BTreeMap<String, Vec<String>>) -> Self {
        let Test { plan, system, registry, .. } = test;
        let replicas = plan.cluster.nodes.iter().filter(|node| system.is_replica(node)).count();
        let mut faults = Vec::new();
        let mut kinds = registry.nemeses.kinds_for(&**system);
        // The scorecard lists these as assumptions.
        kinds.retain(|kind| !plan.system.declined_faults.contains_key(&kind.name));
        if kinds.iter().all(|kind| kind.family() != FaultFamily::Partition) {
            kinds.retain(|kind| kind.family() != FaultFamily::Storm);
        }
        for kind in kinds {
            match UsableFault::new(&kind, test, replicas) {
                Ok(fault) => faults.extend(fault),
                Err(reason) => left_out.entry(reason).or_default().push(kind.name),
            }
        }
        Self {
            nodes: plan.cluster.nodes.len(),
            replicas,
            can_move_leader: system.primaries().is_some() && replicas > 1,
            progress_bound: plan.progress_bound().filter(|_| plan.system.guarantees.progress),
            crashes_max: plan.system.guarantees.tolerates_crashes.among(replicas),
            may_wipe_at_once: plan.system.guarantees.tolerates_lost_disks.at_any_time,
            stops_before_removal: system
                .membership()
                .is_some_and(|membership| membership.stop_first),
            faults,
        }
    }

    /// Returns the cluster without the faults that some trial has found not to work on its nodes.
    pub(super) fn usable(&self, records: &[Record]) -> Self {
        let own = records.iter().filter(|record| record.trial.config.nodes == self.nodes);
        let outcomes = own.filter_map(|record| Some(&record.outcome.as_ref()?.run));
        let unsupported =
            BTreeSet::from_iter(outcomes.flat_map(|outcome| outcome.unsupported.keys()));
        let mut cluster = self.clone();
        cluster.faults.retain(|fault| !unsupported.contains(&fault.name));
        for fault in &mut cluster.faults {
            fault.at_crash_points &=
                !unsupported.contains(&format!("{}{AT_CRASH_POINTS}", fault.name));
        }
        cluster
    }

    /// Returns the columns of a scorecard in which the faults count.
    pub(super) fn columns(&self) -> BTreeSet<Column> {
        let mut columns = BTreeSet::from([Column::Mixes]);
        for fault in &self.faults {
            columns.extend(fault.has_column().then_some(Column::Family(fault.family)));
            columns.extend(fault.at_crash_points.then_some(Column::CrashPoints));
        }
        columns
    }

    /// Returns the fault that removes members and adds them again, if there is one.
    pub(super) fn membership(&self) -> Option<&UsableFault> {
        self.faults
            .iter()
            .find(|fault| fault.family == FaultFamily::Membership && !fault.targets.is_empty())
    }

    /// Returns the fault of storms, if there is one.
    pub(super) fn storm(&self) -> Option<&UsableFault> {
        self.faults.iter().find(|fault| fault.family == FaultFamily::Storm)
    }

    /// Returns the most replicas that can be away while the others are a majority.
    pub(super) const fn largest_minority(&self) -> usize {
        self.replicas.saturating_sub(1) / 2
    }

    /// Whether all replicas may crash at once.
    pub(super) const fn tolerates_outage(&self) -> bool {
        self.crashes_max >= self.replicas
    }

    /// Returns the family of faults that keeps the peers of a victim away. If the store cannot do without their
    /// memory, they are only cut off.
    pub(super) const fn absence(&self) -> FaultFamily {
        if self.tolerates_outage() { FaultFamily::Crash } else { FaultFamily::Partition }
    }

    /// Returns the first fault of a family that can hit any one node.
    pub(super) fn plain(&self, family: FaultFamily) -> Option<&UsableFault> {
        self.faults.iter().find(|fault| fault.is_plain() && fault.family == family)
    }
}

impl UsableFault {
    /// Finds the uses of a kind that a test's system and cluster allow. The error is the reason why there
    /// is none.
    fn new(kind: &NemesisKind, test: &Test, replicas: usize) -> Result<Option<Self>, String> {
        let Test { plan, system, registry, .. } = test;
        let check = |spec: FaultSpec, victim: Option<Victim>| {
            let checked = registry.nemeses.check(
                &spec,
                victim.unwrap_or_default(),
                &plan.cluster.nodes,
                &**system,
            );
            checked.map_err(|error| error.messages()[0].clone())
        };
        let accepts = |target: &TargetRule| check(target.spec(&kind.name), target.victim());
        let at_crash_point_of = |role: Role| {
            let point = CrashPoint { call: PointCall::Write, subject: "*".into() };
            let trigger = Some(point.trigger(When::Before, 1));
            check(FaultSpec { trigger, ..FaultSpec::new(&kind.name).on(role) }, None)
        };
        let own = system.custom_faults().iter().find(|fault| fault.name == kind.name);
        let mut targets = match own {
            Some(own) if own.target == Some(Target::Primaries) && replicas == 1 => {
                return Err("a lone node has nobody to hand its leadership to".into());
            }
            Some(own) if own.destructive && replicas == 1 => {
                return Err("a lone node has the only copy of the data".into());
            }
            Some(own) if own.target == Some(Target::Primaries) => vec![TargetRule::LEADER],
            Some(own) if own.scripts.len() < replicas => vec![TargetRule::Default],
            _ => TargetRule::all_for(kind, replicas),
        };
        // Containers lose unsynced writes only with their hosts, and what a minority loses the others replace.
        if system.info().containers.is_some() && kind.disturbance.processes == Processes::PoweredOff
        {
            targets.push(TargetRule::All);
        }
        let operation = own.and_then(|own| own.operation).filter(|_| kind.instantaneous);
        if operation.is_some() && targets.contains(&TargetRule::FOLLOWER) {
            targets.push(TargetRule::SameNode);
        }
        let at_crash_points = at_crash_point_of(Role::Victim);
        let forecast = WaiverForecast::new(plan, &**system);
        let is_tolerated = |target: &TargetRule| {
            let target = if kind.abilities.hits_cluster { TargetRule::All } else { *target };
            !forecast.exceeds_tolerance(target.spec(&kind.name).target.as_ref(), kind.disturbance)
        };
        match kind.family() {
            _ if kind.abilities.only_observes => return Ok(None),
            FaultFamily::Damage if !plan.system.guarantees.damage => {
                return Err("the guarantee `damage` is waived".into());
            }
            FaultFamily::Damage if replicas < 3 => {
                return Err("only a minority is damaged, which takes three replicas".into());
            }
            _ if kind.abilities.hits_cluster && !is_tolerated(&TargetRule::All) => {
                return Err(
                    "the orchestrator may take more replicas at once than the store tolerates"
                        .into(),
                );
            }
            _ if !is_tolerated(&TargetRule::FOLLOWER) => {
                return Err("the store tolerates that on none of its replicas".into());
            }
            FaultFamily::Upgrade | FaultFamily::Storm => accepts(&TargetRule::Default)?,
            _ if kind.abilities.needs_crash_point => at_crash_points.clone()?,
            _ if targets.iter().any(|target| accepts(target).is_ok()) => {}
            _ => targets.iter().rev().try_for_each(accepts)?,
        }
        targets.retain(|target| accepts(target).is_ok() && is_tolerated(target));
        Ok(Some(Self {
            name: kind.name.clone(),
            family: kind.family(),
            effect: kind.disturbance,
            abilities: kind.abilities.clone(),
            targets,
            is_event: kind.instantaneous,
            operation,
            skews: if kind.abilities.skews_clocks { Skew::ALL.into() } else { Vec::new() },
            at_crash_points: at_crash_points.is_ok(),
            at_first_start: at_crash_point_of(Role::FirstStart).is_ok(),
        }))
    }

    /// The name of this fault's move on a target in the coverage: `kill on leader`.
    pub(super) fn move_name(&self, target: TargetRule) -> String {
        format!("{} on {}", self.name, target.name())
    }

    /// Whether the fault can hit any nodes, whatever else happens to them.
    pub(super) const fn is_plain(&self) -> bool {
        self.abilities.hits_any_nodes || self.abilities.hits_links
    }

    /// Whether the fault hits one node, which no other fault should hit meanwhile.
    pub(super) fn needs_own_node(&self) -> bool {
        use FaultFamily::{Damage, Membership, Storm, Upgrade};
        let Abilities { needs_healthy_cluster, needs_crash_point, .. } = self.abilities;
        let is_special = matches!(self.family, Damage | Membership | Upgrade | Storm)
            || self.abilities.hits_cluster;
        !(self.is_plain() || needs_healthy_cluster || needs_crash_point || is_special)
    }

    /// Whether trials play it other than at crash points. Upgrades and storms have no choice of target.
    pub(super) fn has_column(&self) -> bool {
        !self.targets.is_empty() || matches!(self.family, FaultFamily::Upgrade | FaultFamily::Storm)
    }

    /// Whether each injection moves one more node to another build.
    pub(super) fn is_upgrade(&self) -> bool {
        self.family == FaultFamily::Upgrade
    }

    /// Whether the fault leaves its node no data at all.
    pub(super) fn erases_data(&self) -> bool {
        self.effect.disk == Disk::Wiped
    }

    /// Whether the fault puts what a node stores at risk, and can be healed at any moment.
    pub(super) fn strikes_storage(&self) -> bool {
        matches!(self.family, FaultFamily::Disk | FaultFamily::PowerLoss)
            && self.leaves_machine_up()
    }

    /// Whether the fault acts on the links between nodes.
    pub(super) const fn is_between_nodes(&self) -> bool {
        matches!(self.family, FaultFamily::Partition | FaultFamily::Packets)
    }

    /// Whether the fault leaves its nodes serving, so that it can stay while other moves come and go.
    pub(super) const fn lingers(&self) -> bool {
        matches!(self.family, FaultFamily::Clock | FaultFamily::Packets)
            || self.abilities.hits_cluster && !self.is_event
    }

    /// Whether the fault lasts, and leaves its node's machine able to take a command.
    pub(super) fn leaves_machine_up(&self) -> bool {
        !self.is_event && (self.is_plain() || self.needs_own_node())
    }
}

impl TargetRule {
    pub(super) const LEADER: Self = Self::Node(Victim::Leader);
    pub(super) const FOLLOWER: Self = Self::Node(Victim::Follower);

    /// Returns the targets on which a store should survive a kind of fault, among this many replicas.
    fn all_for(kind: &NemesisKind, replicas: usize) -> Vec<Self> {
        let Abilities { hits_any_nodes, hits_links, shapes, .. } = &kind.abilities;
        let is_on_cluster = matches!(kind.family(), FaultFamily::Upgrade | FaultFamily::Storm);
        if kind.abilities.needs_crash_point || is_on_cluster {
            return Vec::new();
        }
        if kind.abilities.hits_cluster {
            return vec![Self::Default];
        }
        let mut targets = vec![Self::LEADER, Self::FOLLOWER];
        // A node's part in recent events makes no difference to its clients.
        if kind.family() == FaultFamily::Clients {
            targets.push(Self::All);
            return if replicas == 1 { vec![Self::FOLLOWER] } else { targets };
        }
        if kind.family() == FaultFamily::Membership {
            targets.push(Self::SameNode);
        } else if !kind.abilities.needs_healthy_cluster && kind.family() != FaultFamily::Damage {
            let by_events = [Victim::Returned, Victim::FurthestBehind, Victim::FormerLeader];
            targets.extend(by_events.map(Self::Node));
        }
        if *hits_any_nodes {
            targets.extend([Self::SameNode, Self::Followers, Self::Majority, Self::All]);
        }
        if *hits_links {
            targets.extend([Self::SameNode, Self::Link]);
        }
        targets.extend(shapes.iter().copied().map(Self::Shape));
        if replicas == 1 {
            targets.retain(|target| matches!(*target, Self::FOLLOWER | Self::SameNode));
        }
        targets
    }

    /// The rule for the victim that the target refers to, unless it keeps the one there is.
    pub(super) const fn victim(self) -> Option<Victim> {
        match self {
            Self::Node(rule) => Some(rule),
            Self::Followers => Some(Victim::Leader),
            Self::SameNode | Self::Role(_) => None,
            _ => Some(Victim::Follower),
        }
    }

    /// The specification of a kind of fault on this target.
    pub(super) fn spec(self, kind: &str) -> FaultSpec {
        let spec = FaultSpec::new(kind);
        match self {
            Self::Node(_) | Self::SameNode => spec.on(Role::Victim),
            Self::Followers | Self::Majority => spec.on(Role::Others),
            Self::Link => spec.on(Target::between(Role::Victim, Role::Partners)),
            Self::All => spec.on(Target::All),
            Self::Shape(shape) => spec.on(Target::Shape(shape)),
            Self::Role(role) => spec.on(role),
            Self::Default => spec,
        }
    }

    /// The number of replicas that a disruptive fault on this target is known to take out of service.
    pub(super) const fn size(self, replicas: usize) -> usize {
        match self {
            Self::Node(_) | Self::Default => 1,
            Self::Followers | Self::Majority => replicas - 1,
            Self::All => replicas,
            Self::SameNode | Self::Link | Self::Shape(_) | Self::Role(_) => 0,
        }
    }

    /// The target's name in the coverage.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Node(Victim::Leader) => "leader",
            Self::Node(Victim::Follower) => "follower",
            Self::Node(Victim::Returned) => "returned",
            Self::Node(Victim::FurthestBehind) => "furthest-behind",
            Self::Node(Victim::FormerLeader) => "former-leader",
            Self::SameNode => "same-node",
            Self::Followers => "followers",
            Self::Majority => "majority",
            Self::All => "all",
            Self::Link => "link",
            Self::Shape(shape) => shape.into(),
            Self::Role(role) => role.keyword(),
            Self::Default => "default",
        }
    }
}
