//! The caveats that a reader should know before quoting a run's verdict.

use std::collections::BTreeSet;

use deposed_analysis::FailedInjections;
use deposed_checkers::Verdict;
use deposed_core::scenario::Repair;
use deposed_history::Injection;

use super::Report;
use crate::text::{self, counted};

impl Report<'_> {
    /// Returns sentences on the injections that failed, on stops that were not graceful, on
    /// partitions that may have leaked, and on crashes and outages that a fault excuses.
    pub(crate) fn fault_caveats(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for FailedInjections { first, count, of } in self.failed_injections() {
            // A gap already says at which step an upgrade ended, and why.
            if first.upgrade_step().is_some() && self.upgrade.is_some() {
                continue;
            }
            let reason = first.evidence.as_ref().map_or("no evidence was recorded", |e| &e.summary);
            sentences.push(text::with_full_stop(&format!(
                "{count} of {} of {} {} not proven: {}",
                counted(of, "injection"),
                first.fault,
                if count == 1 { "was" } else { "were" },
                text::cut(reason, 300)
            )));
        }
        sentences.extend(self.repair_sentences());
        let killed: Vec<_> = self.faults.iter().flat_map(Injection::needed_sigkill).collect();
        if !killed.is_empty() {
            sentences.push(format!(
                "{} on {} took too long and ended in SIGKILL. If the store needs more than \
                 SIGTERM to stop, give its service a `stop` command that ends it.",
                counted(killed.len() as u64, "graceful stop"),
                text::list(BTreeSet::from_iter(&killed))
            ));
        }
        let isolated = self.writes_while_isolated();
        if !isolated.is_empty() {
            sentences.push(format!(
                "Clients of {} went on committing while their node was cut off from all others ({}). \
                 Either a node commits alone, or clients or the store took a path that the partition \
                 did not cut.",
                text::list(isolated.keys()),
                counted(isolated.values().sum(), "write")
            ));
        }
        for result in &self.recovery.results {
            if self.is_excused(result) {
                sentences.push(format!("After a fault that excuses it, {result}."));
            }
        }
        for crash in &self.run.crashes.excused_examples {
            let quote =
                crash.message.as_ref().map(|message| format!(": {}", text::cut(message, 300)));
            sentences.push(text::with_full_stop(&format!(
                "Under a fault that excuses it, {}{}",
                crash.event,
                quote.unwrap_or_default()
            )));
        }
        sentences
    }

    /// Says how often the store did not get through a checkpoint without help.
    fn repair_sentences(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (repair, what) in [
            (Repair::Operator, "The store needed an operator, for whom deposed ran [recover],"),
            (Repair::Start, "A service was down at a checkpoint, and deposed started it,"),
            (Repair::Restart, "A node was stuck at a checkpoint, and deposed restarted it,"),
        ] {
            let count: usize =
                self.experiments.iter().map(|record| record.count_repairs(repair)).sum();
            if count > 0 {
                let experiments = counted(self.experiments.len() as u64, "experiment");
                sentences
                    .push(format!("{what} {} in {experiments}.", counted(count as u64, "time")));
            }
        }
        sentences
    }

    /// Returns sentences on what a valid run did not show about the guarantees that it held.
    pub(crate) fn verdict_caveats(&self) -> Vec<String> {
        if self.verdict() != Verdict::Valid {
            return Vec::new();
        }
        let uncompared = "The data of the replicas was not all compared, so one \
                          that lacks writes or holds other data may have gone unnoticed.";
        let mut sentences =
            Vec::from_iter(self.has_uncompared_replicas().then(|| uncompared.into()));
        for stall in self.recovery.excused_stalls() {
            sentences.push(format!("Not counted as a violation: {}.", stall.describe()));
        }
        sentences
    }

    /// Says that a valid run left much out. Other verdicts promise nothing that this would qualify.
    pub(crate) fn untried_sentence(&self) -> Option<&'static str> {
        (self.verdict() == Verdict::Valid).then_some("Other faults, workloads and settings.")
    }

    /// Returns the command that searches the system more widely.
    pub(crate) fn validate_command(&self) -> String {
        format!("deposed validate {}", deposed_core::quote(&self.run.plan.system.locator))
    }
}
