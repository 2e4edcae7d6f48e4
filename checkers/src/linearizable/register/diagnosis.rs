//! Tells lost writes and reads of rolled-back writes from stale reads.
//!
//! All three look alike to a search for a legal order: an operation sees a value that had been
//! replaced. They have different cures, so this module looks at who saw the old value. A read may
//! come from a lagging replica. A successful compare-and-set, or reads through every node after a
//! fault, show the state that the store really has.
//!
//! | history | anomaly |
//! |---|---|
//! | write 1; write 2; read 1; the final reads return 2 | `stale-read` |
//! | write 1; write 2; cas 1→3 succeeds | `lost-acked-write` |
//! | write 1; one node returns nil, 1, nil; all final reads return nil | `stale-read` |
//! | write 1; write 2 times out; read 2; the final reads return 1 | `rolled-back-read` |

use std::collections::{BTreeMap, BTreeSet};

use deposed_history::fencing::final_phase;
use deposed_history::{History, OpType, Outcome, Position, Process, ValueRef};
use rustc_hash::{FxHashMap, FxHashSet};

use super::access::Access;
use super::weak_reads;
use crate::analysis::{counted, introduction};
use crate::linearizable::writes::check_writes;
use crate::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Edge, EdgeKind, LastWrite, Linearizable,
    ModelKind, Occurrences, Verdict, Waived,
};

/// At most this many keys are listed for each kind; all are counted.
const LISTED_MAX: usize = 16;

/// Checks that keyed compare-and-set registers are linearizable, and names the worst anomaly that
/// each key proves: `lost-acked-write`, then `rolled-back-read`, then whatever the search found.
#[derive(Debug, Clone, Copy, Default)]
pub struct Registers;

impl Checker for Registers {
    fn name(&self) -> &str {
        "linearizable"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let mut analysis =
            Linearizable::new(ModelKind::CasRegister).keyed(true).check(history, budget);
        // Without a decision on every key, the diagnosed keys may not be among those counted.
        if analysis.verdict != Verdict::Invalid || !analysis.undecided.is_empty() {
            return analysis;
        }
        let keys = Access::by_key(history);
        let context = Context::new(history);
        let mut listed = [Vec::new(), Vec::new()];
        for (key, accesses) in keys.iter().take_while(|_| budget.check().is_ok()) {
            let Some(reversal) = Register::new(accesses).diagnose(&context) else { continue };
            if !reversal.holds_in(accesses) {
                continue;
            }
            let anomaly = reversal.explain(&context, *key);
            analysis.anomalies.retain(|other| other.key != anomaly.key);
            let all: &mut Occurrences =
                analysis.figures.violations.entry(anomaly.kind.clone()).or_default();
            all.count += 1;
            if all.count <= LISTED_MAX as u64 {
                listed[usize::from(!anomaly.kind.is_loss())].push(anomaly);
            }
        }
        analysis.anomalies.splice(..0, listed.concat());
        for (kind, all) in &analysis.figures.violations {
            analysis.summary += &format!("; {kind} on {}", counted(all.count as usize, "key"));
        }
        analysis
    }

    /// Reads that may be stale must still return what was written, and the final ones show a loss or a rollback.
    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        if !waived.spares_writes() {
            let mut analysis = self.check(history, budget).waive(waived);
            // The check of a key has stopped at its first anomaly. A waived one must not hide a made-up value.
            if analysis.has_waived_anomalies() && analysis.anomalies.is_empty() {
                let reads = LastWrite.check_without(waived, history, budget);
                analysis.anomalies = reads.anomalies;
                analysis.anomaly_count = reads.anomaly_count;
                analysis.figures.violations = reads.figures.violations;
                if budget.has_run_out() {
                    analysis.undecided.extend(reads.undecided);
                }
            }
            return analysis.settled();
        }
        let writes = check_writes(self, history, budget);
        if writes.verdict == Verdict::Invalid {
            return writes;
        }
        let mut reads = weak_reads::check(waived, history, budget);
        reads.undecided.extend(writes.undecided);
        let summary = format!("{}; {}", writes.summary, reads.summary);
        Analysis { checker: writes.checker, summary, ..reads }.settled()
    }
}

