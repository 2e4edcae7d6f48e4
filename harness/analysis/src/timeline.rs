//! Leadership over time, and the cost of each failover in downtime (RTO) and lost writes (RPO).

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::DualLeaderWindow;
use deposed_core::FaultFamily;
use deposed_history::fencing::STALE_TOKEN;
use deposed_history::orchestrator::{self, DatedAction};
use deposed_history::{
    Call, Failover, History, Injection, Leadership, Outcome, Position, Server, failovers, groups,
    leadership,
};

use crate::faults::acts_as;
use crate::interval::{Interval, SECOND};
use crate::leadership::{
    EpochRegression, GroupWrites, LeaderOverlap, acknowledged_writes, epoch_regressions,
    leader_overlaps, writes_through_successor,
};
use crate::reply::reply_field;
use crate::route::presumed_server;
use crate::run::Run;
use crate::service::{Service, lost_writes};

/// The time by which a poll can lag behind a change of leader.
const POLL_LAG: u64 = 2 * SECOND;

/// The content of the failover timeline.
#[derive(Debug)]
pub struct Timeline {
    /// The end of the load phase.
    pub load_end: u64,
    /// The end of the time axis: the last change of leader or fault, or the end of the load.
    pub end: u64,
    /// Whether a poll ever found a primary. Otherwise the number of failovers is not known.
    pub polled: bool,
    /// The periods in which a node reported leading.
    pub terms: Vec<Term>,
    /// The changes of leader, in order.
    pub failovers: Vec<FailoverCost>,
    /// The windows in which two nodes served as leader: a checker proved it from their epochs, or
    /// both reported leading and replies name both.
    pub dual_leaders: Vec<Interval>,
    /// Whether the run could have shown such a window.
    pub(crate) names_primaries: bool,
    /// The periods in which several nodes reported leading one group.
    pub leader_overlaps: Vec<LeaderOverlap>,
    /// The first time that each node's epoch went back.
    pub epoch_regressions: Vec<EpochRegression>,
    /// Acknowledged writes that were lost, by position.
    pub lost: BTreeMap<Position, Write>,
    /// Writes that a resource rejected because of their token, by position.
    pub fenced: BTreeMap<Position, Write>,
    /// The actions of the store's orchestrator, in the order in which they were seen.
    pub orchestrator: Vec<DatedAction>,
}

/// A period in which a node reported leading.
#[derive(Debug)]
pub struct Term {
    /// The node's name.
    pub node: String,
    /// The group that it led, if the store has several.
    pub group: Option<String>,
    /// The polled epoch, or else those in the node's replies.
    pub epochs: Vec<u64>,
    /// The period, which never ends if the node still led at the last poll.
    pub time: Interval,
}

/// The reply to a write.
#[derive(Debug)]
pub struct Write {
    /// The time of the reply, in nanoseconds since the start of the run.
    pub time: u64,
    /// The node that the reply names, or else the client's node, or `the Service`.
    pub node: String,
    named_by_reply: bool,
}

/// A failover and its effect on clients.
#[derive(Debug)]
pub struct FailoverCost {
    /// The change of leader.
    pub change: Failover,
    /// The index of the fault that preceded the failover.
    pub fault: Option<usize>,
    /// The longest interval in which no write to its group survived. `None` if the load had ended, or if
    /// the history does not show when clients tried to write to that group.
    pub outage: Option<Interval>,
    /// The times at which the old leader acknowledged writes that were lost, ascending.
    pub lost: Vec<u64>,
    /// The writes that the new leader acknowledged while a fault still held the old one.
    pub writes_through_successor: u64,
    /// The time from the old leader's promotion until it was replaced and had stopped leading.
    tenure: Interval,
}

impl FailoverCost {
    /// Returns whether the old leader came back to a store that had moved on. Otherwise it had
    /// nothing to overwrite and no stale value to serve.
    pub const fn tested_old_leader(&self) -> bool {
        self.writes_through_successor > 0
    }
}

