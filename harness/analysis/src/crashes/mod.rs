//! Finds the crashes of a run in the nodes' logs and in the deaths of their services.
//!
//! | observation | result |
//! |---|---|
//! | a log line matches a crash pattern | `crash` |
//! | a service exits, or raises a signal such as SIGSEGV | `unexpected-exit` |
//! | it does so, or never becomes ready, when it is restarted after a fault | `cannot-restart` |
//! | it is killed from outside, or ends in a way that cannot be seen | a gap |
//! | the orchestrator kills, evicts or deletes it | `orchestrator-kill` |
//!
//! None of these counts if a fault [explains](crate::excuses) it, or if the run may have lost its claim by then.

mod deaths;
mod frames;
mod kills;
mod message;
mod scan;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io::{self, BufRead};

use deposed_checkers::{AnomalyKind, Guarantee};
use deposed_core::plan::Plan;
use deposed_core::scenario::{Duty, ExperimentRecord};
use deposed_core::{CollectedLog, Death, ExitStatus, Span};
use deposed_history::orchestrator::{self, DatedAction};
use deposed_history::{Build, History, Injection, Outcome, Server};
use regex::RegexSet;
use serde::{Deserialize, Serialize};

use crate::excuses::{END, Excuses, Symptom, failed_on, time};
use crate::{Gap, GapCause, LogLine, LogReader, RunRecord, Signature};
use scan::{CrashReport, Patterns, Scan};

/// The time before a death in which the lines of a log may explain it.
const LAST_WORDS_NS: i64 = 5_000_000_000;
/// The time that an announced shutdown may take, in nanoseconds.
pub const SHUTDOWN_NS: i64 = 60_000_000_000;
/// The words in which the runtimes of C, Go, Java, .NET and Python report the use of a bad pointer.
const MEMORY_ERRORS: [&str; 6] = [
    "SIGSEGV",
    "Segmentation fault",
    "nil pointer dereference",
    "NullPointerException",
    "NullReferenceException",
    "'NoneType' object",
];
/// The end of a process by SIGSEGV. SIGBUS is how a mapped file reports a disk error.
const SEGMENTATION_FAULT: ExitStatus = ExitStatus::Signal(11);
/// The number of crashes after which `results.json` quotes only the lines of new ones.
const LISTED_MAX: usize = 16;

/// A crash, an exit or a failure to restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// `Crash`, `UnexpectedExit`, `CannotRestart` or `OrchestratorKill`.
    pub kind: AnomalyKind,
    /// The node's name.
    pub node: String,
    /// Nanoseconds since the start of the run, negative during setup.
    pub time_ns: Option<i64>,
    /// The id of the injection after which the store could not restart.
    pub restart_after: Option<u64>,
    /// A description, as a clause: `db on n1 ended with SIGSEGV`.
    pub event: String,
    /// The one line of the log that names the cause, if there is one.
    pub message: Option<String>,
    /// The functions at the top of its stack trace, innermost first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub frames: Vec<String>,
    /// The exit status, if the process ended and its status could be seen.
    pub status: Option<ExitStatus>,
    /// The log that `lines` come from, relative to the run directory.
    pub file: Option<String>,
    /// The crash pattern that the first of `lines` matches.
    pub pattern: Option<String>,
    /// The whole crash report, or else the last lines of the process.
    pub lines: Vec<LogLine>,
}

/// The result of the search for crashes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crashes {
    /// The crashes, in order of time.
    pub found: Vec<Crash>,
    /// The number of further crashes.
    pub unlisted: u64,
    /// The number of crash reports that are a correct response to a fault.
    pub excused: u64,
    /// The first of them with each message, so that a reader can judge the excuse.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub excused_examples: Vec<Crash>,
    /// The deaths that cannot be judged, and the logs that could not be searched completely.
    pub gaps: Vec<Gap>,
}

