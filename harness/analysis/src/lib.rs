//! Measures a recorded run and decides its verdict.
//!
//! A run is first checked by the workload's checkers and by those that every run gets
//! ([`checkers`]). An [`Assessment`] then derives everything that reports, suites and `shrink` read:
//! the findings, the [`Gap`]s in the evidence, the timeline, the metrics, a result for each
//! guarantee and the verdict. It is stored as [`Results`].
//!
//! The crate reads no file, clock or network, so the same run always gets the same assessment.

mod assessment;
mod checks;
mod circumstances;
mod column;
pub mod comparison;
mod counts;
mod crashes;
mod excuses;
mod faults;
mod figure;
mod finding_record;
mod finding_summary;
mod findings;
mod gap;
mod hit_rate;
mod impact;
mod injected;
mod interval;
mod leadership;
mod logs;
mod metrics;
pub mod nightly;
mod orchestration;
mod record;
mod recovery;
mod recurrence;
mod reply;
mod results;
mod route;
mod run;
#[cfg(test)]
#[path = "tests/script.rs"]
mod script;
mod service;
mod signature;
mod stale_writes;
mod statistics;
mod summary;
mod timeline;
mod upgrade;
pub mod validation;

pub use assessment::{Assessment, FailedInjections, GuaranteeResult, GuaranteeStatus};
pub use checks::checkers;
pub use circumstances::Healing;
pub use counts::{Counts, Tally};
pub use crashes::{Crash, Crashes, SHUTDOWN_NS};
pub use excuses::{Excuses, Symptom};
pub use faults::acts_as;
pub use finding_record::{FindingRecord, Severity};
pub use finding_summary::{Conditions, FindingSummary};
pub use findings::{Finding, NEARBY, Status};
pub use gap::{Gap, GapCause};
pub use hit_rate::HitRate;
pub use impact::{FailOn, Impact};
pub use interval::{Interval, SECOND};
pub use leadership::{EpochRegression, LeaderOverlap};
pub use logs::{Folder, LogExcerpt, LogLine, LogReader, Milestone};
pub use metrics::Metrics;
pub use record::{CpuWait, Ending, FAIL_FAST, RUN_SCHEMA, RunRecord};
pub use recovery::{Doubt, Failure, Recovery, RecoveryResult, RecoveryState, Stall, Subject};
pub use recurrence::Recurrence;
pub use reply::{reply_field, split};
pub use results::{RESULTS_SCHEMA, Results, RunName};
pub use run::{Check, Run};
pub use service::{is_progress, is_served, is_write};
pub use signature::Signature;
pub use statistics::{percentile, round};
pub use summary::{OUTAGE_WINDOWS, RunSummary};
pub use timeline::{FailoverCost, Term, Timeline, Write};
pub use upgrade::{BuildPeriod, Upgrade, UpgradeRecord};
