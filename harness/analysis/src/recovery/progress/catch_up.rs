//! Finds the replicas that stayed at one position while the others went on.
//!
//! A replica whose position changes is catching up, however slowly. One that does not answer shows
//! nothing. The others must advance, because the positions of an idle store can differ by design.

use deposed_core::recovery::STABLE_READS;
use deposed_history::{Position, StateSample, state_samples};

use super::periods::Period;
use super::{Progress, Stall};
use crate::{Interval, SECOND};

impl Progress<'_> {
    /// Returns the stalls, in order. Replicas that lag at the same time have had one.
    pub(super) fn lagging_replicas(&self) -> Vec<Stall> {
        let plan = self.calls.plan;
        if !plan.system.guarantees.convergence {
            return Vec::new();
        }
        let samples = state_samples(self.calls.history).unwrap_or_default();
        let mut stalls = Vec::new();
        for node in &plan.cluster.nodes {
            let own =
                Vec::from_iter(samples.iter().filter(|sample| *sample.state.node == *node.name));
            for unchanged in own.chunk_by(|a, b| a.state.position == b.state.position) {
                // A replica may follow a particular node, so all must be there.
                let periods = self.periods.iter().filter(|period| {
                    period.absent.is_empty() && !period.unhealthy.contains(&*node.name)
                });
                let found = periods.filter_map(|period| self.lag(period, unchanged, &samples));
                stalls.extend(found.max_by_key(|stall| (stall.doubt.is_none(), stall.lasted_ns)));
            }
        }
        stalls.sort_by_key(|stall| stall.from_ns);
        stalls.dedup_by(|next, kept| next.from_ns <= kept.from_ns + kept.lasted_ns);
        stalls
    }

    /// Judges consecutive samples of one node that have the same position.
    fn lag(
        &self,
        period: &Period<'_>,
        unchanged: &[&StateSample],
        all: &[StateSample],
    ) -> Option<Stall> {
        if unchanged.len() < STABLE_READS || period.time.length() < self.bound {
            return None;
        }
        let history = self.calls.history;
        let time = |position: Position| history.op(position).time();
        let is_within = |sample: &&StateSample| {
            period.contains(Interval { from: time(sample.asked), to: time(sample.answered) })
        };
        let node = &unchanged[0].state.node;
        let position = unchanged[0].state.position;
        let higher =
            || all.iter().filter(is_within).filter(|other| other.state.position > position);
        let ahead = higher().find(|sample| sample.state.node != *node)?;
        let behind = unchanged.iter().copied().filter(is_within);
        let behind = Vec::from_iter(behind.filter(|sample| sample.asked > ahead.answered));
        let first = *behind.first()?;
        let last = *behind.last()?;
        let further = higher().rfind(|sample| {
            sample.state.node == ahead.state.node
                && sample.state.position > ahead.state.position
                && sample.asked <= last.asked
        })?;
        let from_ns = time(first.answered);
        let lasted_ns = self.tested(Interval { from: from_ns, to: time(last.asked) });
        if behind.len() < STABLE_READS || lasted_ns < self.bound {
            return None;
        }

        let mut witness = [ahead, first, further, last];
        witness.sort_by_key(|sample| sample.answered);
        let mut sentences = Vec::new();
        for (number, sample) in (1..).zip(witness) {
            let state = &sample.state;
            let index = history.op(sample.answered).index();
            let node = &state.node;
            let position = state.position;
            sentences
                .push(format!("Let T{number} = {node} reported position {position} (op {index})."));
        }
        let seconds = lasted_ns / SECOND;
        let count = behind.len();
        sentences.push(format!("{node} gave that same position {count} times in {seconds} s."));
        let before = Interval { from: time(unchanged[0].asked), to: from_ns };
        Some(Stall {
            from_ns,
            lasted_ns,
            summary: format!(
                "{node} stayed at position {position} for {seconds} s with no fault active, while {} \
                 went from {} to {}",
                ahead.state.node, ahead.state.position, further.state.position
            ),
            witness: witness.map(|sample| sample.answered).into(),
            sentences,
            doubt: self.doubt(before, lasted_ns),
        })
    }
}
