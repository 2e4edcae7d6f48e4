//! Displays the progress of a run as a bar with lines, or as plain lines.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::sync::{Arc, Mutex, PoisonError};

use deposed_analysis::Ending;
use deposed_analysis::Tally;
use deposed_checkers::Verdict;
use deposed_core::plan::Plan;
use deposed_core::scenario::ExperimentEvent;
use deposed_history::{
    Effect, FaultAction, FaultEvent, Header, History, Leader, Leadership, Op, Position,
};
use deposed_report::{Line, check_line, counted, wrap};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use super::output::{out, spinner};
use crate::Failure;
use crate::event::{Event, Events};
use crate::interpreter::{Phase, Progress, RunEvent};
use crate::runner::RunResult;

/// Interval between progress lines when there is no bar.
const LINE_INTERVAL_NS: u64 = 10_000_000_000;

/// The columns to the right of a label.
const TEXT_COLUMNS: usize = 69;

/// The format of the progress output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Output {
    /// A progress bar on a terminal, otherwise plain
    Auto,
    /// Lines of text
    #[default]
    Plain,
}

/// The display of one run.
pub(super) struct Screen(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// `Auto` only on a terminal.
    output: Output,
    bar: Option<ProgressBar>,
    time_limit_ns: u64,
    /// The time at which the load ended, or else the latest at which it can.
    load_end_ns: u64,
    last_line_ns: u64,
    /// The active faults by injection id.
    faults: BTreeMap<u64, String>,
    leaders: String,
}

impl Screen {
    pub(super) fn new(output: Output) -> Self {
        let output = if output == Output::Auto && !std::io::stdout().is_terminal() {
            Output::Plain
        } else {
            output
        };
        Self(Arc::new(Mutex::new(State { output, ..State::default() })))
    }

    /// Returns the listener that updates the display.
    pub(super) fn events(&self) -> Events {
        let state = Arc::clone(&self.0);
        Events::new(move |event| state.lock().unwrap_or_else(PoisonError::into_inner).show(&event))
    }

    /// Prints the result.
    pub(super) fn close(&self, result: &RunResult) -> Result<(), Failure> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        state.replace_bar(|| None);
        let RunResult { ending, summary, .. } = result;
        out("\n")?;
        match ending {
            Ending::Normal | Ending::CrashedInSetup | Ending::Unknown => {}
            Ending::Interrupted { by } => {
                state.print("ended", &format!("interrupted by {by}"), Some(Verdict::Unknown))
            }
            Ending::Client { reason } | Ending::Infrastructure { reason } => {
                state.print("FAILED", reason, Some(Verdict::Invalid))
            }
            Ending::Bug { reason } => state.print("BUG", reason, Some(Verdict::Invalid)),
        }
        summary.iter().for_each(|line| state.print_line(line));
        Ok(())
    }
}

impl State {
    /// Prints text beside a label, wrapped to 80 columns.
    fn print(&self, label: &str, text: &str, colour: Option<Verdict>) {
        self.print_row(&wrap(&format!(" {label:<9} "), text), colour);
    }

    fn print_line(&self, line: &Line) {
        self.print_row(&line.to_string(), line.verdict);
    }

    /// Prints a row above the bar, in the colour of a verdict. Errors must not stop the run.
    fn print_row(&self, row: &str, colour: Option<Verdict>) {
        let row = match colour
            .filter(|_| self.output == Output::Auto && std::env::var_os("NO_COLOR").is_none())
        {
            None => format!("{row}\n"),
            Some(Verdict::Valid) => format!("\x1b[32m{row}\x1b[0m\n"),
            Some(Verdict::Unknown) => format!("\x1b[33m{row}\x1b[0m\n"),
            Some(Verdict::Invalid) => format!("\x1b[1;31m{row}\x1b[0m\n"),
        };
        let _ = self.bar.as_ref().map_or_else(|| out(&row), |bar| bar.suspend(|| out(&row)));
    }

    fn replace_bar(&mut self, next: impl FnOnce() -> Option<ProgressBar>) {
        self.bar.take().inspect(ProgressBar::finish_and_clear);
        self.bar = (self.output == Output::Auto).then(next).flatten();
    }

