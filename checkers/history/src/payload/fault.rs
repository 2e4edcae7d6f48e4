//! Fault events in a history, the injections that they form, and per-fault counts.
//!
//! The events of one [`Injection`] of a fault belong to [`Process::Nemesis`], have the
//! fault name as `f`, and are distinguished by `action` and operation type:
//!
//! | action   | type     | meaning                                             |
//! |----------|----------|-----------------------------------------------------|
//! | `plan`   | `info`   | the run will try this fault; recorded once          |
//! | `inject` | `invoke` | nodes and parameters are chosen; nothing is changed |
//! | `inject` | `info`   | the fault was applied; first evidence               |
//! | `hold`   | `info`   | final evidence, usually just before healing         |
//! | `heal`   | `invoke` | healing starts                                      |
//! | `heal`   | `info`   | evidence of healing                                 |

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr};

use super::monitor::decode;
use crate::disturbance::Links;
use crate::{Disturbance, History, Op, OpRef, OpType, Position, Process, Value, ValueRef};

/// The conclusion drawn from the evidence of an injection or a heal.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    Serialize,
    Deserialize,
    Display,
    EnumString,
    IntoStaticStr,
)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Effect {
    /// The fault was observed to take effect or, for a heal, to be gone.
    Proven,
    /// The fault was not applied. It does not count as injected.
    Skipped,
    /// The fault may have been applied, but its effect could not be confirmed.
    Indeterminate,
}

impl Effect {
    /// Returns the name used in histories.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The step of an injection that an event records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, EnumString, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum FaultAction {
    /// The run announces that it will try to inject this fault.
    Plan,
    /// The fault is applied.
    Inject,
    /// The fault is observed once more, just before it is healed.
    Hold,
    /// The fault is removed.
    Heal,
}

impl FaultAction {
    /// Returns the name used in histories.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Recorded observations of a fault or of its healing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence {
    /// The conclusion.
    pub effect: Effect,
    /// A one-line description, such as `1,204 packets dropped`.
    pub summary: String,
    /// Measurements by node, or nil.
    pub figures: Value,
}

/// The payload of one event of the nemesis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FaultEvent {
    /// The fault name, such as `partition`. Stored as the operation's `f`.
    pub fault: String,
    /// The injection's number within the run, from 1; 0 for [`FaultAction::Plan`].
    pub id: u64,
    /// The fault specification as the user wrote it, such as `partition:one`.
    pub spec: String,
    /// The step that this event records.
    pub action: FaultAction,
    /// The fault-specific parameters; nil for [`FaultAction::Plan`].
    pub choice: Value,
    /// The affected nodes, sorted by name.
    pub nodes: Vec<String>,
    /// The fault's effect on each of those nodes.
    pub disturbances: BTreeMap<String, Disturbance>,
    /// The observations, present in every event except invocations and plans.
    pub evidence: Option<Evidence>,
}

impl FaultEvent {
    /// Converts the event to an operation. An inject or heal without evidence is an invocation.
    pub fn to_op(&self) -> Op {
        let begins = matches!(self.action, FaultAction::Inject | FaultAction::Heal);
        let kind = if begins && self.evidence.is_none() { OpType::Invoke } else { OpType::Info };
        let mut pairs: Vec<(Value, Value)> = vec![
            ("id".into(), Value::Int(self.id as i64)),
            ("spec".into(), self.spec.as_str().into()),
            ("action".into(), self.action.as_str().into()),
        ];
        if self.action != FaultAction::Plan {
            let nodes = self.nodes.iter().map(|node| node.as_str().into()).collect();
            pairs.push(("choice".into(), self.choice.clone()));
            pairs.push(("nodes".into(), Value::List(nodes)));
        }
        if !self.disturbances.is_empty() {
            pairs.push(("disturbances".into(), serde_json::json!(self.disturbances).into()));
        }
        if let Some(evidence) = &self.evidence {
            pairs.push(("effect".into(), evidence.effect.as_str().into()));
            pairs.push(("summary".into(), evidence.summary.as_str().into()));
            pairs.push(("figures".into(), evidence.figures.clone()));
        }
        Op::new(kind, Process::Nemesis, &self.fault, Value::Map(pairs))
    }

