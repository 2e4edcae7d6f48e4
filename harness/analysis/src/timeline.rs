//! Leadership over time, and the cost of each failover in downtime (RTO) and lost writes (RPO).

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::DualLeaderWindow;
use deposed_history::fencing::STALE_TOKEN;
use deposed_history::{Call, Episode, Failover, History, Leadership, failovers, leadership};

use crate::interval::{Interval, SECOND};
use crate::reply::reply_field;
use crate::run::Run;
use crate::service::Service;

/// The time by which a poll can lag behind a change of leader.
const POLL_LAG: u64 = 2 * SECOND;

/// The content of the failover timeline.
#[derive(Debug)]
pub struct Timeline {
    /// The end of the load phase.
    pub load_end: u64,
    /// The end of the time axis: the last change of leader or fault, or the end of the load.
    pub end: u64,
    /// Whether the primaries were polled. Otherwise the number of failovers is not known.
    pub polled: bool,
    /// The periods in which a node claimed to lead.
    pub terms: Vec<Term>,
    /// The changes of leader, in order.
    pub failovers: Vec<FailoverCost>,
    /// The windows in which a checker proved that two nodes served as leader.
    pub dual_leaders: Vec<Interval>,
    /// Acknowledged writes that were lost, by position.
    pub lost: BTreeMap<u32, Write>,
    /// Writes that a resource rejected because of their token, by position.
    pub fenced: BTreeMap<u32, Write>,
}

/// A period in which a node claimed to lead.
#[derive(Debug)]
pub struct Term {
    /// The node's name.
    pub node: String,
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
    /// The node that the reply names, or else the client's node.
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
    /// The longest interval without a served write, if the load was still running.
    pub outage: Option<Interval>,
    /// The times at which the old leader acknowledged writes that were lost, ascending.
    pub lost: Vec<u64>,
    /// The time from the old leader's promotion until it was replaced and had stopped leading.
    tenure: Interval,
}

impl Timeline {
    pub(crate) fn new(run: &Run<'_>, faults: &[Episode], service: &Service) -> Self {
        let history = run.history;
        let polls = leadership(history);
        let changes = faults.iter().map(|fault| fault.healed.unwrap_or(fault.begin).time);
        let last = changes.chain(polls.last().map(|poll| poll.time)).fold(service.end, u64::max);
        let end = (last + last / 50).max(1_000_000);
        let figures = || run.checks.iter().map(|check| &check.analysis.figures);
        let windows = figures().flat_map(|figures| &figures.dual_leader_windows);
        let lost = figures().flat_map(|figures| &figures.lost_writes);
        let write = |op: Call| (op.invoke, Write::new(history, &op));
        let terms = terms(history, &polls);
        // A checker's window lasts as long as the deposed leader serves, even if it outlives its
        // successors. From then on, there is only one leader.
        let overlap = |window: &DualLeaderWindow| {
            let time = Interval { from: window.from_ns, to: window.to_ns };
            let rivals =
                terms.iter().filter(|term| term.node != window.old.0 && term.time.overlaps(time));
            Interval {
                to: rivals.map(|term| term.time.to.min(time.to)).max().unwrap_or(time.to),
                ..time
            }
        };
        let mut timeline = Self {
            load_end: service.end,
            end,
            polled: !polls.is_empty(),

            failovers: Vec::new(),
            dual_leaders: Interval::union(windows.map(overlap)),
            terms,
            lost: lost.filter_map(|&position| history.call_at(position)).map(write).collect(),
            fenced: fenced_writes(history).map(write).collect(),
        };
        for change in failovers(history) {
            timeline.add_failover(change, faults, service);
        }
        timeline.attribute_losses();
        timeline
    }

