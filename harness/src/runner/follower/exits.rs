//! Joins the deaths that a host shows with the exit statuses that only the orchestrator knows.

use deposed_core::{Death, ExitStatus, Span};

/// The time that a runtime may take to notice an exit.
const NOTICE_NS: i64 = 1_000_000_000;

/// Gives a reported `exit` to the death that it is, or adds it if its container lived between two polls.
pub(super) fn merge(deaths: &mut Vec<Death>, exit: Death) {
    let widened = Span { from_ns: exit.at.from_ns - NOTICE_NS, ..exit.at };
    let position =
        |at: Span| deaths.iter().position(|death| death.status.is_none() && death.at.overlaps(at));
    let Some(index) = position(exit.at).or_else(|| position(widened)) else {
        deaths.insert(deaths.partition_point(|death| death.at.to_ns <= exit.at.to_ns), exit);
        return;
    };
    let death = &mut deaths[index];
    death.status = exit.status;
    death.lacked_memory &= exit.status.is_some_and(ExitStatus::is_kill);
    death.at.from_ns = death.at.from_ns.max(widened.from_ns);
    death.at.to_ns = death.at.to_ns.min(exit.at.to_ns);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn death(from_s: i64, to_s: i64, code: Option<u8>) -> Death {
        let at = Span { from_ns: from_s * NOTICE_NS, to_ns: to_s * NOTICE_NS };
        Death { status: code.map(ExitStatus::Code), at, ..Death::default() }
    }

    #[test]
    fn each_exit_is_one_death_whether_or_not_a_poll_saw_it() {
        let mut deaths = vec![death(0, 9, None), death(20, 21, None)];
        merge(&mut deaths, death(3, 4, Some(1)));
        merge(&mut deaths, death(4, 5, Some(2)));
        assert_eq!(deaths, [death(2, 4, Some(1)), death(4, 5, Some(2)), death(20, 21, None)]);
    }
}