    /// Parses a recorded event. Returns `None` for any other operation, including the nemesis
    /// operations of other tools.
    pub fn parse(op: OpRef<'_>) -> Option<Self> {
        if op.process() != Process::Nemesis {
            return None;
        }
        let map = op.value().as_map()?;
        let text = |key| map.get(key).and_then(ValueRef::as_str).map(str::to_owned);
        let owned = |key| map.get(key).map_or(Value::Nil, ValueRef::to_value);
        let evidence = text("effect").and_then(|word| word.parse().ok()).map(|effect| Evidence {
            effect,
            summary: text("summary").unwrap_or_default(),
            figures: owned("figures"),
        });
        let nodes = map.get("nodes").into_iter().flat_map(ValueRef::items);
        Some(Self {
            disturbances: decode(&owned("disturbances")).unwrap_or_default(),
            fault: op.f().to_owned(),
            id: u64::try_from(map.get("id")?.as_int()?).ok()?,
            // Earlier releases wrote it under the second name.
            spec: text("spec").or_else(|| text("lane"))?,
            action: text("action")?.parse().ok()?,
            choice: owned("choice"),
            nodes: nodes.filter_map(ValueRef::as_str).map(str::to_owned).collect(),
            evidence,
        })
    }
}

/// A position in the history and its time, in nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// Position of the event.
    pub position: Position,
    /// Time of the event.
    pub time: u64,
}

/// One injection of a fault, from start to healing. Steps that the run never reached are `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Injection {
    /// The fault name.
    pub fault: String,
    /// The injection's number within the run, from 1.
    pub id: u64,
    /// The fault specification as the user wrote it.
    pub spec: String,
    /// The fault-specific parameters.
    pub choice: Value,
    /// The affected nodes, sorted by name.
    pub nodes: Vec<String>,
    /// The fault's effect on each of those nodes.
    pub disturbances: BTreeMap<String, Disturbance>,
    /// The start of injection. Before this, the fault was active nowhere.
    pub begin: Moment,
    /// The end of injection.
    pub applied: Option<Moment>,
    /// The start of healing.
    pub heal: Option<Moment>,
    /// The end of healing. If `healing` is proven, the fault was active nowhere after this.
    pub healed: Option<Moment>,
    /// The last evidence collected while the fault was active.
    pub evidence: Option<Evidence>,
    /// The evidence that the fault was healed.
    pub healing: Option<Evidence>,
}

impl Injection {
    /// Returns `(node, reason)` for each node on which the store did not come back after the fault
    /// was removed. This is a finding about the store; the fault itself counts as healed.
    pub fn failed_restarts(&self) -> Vec<(&str, &str)> {
        let reason =
            |node: &str| self.healing.as_ref()?.figures.get(node)?.get("failed_restart")?.as_str();
        self.nodes.iter().filter_map(|node| Some((node.as_str(), reason(node)?))).collect()
    }

    /// Returns whether the [failed restart](Self::failed_restarts) of a node did not get its full time, because the
    /// store needed its operator.
    pub fn awaits_operator(&self, node: &str) -> bool {
        self.healing
            .as_ref()
            .and_then(|healing| healing.figures.get(node)?.get("awaits_operator"))
            .is_some()
    }

    /// Returns who brought about an outage that no plan asked for: the node whose store fenced a peer or
    /// exited on purpose, the orchestrator, or `deposed` for a repair. `None` for a planned fault.
    pub fn caused_by(&self) -> Option<&str> {
        self.choice.get("by")?.as_str()
    }

    /// Returns the fault's effect on a node.
    pub fn disturbance_on(&self, node: &str) -> Disturbance {
        self.disturbances.get(node).copied().unwrap_or_default()
    }

    /// Returns whether the fault's effect on some node has a property.
    pub fn has(&self, property: impl Fn(Disturbance) -> bool) -> bool {
        self.disturbances.values().copied().any(property)
    }

    /// Returns the nodes on which the fault's effect has a property, sorted by name.
    pub fn nodes_where(&self, property: impl Fn(Disturbance) -> bool) -> Vec<&str> {
        let selected = self.disturbances.iter().filter(|(_, effect)| property(**effect));
        selected.map(|(node, _)| node.as_str()).collect()
    }

    /// The figure by which the evidence of a node says that the store may not have noticed the fault.
    pub const UNNOTICED_FIGURE: &'static str = "may_be_unnoticed";

