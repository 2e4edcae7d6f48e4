//! Decides from its replays which gaps of a trial remain doubts.
//!
//! | The trial | Its replays | Result |
//! |---|---|---|
//! | was starved beside others, and nothing else was odd | | It counts for nothing |
//! | saw something odd | were not made, or saw it again | A doubt |
//! | saw something odd | broke that guarantee | The finding stands for it, unless safety is at stake |
//! | saw something odd | did not see it | Seen once: no cell of it holds, and it is a doubt if safety is at stake |
//!
//! The danger is repeating until all is green. So nothing here touches a violation, and what was odd stays on the page.

use deposed_checkers::Guarantee;
use serde::{Deserialize, Serialize};

use super::TrialResult;
use crate::{Gap, GapCause, GuaranteeStatus, Impact, RunSummary};

/// The least number of times that something odd has to stay away.
const TRIES_MIN: usize = 2;

/// A gap in one of the trials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrialGap {
    /// The trial's number.
    pub trial: usize,
    /// The gap.
    #[serde(flatten)]
    pub gap: Gap,
    /// The number of times that its experiment was played, if it was played again and the gap did not recur.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub once_in: Option<usize>,
}

impl TrialGap {
    /// Returns whether it keeps the validation from being `valid`.
    pub(super) fn is_doubt(&self) -> bool {
        self.once_in.is_none() || self.gap.impact == Impact::Safety
    }
}

/// Returns whether a busy machine is the only reason why a run could not judge something.
pub fn is_starved(run: &RunSummary) -> bool {
    !run.unjudged.is_empty() && run.unjudged.iter().all(|gap| gap.cause == GapCause::Starved)
}

/// Returns what a run could not judge, and none of its own findings stands for.
pub fn open_gaps(run: &RunSummary) -> impl Iterator<Item = &Gap> + Clone {
    run.unjudged.iter().filter(|gap| !has_finding_for(run, gap))
}

fn has_finding_for(run: &RunSummary, gap: &Gap) -> bool {
    let is_violated = |guarantee: Guarantee| {
        let mut results = run.guarantees.iter().filter(|result| result.guarantee == guarantee);
        results.any(|result| matches!(result.status, GuaranteeStatus::Violated { .. }))
    };
    gap.impact != Impact::Safety && gap.guarantee.is_some_and(is_violated)
}

/// Returns the gaps of a trial that are left after its replays among `all`.
pub(super) fn remaining(trial: &TrialResult<'_>, all: &[TrialResult<'_>]) -> Vec<TrialGap> {
    if trial.counts_for_nothing() {
        return Vec::new();
    }
    let replays = all
        .iter()
        .filter(|other| other.replay_of == Some(trial.number) && !other.counts_for_nothing());
    let mut gaps = Vec::new();
    for gap in open_gaps(trial.run) {
        if replays.clone().any(|replay| has_finding_for(replay.run, gap)) {
            continue;
        }
        // A replay that could not have shown it is no try.
        let conclusive = replays.clone().filter(|replay| replay.run.is_conclusive(gap.guarantee));
        let tries: usize = conclusive.map(|replay| replay.rounds).sum();
        let mut later = replays.clone().flat_map(|replay| &replay.run.unjudged);
        let has_recurred = later.any(|other| other.guarantee == gap.guarantee);
        let once_in = (tries >= TRIES_MIN && !has_recurred).then_some(tries + 1);
        gaps.push(TrialGap { trial: trial.number, gap: gap.clone(), once_in });
    }
    gaps
}
