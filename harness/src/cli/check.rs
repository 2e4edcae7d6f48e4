//! `deposed check`: checks a run directory again, or a history file from any source.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::anyhow;
use deposed_analysis::Check;
use deposed_checkers::{
    Analysis, Checker, Guarantee, Guarantees, MODELS, ModelError, ModelOptions, Stats, Verdict,
    checker, model_guarantees,
};
use deposed_core::plan::{Limits, Plan};
use deposed_core::{Function, Waivers};
use deposed_history::{Format, History, OpRef, ReadOptions, ValueRef};
use deposed_report::{check_line, wrap};

use super::output::{lines, stderr_events};
use super::{ResultsArgs, duration, note, out};
use crate::analysis::{analyze, load_history, run_checkers};
use crate::lookup::find_run;
use crate::plan::values::GuaranteeArgs;
use crate::run_dir::{HISTORY, RunDir, RunRecord, resolve_inside};
use crate::{Failure, Registry, exit};

/// Number of anomalies explained per checker on a terminal.
const SHOWN_MAX: usize = 3;

/// Check a recorded run again, or a history file from any source.
///
///   deposed check latest
///   deposed check latest --guarantee durability=true
///   deposed check history.edn --model cas-register
///   deposed check history.edn --model list-append --consistency snapshot-isolation
///
/// Checking a run rewrites its reports, unless --model or other guarantees are given.
///
/// Exit codes: 0 valid, 1 invalid, 2 unknown, 64 unreadable input.
#[derive(Debug, clap::Args)]
#[command(verbatim_doc_comment)]
pub(super) struct Args {
    /// A run (directory, id or `latest`), or a history from deposed, Jepsen, elle-cli or Porcupine,
    /// optionally compressed with gzip or zstd, or the directory of a Jepsen test
    #[arg(value_name = "RUN|FILE")]
    input: PathBuf,
    /// Check only against this model: see `deposed list models`
    #[arg(long)]
    model: Option<String>,
    #[command(flatten)]
    guarantees: GuaranteeArgs,
    /// Format of the file: jsonl, json, edn or log [default: detected]
    #[arg(long)]
    format: Option<Format>,
    /// Values are key-value pairs, with an independent object per key
    #[arg(long)]
    keyed: bool,
    /// Time budget of each checker [default: the run's, or 60s]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    time: Option<Duration>,
    /// Memory for the searches of each checker in MiB [default: the run's, or 4096]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..1 << 40))]
    memory: Option<u64>,
    /// Threads for each checker [default: all cores]
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// Print the checkers' results as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    results: ResultsArgs,
}

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    // This includes pipes, such as /dev/stdin.
    if args.input.exists() && !args.input.is_dir() {
        return args.check_file(&args.input, Plan::default(), registry);
    }
    if let Some(file) = jepsen_history(&args.input) {
        note(&format!("checking {}", file.display()));
        return args.check_file(&file, Plan::default(), registry);
    }
    match find_run(&args.results.results, &args.input.to_string_lossy()).map(|(run, _)| run) {
        found if args.model.is_none() => args.check_run(&found?, registry),
        Ok(dir) => args.check_file(&dir.history_input()?, dir.plan()?, registry),
        Err(error) if args.input.is_dir() => {
            Err(Failure::usage(anyhow!("{error}, or a directory with Jepsen's history.edn")))
        }
        Err(error) => {
            Err(Failure::usage(anyhow!("{}: no such file, and {error}", args.input.display())))
        }
    }
}

/// Finds the history in the directory of a Jepsen test. For the formats that cannot be read, the
/// reader explains how to export them.
fn jepsen_history(dir: &Path) -> Option<PathBuf> {
    let names = ["history.edn", "history.edn.gz", "history.edn.zst", "test.jepsen", "history.txt"];
    let file = names.iter().find_map(|name| resolve_inside(dir, name).ok())?;
    RunDir::open(dir).is_none().then_some(file)
}

/// Returns the record of the run whose history a file is, compressed or not.
fn record_beside(history: &Path) -> Option<RunRecord> {
    let history = history.canonicalize().ok()?;
    if !history.file_name()?.to_str()?.starts_with(HISTORY) {
        return None;
    }
    RunDir::open(history.parent()?)?.record().ok()
}

impl Args {
    /// Applies the flags that override a plan's budgets and guarantees.
    fn apply(&self, mut plan: Plan) -> Result<Plan, Failure> {
        plan.limits = Limits {
            check_time: self.time.unwrap_or(plan.limits.check_time),
            check_memory_bytes: self.memory.map_or(plan.limits.check_memory_bytes, |mib| mib << 20),
            check_threads: self.threads,
            ..plan.limits
        };
        // A model interprets --consistency itself, since registers have levels of their own.
        let assignments = if self.model.is_some() {
            self.guarantees.guarantee.clone()
        } else {
            self.guarantees.assignments()
        };
        for assignment in assignments {
            let applied = plan.system.guarantees.apply(&assignment);
            applied
                .map_err(|error| Failure::usage(anyhow!("--guarantee {assignment}: {error}")))?;
        }
        Ok(plan)
    }