impl Crashes {
    /// Searches a run. `open` returns the contents of a log; an error becomes a gap.
    pub fn search<R: BufRead>(
        plan: &Plan,
        record: &RunRecord,
        history: &History,
        open: impl Fn(&CollectedLog) -> io::Result<R>,
    ) -> Self {
        let excuses = &Excuses::new(plan, record, history);
        let reader = LogReader::new(history);
        let mut result = Self::default();
        let mut compile = |patterns: &[String]| {
            RegexSet::new(patterns).unwrap_or_else(|error| {
                let gap = Gap::new(format!("invalid pattern under [logs]: {error}"));
                result.gaps.push(gap.caused_by(GapCause::Records));
                RegexSet::empty()
            })
        };
        let patterns = Patterns {
            crash: compile(&plan.system.crash_patterns),
            shutdown: compile(&plan.system.shutdown_patterns),
        };
        let judged = record.deaths.iter().filter(|death| record.had_claim_at(death.seen_ns));
        let actions = &orchestrator::actions(history);
        let outages = orchestrator::outages(actions);
        let mut unspent = outages.clone();
        let own = judged.filter(|death| {
            !kills::is_doing_of_orchestrator(death, &mut unspent, excuses)
                && !deaths::is_doing_of_fault(death, excuses)
        });
        let (excused, deaths): (Vec<_>, Vec<_>) = own.partition(|death| {
            let served = |during| served(history, &death.node, during);
            excuses.explain(symptom(death.status, None), &death.node, death.at)
                || deaths::is_failed_start_in_storm(death, &record.deaths, excuses, served)
        });
        let mut scans = Vec::new();
        for log in &record.logs {
            let on_node = deaths.iter().filter(|death| death.node == log.node);
            let kills = outages.iter().filter(|outage| outage.member == log.node);
            let ends = on_node.map(|death| death.seen_ns).chain(kills.map(|kill| kill.begin.to_ns));
            let mut scan = Scan::new(log, ends);
            let each = |line: LogLine| {
                let seen_ns = log.written(line.number).map_or(i64::MAX, |written| written.to_ns);
                if record.had_claim_at(seen_ns) {
                    scan.push(line, &patterns, excuses);
                }
            };
            if let Err(error) = open(log).and_then(|input| reader.read(log, input, each)) {
                let reason = format!("{} could not be searched for crashes: {error}", log.file);
                result.gaps.push(Gap::new(reason).caused_by(GapCause::Records));
            }
            scan.reports.retain(|report| {
                !report.announces_shutdown
                    || report.lines.iter().any(|line| names_memory_error(&line.text))
            });
            result.gaps.extend(truncation(log, excuses));
            result.excused += scan.excused;
            result.unlisted += scan.unlisted;
            scans.push(scan);
        }
        let experiments = ExperimentRecord::all(history);
        let doubted = BTreeSet::new();
        let mut judge =
            Judge { plan, history, actions, experiments, excuses, scans, result, doubted };
        deaths.into_iter().for_each(|death| judge.death(death));
        judge.unready_nodes(record);
        excused.into_iter().for_each(|death| judge.excused_death(death));
        judge.remaining_reports();
        judge.unexplained_kills(record);
        let mut result = judge.result;
        result.found.sort_by_key(|crash| crash.time_ns);
        if result.unlisted > 0 {
            let reason = format!("{} further crash reports were too many to read", result.unlisted);
            result.gaps.push(Gap::new(reason).of(Guarantee::NoCrash));
        }
        result
    }

    /// Returns a copy in which only the first crashes, and the first of each further kind, keep all their lines.
    pub(crate) fn abridged(&self) -> Self {
        let mut abridged = self.clone();
        let mut seen = BTreeSet::new();
        for (position, crash) in abridged.found.iter_mut().enumerate() {
            if !seen.insert(crash.signature(Signature::default(), &[])) && position >= LISTED_MAX {
                crash.lines.truncate(1);
            }
        }
        abridged
    }
}

/// Reports a log that may have lost lines. Before a restart, deposed reads a log to its end.
fn truncation(log: &CollectedLog, excuses: &Excuses) -> Option<Gap> {
    let by_fault = |at: &&Span| excuses.explain(Symptom::Kill, &log.node, **at);
    let at = log.truncations.iter().find(|at| !by_fault(at))?;
    let reason = format!(
        "{} was truncated or deleted {}, so its last lines may not have been searched for crashes",
        log.file,
        when(at.to_ns)
    );
    let advice = "let the store keep a rotated copy, or log to standard output";
    Some(Gap::new(reason).advice(advice).caused_by(GapCause::Records))
}

