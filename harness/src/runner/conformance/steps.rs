//! The choice of steps, and the list of their results.

use std::fmt::{self, Display};

use clap::ValueEnum;

use super::{CONTROLS, ConformanceCheck, Outcome};
use crate::plan::Test;

/// A step that can be tried alone, after the setup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ConformanceStep {
    /// The version, the primaries, and each operation of the client
    Client,
    /// Each replica's position and digest
    State,
    /// The administrative operations
    Operations,
    /// A node returns after a kill
    Restart,
    /// A node returns without its data
    Wipe,
    /// A node is removed and added again
    Membership,
    /// A write changes the digest
    DigestChanges,
    /// While a node is down, its client fails or names another server
    NodeDown,
    /// A paused leader gets a successor
    Failover,
    /// An outage of a minority of the replicas
    MinorityDown,
    /// An outage of a majority of them
    MajorityDown,
    /// An outage of all of them
    AllDown,
    /// With every data directory emptied, the data is gone. Where it may not be emptied, a write arrives there
    #[value(alias = "data-emptied")]
    Data,
    /// The operator's procedure finds its programs, on a store that is stopped
    Recover,
    /// The setup and the client, with the stress values
    Stress,
    /// The same with the alternatives of the options
    Alternative,
}

impl Display for ConformanceStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no variant is skipped");
        f.write_str(&value.get_name().replace('-', " "))
    }
}

/// The steps that follow the setup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConformanceScope {
    /// The operations of the client.
    Client,
    /// The controls of the instruments.
    Controls,
    /// Those that the user of `doctor` has asked for.
    Doctor {
        /// One step, or `None` for all that need no other options.
        only: Option<ConformanceStep>,
        /// Whether the nodes of an attached store may be killed and paused.
        disturbs_attached: bool,
    },
}

impl ConformanceScope {
    pub(super) const fn disturbs_attached(self) -> bool {
        !matches!(self, Self::Doctor { disturbs_attached: false, .. })
    }
}

/// The steps that have ended. Each is shown as it is added.
pub(super) struct Checklist<'a> {
    test: &'a Test,
    pub(super) scope: ConformanceScope,
    show: &'a (dyn Fn(&ConformanceCheck) + Sync),
    checks: Vec<ConformanceCheck>,
}

impl<'a> Checklist<'a> {
    pub(super) fn new(
        test: &'a Test,
        scope: ConformanceScope,
        show: &'a (dyn Fn(&ConformanceCheck) + Sync),
    ) -> Self {
        Self { test, scope, show, checks: Vec::new() }
    }

    pub(super) fn wants(&self, step: ConformanceStep) -> bool {
        match self.scope {
            ConformanceScope::Client => step == ConformanceStep::Client,
            ConformanceScope::Controls => CONTROLS.iter().any(|&(control, _)| control == step),
            ConformanceScope::Doctor { only, .. } => only.is_none_or(|only| only == step),
        }
    }

    /// Records a step, and returns whether it has passed.
    pub(super) fn add(&mut self, step: impl Display, result: Result<String, String>) -> bool {
        let passed = result.is_ok();
        let (Ok(detail) | Err(detail)) = result;
        let detail = self.test.redactor.text(&detail);
        let check = ConformanceCheck { step: step.to_string(), passed, detail };
        (self.show)(&check);
        self.checks.push(check);
        passed
    }

    /// Tries a step if it is wanted. Returns false if it fails.
    pub(super) async fn attempt(
        &mut self,
        step: ConformanceStep,
        check: impl Future<Output = Outcome>,
    ) -> bool {
        !self.wants(step) || check.await.is_none_or(|result| self.add(step, result))
    }

    /// Keeps a step that the user has named from passing without having been tried.
    pub(super) fn fail_if_nothing_applied(&mut self) {
        if let (ConformanceScope::Doctor { only: Some(step), .. }, [_setup]) =
            (self.scope, &self.checks[..])
        {
            let why = "no result: it does not apply to this description, these nodes and these flags, or a warning says why";
            self.add(step, Err(why.into()));
        }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.checks.iter().any(|check| !check.passed)
    }

    pub(super) fn take(&mut self) -> Vec<ConformanceCheck> {
        std::mem::take(&mut self.checks)
    }
}
