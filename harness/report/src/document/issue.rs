//! A bug report on one finding, for a maintainer of the store who has never heard of deposed.

use std::collections::BTreeMap;

use deposed_analysis::{Finding, HitRate, Interval, Status};
use deposed_core::scenario::{Load, Repair};
use deposed_history::{Effect, Injection, Process, leadership};

use super::anomalies::crash_details;
use super::first_page::{circumstances, vendor_position};
use super::model::{Block, Document, Style, Text};
use crate::summary::headline::phrase;
use crate::summary::journal::{JournalSource, journal_lines};
use crate::summary::witness::{Witness, abridge};
use crate::summary::{Report, glossary, settings};
use crate::text::{self, counted, fault, sentence};

/// The number of log lines that an issue quotes. Trackers limit its length.
const LOG_LINES_MAX: usize = 40;

/// The parts of a bug report that the run's report lacks. It is pasted into a public tracker, so it has
/// none of the description's commands and files, in which a password can take any form.
#[derive(Debug, Clone, Default)]
pub struct Issue {
    /// The finding's title in a scorecard, if it comes from one.
    pub title: Option<String>,
    /// The repetitions of the test. No runs if it was never repeated.
    pub rate: HitRate,
    /// Whether the steps were reduced to those that the finding needs.
    pub is_reduced: bool,
    /// The one-line descriptions of the faults, by name.
    pub faults: BTreeMap<String, String>,
    /// The one-line descriptions of the run's workloads, by name.
    pub workloads: BTreeMap<String, String>,
    /// The shell commands that unpack the archive and repeat the test.
    pub replay: Vec<String>,
    /// Sentences on what the replay needs besides the archive.
    pub needs: Vec<String>,
    /// The paths of the files in the archive.
    pub files: Vec<String>,
}

pub(crate) fn document(report: &Report<'_>, issue: &Issue) -> Document {
    let plan = report.run.plan;
    let section = |title: &str, blocks| Block::Section(title.into(), blocks);
    let mut blocks = Vec::new();
    if let Some(finding) = report.main_finding() {
        blocks.extend([
            Block::Facts(summary(report, finding, issue)),
            section("Environment", environment(report)),
            section("Steps", steps(report, finding, issue)),
            section("Expected result", expected(report, finding)),
            section("Actual result", actual(report, finding)),
            section("Logs", logs(report, finding)),
        ]);
    }
    blocks.extend([
        section("Repeating the test", replay(report, issue)),
        section("In the archive", vec![contents(issue)]),
    ]);
    Document {
        badge: None,
        title: issue.title.clone().unwrap_or_else(|| report.title()),
        byline: format!(
            "Found on {} with deposed {}, a test harness that runs clients against a cluster, injects \
             faults, and checks the replies that the clients got.",
            plan.created.format("%Y-%m-%d"),
            plan.deposed
        ),
        blocks,
    }
}

fn summary(report: &Report<'_>, finding: &Finding<'_>, issue: &Issue) -> Vec<(&'static str, Text)> {
    let meaning = glossary::anomaly(finding.kind).map_or("", |entry| entry.meaning);
    let rate = match issue.rate.runs {
        0 => "Seen once. The test has not been repeated.".into(),
        _ => format!("When the test was repeated, it recurred in {}.", issue.rate.with_interval()),
    };
    vec![
        ("What happened", format!("{meaning} In this run: {}.", phrase(finding)).into()),
        ("Under which fault", circumstances(report, finding).into()),
        ("How often", rate.into()),
    ]
}

