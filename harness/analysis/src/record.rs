//! `run.json`: the runner's observations that are not part of the history.

use std::collections::BTreeMap;

use deposed_core::scenario::{ReadBackOccasion, ReadBackRecord};
use deposed_core::{CollectedLog, Death, MachineSample, Span};
use deposed_history::fencing::final_phase;
use deposed_history::{History, Position};
use serde::{Deserialize, Serialize};

use crate::Interval;

/// The cause of a run's early end when the online checker has found a violation.
pub const FAIL_FAST: &str = "a violation";

/// The schema version of `run.json` that this build writes.
pub const RUN_SCHEMA: u32 = 1;

/// The runner's account of a run, written after the logs are collected.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RunRecord {
    /// The way in which the run ended.
    pub ending: Ending,
    /// The time at which the controller last got a signal to stop, in nanoseconds since the start of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signalled_ns: Option<u64>,
    /// The number of events in the history, which reveals a truncated copy.
    pub events: u64,
    /// The nodes that were not ready after all faults were healed, each with the last error.
    pub not_recovered: BTreeMap<String, String>,
    /// The log files that were collected.
    pub logs: Vec<CollectedLog>,
    /// The ends of the services' processes, whether or not a fault caused them.
    #[serde(default)]
    pub deaths: Vec<Death>,
    /// The optional faults that were left out because they cannot work on these nodes, with the reasons.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unsupported: BTreeMap<String, String>,
    /// One message for each thing that could not be collected, healed or verified.
    pub missing: Vec<String>,
    /// One message for a scenario, and for each phase after the faults, that did not end in time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unfinished: Vec<String>,
    /// The disks that were full without a fault, each as a noun phrase.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_disks: Vec<String>,
    /// The files with the stack traces of a store that had stopped serving, relative to the run directory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<String>,
    /// The times in which the store or the clients had to wait for a processor. `None` if some
    /// machine did not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cpu_waits: Option<Vec<CpuWait>>,
    /// The samples of each node's machine, oldest first.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub machines: BTreeMap<String, Vec<MachineSample>>,
    /// Whether somebody else took a node during the run, or may have.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lost_claim: bool,
    /// The last time at which every node had confirmed a claim that was then lost, in nanoseconds since the start
    /// of the run. Nothing later is judged, and nothing at all if it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub confirmed_ns: Option<u64>,
    /// Whether a run that had lost the nodes woke up during this one. Its clients may have reached the store.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_met_predecessor: bool,
}

impl RunRecord {
    /// Returns the contents of `run.json`: the record and its schema version.
    pub fn versioned(&self) -> impl Serialize {
        #[derive(Serialize)]
        struct Versioned<'a> {
            schema: u32,
            #[serde(flatten)]
            record: &'a RunRecord,
        }
        Versioned { schema: RUN_SCHEMA, record: self }
    }

    /// Returns whether all nodes are known to have been the run's own at a time.
    pub(crate) fn had_claim_at(&self, time_ns: i64) -> bool {
        !self.has_lost_claim || self.confirmed_ns.is_some_and(|end_ns| time_ns < end_ns as i64)
    }

    /// Returns the part of the run's history that is judged. After a lost claim that is a prefix, in which the
    /// open operations are indeterminate.
    pub fn judged_part(&self, history: History) -> History {
        if !self.has_lost_claim {
            return history;
        }
        // The store's own records bear the time of the last event, although they were read later.
        let last_ns = history.ops().next_back().map_or(0, |op| op.time());
        let judged = history
            .ops()
            .take_while(|op| op.time() < last_ns && self.had_claim_at(op.time() as i64));
        let part = history.prefix(Position::new(judged.count()));
        // Checkers take the last of the final reads for the outcome, but a lagging node would have been asked again.
        let has_outcome = ReadBackRecord::all(&part).last().is_some_and(|last| {
            last.occasion == ReadBackOccasion::Final
                && last.is_complete()
                && !last.attempt.needs_repair()
        });
        match final_phase(&part) {
            Some(marker) if !has_outcome => history.prefix(marker),
            _ => part,
        }
    }

    /// Returns the fraction of an interval, up to 1, in which neither the store nor the clients waited
    /// for a processor, on the machine where they waited most. It is 0 if that was not measured.
    pub(crate) fn processor_share(&self, during: Interval) -> f64 {
        let Some(waits) = &self.cpu_waits else { return 0.0 };
        let mut by_machine = BTreeMap::<_, f64>::new();
        for CpuWait { node, during: Span { from_ns, to_ns }, waited_ns } in waits {
            let overlap = (*to_ns).min(during.to as i64) - (*from_ns).max(during.from as i64);
            if overlap > 0 {
                *by_machine.entry(node).or_default() +=
                    *waited_ns as f64 * overlap as f64 / (to_ns - from_ns) as f64;
            }
        }
        let longest = by_machine.into_values().fold(0.0, f64::max);
        (1.0 - longest / during.length().max(1) as f64).max(0.0)
    }

    /// Returns whether a signal that cut the run short may explain what happened at a time. Slurm and systemd send
    /// it to the lab and the clients too, and may reach those a moment earlier.
    pub(crate) fn follows_signal(&self, time_ns: u64) -> bool {
        const LEAD_NS: u64 = crate::SECOND;
        !self.ending.is_as_planned()
            && self.signalled_ns.is_some_and(|signal| signal.saturating_sub(LEAD_NS) <= time_ns)
    }

    /// Returns whether the run failed or was stopped before a client invoked anything, as after a
    /// failed setup. The cause is then the only thing to report.
    pub fn ended_before_load(&self, history: &History) -> bool {
        history.calls().is_empty() && (self.ending != Ending::Normal || !self.missing.is_empty())
    }
}

/// The way in which a run ended. A failed run cannot be `valid`, but its violations stand.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "kebab-case")]
pub enum Ending {
    /// The run completed its plan.
    #[default]
    Normal,
    /// The run was stopped early. Its faults were healed and its history was checked.
    Interrupted {
        /// The cause, such as `SIGINT`.
        by: String,
    },
    /// The store crashed when it was first started, so no operation was performed.
    CrashedInSetup,
    /// The lab, a node or a package failed. A retry may succeed.
    Infrastructure {
        /// The error.
        reason: String,
    },
    /// A client could not start, or violated the client protocol.
    Client {
        /// The node and the error.
        reason: String,
    },
    /// A bug in deposed.
    Bug {
        /// The error.
        reason: String,
    },
    /// No ending was recorded, for example because the controller was killed.
    Unknown,
}

impl Ending {
    /// Returns whether the run completed its plan, or stopped at a violation as it was asked to.
    pub fn is_as_planned(&self) -> bool {
        match self {
            Self::Interrupted { by } => by == FAIL_FAST,
            _ => *self == Self::Normal,
        }
    }

    /// Returns whether the run was stopped from outside, as a trial is at the end of a budget.
    pub fn is_cut_off(&self) -> bool {
        matches!(self, Self::Interrupted { .. }) && !self.is_as_planned()
    }

    /// Returns whether the lab, a client or deposed itself failed.
    pub const fn is_failure(&self) -> bool {
        matches!(self, Self::Infrastructure { .. } | Self::Client { .. } | Self::Bug { .. })
    }
}

/// The longest that any thread on one machine waited for a processor, between two samples.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CpuWait {
    /// The node on which a thread of the store waited, or `None` for the clients on the controller.
    pub node: Option<String>,
    /// The time between the samples.
    pub during: Span,
    /// The nanoseconds of that time for which it waited.
    pub waited_ns: u64,
}
