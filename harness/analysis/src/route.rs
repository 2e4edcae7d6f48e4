//! The words for where a request went. Through a Service, its node is only where its client stood.

use deposed_core::scenario::Duty;
use deposed_history::{History, Position};

/// Stands for the server of a reply that came through a Service and names none. No node has this name.
pub(crate) const SERVICE: &str = "the Service";

/// Names what the clients of a node talk to: `n1`, or `the Service on n1's host`.
pub(crate) fn entrance(history: &History, node: &str) -> String {
    match history.header().service {
        Some(_) => format!("{SERVICE} on {node}'s host"),
        None => node.into(),
    }
}

/// Names the [`entrance`] of an operation.
pub(crate) fn entrance_of(history: &History, event: Position) -> String {
    entrance(history, history.op(event).node().unwrap_or("a node"))
}

/// Returns the server of a call whose reply names none: its node, or [`SERVICE`].
pub(crate) fn presumed_server(history: &History, invocation: Position) -> &str {
    match history.header().service {
        Some(_) => SERVICE,
        None => history.op(invocation).node().unwrap_or_default(),
    }
}

/// Returns a duty towards the clients of a node as that of their [`entrance`].
pub(crate) fn owed_by_entrance(history: &History, duty: &Duty) -> Duty {
    let mut duty = duty.clone();
    if let Duty::Read { node } | Duty::Write { node, .. } | Duty::ReadBack { node, .. } = &mut duty
    {
        *node = node.as_ref().map(|node| entrance(history, node));
    }
    duty
}

#[cfg(test)]
mod tests {
    use crate::leadership::script::history;
    use crate::script::{NO_CRASHES, plan, through_service};
    use crate::{Assessment, Run, RunRecord, Timeline};

    fn timeline(script: &str) -> Timeline {
        let history = &through_service(&history(script));
        let record = &RunRecord::default();
        Assessment::new(Run { plan: &plan(), record, history, crashes: &NO_CRASHES, checks: &[] })
            .timeline
    }

    #[test]
    fn through_a_service_only_a_reply_shows_who_has_served() {
        let writers = |script| timeline(script).leader_overlaps[0].writes.len();
        assert_eq!(writers("lead:a lead:a+b via:a via:b lead:b"), 0);
        assert_eq!(writers("lead:a lead:a+b w:a w:b lead:b"), 2);
        let is_tested = |script| timeline(script).failovers[0].tested_old_leader();
        assert!(!is_tested("lead:a pause:a lead:b via:c heal:a"));
        assert!(is_tested("lead:a pause:a lead:b w:b heal:a"));
    }
}