fn environment(report: &Report<'_>) -> Vec<Block> {
    let plan = report.run.plan;
    let settings = settings::all(report.run.plan);
    let version = plan.system_banner().unwrap_or("(it reports no version)");
    let mut facts = vec![("Version", Text::from(format!("{} {version}", plan.system.name)))];
    for (label, setting) in [("Image", "image"), ("Build", "build"), ("Upgraded to", "upgrade to")]
    {
        facts.extend(settings.get(setting).map(|value| (label, value.into())));
    }
    let nodes = plan.cluster.nodes.iter().map(|node| format!("{} ({})", node.name, node.addr));
    let place = if plan.cluster.is_embedded() { ", in containers on one machine" } else { "" };
    facts.push(("Nodes", (text::list(nodes) + place).into()));
    if let Some(host) = plan.environment.iter().flat_map(|all| all.nodes.values()).next() {
        facts.push(("System", format!("{}, {}", host.os, host.kernel).into()));
        // With another build, the packaged store is installed but does not run.
        if plan.system.build.is_none() && !host.packages.is_empty() {
            let packages = host.packages.iter().map(|(name, version)| format!("{name} {version}"));
            facts.push(("Packages", Vec::from_iter(packages).join(", ").into()));
        }
    }
    let options = settings::behavioral_options(&plan.system.set);
    if !options.is_empty() {
        facts.push(("Chosen settings", Text::new(Style::Code, options.join(" "))));
    }

    let setup = "setup/ in the archive has each node's configuration files and commands, including \
                 those of any step below that is specific to this store.";
    vec![Block::Facts(facts), Block::Paragraph(setup.into())]
}

/// Lists what was done until the first occurrence had been observed.
fn steps(report: &Report<'_>, finding: &Finding<'_>, issue: &Issue) -> Vec<Block> {
    let plan = report.run.plan;
    let history = report.run.history;
    let end = finding.spans.first().map_or(u64::MAX, |span| span.to);
    let mut timed = Vec::new();
    // A trace only observes the store, and the store's own outages are nothing that a reader has to do.
    let is_step = |injection: &&Injection| {
        injection.fault != "trace" && injection.caused_by().is_none()
            || Repair::is_repair(injection)
    };
    for injection in report.faults.iter().filter(is_step) {
        let observed = injection.evidence.as_ref().map(|evidence| match evidence.effect {
            Effect::Proven => evidence.summary.clone(),
            effect => format!("{effect}: {}", evidence.summary),
        });
        let observed = text::cut(&observed.unwrap_or_default(), 300);
        timed.push((
            injection.begin.time,
            format!("#{}", injection.id),
            action(report, injection, issue),
            observed,
        ));
    }
    for op in history.ops().filter(|op| op.process() == Process::Nemesis && op.f() == "client-load")
    {
        let load = op.value().as_str().unwrap_or_default();
        timed.push((op.time(), String::new(), load_change(load), String::new()));
    }
    timed.retain(|(time, ..)| *time <= end);
    timed.sort_by_key(|(time, ..)| *time);

    let rate = plan.load.rate.map_or("as many requests as they can".into(), |rate| {
        format!("up to {rate} requests per second in all")
    });
    let workloads = issue.workloads.iter().map(|(name, about)| format!("{name} ({about})"));
    let start = format!(
        "Start the cluster{}. {} send {rate}, and give up on one after {}. They run {}: {}.",
        if timed.is_empty() { ", and inject no fault" } else { "" },
        counted(plan.load.concurrency as u64, "client"),
        text::duration(plan.limits.op_timeout.as_nanos() as u64),
        counted(issue.workloads.len() as u64, "workload"),
        text::list(workloads),
    );
    let mut blocks = vec![Block::Paragraph(start.into())];
    if !timed.is_empty() {
        let then = match issue.is_reduced {
            true => "Then take these steps, which remained when a longer test was reduced.",
            false => {
                "Then take these steps. They have not been reduced, so some may be unnecessary."
            }
        };
        blocks.push(Block::Paragraph(format!("{then} Times count from the first request.").into()));
    }
    let rows = timed
        .into_iter()
        .map(|(time, number, action, observed)| [text::timestamp(time), number, action, observed]);
    blocks.push(Block::table(["At", "Fault", "Action", "Measured effect"], rows));
    blocks
}