/// Turns what was observed into crashes and gaps. A crash report is used up by the death that it
/// explains, so that one event is one finding.
struct Judge<'a> {
    plan: &'a Plan,
    history: &'a History,
    actions: &'a [DatedAction],
    experiments: Vec<ExperimentRecord>,
    excuses: &'a Excuses,
    scans: Vec<Scan<'a>>,
    result: Crashes,
    /// The nodes that have a gap, each with the number of experiments begun by then. One gap for each is enough.
    doubted: BTreeSet<(String, Option<usize>)>,
}

impl Judge<'_> {
    fn death(&mut self, death: &Death) {
        let Death { node, service, status, at, seen_ns, .. } = death;
        let restart =
            deaths::restart_of(death, self.excuses, |during| served(self.history, node, during));
        let started_ns = restart.and_then(|e| e.heal).map_or(i64::MIN, |heal| heal.time as i64);
        let from_ns = at.from_ns.saturating_sub(LAST_WORDS_NS).max(started_ns);
        let during = Span { from_ns, to_ns: *seen_ns };
        let mut crash = self.describe(node, service, during, *status == Some(SEGMENTATION_FAULT));
        let logged = crash.pattern.is_some();
        if !logged && !status.is_some_and(ExitStatus::is_program_error) && self.was_announced(death)
        {
            return;
        }
        if !logged && status.is_none_or(ExitStatus::is_kill) {
            return self.doubt(node, unexplained(death).at(at.to_ns.max(0) as u64));
        }
        if !logged && let Some(gap) = self.possible_kill(death) {
            return self.doubt(node, gap);
        }
        let ended = match status {
            _ if death.lacked_memory => "was killed for lack of memory".into(),
            Some(status) => format!("ended with {status}"),
            None => "ended".into(),
        };
        (crash.status, crash.time_ns) = (*status, crash.time_ns.or(Some(at.to_ns)));
        if let Some(injection) = restart {
            let event = format!("{service} on {node} {ended} {}", self.occasion(injection));
            return self.add_failed_restart(injection, Crash { event, ..crash }, *at);
        }
        let kind = if logged { AnomalyKind::Crash } else { AnomalyKind::UnexpectedExit };
        self.add(Crash { kind, event: format!("{service} on {node} {ended}"), ..crash }, *at);
    }

    /// Keeps a death that a fault excuses, unless a crash report already stands for it.
    fn excused_death(&mut self, Death { node, service, status, at, seen_ns, .. }: &Death) {
        let during = Span { from_ns: at.from_ns.saturating_sub(LAST_WORDS_NS), to_ns: *seen_ns };
        let mut scans = self.scans.iter().filter(|scan| scan.log.node == *node);
        if !scans.any(|scan| scan.reports.iter().any(|report| report.written.overlaps(during))) {
            let how = status.map(|status| format!(" with {status}")).unwrap_or_default();
            let event = format!("{service} on {node} ended{how}");
            let (status, time_ns) = (*status, Some(at.to_ns));
            self.add_excused(Crash { event, status, time_ns, ..Crash::on(node) });
        }
    }

    /// Judges the nodes that were not ready after a restart, unless a death explains it. Any other
    /// node that is not ready at the end is a matter of [`crate::Recovery`].
    fn unready_nodes(&mut self, record: &RunRecord) {
        let excuses = self.excuses;
        let size = self.plan.cluster.nodes.len();
        // A node may be waiting for a quorum, as its vendor intends.
        let has_quorum = size <= 1 || record.not_recovered.len() * 2 < size;
        let names = self.plan.cluster.nodes.iter().map(|node| &*node.name);
        let names: BTreeSet<_> =
            names.chain(record.not_recovered.keys().map(String::as_str)).collect();
        for node in names {
            let mut failed =
                Vec::from_iter(excuses.restarts(node).filter(|restart| failed_on(restart, node)));
            if record.not_recovered.contains_key(node)
                && let Some(last) = failed.pop()
            {
                failed.retain(|earlier| self.begun_before(earlier) < self.begun_before(last));
                let has_crashed = self.result.found.iter().any(|crash| crash.node == node);
                if has_quorum && !has_crashed && !excuses.explain(Symptom::Outage, node, END) {
                    self.never_ready(node, last);
                }
            }
            for injection in failed {
                self.late_start(node, injection);
            }
        }
    }

    fn never_ready(&mut self, node: &str, injection: &Injection) {
        if let Some(gap) = self.held_back(node, injection) {
            return self.doubt(node, gap);
        }
        let started_ns = injection.heal.unwrap_or(injection.begin).time as i64;
        let crash = self.describe(node, "", Span { from_ns: started_ns, ..END }, true);
        let event = format!("the store never became ready on {node} {}", self.occasion(injection));
        let time_ns = crash.time_ns.or(Some(started_ns));
        let kind = AnomalyKind::CannotRestart;
        let restart_after = Some(injection.id);
        self.result.found.push(Crash { kind, restart_after, event, time_ns, ..crash });
    }

    /// Judges a restart that failed, of a node that came back later.
    fn late_start(&mut self, node: &str, injection: &Injection) {
        let is_in_its_experiment =
            |ns: i64| self.begun_by(ns.max(0) as u64 / 1_000_000) == self.begun_before(injection);
        let mut crashes = self.result.found.iter().filter(|crash| crash.node == node);
        if crashes.any(|crash| crash.time_ns.is_none_or(is_in_its_experiment))
            || injection.disturbance_on(node).excuses_crashes()
            || injection.awaits_operator(node)
            || self.awaited_operator(node, injection)
        {
            return;
        }
        if let Some(gap) = self.held_back(node, injection) {
            return self.doubt(node, gap);
        }
        let gap = Gap::new(format!("{node} was not ready in time after {}", injection.fault));
        self.doubt(node, gap.failing(Duty::Ready { node: node.into() }).at(injection.begin.time));
    }

    /// Only the store's declared procedure makes a fault explain a failed start beyond its healing.
    fn awaited_operator(&self, node: &str, injection: &Injection) -> bool {
        let after_ns = time(injection.healed).saturating_add(1);
        let after = Span { from_ns: after_ns, to_ns: after_ns };
        let mut causes = self.excuses.causes(Symptom::FailedStart, Some(node), after);
        causes.any(|cause| cause.id == injection.id)
    }

    /// Counts the experiments that had begun by a time in milliseconds.
    fn begun_by(&self, time_ms: u64) -> usize {
        self.experiments.partition_point(|begun| begun.began_ns / 1_000_000 <= time_ms)
    }

    fn begun_before(&self, injection: &Injection) -> usize {
        self.begun_by(injection.begin.time / 1_000_000)
    }

    /// Adds the crash reports that no death has used up.
    fn remaining_reports(&mut self) {
        for index in 0..self.scans.len() {
            for report in std::mem::take(&mut self.scans[index].reports) {
                let written = report.written;
                self.add(logged(self.scans[index].log, report), written);
            }
        }
    }

    /// Describes a crash by the reports that were logged on a node in an interval, or else by the
    /// last lines. An excused report is taken only `with_excused`: for what followed it has no excuse.
    fn describe(&mut self, node: &str, service: &str, during: Span, with_excused: bool) -> Crash {
        let mut scans: Vec<_> =
            self.scans.iter_mut().filter(|scan| scan.log.node == node).collect();
        scans.sort_by_key(|scan| scan.log.file != format!("nodes/{node}/{service}.log"));
        for scan in &mut scans {
            let within = |report: &mut CrashReport| {
                (during.from_ns..=during.to_ns).contains(&report.written.to_ns)
                    && (!report.is_excused || with_excused)
            };
            let reports: Vec<_> = scan.reports.extract_if(.., within).collect();
            if let Some(first) = reports.into_iter().next() {
                return logged(scan.log, first);
            }
        }
        let tails = scans.iter().map(|scan| (scan.log, scan.last_lines(during)));
        let tails = tails.filter(|(_, lines)| !lines.is_empty());
        let explained = tails.map(|(log, lines)| (message::of_last_lines(&lines), log, lines));
        let (message, file, lines) = match explained.min_by_key(|(message, ..)| message.is_none()) {
            Some((message, log, lines)) => (message, Some(log.file.clone()), lines),
            None => Default::default(),
        };
        // A trace among lines that name no error may be an old one.
        let frames = if message.is_some() { frames::top(&lines) } else { Vec::new() };
        Crash { message, frames, file, lines, ..Crash::on(node) }
    }

    /// Whether a line announced this stop. Each line announces one.
    fn was_announced(&mut self, death: &Death) -> bool {
        let mut announced = false;
        for scan in self.scans.iter_mut().filter(|scan| scan.log.node == death.node) {
            let before = scan.shutdowns.partition_point(|at| at.to_ns <= death.seen_ns);
            let recent = |at: &Span| death.at.from_ns.saturating_sub(at.to_ns) <= SHUTDOWN_NS;
            announced |= scan.shutdowns[..before].iter().any(recent);
            // A line that arrived together with this death may already announce the next.
            let earlier = scan.shutdowns.partition_point(|at| at.to_ns < death.seen_ns);
            scan.shutdowns.drain(..earlier.max(before.min(1)));
        }
        announced
    }

    /// Describes the restart that ends an injection, as the end of a clause.
    fn occasion(&self, injection: &Injection) -> String {
        let (verb, version) = match injection.upgrade_step().map(|step| step.build) {
            None => return format!("when it was restarted after {}", injection.fault),
            Some(Build::New) => ("upgraded", self.plan.upgrade_version()),
            Some(Build::Old) => ("rolled back", self.plan.system_version().map(Into::into)),
        };
        let version = version.map_or(String::new(), |version| format!(" to {version}"));
        format!("when it was {verb}{version}")
    }

    /// Adds a failure to restart. Further attempts after the same fault are the same failure, and so
    /// are those after later faults if the node never came up on its other build.
    fn add_failed_restart(&mut self, injection: &Injection, crash: Crash, at: Span) {
        let restart_after = Some(injection.id);
        let failed_upgrade = (self.excuses.restarts(&crash.node))
            .find(|step| step.upgrade_step().is_some() && failed_on(step, &crash.node));
        let causes = [injection.id, failed_upgrade.map_or(injection.id, |step| step.id)];
        let same = |other: &Crash| {
            other.node == crash.node && other.restart_after.is_some_and(|id| causes.contains(&id))
        };
        if !self.result.found.iter().any(same) {
            self.add(Crash { kind: AnomalyKind::CannotRestart, restart_after, ..crash }, at);
        }
    }

    fn add(&mut self, crash: Crash, at: Span) {
        let node = &*crash.node;
        if self.excuses.explain(symptom(crash.status, crash.message.as_deref()), node, at) {
            return self.add_excused(crash);
        }
        let Some(Injection { fault, .. }) = self.excuses.cause(Symptom::LateCrash, Some(node), at)
        else {
            return self.result.found.push(crash);
        };
        let event = &crash.event;
        let when = when(at.to_ns);
        let reason = format!("{event} {when}, which may be a late response to the earlier {fault}");
        let quote = crash.message.map(|message| format!(": {message}")).unwrap_or_default();
        // It has no time, since a replay of its own experiment would lack that fault.
        let gap = Gap::new(reason + &quote).advice(format!("repeat the run without {fault}"));
        self.doubt(node, gap);
    }

    fn add_excused(&mut self, crash: Crash) {
        let nodes = Vec::from_iter(self.plan.cluster.nodes.iter().map(|node| &*node.name));
        let identity = |crash: &Crash| crash.signature(Signature::default(), &nodes);
        self.result.excused += 1;
        let examples = &mut self.result.excused_examples;
        if examples.len() < LISTED_MAX
            && examples.iter().all(|example| identity(example) != identity(&crash))
        {
            examples.push(crash);
        }
    }

    fn doubt(&mut self, node: &str, gap: Gap) {
        let begun = gap.at_ms.map(|at_ms| self.begun_by(at_ms));
        if self.doubted.insert((node.into(), begun)) {
            self.result.gaps.push(gap.of(Guarantee::NoCrash));
        }
    }
}