/// The facts about the whole history that the diagnosis of each key needs.
struct Context<'h> {
    history: &'h History,
    /// The position at which the final phase begins.
    final_phase: Position,
    /// The positions at which a fault begins or is healed, ascending.
    faults: Vec<Position>,
    /// The nodes through which an operation succeeded.
    nodes: BTreeSet<Option<&'h str>>,
}

impl<'h> Context<'h> {
    fn new(history: &'h History) -> Self {
        let faults = history
            .ops()
            .filter(|op| op.process() == Process::Nemesis && op.kind() == OpType::Invoke);
        let ok = history.calls().iter().filter(|call| call.outcome() == Outcome::Ok);
        Self {
            history,
            final_phase: final_phase(history).unwrap_or(Position::NEVER),
            faults: faults.map(|op| op.position()).collect(),
            nodes: ok.map(|call| history.op(call.invocation()).node()).collect(),
        }
    }
}

/// A write that certainly replaced a value, and a later operation that saw that value again.
#[derive(Debug, Clone, Copy)]
struct Reversal<'h> {
    write: Access<'h>,
    /// The operation that shows that the write took effect: itself if it was acknowledged, or else
    /// the first to see its value.
    shown_by: Access<'h>,
    observer: Access<'h>,
}

/// The accesses to one register, in order of invocation.
struct Register<'s, 'h> {
    accesses: &'s [Access<'h>],
    /// The position by which each value was written for the last time, where that is known.
    settled: FxHashMap<ValueRef<'h>, Option<Position>>,
    /// The writes that took effect with what shows it, in order of invocation.
    effective: Vec<(Access<'h>, Access<'h>)>,
}

