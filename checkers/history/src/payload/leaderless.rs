//! The times in which a store may have been without a working leader, so that no lease could expire.

use crate::disturbance::Processes;
use crate::{Effect, History, Injection, Leadership, injections, leadership, polls_during};

/// A time in which a store may have had no leader, in nanoseconds since the start of the run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leaderless {
    /// The beginning of the fault or the election.
    pub from: u64,
    /// The time by which there had to be a leader again. `u64::MAX` if the fault was not proven healed.
    pub to: u64,
}

/// Returns those times in order of their beginning. `write` names a function that needs a leader.
///
/// Each lasts from the beginning of a fault until the [failover time](crate::Header::failover_ms)
/// after its healing, or until a write shows that the election is over. A clock fault has none, and
/// neither has a fault under which the same leaders are seen to go on taking writes.
///
/// Every election that the polls show has one too. A node that returns with a higher term can depose
/// the leader seconds after its fault was healed.
pub fn leaderless(history: &History, write: &str) -> Vec<Leaderless> {
    let polls = leadership(history);
    let mut faults = injections(history);
    faults.retain(|fault| fault.effect() != Effect::Skipped && fault.fault != "clock");
    let mut writes = Vec::new();
    for call in history.calls().iter().filter(|call| history.op(call.invocation()).f() == write) {
        let invoked = history.op(call.invocation()).time();
        writes.extend(call.acknowledgement().map(|at| (invoked, history.op(at).time())));
    }
    // Returns the acknowledgement of the first write that was invoked after a time.
    let next_write = |after: u64| {
        let later = &writes[writes.partition_point(|&(invoked, _)| invoked <= after)..];
        later.first().map_or(u64::MAX, |&(_, acknowledged)| acknowledged)
    };
    let failover_ns = history.header().failover_ms.unwrap_or(0).saturating_mul(1_000_000);

    let period = |fault: &Injection| {
        let from = fault.begin.time;
        let Some((heal, healed)) = fault.heal.zip(fault.healed).filter(|_| fault.is_healed())
        else {
            return Some(Leaderless { from, to: u64::MAX });
        };
        let to = healed.time.saturating_add(failover_ns).min(next_write(healed.time));
        // Faults that are harmless alone may cost the quorum together, and each takes time to act.
        let begins = faults.iter().map(|other| other.begin.time).filter(|&at| at <= heal.time);
        let took_writes = next_write(begins.fold(from, u64::max).midpoint(heal.time)) <= heal.time;
        let is_harmless = took_writes && spares_leaders(fault, polls_during(&polls, from, to));
        (!is_harmless).then_some(Leaderless { from, to })
    };
    let mut periods = Vec::from_iter(faults.iter().filter_map(period));
    for (at, poll) in polls.iter().enumerate().skip(1) {
        if poll.leaders != polls[at - 1].leaders {
            let elected = polls[at..].iter().find(|later| !later.leaders.is_empty());
            let from = poll.time.saturating_sub(poll.within_ns);
            periods
                .push(Leaderless { from, to: elected.map_or(u64::MAX, |election| election.time) });
        }
    }
    periods.sort_by_key(|period| period.from);
    periods
}

/// Returns whether all polls show the same leaders, and the fault did not hit them.
fn spares_leaders(fault: &Injection, polls: &[Leadership]) -> bool {
    let Some(first) = polls.first().filter(|poll| !poll.leaders.is_empty()) else { return false };
    let mut hit = fault.absent_nodes();
    let is_routine = fault.has(|disturbance| disturbance.processes == Processes::Operated);
    if hit.is_empty() && !is_routine {
        hit.extend(fault.nodes.iter().map(String::as_str));
    }
    polls.iter().all(|poll| poll.leaders == first.leaders)
        && first.leaders.iter().all(|leader| !hit.contains(&&*leader.node))
}