/// Words an injection as an instruction: `On n1 (the leader): suspend the store with SIGSTOP.`
fn action(report: &Report<'_>, injection: &Injection, issue: &Issue) -> String {
    if Repair::is_repair(injection) {
        let what = if Repair::is_procedure(injection) {
            "run the recovery procedure (recover.run in setup/), and start whatever is down"
        } else {
            "start the services that are down or, if none is, restart the store"
        };
        return format!("On {}: {what}.", text::list(&injection.nodes));
    }
    let about = issue.faults.get(&injection.fault).filter(|about| !about.is_empty());
    // A parenthesis gives the syntax of the command line.
    let about = about.and_then(|about| about.split(" (").next()).unwrap_or(&injection.fault);
    let mut action = match injection.choice.get("cut").and_then(|cut| cut.as_str()) {
        Some(cut) => {
            let is_node = |word: &&str| injection.nodes.iter().any(|node| node == word);
            let words =
                Vec::from_iter(cut.split(' ').map(|word| if word == "|" { "and" } else { word }));
            let sides = words.chunk_by(|a, b| is_node(a) && is_node(b)).map(|side| side.join("+"));
            format!("Between {}: {about}", Vec::from_iter(sides).join(" "))
        }
        None => format!("On {}: {about}", text::list(&injection.nodes)),
    };
    if let Some((_, hit)) = injection.hits().pop() {
        action += &format!(", at the point \"{}\"", hit.trigger());
    }
    action += &format!(" ({}).", text::cut(fault::kind(injection), 80));
    let polls = leadership(report.run.history);
    let poll = polls.iter().rfind(|poll| poll.time <= injection.begin.time);
    if let Some([leader]) = poll.map(|poll| &poll.leaders[..]) {
        action += &format!(" The last known leader is {}.", leader.node);
    }
    if let Some(heal) =
        injection.heal.filter(|_| !report.run.plan.system.actions.contains(&injection.fault))
    {
        action += &format!(" End this at {}.", text::timestamp(heal.time));
    }
    action
}

fn load_change(name: &str) -> String {
    let what = match name.parse() {
        Ok(Load::Normal) => "send requests at the normal rate",
        Ok(Load::Full) => "send requests as fast as they can",
        Ok(Load::Idle) => "send nothing",
        Ok(Load::Reads) => "only read",
        Ok(Load::Writes(count)) => {
            &format!("make {}, and then stop", counted(count as u64, "write"))
        }
        Ok(Load::Burst(_)) => "only write, through some nodes, as fast as they can",
        _ => &format!("switch to the load \"{name}\""),
    };
    format!("The clients {what}.")
}

fn expected(report: &Report<'_>, finding: &Finding<'_>) -> Vec<Block> {
    let titles =
        finding.guarantees.iter().map(|&guarantee| sentence(&report.guarantee_title(guarantee)));
    let mut blocks = vec![Block::Paragraph(Vec::from_iter(titles).join(" ").into())];
    blocks.extend(vendor_position(report, finding).map(Block::Paragraph));
    if matches!(finding.status, Status::Waived(_)) {
        let caveat = "The store is not known to promise this with these settings.";
        blocks.push(Block::Paragraph(caveat.into()));
    }
    blocks
}

fn actual(report: &Report<'_>, finding: &Finding<'_>) -> Vec<Block> {
    let Some(example) = finding.examples.first() else {
        return vec![Block::Paragraph(sentence(&phrase(finding)).into())];
    };
    let history = report.run.history;
    let mut blocks =
        vec![Block::Paragraph(text::with_full_stop(&text::cut(&example.summary, 400)).into())];
    if let Some(witness) = Witness::new(history, example) {
        let rows = witness.members.iter().map(|member| {
            let time = Interval::of_event(history, member.op.invocation());
            [
                member.name.clone(),
                time.map_or(String::new(), |time| text::timestamp(time.from)),
                time.filter(|time| time.length() > 0)
                    .map_or(String::new(), |time| text::timestamp(time.to)),
                member.actor.clone() + &member.place,
                member.description.clone(),
            ]
        });
        blocks.push(Block::table(["Name", "Sent", "Ended", "By", "Request → reply"], rows));
        blocks.push(Block::Note(
            "A process is one client, on the node that it connects to. A request that ends in ? may \
             or may not have taken effect, and the check allows for both."
                .into(),
        ));
    }
    blocks.push(Block::List(abridge(example.argument().collect(), 12)));
    let crash = report.run.crashes.found.iter().find(|crash| crash.kind == example.kind);
    blocks.extend(crash.into_iter().flat_map(|crash| crash_details(report, crash)));
    blocks
}

