//! `deposed run --repeat`: measures how often a finding recurs.

use std::ffi::OsString;
use std::num::NonZeroU16;
use std::path::Path;

use anyhow::anyhow;
use chrono::Utc;
use deposed_agent::claim::Claimant;
use deposed_analysis::{FindingRecord, HitRate, Recurrence, RunSummary, Signature};

use super::{note, out, signals, sudo};
use crate::child::{self, ChildExit};
use crate::interrupt::Interrupt;
use crate::plan::Plan;
use crate::replay::time_limit;
use crate::run_dir::{RunDir, io_failure};
use crate::{Failure, exit, runner};

/// The repetitions of one plan.
pub(super) struct Series<'a> {
    /// The arguments of each, without its directory.
    pub(super) words: Vec<OsString>,
    pub(super) plan: &'a Plan,
    /// The finding to look for. Without one, any violation counts.
    pub(super) finding: Option<Signature>,
    /// The summary of the run that had it.
    pub(super) origin: RunSummary,
    pub(super) count: NonZeroU16,
    /// The name under which the runs claim their nodes.
    pub(super) claimant: Claimant,
}

/// Runs a series below `results`, prints its rate, and returns its exit code.
pub(super) fn run(series: &Series<'_>, results: &Path) -> Result<u8, Failure> {
    let time = Utc::now().format("%Y-%m-%dT%H-%M-%SZ");
    let dir = results.join(format!("repeats/{time}-{}", std::process::id()));
    std::fs::create_dir_all(&dir).map_err(io_failure("create", &dir))?;
    let _owner = sudo::UserOwned::new(&dir);
    let interrupt = Interrupt::new();
    let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
    let listening = async { signals::listen(&interrupt, runner::heal_advice(series.plan)) };
    runtime.block_on(listening).map_err(Failure::infrastructure)?;

    let mut rate = HitRate::default();
    for number in (1..=series.count.get()).take_while(|_| interrupt.by().is_none()) {
        let run_dir = dir.join(number.to_string());
        let log = run_dir.with_extension("log");
        let place = ["--run-dir".into(), run_dir.clone().into()];
        let words = [&series.words[..], &place].concat();
        let status =
            child::run(&words, &log, time_limit(series.plan), Some(&series.claimant), || {
                interrupt.level()
            })
            .map_err(io_failure("start deposed for", &run_dir))?;
        if status == ChildExit::Code(exit::USAGE) {
            let message = std::fs::read_to_string(&log).unwrap_or_default();
            return Err(Failure::usage(anyhow!(
                "{}",
                message.trim().trim_start_matches("deposed: ")
            )));
        }
        let checked = RunDir::open(&run_dir).and_then(|run| run.results().ok());
        let summary = checked.as_ref().map(RunSummary::of).unwrap_or_default();
        let recurred = series.has_recurred(&summary);
        recurred.into_iter().for_each(|hit| rate.record(hit));
        let result = match recurred {
            Some(true) => "recurred".to_owned(),
            Some(false) if summary.findings.iter().any(FindingRecord::is_violation) => {
                format!("did not recur, but: {}", summary.reason)
            }
            Some(false) => "did not recur".to_owned(),
            None => format!("could not tell; see {}", log.display()),
        };
        note(&format!("{}  {result}", run_dir.display()));
    }
    let subject = series.finding.as_ref().map_or("a violation".into(), ToString::to_string);
    out(&format!("{subject}: {}\n", rate.with_interval()))?;
    Ok(match interrupt.by() {
        Some("SIGINT") => exit::INTERRUPTED,
        Some(_) => exit::TERMINATED,
        None if rate.hits > 0 => exit::INVALID,
        None if 2 * rate.runs < u32::from(series.count.get()) => exit::CANNOT_TELL,
        None => exit::VALID,
    })
}

impl Series<'_> {
    /// Returns whether a run shows the finding, unless it was too inconclusive to tell.
    fn has_recurred(&self, run: &RunSummary) -> Option<bool> {
        if let Some(wanted) = &self.finding {
            return Recurrence::of(wanted, &self.origin).in_run(run);
        }
        let has_violation = run.findings.iter().any(FindingRecord::is_violation);
        (has_violation || run.is_conclusive(None)).then_some(has_violation)
    }
}

/// Removes some flags that take a value from a command line.
pub(super) fn without_flags(
    words: impl Iterator<Item = OsString>,
    flags: &[&str],
) -> Vec<OsString> {
    let mut kept = Vec::new();
    let mut is_value = false;
    for word in words {
        let text = word.to_string_lossy();
        let is_flag = flags.contains(&text.split('=').next().unwrap_or_default());
        if std::mem::replace(&mut is_value, is_flag && !text.contains('=')) || is_flag {
            continue;
        }
        kept.push(word);
    }
    kept
}