    /// Returns whether the fault was carried out and yet tests nothing, such as one that only watches.
    pub fn may_be_unnoticed(&self) -> bool {
        let figure =
            |node: &String| self.evidence.as_ref()?.figures.get(node)?.get(Self::UNNOTICED_FIGURE);
        let has_only_listed = !self.crash_points().is_empty() && self.hits().is_empty();
        has_only_listed || self.nodes.iter().any(|node| figure(node).is_some())
    }

    /// Returns the nodes that the fault was aimed at: all its nodes but the far side of a partition.
    pub fn hit_nodes(&self) -> Vec<&str> {
        self.nodes_where(|disturbance| disturbance.links != Links::FarSide)
    }

    /// Returns the nodes that the fault kept entirely out of the cluster while it was in effect,
    /// leaving the others as they were. Empty if it has any other effect.
    pub fn absent_nodes(&self) -> Vec<&str> {
        self.nodes_where(Disturbance::is_absence)
    }

    /// Returns whether the fault took effect. Without evidence, that is indeterminate.
    pub fn effect(&self) -> Effect {
        self.evidence.as_ref().map_or(Effect::Indeterminate, |evidence| evidence.effect)
    }

    /// Returns whether healing was proven.
    pub fn is_healed(&self) -> bool {
        self.healing.as_ref().is_some_and(|evidence| evidence.effect == Effect::Proven)
    }
}

/// Every injection of a history, in the order they began. The [outages](crate::orchestrator::Outage) that an
/// orchestrator has brought about are among them.
pub fn injections(history: &History) -> Vec<Injection> {
    let mut injections: Vec<Injection> = Vec::new();
    let mut by_id: BTreeMap<u64, usize> = BTreeMap::new();
    for (op, event) in fault_events(history) {
        let moment = Moment { position: op.position(), time: op.time() };
        if event.action == FaultAction::Inject && event.evidence.is_none() {
            by_id.insert(event.id, injections.len());
            injections.push(Injection {
                fault: event.fault,
                id: event.id,
                spec: event.spec,
                choice: event.choice,
                nodes: event.nodes,
                disturbances: event.disturbances,
                begin: moment,
                applied: None,
                heal: None,
                healed: None,
                evidence: None,
                healing: None,
            });
            continue;
        }
        let Some(injection) = by_id.get(&event.id).map(|&at| &mut injections[at]) else { continue };
        match (event.action, event.evidence) {
            (FaultAction::Inject, evidence) => {
                injection.applied = Some(moment);
                injection.evidence = evidence;
            }
            (FaultAction::Hold, evidence) => {
                injection.evidence = evidence.or_else(|| injection.evidence.take())
            }
            (FaultAction::Heal, None) => injection.heal = Some(moment),
            (FaultAction::Heal, evidence) => {
                injection.healed = Some(moment);
                injection.healing = evidence;
            }
            (FaultAction::Plan, _) => {}
        }
    }
    super::orchestrator::add_outages(history, &mut injections);
    injections
}

/// Injection counts of one fault.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectionCounts {
    /// Injections started: the sum of `proven`, `skipped` and `indeterminate`.
    pub injected: u64,
    /// Injections observed to take effect.
    pub proven: u64,
    /// Injections that were not applied.
    pub skipped: u64,
    /// Injections whose effect could not be confirmed.
    pub indeterminate: u64,
    /// Injections that were not skipped and were proven healed.
    pub healed: u64,
}

impl InjectionCounts {
    /// Returns the number of injections that may still be active.
    pub const fn unhealed(&self) -> u64 {
        self.injected - self.skipped - self.healed
    }
}

/// Counts injections by fault. A fault that was planned but never injected has zero counts. The outages
/// that [no plan asked for](Injection::caused_by) are not counted.
pub fn coverage(history: &History) -> BTreeMap<String, InjectionCounts> {
    let mut faults: BTreeMap<String, InjectionCounts> = BTreeMap::new();
    for (_, event) in fault_events(history).filter(|(_, event)| event.action == FaultAction::Plan) {
        faults.entry(event.fault).or_default();
    }
    for injection in injections(history).iter().filter(|injection| injection.caused_by().is_none())
    {
        let coverage = faults.entry(injection.fault.clone()).or_default();
        coverage.injected += 1;
        match injection.effect() {
            Effect::Proven => coverage.proven += 1,
            Effect::Skipped => coverage.skipped += 1,
            Effect::Indeterminate => coverage.indeterminate += 1,
        }
        if injection.effect() != Effect::Skipped && injection.is_healed() {
            coverage.healed += 1;
        }
    }
    faults
}