/// Quotes the lines that are nearest in time to the first occurrence, with the events among them.
fn logs(report: &Report<'_>, finding: &Finding<'_>) -> Vec<Block> {
    // The witness may be any of the occurrences, and a lost write is dated by its acknowledgement.
    let span = finding.spans.first();
    let time = span.map(|span| if finding.is_loss() { span.from } else { span.to });
    let Some(time) = time else { return Vec::new() };
    let distance = |at: Option<i64>| at.map_or(u64::MAX, |at| at.abs_diff(time as i64));
    let mut entries = report.excerpted_journal();
    if !entries.iter().any(|entry| matches!(entry.source, JournalSource::Log(_))) {
        return Vec::new();
    }
    entries.sort_by_key(|entry| distance(entry.time_ns));
    // The report of a crash has been quoted already.
    let is_crash = report.run.crashes.found.iter().any(|crash| crash.kind == *finding.kind);
    entries.truncate(if is_crash { LOG_LINES_MAX / 2 } else { LOG_LINES_MAX });
    entries.sort_by_key(|entry| entry.time_ns);
    let note = format!(
        "The nodes' logs around {}, in seconds on the clock of the steps. ~ marks the time at which \
         something without a timestamp was seen. Sources in capitals are the harness's own.",
        text::timestamp(time)
    );
    vec![Block::Note(note), Block::Listing(journal_lines(&entries))]
}

fn replay(report: &Report<'_>, issue: &Issue) -> Vec<Block> {
    let intro = format!(
        "With deposed {} on a Linux machine that you can spare, since it runs the archive's commands \
         as root (add --dry-run to read them first):",
        report.run.plan.deposed
    );
    let outcome = "It exits with 1 and prints INVALID if it finds a violation. Timing differs between \
                   runs, so it may take several.";
    vec![
        Block::Paragraph(intro.into()),
        Block::Listing(issue.replay.clone()),
        Block::Paragraph(outcome.into()),
        Block::List(issue.needs.clone()),
    ]
}

fn contents(issue: &Issue) -> Block {
    let kinds = [
        ("plan.json", "plan.json", "The test, for the command above"),
        (
            "scenario.toml",
            "scenario.toml",
            "The plan's steps, with the conditions that they wait for",
        ),
        ("system/", "system/", "How the harness installs, starts and talks to the store"),
        ("setup/", "setup/", "Each node's commands and configuration files"),
        ("run/report.html", "report.html", "Timelines and all operations, for a browser"),
        ("run/history.jsonl", "history.jsonl", "Every request, reply and fault"),
        ("run/nodes/", "run/nodes/", "The complete logs"),
        ("run/evidence/*/*.tar.gz", ".tar.gz", "The data directories at the end of the run"),
        ("run/evidence/*/*-core-*.gz", "-core-1.gz", "The core dumps"),
        ("run/evidence/*/*-stacks.txt", "-stacks.txt", "The threads' stacks at the end of the run"),
    ];
    let present =
        kinds.into_iter().filter(|(_, mark, _)| issue.files.iter().any(|file| file.contains(mark)));
    Block::table(
        ["Path", "Contents"],
        present.map(|(path, _, what)| [Text::new(Style::Code, path), what.into()]),
    )
}