impl<'s, 'h> Register<'s, 'h> {
    fn new(accesses: &'s [Access<'h>]) -> Self {
        let mut writers: FxHashMap<ValueRef<'h>, usize> = FxHashMap::default();
        let mut first_sight: FxHashMap<ValueRef<'h>, Access<'h>> = FxHashMap::default();
        for access in accesses {
            access.wrote.into_iter().for_each(|value| *writers.entry(value).or_default() += 1);
            if let Some(value) = access.saw {
                let first = first_sight.entry(value).or_insert(*access);
                if access.acknowledged < first.acknowledged {
                    *first = *access;
                }
            }
        }
        let mut settled = FxHashMap::from_iter([(ValueRef::Nil, Some(Position::FIRST))]);
        let mut effective = Vec::new();
        for (write, value) in accesses.iter().filter_map(|access| Some((*access, access.wrote?))) {
            let is_unique = writers[&value] == 1 && !value.is_nil();
            let seen = first_sight
                .get(&value)
                .filter(|seen| is_unique && seen.acknowledged > Some(write.invocation));
            let shown_by = write.acknowledged.map(|_| write).or(seen.copied());
            effective.extend(shown_by.map(|shown_by| (write, shown_by)));
            let by = [shown_by, seen.copied()]
                .into_iter()
                .filter_map(|access| access?.acknowledged)
                .min();
            let last = settled.entry(value).or_insert(Some(Position::FIRST));
            *last = last.zip(by).map(|(last, by)| last.max(by));
        }
        Self { accesses, settled, effective }
    }

    /// Returns the accesses that were invoked after a position.
    fn after(&self, position: Position) -> impl Iterator<Item = &Access<'h>> {
        self.accesses.iter().filter(move |access| access.invocation > position)
    }

    /// Returns every operation that saw a value after an acknowledged write, or else after an
    /// unacknowledged one, had replaced it.
    fn reversals(&self, acknowledged: bool) -> Vec<Reversal<'h>> {
        let mut writes = self.effective.clone();
        writes.retain(|(write, _)| write.acknowledged.is_some() == acknowledged);
        // For each write, the one that is shown soonest among it and those invoked later.
        let mut soonest = writes.clone();
        for index in (1..soonest.len()).rev() {
            if soonest[index].1.acknowledged < soonest[index - 1].1.acknowledged {
                soonest[index - 1] = soonest[index];
            }
        }
        let reversal = |&observer: &Access<'h>| {
            let settled = (*self.settled.get(&observer.saw?)?)?;
            let &(write, shown_by) =
                soonest.get(writes.partition_point(|(write, _)| write.invocation < settled))?;
            let is_reversed = shown_by.acknowledged? < observer.invocation;
            is_reversed.then_some(Reversal { write, shown_by, observer })
        };
        self.accesses.iter().filter_map(reversal).collect()
    }

    /// Returns a reversal after a fault that every node showed, if nothing that had been
    /// acknowledged by then ever came back. A write that was under way may have hidden it since.
    fn on_every_node(
        &self,
        missed: &[Reversal<'h>],
        context: &Context<'_>,
    ) -> Option<Reversal<'h>> {
        let last = missed.last()?;
        let of_same_value =
            || missed.iter().filter(|other| other.observer.saw == last.observer.saw);
        let first = *of_same_value().next()?;
        let since = first.observer.invocation;
        let nodes: BTreeSet<_> = of_same_value()
            .map(|found| context.history.op(found.observer.invocation).node())
            .collect();
        let before = self
            .accesses
            .iter()
            .filter(|access| access.acknowledged.is_some_and(|end| end < since));
        let gone: FxHashSet<_> = before
            .filter_map(|access| access.wrote)
            .filter(|&value| Some(value) != first.observer.saw)
            .collect();
        let mut later = self.after(since);
        let follows_fault =
            context.faults.iter().any(|&fault| first.write.invocation < fault && fault < since);
        (follows_fault
            && nodes == context.nodes
            && !later.any(|access| access.saw.is_some_and(|value| gone.contains(&value))))
        .then_some(first)
    }

    /// Returns whether a node that showed the old value of a reversal went back to the current one,
    /// with no fault in between. Such a node asks one replica or another, as in a store without a leader,
    /// so none of its replies shows the state that the store really has.
    fn flaps(
        &self,
        reversal: &Reversal<'h>,
        missed: &[Reversal<'h>],
        context: &Context<'_>,
    ) -> bool {
        let period =
            |access: &Access<'_>| context.faults.partition_point(|&at| at < access.invocation);
        let outdated = BTreeSet::from_iter(missed.iter().map(|found| found.observer.invocation));
        let mut first_miss = BTreeMap::new();
        for access in self.accesses.iter().filter(|one| period(one) == period(&reversal.observer)) {
            let node = context.history.op(access.invocation).node();
            if outdated.contains(&access.invocation) {
                if access.saw == reversal.observer.saw {
                    first_miss.entry(node).or_insert(*access);
                }
            } else if let Some((miss, value)) = first_miss.get(&node).zip(access.saw) {
                let settled = self.settled.get(&value).copied().flatten();
                if settled.is_some_and(|at| at < miss.invocation)
                    && miss.acknowledged < Some(access.invocation)
                {
                    return true;
                }
            }
        }
        false
    }

    /// Returns the reversal that proves the most: a lost write, or else a rolled-back one.
    fn diagnose(&self, context: &Context<'_>) -> Option<Reversal<'h>> {
        let history = context.history;
        let start = context.final_phase;
        let finals = self.after(start).filter(|access| access.wrote.is_none());
        let last_by_node: BTreeMap<_, _> =
            finals.map(|read| (history.op(read.invocation).node(), read.invocation)).collect();
        // A reversal shows the real state if the final reads of all nodes or a cas observed it.
        let authoritative = |found: &[Reversal<'h>]| {
            let seen_by = |read: &Position| {
                found.iter().find(|reversal| reversal.observer.invocation == *read)
            };
            let on_every_node: Option<Vec<_>> = last_by_node.values().map(seen_by).collect();
            let by_cas = || found.iter().find(|reversal| reversal.observer.wrote.is_some());
            on_every_node.and_then(|all| all.last().copied()).or_else(by_cas).copied()
        };
        let missed = self.reversals(true);
        let undone = self.reversals(false);
        // A replica that misses acknowledged writes also misses others that are not undone.
        let never_seen_again = || {
            let reversal = *undone.first().filter(|_| missed.is_empty())?;
            let mut later = self.after(reversal.observer.invocation);
            later.all(|access| access.saw != reversal.write.wrote).then_some(reversal)
        };
        authoritative(&missed)
            .or_else(|| self.on_every_node(&missed, context))
            .filter(|reversal| !self.flaps(reversal, &missed, context))
            .or_else(|| authoritative(&undone))
            .or_else(never_seen_again)
    }
}

impl<'h> Reversal<'h> {
    /// Verifies the contradiction directly from the operations of the key.
    fn holds_in(&self, accesses: &[Access<'h>]) -> bool {
        let Self { write, shown_by, observer } = *self;
        let writers = |value| accesses.iter().filter(move |access| access.wrote == value);
        let ends_before =
            |access: &Access<'_>, position| access.acknowledged.is_some_and(|end| end < position);
        let is_identified = |value: Option<ValueRef<'h>>| {
            writers(value).count() == 1 && value != Some(ValueRef::Nil)
        };
        let took_effect = shown_by.invocation == write.invocation
            || shown_by.saw == write.wrote && is_identified(write.wrote);
        let was_written_before = writers(observer.saw)
            .all(|old| ends_before(old, write.invocation))
            || is_identified(observer.saw)
                && accesses.iter().any(|access| {
                    access.saw == observer.saw && ends_before(access, write.invocation)
                });
        took_effect
            && was_written_before
            && ends_before(&shown_by, observer.invocation)
            && write.wrote != observer.saw
    }

    fn explain(&self, context: &Context<'_>, key: ValueRef<'h>) -> Anomaly {
        let Self { write, shown_by, observer } = *self;
        let [new, old] = [write.wrote, observer.saw].map(|value| value.unwrap_or(ValueRef::Nil));
        let is_final = context.final_phase < observer.invocation;
        let (saw, evidence) = match (observer.wrote, is_final) {
            (Some(next), _) => (
                format!("changed the value from {old} to {next}"),
                format!("a later compare-and-set found {old}"),
            ),
            (None, true) => {
                (format!("read {old} after recovery"), format!("a final read returned {old}"))
            }
            (None, false) if write.acknowledged.is_some() => (
                format!("read {old}"),
                format!("after a fault, reads through every node returned {old}"),
            ),
            (None, false) => (format!("read {old}"), format!("a later read returned {old}")),
        };
        let (kind, summary, mut actions) = match write.acknowledged {
            Some(_) => (
                AnomalyKind::LostAckedWrite,
                format!("the write of {new} was acknowledged, but {evidence}"),
                vec![(write.invocation, format!("wrote {new}"))],
            ),
            None => (
                AnomalyKind::RolledBackRead,
                format!("the unacknowledged write of {new} was seen, but {evidence}"),
                vec![
                    (write.invocation, format!("tried to write {new}, with an unknown outcome")),
                    (shown_by.invocation, format!("saw {new}")),
                ],
            ),
        };
        actions.push((observer.invocation, saw));
        let shown = actions.len() - 1;
        let last = actions.len();
        let edge = |from: Access<'_>, to: Access<'_>, kind, because| Edge {
            from: from.invocation,
            to: to.invocation,
            kind,
            because,
        };
        let replaced = match old.is_nil() {
            true => "the key was no longer empty after T1".into(),
            false => format!("{old} was written before T1 began, and never again"),
        };
        let mut edges = Vec::new();
        if write.acknowledged.is_none() {
            let because = format!("only T1 wrote the {new} that T2 saw");
            edges.push(edge(write, shown_by, EdgeKind::WriteRead, because));
        }
        let because = format!("T{shown} had returned before T{last} was invoked");
        edges.push(edge(shown_by, observer, EdgeKind::RealTime, because));
        let because = format!("T{last} saw {old}, but {replaced}");
        edges.push(edge(observer, write, EdgeKind::ReadWrite, because));
        let introductions = (1..).zip(&actions).map(|(number, (position, action))| {
            introduction(context.history, number, *position, action)
        });
        let witness = actions.iter().map(|(position, _)| *position).collect();
        let mut anomaly = Anomaly::new(kind, summary, introductions.collect(), witness);
        anomaly.set_key(key);
        Anomaly { edges, ..anomaly }
    }
}

#[cfg(test)]
mod tests {
    use deposed_history::{Header, LogEvent, Op, OpType, Process, Value};

    use super::*;

    /// Builds consecutive operations: `w1` writes 1, `w1?` without a reply, `c12` changes 1 to 2,
    /// `r1` reads 1, `R1` does so through a second node, 0 is nil, `!` is a fault,
    /// and `|` starts the final phase.
    fn history(script: &str) -> History {
        let mut ops = Vec::new();
        for (process, word) in (0..).zip(script.split_whitespace()) {
            let value = |at: usize| match word.as_bytes()[at] - b'0' {
                0 => Value::Nil,
                digit => Value::Int(digit.into()),
            };
            let (f, request, reply) = match &word[..1] {
                "|" => {
                    ops.push(LogEvent::FinalPhase.to_op());
                    continue;
                }
                "!" => {
                    ops.push(Op::new(OpType::Invoke, Process::Nemesis, "kill", Value::Nil));
                    continue;
                }
                "w" => ("write", value(1), value(1)),
                "c" => ("cas", Value::pair(value(1), value(2)), Value::pair(value(1), value(2))),
                _ => ("read", Value::Nil, value(1)),
            };
            let end = if word.ends_with('?') { OpType::Info } else { OpType::Ok };
            ops.extend([(OpType::Invoke, request), (end, reply)].map(|(kind, value)| Op {
                node: Some(if word.starts_with('R') { "n2" } else { "n1" }.into()),
                ..Op::new(kind, Process::Client(process), f, Value::pair("k", value))
            }));
        }
        (0..).zip(&mut ops).for_each(|(index, op)| op.index = index);
        History::from_ops(Header { keyed: true, ..Header::default() }, &ops)
    }

    #[test]
    fn each_key_is_named_after_the_worst_that_it_proves() {
        for (script, expected) in [
            ("w1 w2 | r1 R1", "lost-acked-write"),
            ("w1 | r0", "lost-acked-write"),
            ("w1 w2 r1 c13 | r3", "lost-acked-write"),
            ("w1 w2 r1 r2 w3 | r2", "lost-acked-write"),
            ("w1 w2 ! r1 R1 w3 | r3", "lost-acked-write"),
            ("w1 w2 r1 R1 w3 | r3", "stale-read"),
            ("w1 w2 ! R1 w3 | r3", "stale-read"),
            ("w1 w2 ! r1 R1 r2 w3 | r3", "stale-read"),
            ("w1 w2 r1 | r2", "stale-read"),
            ("w1 w2 | r1 r2", "stale-read"),
            ("w1 w2 | r1 R2", "stale-read"),
            ("w1 r0 r1 | r0 R0", "stale-read"),
            ("w1 r0 r1 c02 | r2", "stale-read"),
            ("w1 r0 r1 ! | r0 R0", "lost-acked-write"),
            ("w1 R0 r1 | r0 R0", "lost-acked-write"),
            ("w1 w2? r2 | r1", "rolled-back-read"),
            ("w1 w2? r2 r1 w3 | r3", "rolled-back-read"),
            ("w1 w2? r2 R1 r2 | r2", "stale-read"),
            ("w1 w2? r2 R1 w3 R1 | r3", "stale-read"),
            ("w1 w2? | r1", ""),
            ("w1? w2 | r1", ""),
        ] {
            let analysis = Registers.check(&history(script), &Budget::unlimited());
            let kinds =
                Vec::from_iter(analysis.anomalies.iter().map(|anomaly| anomaly.kind.as_str()));
            assert_eq!(kinds.join(" "), expected, "{script}");
        }
    }

    #[test]
    fn weak_reads_must_still_be_committed() {
        let regular = crate::Guarantees { regular_reads: true, ..Default::default() };
        let stale = crate::Guarantees { linearizable_reads: false, ..Default::default() };
        for (script, expected) in [
            ("w1 w2? r2 | r1 R1", "rolled-back-read"),
            ("w1? r1 | r0", "rolled-back-read"),
            ("w1? c12? r2 | r1", "rolled-back-read"),
            ("w1? c12? c23? r3 | r1", "rolled-back-read"),
            ("w1 c12? c13? r2 r3 w4 | r4", "rolled-back-read"),
            ("w1 c12? r2 c13 | r3", "rolled-back-read"),
            ("w1 w2? r2 c13 | r3", "rolled-back-read"),
            ("w1 w2? r2 c13 | r2", ""),
            ("w1? c12? c23? r3 r1 | r3", ""),
            ("w1? w2? r2 | r1", ""),
            ("w1 w2? r2 r1", ""),
            ("w1 w2? r2 | r1 R2", ""),
            ("w1 w2? r2 | r1 r2 r1", ""),
            ("w1 w2? r2 w1 | r1", ""),
        ] {
            let kinds = |waived: &Waived| {
                let analysis =
                    Registers.check_without(waived, &history(script), &Budget::unlimited());
                String::from_iter(analysis.anomalies.iter().map(|anomaly| anomaly.kind.as_str()))
            };
            for weak in [regular.waived_always(), stale.waived_always()] {
                assert_eq!(kinds(&weak), expected, "{script}");
                for setting in ["committed_reads", "durability"] {
                    let mut weaker = weak.clone();
                    weaker.lift(setting, setting);
                    assert_eq!(kinds(&weaker), "", "{script} without {setting}");
                }
            }
        }
    }

    #[test]
    fn weak_reads_are_held_to_the_order_that_compare_and_set_proves() {
        let regular = crate::Guarantees { regular_reads: true, ..Default::default() };
        let stale = crate::Guarantees { linearizable_reads: false, ..Default::default() };
        for (script, expected) in [
            ("w1? c12 | r1", ["lost-acked-write"; 2]),
            ("w1? c12? c23 | r1 R2", ["lost-acked-write"; 2]),
            ("w1? c12? c23 | r3 r1", ["lost-acked-write"; 2]),
            ("w1 c12? w3 | r2", ["lost-acked-write"; 2]),
            ("c23? | r3", ["not-linearizable"; 2]),
            ("w1? c12? c23 r1 | r3", ["stale-read", ""]),
            ("w1? c12? c23 | r1 R3", ["stale-read", ""]),
            ("w1? c12? c23 | r1 r3 r1", ["stale-read", ""]),
            ("w2 w3 w1? c12? r2 | r1", ["rolled-back-read", ""]),
            ("w1? c12? w3 | r2", [""; 2]),
        ] {
            let kinds = [regular.waived_always(), stale.waived_always()].map(|weak| {
                let found = Registers.check_without(&weak, &history(script), &Budget::unlimited());
                String::from_iter(found.anomalies.iter().map(|anomaly| anomaly.kind.as_str()))
            });
            assert_eq!(kinds, expected, "{script}");
        }
    }

    #[test]
    fn a_reversal_is_never_linearizable() {
        let words = ["w1", "w2", "w1?", "w2?", "c12", "c12?", "c21", "r0", "r1", "r2"];
        let mut found = 0;
        for number in 0..10_000 {
            let script = [1, 10, 100, 1000].map(|digit| words[number / digit % 10]).join(" ");
            let history = history(&script);
            let accesses =
                history.calls().iter().filter_map(|call| Some(Access::parse(&history, call)?.1));
            let accesses = Vec::from_iter(accesses);
            let register = Register::new(&accesses);
            for reversal in [register.reversals(true), register.reversals(false)].concat() {
                let search =
                    Linearizable::new(ModelKind::CasRegister).check(&history, &Budget::unlimited());
                assert!(
                    reversal.holds_in(&accesses) && search.verdict == Verdict::Invalid,
                    "{script}"
                );
                found += 1;
            }
        }
        assert!(found > 1000, "{found}");
    }
}