impl Crash {
    /// Adds what identifies the crash to the signature of its kind. `nodes` are the names of all nodes.
    pub fn signature(&self, of_kind: Signature, nodes: &[&str]) -> Signature {
        let status = self.status.map(|status| status.to_string());
        let line = self.message.as_ref().or(status.as_ref()).unwrap_or(&self.event);
        Signature { frames: self.frames.clone(), ..of_kind.with_message(line, nodes) }
    }

    /// Describes the event and its message in a clause.
    pub fn summary(&self) -> String {
        let place = self.frames.first().map(|top| format!(" (in {top})")).unwrap_or_default();
        let cause = self.message.as_ref().map(|message| format!(": {message}{place}"));
        self.event.clone() + &cause.unwrap_or_default()
    }

    /// A crash about which nothing but the node is known.
    pub(crate) fn on(node: &str) -> Self {
        Self {
            kind: AnomalyKind::Crash,
            node: node.into(),
            time_ns: None,
            restart_after: None,
            event: format!("{node} logged a crash"),
            message: None,
            frames: Vec::new(),
            status: None,
            file: None,
            pattern: None,
            lines: Vec::new(),
        }
    }
}

fn served(history: &History, node: &str, during: Span) -> bool {
    // A reply that names another server may have bypassed the node, or have been passed on by it.
    let is_long = during.to_ns.saturating_sub(during.from_ns) > deaths::STARTING_NS;
    let mut succeeded = history.calls().iter().filter(|call| call.outcome() == Outcome::Ok);
    succeeded.any(|call| {
        let [request, reply] =
            [call.invocation(), call.last_event()].map(|event| history.op(event));
        let server = Server::of(reply).map(|server| server.node).or(request.addressee());
        (server == Some(node) || is_long && request.addressee() == Some(node))
            && during.from_ns <= request.time() as i64
            && reply.time() as i64 <= during.to_ns
    })
}

