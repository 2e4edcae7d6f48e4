//! The outcome of a graceful stop of a service.

use std::fmt;
use std::time::Duration;

use super::status::ExitStatus;

/// The way in which a service ended when it was asked to stop.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Termination {
    /// Whether its `stop` command succeeded, if that was run.
    pub command_succeeded: Option<bool>,
    /// Whether any of its processes got SIGTERM.
    pub signalled: bool,
    /// The grace period, if processes were left after it and got SIGKILL.
    pub killed_after: Option<Duration>,
    /// The exit status of the main process, if it could be seen.
    pub status: Option<ExitStatus>,
}

impl Termination {
    /// The usual time that a service gets to stop, which is also the default of Kubernetes.
    pub const GRACE_PERIOD: Duration = Duration::from_secs(30);

    /// Parses the output of `terminate` in the control script, which was given `grace`.
    pub(super) fn parse(text: &str, grace: Duration) -> Self {
        let mut termination = Self::default();
        for line in text.lines() {
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["command", status] => termination.command_succeeded = Some(status == "0"),
                ["signalled"] => termination.signalled = true,
                ["killed"] => termination.killed_after = Some(grace),
                ["exit", status, _] => {
                    termination.status = status.parse().ok().map(ExitStatus::from_shell);
                }
                _ => {}
            }
        }
        termination
    }
}

/// Describes the stop as a predicate: `stopped on SIGTERM`.
impl fmt::Display for Termination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let request = match (self.command_succeeded, self.signalled) {
            (None, false) if self.killed_after.is_none() => return f.write_str("was not running"),
            (None, _) => "SIGTERM",
            (Some(true), _) => "its stop command",
            (Some(false), true) => "SIGTERM, after its stop command failed",
            (Some(false), false) => "its stop command, which failed",
        };
        if let Some(grace) = self.killed_after {
            return write!(f, "needed SIGKILL: it did not stop within {grace:?} of {request}");
        }
        match self.status {
            Some(ExitStatus::Code(0) | ExitStatus::Signal(15)) | None => {
                write!(f, "stopped on {request}")
            }
            Some(status) => write!(f, "ended with {status} on {request}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stop_that_was_not_graceful_says_so() {
        for (output, expected) in [
            ("", "was not running"),
            ("signalled\nexit 143 9.5", "stopped on SIGTERM"),
            ("command 0\nexit 139 9.5", "ended with SIGSEGV on its stop command"),
            ("command 1\nsignalled", "stopped on SIGTERM, after its stop command failed"),
            ("signalled\nkilled", "needed SIGKILL: it did not stop within 30s of SIGTERM"),
        ] {
            assert_eq!(Termination::parse(output, Termination::GRACE_PERIOD).to_string(), expected);
        }
    }
}