    fn check_run(&self, dir: &RunDir, registry: &Registry) -> Result<u8, Failure> {
        let _lock = dir.lock()?;
        let mut plan = self.apply(dir.plan()?)?;
        if let Ok(workload) = registry.workload(&plan.workload.name)
            && let Some(refusal) =
                plan.select_guarantees(&*workload, &self.guarantees.assignments()).pop()
        {
            return Err(Failure::usage(anyhow!(refusal)));
        }
        let analyzed = analyze(dir, plan, registry, &stderr_events())?;
        let report = analyzed.report();
        let was_invalid = dir.results().is_ok_and(|results| results.verdict == Verdict::Invalid);
        let written = if !self.guarantees.assignments().is_empty() {
            Err("they describe the guarantees that the run was planned with".into())
        } else if was_invalid && report.verdict() == Verdict::Unknown {
            Err("they show a violation, and this check was inconclusive".into())
        } else {
            analyzed.write().map_err(|error| error.to_string())
        };
        let summary = written.unwrap_or_else(|reason| {
            note(&format!("the stored reports were not updated: {reason}"));
            report.verdict_lines()
        });
        let text = format!("{}\n{}", lines(analyzed.checks.iter().map(check_line)), lines(summary));
        self.print(&analyzed.checks, Some((report.verdict(), text)))
    }

    fn check_file(&self, path: &Path, plan: Plan, registry: &Registry) -> Result<u8, Failure> {
        let plan = self.apply(plan)?;
        let events = stderr_events();
        let guarantees = &plan.system.guarantees;
        let model = |name: &String, keyed| self.model(name, keyed, guarantees);
        let chosen = self.model.as_ref().map(|name| model(name, self.keyed)).transpose()?;
        let history =
            load_history(path, &ReadOptions { format: self.format, keyed: self.keyed }, &events)?;
        let record = record_beside(path).unwrap_or_default();
        let history = record.judged_part(history);
        let waivers = match history.header().plan {
            Some(_) => Waivers::new(guarantees, &history),
            None => Waivers::with_unknown_faults(guarantees),
        };
        let workload;
        let mut checkers = Vec::from_iter(chosen.map(|checker| waivers.apply(checker)));
        match (&self.model, &history.header().workload) {
            (Some(name), _) => {
                // A `kv` history is read as keyed in any case.
                let needs_flag = name != "kv" && model(name, true).is_ok();
                if let Some(problem) = wrong_shape(&history, name, needs_flag) {
                    return Err(Failure::usage(anyhow!("{}: {problem}", path.display())));
                }
            }
            (None, Some(name)) => {
                checkers.push(Box::new(Stats::default()));
                workload = registry.workload(name)?;
                let subject = format!("the {} workload", workload.name());
                self.refuse_unchecked(&workload.guarantees(guarantees), &subject)?;
                checkers.extend(waivers.checkers_of(&*workload));
            }
            (None, None) => {
                return Err(Failure::usage(anyhow!(
                    "{} does not name its workload: pass --model, one of {}",
                    path.display(),
                    model_names()
                )));
            }
        }
        let mut checks = run_checkers(&history, &checkers, &plan.limits, &events);
        if record.has_lost_claim {
            note(
                "the run lost its claim on the nodes: only the part before that is judged, and cannot be valid",
            );
            for Check { analysis, .. } in &mut checks {
                analysis.verdict = analysis.verdict.max(Verdict::Unknown);
            }
        }
        self.print(&checks, None)
    }

    fn model(
        &self,
        name: &str,
        keyed: bool,
        guarantees: &Guarantees,
    ) -> Result<Box<dyn Checker>, Failure> {
        let options = ModelOptions {
            keyed,
            consistency: self.guarantees.consistency.clone(),
            guarantees: guarantees.before_faults(),
        };
        let checker = checker(name, &options).map_err(|error| match error {
            ModelError::UnknownModel => Failure::nothing_selected(anyhow!(
                "unknown model `{name}`; available: {}",
                model_names()
            )),
            error => Failure::usage(anyhow!("--model {name}: {error}")),
        })?;
        self.refuse_unchecked(&model_guarantees(name, &options), &format!("--model {name}"))?;
        Ok(checker)
    }

    /// Fails if `--guarantee` asks for something beyond what `subject` has `checked`.
    fn refuse_unchecked(&self, checked: &[Guarantee], subject: &str) -> Result<(), Failure> {
        let mut asked = self.guarantees.guarantee.iter();
        match asked.find_map(|one| Some((one, Guarantees::unchecked(one, checked)?))) {
            None => Ok(()),
            Some((one, setting)) => Err(Failure::usage(anyhow!(
                "--guarantee {one}: {subject} cannot check {setting}; leave it out, or choose a \
                 --model that does (see `deposed list models`)"
            ))),
        }
    }