impl Timeline {
    pub(crate) fn new(run: &Run<'_>, faults: &[Injection], service: &Service) -> Self {
        let history = run.history;
        let polls = leadership(history);
        let changes = faults.iter().map(|fault| fault.healed.unwrap_or(fault.begin).time);
        let last = changes.chain(polls.last().map(|poll| poll.time)).fold(service.end, u64::max);
        let end = (last + last / 50).max(1_000_000);
        let figures = || run.checks.iter().map(|check| &check.analysis.figures);
        let windows = figures().flat_map(|figures| &figures.dual_leader_windows);
        let lost = figures().flat_map(|figures| &figures.lost_writes);
        let write = |op: Call| (op.invocation(), Write::new(history, &op));
        let terms = terms(history, &polls);
        // A checker's window lasts as long as the deposed leader serves, even if it outlives its
        // successors. From then on, there is only one leader.
        let overlap = |window: &DualLeaderWindow| {
            let time = Interval { from: window.from_ns, to: window.to_ns };
            let own = terms.iter().rfind(|t| t.node == window.old.0 && t.time.from <= time.to);
            let rivals = terms.iter().filter(|term| {
                term.node != window.old.0
                    && term.time.overlaps(time)
                    && own.is_none_or(|own| own.group == term.group)
            });
            Interval {
                to: rivals.map(|term| term.time.to.min(time.to)).max().unwrap_or(time.to),
                ..time
            }
        };
        let writes = acknowledged_writes(history);
        let groups = Vec::from_iter(groups(&polls));
        let last_write = writes.iter().map(|write| write.time.to).fold(last, u64::max);
        let leader_overlaps = leader_overlaps(&polls, &writes, last_write);
        let both_writing = leader_overlaps.iter().filter_map(|overlap| overlap.both_writing);
        let mut primaries = writes.iter().filter_map(|write| write.primary);
        let mut timeline = Self {
            load_end: service.end,
            end,
            polled: !groups.is_empty(),
            failovers: Vec::new(),
            dual_leaders: Interval::union(windows.map(overlap).chain(both_writing)),
            names_primaries: primaries.any(|server| server.epoch.is_some() || !groups.is_empty()),
            leader_overlaps,
            epoch_regressions: epoch_regressions(history, &polls, &writes),
            terms,
            lost: lost.filter_map(|&position| history.call_at(position)).map(write).collect(),
            orchestrator: orchestrator::actions(history),
            fenced: fenced_writes(history).map(write).collect(),
        };
        let is_sharded = groups.len() != 1;
        let mut by_group = BTreeMap::new();
        let changes = failovers(history);
        for (index, change) in changes.iter().cloned().enumerate() {
            let next = changes[index + 1..].iter().find(|next| next.to.group == change.to.group);
            let group = by_group.entry(change.to.group.clone()).or_insert_with_key(|group| {
                let lost = is_sharded.then(|| lost_writes(run.checks))?;
                GroupWrites::new(history, group.as_deref(), &polls, &writes, &lost, service.end)
            });
            let gaps = match &*group {
                Some(group) => &group.gaps[..],
                None if is_sharded => &[],
                None => &service.write_gaps,
            };
            let is_outage = |gap| group.as_ref().is_none_or(|group| group.is_outage(gap));
            let through_successor = writes_through_successor(&change, faults, &writes, &groups);
            timeline.add_failover(change, next, faults, gaps, is_outage, through_successor);
        }
        timeline.attribute_losses(history, faults);
        timeline
    }