    fn show(&mut self, event: &Event) {
        match event {
            Event::Planned { plan, dir } => {
                self.time_limit_ns = plan.limits.time.as_nanos() as u64;
                let overtime = plan.faults.overtime.unwrap_or_default();
                self.load_end_ns = self.time_limit_ns + overtime.as_nanos() as u64;
                self.print("plan", &format!("{}\n{dir}", describe(plan)), None);
            }
            Event::Begun { .. } | Event::Checking { .. } => self.replace_bar(|| spinner(event)),
            Event::Working { activity } => self.print("", activity, None),
            Event::Done { step, detail, took_ms } => {
                self.replace_bar(|| None);
                self.print(
                    step,
                    &format!("{detail:<58} {:>6.1} s", *took_ms as f64 / 1000.0),
                    None,
                );
            }
            Event::Run { run } => self.show_run(run),
            // A log gets each result on one line, where it can be searched for.
            Event::Checked { check } if self.output == Output::Plain => {
                let Line { label, text, .. } = check_line(check);
                self.print_row(&format!(" {label:<9} {text}"), None);
            }
            Event::Checked { check } => self.print_line(&check_line(check)),
            Event::Warned { warning } => self.print("warning", warning, Some(Verdict::Unknown)),
        }
    }

    fn show_run(&mut self, event: &RunEvent) {
        if let RunEvent::Phase { phase: Phase::Heal | Phase::Final, time } = event {
            self.load_end_ns = self.load_end_ns.min(*time);
        }
        match event {
            RunEvent::Phase { phase: Phase::Main, .. } => {
                let bar = ProgressBar::with_draw_target(
                    Some(self.time_limit_ns),
                    ProgressDrawTarget::stdout_with_hz(10),
                );
                let style = ProgressStyle::with_template(" run       [{bar:24}] {wide_msg}");
                self.replace_bar(|| Some(bar.with_style(style.ok()?.progress_chars("=> "))));
            }
            RunEvent::Phase { phase: Phase::Heal, time } => {
                self.print(&clock(*time), "waiting for recovery", None)
            }
            RunEvent::Phase { phase: Phase::Final, time } => {
                self.print(&clock(*time), "final phase", None)
            }
            RunEvent::Progress(progress) => self.show_progress(progress),
            RunEvent::Fault { op } => self.show_nemesis(op),
            RunEvent::Ended(outcome) => {
                let total = outcome.totals.total();
                let seconds = outcome.time as f64 / 1e9;
                let text =
                    format!("{total} operations in {seconds:.1} s\n{}", shares(outcome.totals));
                self.print("run", &text, None);
            }
        }
    }

    fn show_progress(&mut self, Progress { time, rate, total, .. }: &Progress) {
        // The run goes on beyond its planned time while a fault still has to have its turn.
        let time = self.load_end_ns.min(*time);
        let limit = self.time_limit_ns;
        let mut text =
            format!("{}/{}  {rate:.0} op/s  {}", clock(time), clock(limit), shares(*total));
        if let Some(bar) = &self.bar {
            text.extend(self.faults.values().map(|fault| format!("  [{fault}]")));
            bar.set_position(time);
            bar.set_message(text);
        } else if (self.last_line_ns + LINE_INTERVAL_NS..self.load_end_ns).contains(&time) {
            self.last_line_ns = time;
            self.print("run", &text, None);
        }
    }

