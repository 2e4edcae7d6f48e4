//! Decides whether a run tested enough for the absence of anomalies to mean anything.
//!
//! Every gap found here prevents `valid`. The gaps that show in a bare history (an operation that
//! never succeeded, a fault that was never proven) are found by [`deposed_checkers::Stats`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::{Analysis, Budget, Checker};
use deposed_core::plan::Plan;
use deposed_history::fencing::final_phase;
use deposed_history::{
    Call, Effect, Episode, History, Leadership, OpType, PRECONDITION, ServiceChange, episodes,
    failovers, leadership,
};
use deposed_report::{COVERAGE, Ending, is_served, is_write};

use super::check::undecided;
use crate::run_dir::RunRecord;

/// The bounds of the fault-free time after which a store must serve writes again. Between them, it
/// is a third of the run.
const RECOVERY_TIME: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(60));

/// The checker that reports the gaps of a run. It is a pure function of the run directory.
pub(super) struct Coverage<'a> {
    pub(super) plan: &'a Plan,
    pub(super) record: &'a RunRecord,
    /// Whether the workload is only meaningful if the primary changes.
    pub(super) tests_failover: bool,
}

impl Checker for Coverage<'_> {
    fn name(&self) -> &str {
        COVERAGE
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let gaps = self.gaps(history);
        let summary = match gaps.len() {
            0 => "no evidence is missing".into(),
            1 => "1 gap in the evidence".into(),
            count => format!("{count} gaps in the evidence"),
        };
        let gaps = gaps.into_iter().map(|gap| undecided(history, gap)).collect();
        Analysis::from_findings(COVERAGE, summary, Vec::new(), gaps)
    }
}

/// Reports final operations whose last attempt failed. A readiness check may pass on a store that
/// serves nothing, and a history without reads after the faults satisfies most models.
fn failed_final_reads(history: &History) -> Option<String> {
    let start = final_phase(history)?;
    let mut last_attempts = BTreeMap::new();
    for call in history.calls().iter().filter(|call| call.invoke > start) {
        let op = history.op(call.invoke);
        if op.process().client().is_some() {
            let keyed = op.pair().filter(|_| history.header().keyed);
            let object = keyed.map_or(op.value(), |(key, _)| key).to_string();
            last_attempts.insert((op.f(), object), call.complete().unwrap_or(call.invoke));
        }
    }
    let attempts = last_attempts.values().map(|&position| history.op(position));
    let failed: Vec<_> = attempts.filter(|op| op.kind() != OpType::Ok).collect();
    let error = failed.last()?.error().as_str().unwrap_or("no reply");
    Some(format!(
        "the store did not recover: {} of {} final reads kept failing after all faults were healed: {error}",
        failed.len(),
        last_attempts.len()
    ))
}