    /// Adds a failover. `write_gaps` are its group's waits for a surviving write,
    /// and `next` is the group's next failover.
    fn add_failover(
        &mut self,
        change: Failover,
        next: Option<&Failover>,
        faults: &[Injection],
        write_gaps: &[Interval],
        is_outage: impl Fn(Interval) -> bool,
        writes_through_successor: u64,
    ) {
        let previous = self.failovers.iter().rfind(|f| f.change.to.group == change.to.group);
        let promoted = previous.map_or(0, |previous| previous.change.time);
        let stepped_down = (self.terms.iter().filter(|term| term.group == change.to.group))
            .rfind(|term| term.node == change.from.node && term.time.from < change.time)
            .map_or(change.time, |term| term.time.to);
        // An old leader that goes on reporting leadership until it leads again does not answer for what follows.
        let reinstated = next.filter(|next| next.to.node == change.from.node);
        let stepped_down = reinstated
            .map_or(stepped_down, |next| stepped_down.min(next.earliest.saturating_sub(SECOND)));
        let in_office = Interval { from: promoted, to: change.time };
        let fault = (0..faults.len())
            .filter(|&i| Interval::of_fault(&faults[i]).overlaps(in_office))
            .max_by_key(|&i| {
                (faults[i].nodes.contains(&change.from.node), !is_response(&faults[i], faults))
            });
        let start = fault.map_or(u64::MAX, |i| faults[i].begin.time).min(stepped_down);
        // Clients may reach the new leader only once the old one has gone. An outage that starts
        // with a later fault does not belong to this failover.
        let next_fault = faults.iter().map(|fault| fault.begin.time).find(|&at| at > change.time);
        let until = stepped_down.min(next_fault.map_or(u64::MAX, |at| at.saturating_sub(SECOND)));
        let window = Interval {
            from: start.clamp(promoted.min(change.time), change.time),
            to: until.max(change.time),
        };
        let outage = (write_gaps.iter().copied())
            .filter(|gap| change.time <= self.load_end && gap.overlaps(window))
            .max_by_key(|gap| gap.length())
            .filter(|&gap| is_outage(gap));
        let tenure = Interval { from: promoted, to: stepped_down.max(change.time) };
        self.failovers.push(FailoverCost {
            change,
            fault,
            outage,
            lost: Vec::new(),
            writes_through_successor,
            tenure,
        });
    }

    /// Assigns each lost write to the failover that deposed the leader that acknowledged it, unless a
    /// later fault is the likelier cause: one that destroys data, and up to which the successor's writes
    /// of the same kind were lost as well.
    fn attribute_losses(&mut self, history: &History, faults: &[Injection]) {
        let kind = |at: Position| (history.op(at).workload(), history.op(at).f());
        let mut survivors: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for call in history.calls().iter().filter(|call| call.outcome() == Outcome::Ok) {
            let at = call.invocation();
            if !self.lost.is_empty() && !self.lost.contains_key(&at) {
                survivors.entry(kind(at)).or_default().push(history.op(at).time());
            }
        }
        let destroys = |fault: &&Injection| {
            acts_as(fault, FaultFamily::PowerLoss) || acts_as(fault, FaultFamily::Damage)
        };
        for (&at, write) in &self.lost {
            let failover = (self.failovers.iter_mut())
                .filter(|f| !write.named_by_reply || f.change.from.node == write.node)
                .filter(|f| f.tenure.distance(write.time) <= POLL_LAG)
                .min_by_key(|f| f.tenure.distance(write.time));
            let Some(failover) = failover else { continue };
            let survivors = survivors.get(&kind(at)).map_or(&[][..], Vec::as_slice);
            let next = survivors.partition_point(|&time| time < failover.change.time);
            let all_lost = failover.change.time..survivors.get(next).copied().unwrap_or(u64::MAX);
            if !faults.iter().filter(destroys).any(|fault| all_lost.contains(&fault.begin.time)) {
                failover.lost.push(write.time);
            }
        }
        self.failovers.iter_mut().for_each(|failover| failover.lost.sort_unstable());
    }
}

/// Returns whether the orchestrator brought an outage about while a fault was active.
fn is_response(outage: &Injection, faults: &[Injection]) -> bool {
    let mut planned = faults.iter().filter(|fault| fault.caused_by().is_none());
    outage.is_by_orchestrator()
        && planned.any(|fault| Interval::of_fault(fault).distance(outage.begin.time) == 0)
}

impl Write {
    fn new(history: &History, op: &Call) -> Self {
        let server = op.completion().and_then(|end| Server::of(history.op(end))).map(|by| by.node);
        Self {
            time: Interval::of_operation(history, op).to,
            node: server.unwrap_or(presumed_server(history, op.invocation())).into(),
            named_by_reply: server.is_some(),
        }
    }
}