    /// Prints JSON, `text`, or by default each check with its evidence. Returns the exit code.
    fn print(&self, checks: &[Check], assessed: Option<(Verdict, String)>) -> Result<u8, Failure> {
        let analyses: Vec<&Analysis> = checks.iter().map(|check| &check.analysis).collect();
        let (verdict, text) = assessed.unzip();
        let worst = || analyses.iter().map(|analysis| analysis.verdict).max();
        let verdict = verdict.or_else(worst).unwrap_or(Verdict::Unknown);
        let explained = || {
            let waived = analyses.iter().flat_map(|analysis| analysis.figures.waived());
            lines(checks.iter().flat_map(explain).chain(waived).chain([verdict.to_string()]))
        };
        out(&if self.json {
            lines([serde_json::to_string_pretty(&analyses).map_err(Failure::bug)?])
        } else {
            text.unwrap_or_else(explained)
        })?;
        Ok(exit::of(verdict))
    }
}

fn model_names() -> String {
    Vec::from_iter(MODELS.iter().map(|model| model.name)).join(", ")
}

/// Says why a history is plainly not what a model expects, which is no defect of the store.
fn wrong_shape(history: &History, model: &str, needs_keyed_flag: bool) -> Option<&'static str> {
    if needs_keyed_flag && looks_keyed(history) {
        return Some("the values look like [key, value] pairs; pass --keyed");
    }
    // This model alone takes a read of another type for an anomaly.
    let is_read = |op: &OpRef<'_>| op.f() == "read";
    let replies =
        history.calls().iter().filter_map(|call| Some(history.op(call.acknowledgement()?)));
    let mut results = replies.filter(is_read).map(|op| match op.pair() {
        Some((_, value)) if history.header().keyed => value,
        _ => op.value(),
    });
    let is_collection = |value: ValueRef<'_>| value.as_list().is_some() || value.as_map().is_some();
    let reads_collections = results.next().is_some_and(is_collection) && results.all(is_collection);
    (model == "counter-bounds" && reads_collections)
        .then_some("no read returns a number; choose another --model (see `deposed list models`)")
}

/// Whether an operation that takes no argument was invoked with `[key nil]`, or with
/// `[key [nil nil]]` for versioned values, in a history that is not marked as keyed.
fn looks_keyed(history: &History) -> bool {
    let is_empty = |value: ValueRef<'_>| {
        value
            .as_pair()
            .map_or(value.is_nil(), |(version, value)| version.is_nil() && value.is_nil())
    };
    let has_key = |op: OpRef<'_>| {
        let takes_nothing = matches!(op.f(), "drain" | "generate")
            || matches!(
                Function::named(op.f()),
                Some(Function::Read | Function::Dequeue | Function::Acquire | Function::Release)
            );
        takes_nothing && op.pair().is_some_and(|(key, value)| !key.is_nil() && is_empty(value))
    };
    // With a reply that is no pair, `--keyed` would be refused in turn.
    let mut replies = history.calls().iter().filter_map(|call| call.acknowledgement());
    !history.header().keyed
        && replies.all(|reply| history.op(reply).pair().is_some())
        && history.calls().iter().any(|call| has_key(history.op(call.invocation())))
}

/// Formats a check with its first violations and undecided parts.
fn explain(check: &Check) -> Vec<String> {
    let analysis = &check.analysis;
    let mut lines = vec![check_line(check).to_string()];
    for anomaly in analysis.anomalies.iter().take(SHOWN_MAX) {
        lines.push(format!("\n{}", wrap("", &format!("{}: {}", anomaly.kind, anomaly.summary))));
        lines.extend(anomaly.argument().map(|sentence| wrap("  ", &sentence)));
    }
    let more =
        analysis.anomaly_count.saturating_sub(analysis.anomalies.len().min(SHOWN_MAX) as u64);
    lines.extend((more > 0).then(|| format!("\nand {more} more")));
    for part in analysis.undecided.iter().take(SHOWN_MAX) {
        let key = part.key.as_ref().map_or_else(String::new, |key| format!(" on key {key}"));
        let ((from, to), reason) = (part.window, &part.reason);
        let text = format!("not decided{key}, events {from} to {to}: {reason}");
        lines.push(format!("\n{}", wrap("", &text)));
        lines.extend(part.known.iter().map(|known| wrap("  ", known)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_looks_keyed_only_if_all_its_replies_are_pairs() {
        let read = "{:process 0 :type :invoke :f :read :value [1 nil]}
                    {:process 0 :type :ok :f :read :value [1 2]}";
        for (written, is_keyed) in [("[1 2]", true), ("2", false)] {
            let text = format!(
                "{{:process 0 :type :invoke :f :write :value {written}}}
                 {{:process 0 :type :ok :f :write :value {written}}}
                 {read}"
            );
            let loaded = deposed_history::read(text.as_bytes(), &ReadOptions::default()).unwrap();
            assert_eq!(looks_keyed(&loaded.history), is_keyed, "{text}");
        }
    }
}