impl Coverage<'_> {
    /// Returns one sentence for each gap, likely causes before their consequences.
    fn gaps(&self, history: &History) -> Vec<String> {
        let mut episodes = episodes(history);
        episodes.retain(|episode| episode.effect() != Effect::Skipped);
        let leadership = leadership(history);
        let unhealed = episodes.iter().filter(|episode| !episode.is_healed());

        let mut gaps = Vec::from_iter(early_end(&self.record.ending));
        gaps.extend(self.store_failures(history, &episodes));
        gaps.extend(failed_final_reads(history).filter(|_| self.record.ending == Ending::Normal));
        gaps.extend(self.record.missing.iter().cloned());
        gaps.extend(
            unhealed.map(|e| {
                format!("{} on {} was not verified as healed", e.fault, e.nodes.join(" "))
            }),
        );
        // After an early end, these would only restate it.
        if self.record.ending == Ending::Normal {
            gaps.extend(self.writes_stopped(history, &episodes));
            gaps.extend(self.unserved_nodes(history, &leadership));
            gaps.extend(self.missing_failover(&leadership));
        }
        gaps.iter().map(|gap| one_line(gap)).collect()
    }

    /// Reports the first time that the store died or stayed down on each node, unless an injected
    /// fault accounts for it.
    fn store_failures(&self, history: &History, episodes: &[Episode]) -> Vec<String> {
        let on = |node: &str| {
            episodes.iter().filter(|e| e.nodes.iter().any(|n| n == node)).collect::<Vec<_>>()
        };
        let damaged =
            |node: &str, by: u64| on(node).iter().any(|e| e.excuses_crash() && e.begin.time <= by);
        let mut failures = BTreeMap::new();
        let mut report = |node: &str, time: u64, message: String| {
            if !damaged(node, time) {
                failures.entry(node.to_owned()).or_insert(message);
            }
        };
        for episode in episodes {
            for (node, reason) in episode.failed_restarts() {
                let time = episode.healed.unwrap_or(episode.begin).time;
                report(
                    node,
                    time,
                    format!(
                        "the store failed to restart on {node} after {}: {reason}",
                        episode.fault
                    ),
                );
            }
        }
        for op in history.ops() {
            let Some(ServiceChange { node, service, running: false, within_ns }) =
                ServiceChange::parse(op)
            else {
                continue;
            };
            let (earliest, latest) = (op.time().saturating_sub(within_ns), op.time());
            let overlaps = |e: &&Episode| {
                e.begin.time <= latest && e.healed.is_none_or(|end| earliest <= end.time)
            };
            if !on(&node).iter().any(overlaps) {
                let seconds = latest / 1_000_000_000;
                report(
                    &node,
                    latest,
                    format!(
                        "{service} died on {node} about {seconds} s into the run, outside any injected fault; see nodes/{node}/"
                    ),
                );
            }
        }
        for (node, reason) in &self.record.not_recovered {
            report(
                node,
                u64::MAX,
                format!(
                    "the store did not recover on {node} after all faults were healed: {reason}"
                ),
            );
        }
        failures.into_values().collect()
    }

    /// Reports a store that stopped serving writes for good. Readiness checks and final reads
    /// pass on a read-only store, and later faults test nothing.
    fn writes_stopped(&self, history: &History, episodes: &[Episode]) -> Option<String> {
        let writes = || history.calls().iter().filter(|call| is_write(history, call));
        let end = |call: &Call| history.op(call.complete().unwrap_or(call.invoke)).time();
        let last_served = writes().filter(|call| is_served(history, call)).map(end).max()?;
        let first_refused =
            writes().map(|call| history.op(call.invoke).time()).find(|&time| time > last_served)?;
        let last_refused = writes().map(end).max()?;
        // Episodes are in order of injection, and may overlap.
        let (mut fault_free, mut since) = (0, first_refused);
        for episode in episodes {
            fault_free += episode.begin.time.min(last_refused).saturating_sub(since);
            since = since.max(episode.healed.map_or(u64::MAX, |healed| healed.time));
        }
        let fault_free = Duration::from_nanos(fault_free + last_refused.saturating_sub(since));
        let (shortest, longest) = RECOVERY_TIME;
        (fault_free > (self.plan.limits.time / 3).clamp(shortest, longest)).then(|| {
            format!(
                "the store did not recover: it served no write after {} s, although {} s without any \
                 fault followed; if it only needs longer, raise --time",
                last_served / 1_000_000_000,
                fault_free.as_secs()
            )
        })
    }

    /// Reports the nodes on which no operation succeeded.
    fn unserved_nodes(&self, history: &History, leadership: &[Leadership]) -> Vec<String> {
        let (mut served, mut refused, mut last_error) =
            (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        for op in history
            .ops()
            .filter(|op| op.process().client().is_some() && op.kind() != OpType::Invoke)
        {
            let (Some(node), error) = (op.node(), op.error().as_str().unwrap_or_default()) else {
                continue;
            };
            if op.kind() == OpType::Ok || error == PRECONDITION {
                served.insert(node);
            } else if op.kind() == OpType::Fail && !error.starts_with("no client") {
                refused.insert(node);
            }
            last_error.insert(node, error);
        }
        // Where only primaries serve, a replica that connects and refuses is working as designed.
        let led: BTreeSet<&str> =
            leadership.iter().flat_map(|poll| &poll.leaders).map(|leader| &*leader.node).collect();
        let only_primaries_serve = !served.is_empty() && served.is_subset(&led);
        let nodes = self.plan.cluster.client_nodes.iter().map(String::as_str);
        nodes
            .filter(|node| {
                !(served.contains(node) || only_primaries_serve && refused.contains(node))
            })
            .map(|node| match last_error.get(node) {
                Some(error) => format!("{node} never served a client; the last error was: {error}"),
                None => {
                    format!("{node} never received an operation; raise --concurrency or --time")
                }
            })
            .collect()
    }

    fn missing_failover(&self, leadership: &[Leadership]) -> Option<String> {
        let default = self.tests_failover && !self.plan.faults.is_empty();
        let required = self.plan.required.failovers.unwrap_or(default.into());
        let advice = "target the leader (--faults kill:primaries or partition:primaries), and make --fault-duration \
                      longer than the store's failure detection";
        let problem = match failovers(leadership).len() as u64 {
            seen if seen >= required => return None,
            _ if leadership.iter().all(|poll| poll.leaders.is_empty()) => {
                "no leader was ever observed, so no failover can be shown: add or fix [primaries] in system.toml".into()
            }
            0 => format!("no failover happened, because the leader never changed: {advice}"),
            seen => return Some(format!("only {seen} of {required} required failovers happened: raise --time")),
        };
        Some(format!("{problem}; if no failover is expected, pass --min-failovers 0"))
    }
}