/// Tells a memory error from other crashes, by the exit status or the message.
fn symptom(status: Option<ExitStatus>, message: Option<&str>) -> Symptom {
    if message.is_some_and(names_memory_error) || status == Some(SEGMENTATION_FAULT) {
        Symptom::MemoryError
    } else {
        Symptom::Abort
    }
}

fn names_memory_error(text: &str) -> bool {
    MEMORY_ERRORS.iter().any(|words| text.contains(words))
}

fn logged(log: &CollectedLog, CrashReport { pattern, lines, cause, .. }: CrashReport) -> Crash {
    // The message decides whether a failing disk excuses the crash, so it must not pass over a memory error.
    let message = match lines.iter().find(|line| names_memory_error(&line.text)) {
        Some(line) if message::is_banner(&lines[0].text) => line.text.trim().into(),
        _ => message::of_report(&lines[cause.unwrap_or(0)..]),
    };
    Crash {
        time_ns: lines[0].time_ns,
        message: Some(message),
        frames: frames::top(&lines),
        file: Some(log.file.clone()),
        pattern: Some(pattern),
        lines,
        ..Crash::on(&log.node)
    }
}

/// The gap for a death that may be neither the store's doing nor a fault's.
fn unexplained(Death { node, service, status, at, lacked_memory, .. }: &Death) -> Gap {
    let when = when(at.to_ns);
    match status {
        _ if *lacked_memory => Gap::new(format!("{service} on {node} was killed for lack of memory {when}"))
            .advice("the report draws its memory under the timeline; give the node more, or lower --rate"),
        Some(signal) => {
            Gap::new(format!("{service} on {node} was killed by {signal} {when}, but not by a fault"))
                .advice("look for the sender, such as a service manager or a monitor, in the node's logs")
        }
        None => Gap::new(format!(
            "the server of {service} died on {node} {when}, but not by a fault, and only its parent process knows how"
        ))
        .advice(format!(
            "see nodes/{node}/, and add the line that it logs to `crash` or, if it stops on purpose, to `shutdown` under [logs]; \
             if it was only a step of `start`, keep that from listening on the service's ports"
        )),
    }
}

fn when(time_ns: i64) -> String {
    match time_ns {
        ..0 => "during setup".into(),
        _ => format!("{:.1} s into the run", time_ns as f64 / 1e9),
    }
}