/// Iterates over the fault events of a history.
fn fault_events(history: &History) -> impl Iterator<Item = (OpRef<'_>, FaultEvent)> {
    history.ops().filter_map(|op| FaultEvent::parse(op).map(|event| (op, event)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Header;

    fn event(id: u64, action: FaultAction, effect: Option<Effect>) -> FaultEvent {
        FaultEvent {
            fault: "partition".into(),
            id,
            spec: "partition:one".into(),
            action,
            choice: Value::Map(vec![("shape".into(), "one".into())]),
            nodes: vec!["n1".into(), "n2".into()],
            disturbances: [("n1".into(), crate::disturbance::Clock::JumpMs(-5).into())].into(),
            evidence: effect.map(|effect| Evidence {
                effect,
                summary: "12 packets dropped".into(),
                figures: Value::Map(vec![("n1".into(), Value::Int(12))]),
            }),
        }
    }

    fn history(events: &[FaultEvent]) -> History {
        let ops: Vec<Op> = events
            .iter()
            .enumerate()
            .map(|(i, event)| Op { time: i as u64 * 10, ..event.to_op() })
            .collect();
        History::from_ops(Header::default(), &ops)
    }

    #[test]
    fn payload_survives_a_history() {
        let events = [
            event(1, FaultAction::Inject, None),
            event(1, FaultAction::Inject, Some(Effect::Proven)),
            event(1, FaultAction::Hold, Some(Effect::Indeterminate)),
            event(1, FaultAction::Heal, None),
            event(1, FaultAction::Heal, Some(Effect::Proven)),
        ];
        let history = history(&events);
        let read: Vec<FaultEvent> = history.ops().filter_map(FaultEvent::parse).collect();
        assert_eq!(read, events);
        let invocations = history.ops().filter(|op| op.kind() == OpType::Invoke).count();
        assert_eq!(invocations, 2);
    }

    #[test]
    fn the_last_evidence_decides() {
        let history = history(&[
            event(1, FaultAction::Inject, None),
            event(1, FaultAction::Inject, Some(Effect::Proven)),
            event(1, FaultAction::Hold, Some(Effect::Indeterminate)),
            event(1, FaultAction::Heal, None),
            event(1, FaultAction::Heal, Some(Effect::Proven)),
        ]);
        let injections = injections(&history);
        assert_eq!(injections.len(), 1);
        assert_eq!(injections[0].effect(), Effect::Indeterminate);
        assert_eq!(injections[0].begin, Moment { position: Position::new(0), time: 0 });
        assert_eq!(injections[0].healed, Some(Moment { position: Position::new(4), time: 40 }));
    }

    /// Overlapping injections, one cut short, one skipped and one never tried are counted apart.
    #[test]
    fn coverage_counts_each_outcome() {
        let planned = FaultEvent {
            fault: "pause".into(),
            choice: Value::Nil,
            nodes: vec![],
            ..event(0, FaultAction::Plan, None)
        };
        let history = history(&[
            planned,
            event(1, FaultAction::Inject, None),
            event(2, FaultAction::Inject, None),
            event(1, FaultAction::Inject, Some(Effect::Proven)),
            event(2, FaultAction::Inject, Some(Effect::Skipped)),
            event(1, FaultAction::Heal, None),
            event(1, FaultAction::Heal, Some(Effect::Proven)),
            event(3, FaultAction::Inject, None),
        ]);
        let coverage = coverage(&history);
        assert_eq!(coverage["pause"], InjectionCounts::default());
        let partition = coverage["partition"];
        assert_eq!(
            partition,
            InjectionCounts { injected: 3, proven: 1, skipped: 1, indeterminate: 1, healed: 1 }
        );
        assert_eq!(partition.unhealed(), 1);
    }

    /// Nemesis events of other harnesses, and client events, are not mistaken for ours.
    #[test]
    fn foreign_events_are_ignored() {
        let foreign = Op::new(OpType::Info, Process::Nemesis, "start", Value::str("n1"));
        let client =
            Op { process: Process::Client(0), ..event(1, FaultAction::Inject, None).to_op() };
        let history = History::from_ops(Header::default(), &[foreign, client]);
        assert!(injections(&history).is_empty());
        assert!(coverage(&history).is_empty());
    }
}