/// Shortens a message that quotes a log or a traceback to its first line and the start of its last.
fn one_line(message: &str) -> String {
    let mut lines = message.trim().lines();
    let first = lines.next().unwrap_or_default();
    lines.last().map_or(first.into(), |last| format!("{first} … {:.200}", last.trim()))
}

fn early_end(ending: &Ending) -> Option<String> {
    Some(match ending {
        Ending::Normal => return None,
        Ending::Interrupted { by } => format!("the run was stopped early by {by}"),
        Ending::Client { reason } => format!("the client failed, not the store: {reason}"),
        Ending::Infrastructure { reason } => format!("the run failed, not the store: {reason}"),
        Ending::Bug { reason } => format!("a bug in deposed ended the run: {reason}"),
        Ending::Unknown => {
            "the run has no record of finishing, so recovery and node logs are unchecked".into()
        }
    })
}

#[cfg(test)]
pub(super) mod tests {
    use deposed_history::{Evidence, FaultAction, FaultEvent, Header, Leader, Op, Process, Value};
    use serde_json::json;

    use super::*;

    /// Builds a history with one event per word, such as `ok:n1` or `kill:n2`.
    pub(in crate::analysis) fn history(script: &str) -> History {
        let (mut ops, mut id) = (Vec::new(), 0);
        for (word, node) in script.split_whitespace().map(|word| word.split_once(':').unwrap()) {
            id += u64::from(matches!(word, "kill" | "corrupt"));
            let f = if word.ends_with("-write") { "write" } else { "read" };
            let client = |kind, error: &str| {
                [OpType::Invoke, kind].map(|kind| Op {
                    node: Some(node.into()),
                    error: error.into(),
                    ..Op::new(kind, Process::Client(0), f, Value::Nil)
                })
            };
            let fault = |action, figures: serde_json::Value| {
                let proven = Evidence {
                    effect: Effect::Proven,
                    summary: String::new(),
                    figures: figures.into(),
                };
                [None, Some(proven)].map(|evidence| {
                    let choice = json!({ "excuses_crash": word == "corrupt" }).into();
                    FaultEvent {
                        fault: word.into(),
                        id,
                        lane: word.into(),
                        action,
                        choice,
                        nodes: vec![node.into()],
                        evidence,
                    }
                    .to_op()
                })
            };
            match word {
                "ok" | "ok-write" => ops.extend(client(OpType::Ok, "")),
                "refuse" | "refuse-write" => ops.extend(client(OpType::Fail, "read-only")),
                "unreachable" => ops.extend(client(OpType::Fail, "no client: timeout")),
                "kill" | "corrupt" => ops.extend(fault(FaultAction::Inject, json!(null))),
                "heal" => ops.extend(fault(FaultAction::Heal, json!(null))),
                "no-restart" => ops.extend(fault(
                    FaultAction::Heal,
                    json!({ node: { "failed_restart": "bad log" } }),
                )),
                "final" => ops.push(deposed_history::fencing::LogEvent::FinalPhase.to_op()),
                "lead" => ops.push(Leadership::op(&[Leader { node: node.into(), epoch: None }])),
                "die" => ops.push(
                    ServiceChange {
                        node: node.into(),
                        service: "db".into(),
                        running: false,
                        within_ns: 0,
                    }
                    .to_op(),
                ),
                other => panic!("unknown word {other}"),
            }
        }
        (0..)
            .zip(&mut ops)
            .for_each(|(index, op)| (op.index, op.time) = (index, index * 1_000_000_000));
        History::from_ops(Header::default(), &ops)
    }