    /// Shows a new set of leaders, or the evidence for an injection or a heal.
    fn show_nemesis(&mut self, op: &Op) {
        if let Some(event) = ExperimentEvent::parse(op)
            && let Some(attempt) = event.attempt()
        {
            let subject = if matches!(event, ExperimentEvent::ReadBackEnded { .. }) {
                "read-back"
            } else {
                "checkpoint"
            };
            let failures = Vec::from_iter(
                attempt.shortfalls.iter().map(|shortfall| shortfall.duty.to_string()),
            );
            if !failures.is_empty() {
                let text = format!("{subject} failed: {}", failures.join("; "));
                self.print(&clock(op.time), &text, Some(Verdict::Unknown));
            } else if attempt.has_served {
                let seconds = attempt.took_ns as f64 / 1e9;
                self.print(&clock(op.time), &format!("{subject} passed in {seconds:.1} s"), None);
            }
        }
        let history = History::from_ops(Header::default(), [op]);
        if let Some(Leadership { leaders, .. }) = Leadership::parse(history.op(Position::FIRST)) {
            let of_group = |reports: &[Leader]| {
                let nodes =
                    Vec::from_iter(reports.iter().map(|report| &*report.node)).join(" and ");
                let group = reports[0].group.as_ref().map(|group| format!(" ({group})"));
                nodes + &group.unwrap_or_default()
            };
            let groups = leaders.chunk_by(|a, b| a.group == b.group);
            let names = groups.map(of_group).collect::<Vec<_>>().join(", ");
            if !names.is_empty() && names != self.leaders {
                self.print(&clock(op.time), &format!("leader {names}"), None);
                self.leaders = names;
            }
        }
        let Some(FaultEvent { fault, id, action, choice, nodes, evidence: Some(evidence), .. }) =
            FaultEvent::parse(history.op(Position::FIRST))
        else {
            return;
        };
        let (mark, colour) = match evidence.effect {
            Effect::Proven => ('✓', None),
            Effect::Skipped => ('–', None),
            Effect::Indeterminate => ('?', Some(Verdict::Unknown)),
        };
        let active = format!("{fault} {mark}");
        let (word, previous) = match action {
            FaultAction::Heal => ("heal", self.faults.remove(&id)),
            _ if evidence.effect == Effect::Skipped => ("fault", None),
            FaultAction::Hold => ("held", self.faults.insert(id, active.clone())),
            _ => ("fault", self.faults.insert(id, active.clone())),
        };
        // The evidence taken just before healing is shown only if it changes the conclusion.
        if action != FaultAction::Hold || previous != Some(active) {
            let sides = choice.get("cut").and_then(|cut| cut.as_str());
            let target = sides.map_or_else(|| nodes.join(" "), str::to_owned);
            let summary = &evidence.summary;
            let summary = summary.strip_prefix(&format!("{target}: ")).unwrap_or(summary);
            let cause = choice.get("by").and_then(|by| by.as_str()).filter(|by| *by != target);
            let target = cause.map_or(target, |by| format!("{} by {by}", nodes.join(" ")));
            let head = format!("{word:<6} {fault:<10} {target:<10}");
            let fits = head.chars().count() + summary.chars().count() + 3 <= TEXT_COLUMNS;
            let text = match fits {
                true => format!("{head} {mark} {summary}"),
                false => format!("{}\n{mark} {summary}", head.trim_end()),
            };
            self.print(&clock(op.time), &text, colour);
        }
    }
}

fn describe(plan: &Plan) -> String {
    let rate = plan.load.rate.map_or("unthrottled".into(), |rate| format!("~{rate:.0} op/s"));
    let faults = if plan.faults.is_empty() {
        "none".into()
    } else {
        Vec::from_iter(plan.fault_specs().iter().map(ToString::to_string)).join(",")
    };
    let faults =
        if plan.faults.faults_are_optional() { "those of its experiments" } else { &faults };
    let nodes = counted(plan.cluster.nodes.len() as u64, "node");
    let bound = if plan.faults.scenario.is_some() { "at most " } else { "" };
    let clients = counted(plan.load.concurrency as u64, "client");
    let seconds = plan.limits.time.as_secs();
    format!(
        "{}  seed {:#x}  {} {}\n{nodes}  {clients}  {rate}  {bound}{seconds} s  faults: {faults}",
        plan.id, plan.seed, plan.system.name, plan.workload.name
    )
}

/// Formats a time since the start of the run as `MM:SS`.
fn clock(time_ns: u64) -> String {
    let seconds = time_ns / 1_000_000_000;
    format!("{:02}:{:02}", seconds / 60, seconds % 60)
}

fn shares(counts: Tally) -> String {
    let [ok, fail, info] = [counts.ok, counts.fail, counts.info]
        .map(|n| n as f64 * 100.0 / counts.total().max(1) as f64);
    format!("ok {ok:.1}%  fail {fail:.1}%  info {info:.1}%")
}
