//! Finds the times in which a healthy majority served no write, and the writes that it did serve.

use deposed_checkers::introduction;
use deposed_history::{Call, Effect};

use super::periods::Period;
use super::{Excuse, Lapse, Progress, Served};
use crate::service::IDLE_MIN;
use crate::{Interval, SECOND, is_progress, is_write};

impl<'a> Progress<'a> {
    /// Returns the writes that show progress, and the lapses. A store that stays stuck from one
    /// period into the next has had one lapse.
    pub(super) fn writes(&self) -> (Served, Vec<Lapse>) {
        let (calls, history) = (self.calls, self.calls.history);
        let writes = calls.load.iter().filter(|call| is_write(history, call));
        let (answered, failed): (Vec<&Call>, Vec<&Call>) =
            writes.partition(|call| calls.is_served(call));
        let mut acknowledged = vec![0; self.periods.len()];
        for call in answered.iter().filter(|call| is_progress(history, call)) {
            let time = calls.time(call);
            let at = self.periods.partition_point(|period| period.time.to < time.to);
            if self.periods.get(at).is_some_and(|period| period.contains(time)) {
                acknowledged[at] += 1;
            }
        }
        let serving = self.periods.iter().zip(acknowledged).filter(|&(_, writes)| writes > 0);
        let serving = Vec::from_iter(serving);

        let mut answers = Vec::from_iter(answered.iter().map(|call| calls.time(call).to));
        answers.push(calls.final_start);
        answers.sort_unstable();
        let gaps = answers.windows(2).map(|two| Interval { from: two[0], to: two[1] });
        let longest_lapse = |gap: Interval| {
            let lapses = self.periods.iter().filter_map(|period| {
                let mut lapse = self.stall(period, gap, &failed)?;
                let can_do_without = period.unhealthy.is_empty()
                    || serving.iter().any(|(other, _)| other.absent.is_superset(&period.unhealthy));
                if !can_do_without {
                    lapse.excuse = Some(Excuse::NeedsNodes);
                }
                Some(lapse)
            });
            lapses.max_by_key(|lapse| (lapse.excuse.is_none(), lapse.lasted_ns))
        };
        let lapses = gaps.filter(|gap| gap.length() >= self.bound).filter_map(longest_lapse);
        (self.served(&serving), lapses.collect())
    }

    /// Judges the part of a period that lies in a gap between two writes that were served.
    fn stall(&self, period: &Period<'_>, gap: Interval, failed: &[&Call]) -> Option<Lapse> {
        let (calls, within) = (self.calls, period.clip(gap)?);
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
        let lasted_ns: u64 = Interval::union(trying).into_iter().map(|it| self.tested(it)).sum();
        if lasted_ns < self.bound {
            return None;
        }
        // Only one node may take writes, so each must have been asked once the store had had time.
        let mut last_attempts = Vec::new();
        for node in &calls.plan.cluster.client_nodes {
            if !period.unhealthy.contains(node.as_str()) {
                let last = attempts.iter().rfind(|call| calls.node(call) == Some(node.as_str()));
                last_attempts.push(*last.filter(|it| calls.time(it).from >= from.midpoint(to))?);
            }
        }
        last_attempts.sort_by_key(|call| call.invocation());
        let excuse = match last_attempts.iter().any(|it| calls.error(it).starts_with("no client")) {
            true => Some(Excuse::Harness),
            false => self.excuse(Interval { to: from, ..gap }, lasted_ns),
        };

        let witness = [&attempts[..1], &last_attempts[..]].concat();
        let mut sentences = Vec::new();
        for (number, call) in (1..).zip(&witness) {
            let (f, node) = (calls.kind(call).0, calls.node(call).unwrap_or("a node"));
            let did = format!("tried to {f} through {node}, and got “{}”", calls.error(call));
            sentences.push(introduction(calls.history, number, call.invocation(), &did));
        }
        let (seconds, count) = (lasted_ns / SECOND, attempts.len());
        sentences.push(format!(
            "From T1 on, {count} writes through healthy nodes failed in {seconds} s, and no write \
             through any node was served."
        ));
        let state = match Vec::from_iter(period.unhealthy.iter().copied()).join(" and ") {
            none if none.is_empty() => "with no fault active".to_owned(),
            nodes => format!("with all nodes but {nodes} healthy and connected"),
        };
        Some(Lapse {
            from_ns: from,
            lasted_ns,
            summary: format!("no write was served for {seconds} s {state}"),
            witness: witness.iter().map(|call| call.invocation()).collect(),
            sentences,
            excuse,
        })
    }

    /// Sums up the periods that had writes, given with their number, and came with or after a fault.
    fn served(&self, serving: &[(&Period<'a>, u64)]) -> Served {
        let mut served = Served::default();
        let proven = || self.calls.faults.iter().filter(|it| it.effect() == Effect::Proven);
        for &(period, writes) in serving {
            if proven().any(|fault| fault.begin.time <= period.time.from) {
                served.writes += writes;
                served.without_minority += if period.absent.is_empty() { 0 } else { writes };
            }
        }
        let last = serving.last().map_or(0, |(period, _)| period.time.from);
        for fault in proven().filter(|fault| fault.begin.time < last) {
            *served.faults.entry(fault.fault.clone()).or_default() += 1;
        }
        served
    }
}