    fn add_failover(&mut self, change: Failover, faults: &[Episode], service: &Service) {
        let promoted = self.failovers.last().map_or(0, |previous| previous.change.time);
        let stepped_down = (self.terms.iter())
            .rfind(|term| term.node == change.from.node && term.time.from < change.time)
            .map_or(change.time, |term| term.time.to);
        let in_office = Interval { from: promoted, to: change.time };
        let fault = (0..faults.len())
            .filter(|&i| Interval::of_fault(&faults[i]).overlaps(in_office))
            .max_by_key(|&i| faults[i].nodes.contains(&change.from.node));
        let start = fault.map_or(u64::MAX, |i| faults[i].begin.time).min(stepped_down);
        // Clients may reach the new leader only once the old one has gone. An outage that starts
        // with a later fault does not belong to this failover.
        let next_fault = faults.iter().map(|fault| fault.begin.time).find(|&at| at > change.time);
        let until = stepped_down.min(next_fault.map_or(u64::MAX, |at| at.saturating_sub(SECOND)));
        let window = Interval {
            from: start.clamp(promoted.min(change.time), change.time),
            to: until.max(change.time),
        };
        let outage = (service.write_gaps.iter().copied())
            .filter(|gap| change.time <= service.end && gap.overlaps(window))
            .max_by_key(|gap| gap.length());
        let tenure = Interval { from: promoted, to: stepped_down.max(change.time) };
        self.failovers.push(FailoverCost { change, fault, outage, lost: Vec::new(), tenure });
    }

    /// Assigns each lost write to the failover that deposed the leader that acknowledged it.
    fn attribute_losses(&mut self) {
        for write in self.lost.values() {
            let failover = (self.failovers.iter_mut())
                .filter(|f| !write.named_by_reply || f.change.from.node == write.node)
                .filter(|f| f.tenure.distance(write.time) <= POLL_LAG)
                .min_by_key(|f| f.tenure.distance(write.time));
            if let Some(failover) = failover {
                failover.lost.push(write.time);
            }
        }
        self.failovers.iter_mut().for_each(|failover| failover.lost.sort_unstable());
    }
}

impl Write {
    fn new(history: &History, op: &Call) -> Self {
        let server = reply_field(history, op, "node").and_then(|node| node.as_str());
        Self {
            time: Interval::of_operation(history, op).to,
            node: server.or(history.op(op.invoke).node()).unwrap_or_default().into(),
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
        op.complete().is_some_and(|end| history.op(end).error().as_str() == Some(STALE_TOKEN))
            || !rejected.is_empty() && id().is_some_and(|id| rejected.contains(id))
    })
}

/// Derives terms from the polls. Replies supply the epochs, or the terms, that the polls lack.
fn terms(history: &History, polls: &[Leadership]) -> Vec<Term> {
    let mut served: BTreeMap<(&str, u64), Interval> = BTreeMap::new();
    for op in history.calls() {
        let field = |name| reply_field(history, op, name);
        if let Some(node) = field("node").and_then(|node| node.as_str())
            && let Some(epoch) = field("epoch").and_then(|epoch| epoch.as_int()?.try_into().ok())
        {
            let at = Interval::of_operation(history, op).to;
            let time = served.entry((node, epoch)).or_insert(Interval { from: at, to: at });
            *time = Interval { from: time.from.min(at), to: time.to.max(at) };
        }
    }
    if polls.is_empty() {
        let term =
            |((node, epoch), time)| Term { node: String::from(node), epochs: vec![epoch], time };
        return served.into_iter().map(term).collect();
    }
    let mut terms: Vec<Term> = Vec::new();
    for (i, poll) in polls.iter().enumerate() {
        let time =
            Interval { from: poll.time, to: polls.get(i + 1).map_or(u64::MAX, |next| next.time) };
        for leader in &poll.leaders {
            let epochs = Vec::from_iter(leader.epoch);
            match terms.iter_mut().rfind(|term| term.node == leader.node) {
                Some(term) if term.time.to == time.from && term.epochs == epochs => {
                    term.time.to = time.to
                }
                _ => terms.push(Term { node: leader.node.clone(), epochs, time }),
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
