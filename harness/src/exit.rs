//! Process exit codes. They are a stable interface for scripts and schedulers.

use deposed_checkers::Verdict;

/// No violation was found, and the run tested enough.
pub const VALID: u8 = 0;
/// A violation was found.
pub const INVALID: u8 = 1;
/// A check was inconclusive, or the run did not test enough.
pub const UNKNOWN: u8 = 2;
/// The lab, a node or a package failed. A retry may succeed.
pub const INFRASTRUCTURE: u8 = 3;
/// The selection was empty: no such checker, no such cell.
pub const NOTHING_SELECTED: u8 = 4;
/// Wrong flags, wrong configuration, unreadable input.
pub const USAGE: u8 = 64;
/// A bug in deposed.
pub const BUG: u8 = 70;
/// `run --repeat` could not test whether a finding recurs. `git bisect run` then skips the commit.
pub const CANNOT_TELL: u8 = 125;
/// Interrupted once by Ctrl-C (128 + SIGINT). Faults were healed and the history is kept.
pub const INTERRUPTED: u8 = 130;
/// Interrupted by SIGTERM (128 + SIGTERM), which is handled like Ctrl-C.
pub const TERMINATED: u8 = 143;

/// The code of a verdict.
pub const fn of(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Valid => VALID,
        Verdict::Unknown => UNKNOWN,
        Verdict::Invalid => INVALID,
    }
}