/// Returns the writes that were rejected, according to their reply or to the resource's own log.
fn fenced_writes(history: &History) -> impl Iterator<Item = Call> {
    let rejected: BTreeSet<&str> = (history.ops())
        .filter(|event| event.f() == "resource-write")
        .filter_map(|event| event.value().as_map())
        .filter(|entry| entry.get("accepted") == Some(deposed_history::ValueRef::Bool(false)))
        .filter_map(|entry| entry.get("id")?.as_str())
        .collect();
    history.calls().iter().copied().filter(move |op| {
        let id = || reply_field(history, op, "id")?.as_str();
        op.completion().is_some_and(|end| history.op(end).error().as_str() == Some(STALE_TOKEN))
            || !rejected.is_empty() && id().is_some_and(|id| rejected.contains(id))
    })
}

/// Derives terms from the polls. Replies supply the epochs, or the terms, that the polls lack.
fn terms(history: &History, polls: &[Leadership]) -> Vec<Term> {
    let mut served: BTreeMap<(&str, u64), Interval> = BTreeMap::new();
    for op in history.calls() {
        let server = op.completion().and_then(|end| Server::of(history.op(end)));
        if let Some(Server { node, epoch: Some(epoch), leader: true }) = server {
            let at = Interval::of_operation(history, op).to;
            let time = served.entry((node, epoch)).or_insert(Interval { from: at, to: at });
            *time = Interval { from: time.from.min(at), to: time.to.max(at) };
        }
    }
    if polls.is_empty() {
        let term = |((node, epoch), time)| Term {
            node: String::from(node),
            group: None,
            epochs: vec![epoch],
            time,
        };
        return served.into_iter().map(term).collect();
    }
    let mut terms: Vec<Term> = Vec::new();
    for (i, poll) in polls.iter().enumerate() {
        let time =
            Interval { from: poll.time, to: polls.get(i + 1).map_or(u64::MAX, |next| next.time) };
        for leader in &poll.leaders {
            let epochs = Vec::from_iter(leader.epoch);
            match terms
                .iter_mut()
                .rfind(|term| term.node == leader.node && term.group == leader.group)
            {
                Some(term) if term.time.to == time.from && term.epochs == epochs => {
                    term.time.to = time.to
                }
                _ => terms.push(Term {
                    node: leader.node.clone(),
                    group: leader.group.clone(),
                    epochs,
                    time,
                }),
            }
        }
    }
    for term in terms.iter_mut().filter(|term| term.epochs.is_empty()) {
        let during =
            served.iter().filter(|((node, _), at)| *node == term.node && at.overlaps(term.time));
        term.epochs = during.map(|((_, epoch), _)| *epoch).collect();
    }
    terms
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leadership::script::history;
    use crate::script::NO_CRASHES;
    use crate::script::plan;
    use crate::{Assessment, Metrics, RunRecord};

    fn metrics(script: &str) -> Metrics {
        let plan = plan();
        let record = RunRecord::default();
        let history = history(script);
        Assessment::new(Run {
            plan: &plan,
            record: &record,
            history: &history,
            crashes: &NO_CRASHES,
            checks: &[],
        })
        .metrics
    }

    #[test]
    fn the_downtime_of_a_group_ignores_the_writes_to_others() {
        let downtime = |meanwhile: &str| {
            let script = format!(
                "lead:a/x+c/y w:a@1 w:c@2 pause:a {} lead:b/x+c/y w:b@1 w:b@1",
                meanwhile.repeat(2)
            );
            metrics(&script).failover_ns
        };
        assert_eq!(downtime("fail:a@1 w:c@2 "), [10 * SECOND / 4]);
        assert!(downtime("fail:c@2 w:c@2 ").is_empty(), "nobody tried to write to the group");
    }

    #[test]
    fn an_outage_when_a_standby_steps_back_is_not_the_cost_of_its_takeover() {
        let script = "lead:a w:a lead:a+b w:b w:b w:b w:b fail:a lead:a fail:a fail:a w:a w:a";
        assert_eq!(metrics(script).failover_ns, [SECOND / 4, 2 * SECOND]);
    }

    #[test]
    fn the_time_with_two_leaders_is_measured_only_if_replies_name_them() {
        for (writes, expected) in [
            ("w:a w:b w:a w:b w:a", Some(3 * SECOND / 4)),
            ("w:a w:a w:b w:b", Some(0)),
            ("via:a via:b via:a via:b via:a", None),
        ] {
            assert_eq!(
                metrics(&format!("lead:a lead:a+b {writes} lead:b")).dual_leader_ns,
                expected
            );
        }
    }
}