    /// Asserts that there is exactly the expected gap, or none if `expected` is empty.
    #[track_caller]
    fn assert_gap(script: &str, record: &RunRecord, tests_failover: bool, expected: &str) {
        let mut plan = Plan::default();
        plan.cluster.client_nodes = vec!["n1".into(), "n2".into()];
        plan.faults.faults = vec!["kill".into()];
        plan.limits.time = Duration::from_secs(15);
        let gaps = Coverage { plan: &plan, record, tests_failover }.gaps(&history(script));
        assert_eq!(gaps.len(), usize::from(!expected.is_empty()), "{script}: {gaps:?}");
        assert!(gaps.concat().contains(expected), "{script}: {gaps:?}");
    }

    #[test]
    fn a_fault_excuses_only_later_failures_on_its_own_nodes() {
        for (script, expected) in [
            ("kill:n1 die:n1 heal:n1", ""),
            ("die:n1 kill:n1 heal:n1", "db died on n1"),
            ("kill:n1 heal:n1 die:n1", "db died on n1"),
            ("corrupt:n1 die:n2 heal:n1", "db died on n2"),
            ("corrupt:n1 heal:n1 die:n1", ""),
            ("die:n1 corrupt:n1 heal:n1", "db died on n1"),
            (
                "kill:n1 no-restart:n1 corrupt:n1 heal:n1",
                "failed to restart on n1 after kill: bad log",
            ),
            ("corrupt:n1 no-restart:n1", ""),
            ("kill:n1", "not verified as healed"),
        ] {
            assert_gap(&format!("ok:n1 ok:n2 {script}"), &RunRecord::default(), false, expected);
        }
    }

    #[test]
    fn every_node_must_serve_unless_it_is_a_replica_that_refuses() {
        for (script, expected) in [
            ("ok:n1", "n2 never received"),
            ("ok:n1 refuse:n2", "n2 never served"),
            ("lead:n1 ok:n1 refuse:n2", ""),
            ("lead:n1 ok:n1 unreachable:n2", "n2 never served"),
        ] {
            assert_gap(script, &RunRecord::default(), false, expected);
        }
    }

    #[test]
    fn final_reads_must_succeed_eventually() {
        for (script, expected) in [
            ("refuse:n1", ""),
            ("final: refuse:n1 ok:n2", ""),
            ("final: refuse:n1 refuse:n2", "1 of 1 final reads kept failing"),
            ("corrupt:n1 no-restart:n1 final: unreachable:n1", "final reads kept failing"),
        ] {
            assert_gap(&format!("ok:n1 ok:n2 {script}"), &RunRecord::default(), false, expected);
        }
    }

    #[test]
    fn writes_must_resume_once_no_fault_is_active() {
        let refusals = "refuse-write:n1 ".repeat(4);
        for (script, expected) in [
            (format!("kill:n1 heal:n1 {refusals}"), "served no write after 5 s, although 7 s"),
            (format!("kill:n1 heal:n1 {refusals} ok-write:n1"), ""),
            (format!("kill:n1 {refusals} heal:n1 refuse-write:n1"), ""),
        ] {
            let script = format!("ok:n1 ok:n2 ok-write:n1 {script} final: ok:n1");
            assert_gap(&script, &RunRecord::default(), false, expected);
        }
    }

    #[test]
    fn a_failover_workload_needs_a_failover() {
        for (script, expected) in
            [("", "[primaries]"), ("lead:n1", "never changed"), ("lead:n1 lead:n2", "")]
        {
            assert_gap(&format!("ok:n1 ok:n2 {script}"), &RunRecord::default(), true, expected);
        }
    }

    #[test]
    fn an_incomplete_run_is_not_valid() {
        let complete = RunRecord::default;
        for (record, expected) in [
            (RunRecord { ending: Ending::Unknown, ..complete() }, "no record"),
            (
                RunRecord { ending: Ending::Interrupted { by: "SIGINT".into() }, ..complete() },
                "SIGINT",
            ),
            (RunRecord { missing: vec!["no logs".into()], ..complete() }, "no logs"),
            (
                RunRecord { not_recovered: [("n1".into(), "down".into())].into(), ..complete() },
                "did not recover on n1",
            ),
        ] {
            assert_gap("ok:n1 ok:n2", &record, false, expected);
        }
    }
}
