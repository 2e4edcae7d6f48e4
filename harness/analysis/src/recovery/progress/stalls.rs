//! Finds the times in which a healthy majority served no write or no read.

use deposed_checkers::introduction;
use deposed_core::Function;
use deposed_history::Call;

use super::periods::Period;
use super::{Doubt, Progress, Stall};
use crate::route::entrance_of;
use crate::service::IDLE_MIN;
use crate::{Interval, SECOND, is_write};

/// The part of the clients' timeout within which a read counts as quick.
const QUICK_READ_SHARE: f64 = 0.25;

/// The calls of one sort, divided by whether the store served them.
struct Attempts<'a> {
    /// `write` or `read`.
    noun: &'static str,
    served: Vec<&'a Call>,
    failed: Vec<&'a Call>,
}

impl<'a> Progress<'a> {
    /// Returns the stalls of writes. A store that stays stuck from one
    /// period into the next has had one stall.
    pub(super) fn writes(&self) -> Vec<Stall> {
        let writes = self.attempts("write", |call| is_write(self.calls.history, call));
        let mut answers =
            Vec::from_iter(writes.served.iter().map(|write| self.calls.time(write).to));
        answers.push(self.calls.final_start);
        answers.sort_unstable();
        let gaps = answers.windows(2).map(|two| Interval { from: two[0], to: two[1] });
        self.stalls(&writes, gaps)
    }

    /// Returns the stalls of reads that are not those of the writes too. Each must end with a quick
    /// read, since reads may also time out because the data has grown.
    pub(super) fn reads(&self, of_writes: &[Stall]) -> Vec<Stall> {
        let calls = self.calls;
        let is_read = |call: &Call| Function::of(calls.history, call) == Some(Function::Read);
        let reads = self.attempts("read", is_read);
        let mut answers = Vec::from_iter(reads.served.iter().map(|call| calls.time(call)));
        answers.sort_unstable_by_key(|time| time.to);
        let quick = calls.plan.limits.op_timeout.mul_f64(QUICK_READ_SHARE).as_nanos() as u64;
        let gaps = answers.windows(2).filter(|two| two[1].length() <= quick);
        let gaps = gaps.map(|two| Interval { from: two[0].to, to: two[1].to });
        let is_own = |gap: &Interval| !of_writes.iter().any(|stall| stall.time().overlaps(*gap));
        self.stalls(&reads, gaps.filter(is_own))
    }

    fn attempts(&self, noun: &'static str, select: impl Fn(&Call) -> bool) -> Attempts<'a> {
        let selected = self.calls.load.iter().filter(|call| select(call));
        let (served, failed) =
            selected.partition(|call| crate::is_served(self.calls.history, call));
        Attempts { noun, served, failed }
    }

    /// Returns the longest stall in each gap between two attempts that were served.
    fn stalls(&self, attempts: &Attempts<'_>, gaps: impl Iterator<Item = Interval>) -> Vec<Stall> {
        let longest_stall = |gap: Interval| {
            let stalls = self.periods.iter().filter_map(|period| self.stall(period, gap, attempts));
            stalls.max_by_key(|stall| (stall.doubt.is_none(), stall.lasted_ns))
        };
        gaps.filter(|gap| gap.length() >= self.bound).filter_map(longest_stall).collect()
    }

    /// Judges the part of a period that lies in such a gap.
    fn stall(&self, period: &Period<'_>, gap: Interval, all: &Attempts<'_>) -> Option<Stall> {
        let Attempts { noun, failed, .. } = all;
        let calls = self.calls;
        let within = period.clip(gap)?;
        let is_attempt = |call: &&Call| {
            let time = calls.time(call);
            (call.completion().is_some() && within.from <= time.from && time.to <= within.to)
                && calls.node(call).is_some_and(|node| !period.unhealthy.contains(node))
        };
        let attempts = Vec::from_iter(failed.iter().copied().filter(is_attempt));
        let from = calls.time(attempts.first()?).from;
        let to = attempts.iter().map(|call| calls.time(call).to).max()?;
        // A short pause between two attempts counts as trying. In a longer one, the load was idle.
        let trying = attempts.iter().map(|call| calls.time(call));
        let trying = trying.map(|time| Interval { to: (time.to + IDLE_MIN).min(to), ..time });
        let lasted_ns: u64 =
            Interval::union(trying).into_iter().map(|interval| self.tested(interval)).sum();
        if lasted_ns < self.bound {
            return None;
        }
        // Only one node may serve, so each must have been asked once the store had had time.
        let was_sent = |call: &Call| !calls.error(call).starts_with("no client");
        let mut last_attempts = Vec::new();
        for node in &calls.plan.cluster.client_nodes {
            if !period.unhealthy.contains(node.as_str()) {
                let late = attempts.iter().copied().filter(|call| {
                    calls.node(call) == Some(node.as_str())
                        && calls.time(call).from >= from.midpoint(to)
                });
                // A store that hangs also keeps some clients from connecting. The others show that it hangs.
                last_attempts.push(late.max_by_key(|call| was_sent(call))?);
            }
        }
        last_attempts.sort_by_key(|call| call.invocation());
        let witness = [&attempts[..1], &last_attempts[..]].concat();
        let unsent = witness.iter().any(|call| !was_sent(call)).then_some(Doubt::Harness);
        let doubt = self.doubt(Interval { to: from, ..gap }, lasted_ns).or(unsent);

        let mut sentences = Vec::new();
        for (number, call) in (1..).zip(&witness) {
            let f = calls.history.op(call.invocation()).f();
            let node = entrance_of(calls.history, call.invocation());
            let did = format!("tried to {f} through {node}, and got “{}”", calls.error(call));
            sentences.push(introduction(calls.history, number, call.invocation(), &did));
        }
        let seconds = lasted_ns / SECOND;
        let count = attempts.len();
        let way = if calls.history.header().service.is_some() { "from beside" } else { "through" };
        sentences.push(format!(
            "From T1 on, {count} {noun}s {way} healthy nodes failed in {seconds} s, and no {noun} \
             {way} any node was served."
        ));
        let state = match Vec::from_iter(period.unhealthy.iter().copied()).join(" and ") {
            none if none.is_empty() => "with no fault active".to_owned(),
            nodes => format!("with all nodes but {nodes} healthy and connected"),
        };
        Some(Stall {
            from_ns: from,
            lasted_ns,
            summary: format!("no {noun} was served for {seconds} s {state}"),
            witness: witness.iter().map(|call| call.invocation()).collect(),
            sentences,
            doubt,
        })
    }
}
