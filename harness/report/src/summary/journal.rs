//! Log lines, faults, changes of leader and the operations of a witness as one list in run time.

use deposed_analysis::{Interval, LogExcerpt};
use deposed_core::Span;
use deposed_history::{Injection, Leader, leadership};

use super::Report;
use super::witness::Witness;
use crate::text::{self, clean, counted, fault, operation};

/// One line of a journal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JournalEntry {
    /// Nanoseconds since the start of the run, negative during setup.
    pub time_ns: Option<i64>,
    /// Whether the time is that of the poll which noticed the event, and so a little late.
    pub polled: bool,
    /// The origin.
    pub source: JournalSource,
    /// The content, without control characters.
    pub text: String,
}

/// The origin of a [`JournalEntry`].
#[derive(Debug, Clone, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "UPPERCASE")]
pub enum JournalSource {
    /// A node's log, such as `n1/etcd`.
    #[strum(transparent)]
    Log(String),
    /// A step of a fault.
    Fault,
    /// A change in the nodes that report leading.
    Leader,
    /// An action of the store's orchestrator.
    Orchestrator,
    /// The death of a service.
    Death,
    /// An operation of the first witness.
    Witness,
}

impl JournalEntry {
    /// Returns the time in seconds, with `~` in front if it is that of a poll.
    pub fn time(&self) -> String {
        let mark = if self.polled { "~" } else { "" };
        self.time_ns.map_or("?".into(), |time| format!("{mark}{:.3}", time as f64 / 1e9))
    }
}

/// Formats entries as lines with aligned columns.
pub fn journal_lines(entries: &[JournalEntry]) -> Vec<String> {
    let width = entries.iter().map(|entry| entry.source.to_string().len()).max().unwrap_or(0);
    let line = |entry: &JournalEntry| {
        format!("{:>9}  {:<width$}  {}", entry.time(), entry.source, entry.text)
    };
    entries.iter().map(line).collect()
}

impl Report<'_> {
    /// Merges excerpts from the nodes' logs with the events of the run that fall into `window`.
    pub fn journal(&self, logs: &[LogExcerpt], window: Span) -> Vec<JournalEntry> {
        let mut entries = Vec::new();
        let mut add = |time_ns: i64, polled, source, text: String| {
            if (window.from_ns..=window.to_ns).contains(&time_ns) {
                entries.push(JournalEntry {
                    time_ns: Some(time_ns),
                    polled,
                    source,
                    text: clean(&text),
                });
            }
        };
        for dated in &self.timeline.orchestrator {
            add(
                dated.to_ns,
                true,
                JournalSource::Orchestrator,
                text::orchestrator::describe(dated),
            );
        }
        let recorded = self.faults.iter().filter(|injection| !injection.is_by_orchestrator());
        for (time, text) in recorded.flat_map(|injection| steps(injection, window)) {
            add(time, false, JournalSource::Fault, text);
        }
        let mut polls = leadership(self.run.history);
        polls.dedup_by(|later, earlier| later.leaders == earlier.leaders);
        for poll in polls {
            let names =
                poll.leaders.iter().map(|leader| leader.node.clone() + &group_and_epoch(leader));
            let text = match &Vec::from_iter(names)[..] {
                [] => "no node that answers reports leading".into(),
                [only] => format!("{only} reports leading"),
                several => format!("{} report leading", text::list(several)),
            };
            add(poll.time as i64, true, JournalSource::Leader, text);
        }
        for death in &self.run.record.deaths {
            let text = match death.status {
                Some(status) => format!("{} on {} ended with {status}", death.service, death.node),
                // The main process may live on, as a supervisor does.
                None => format!("a process of {} on {} ended", death.service, death.node),
            };
            add(death.at.to_ns, true, JournalSource::Death, text);
        }
        for (time, text) in self.witness_events() {
            add(time as i64, false, JournalSource::Witness, text);
        }
        entries.extend(logs.iter().flat_map(log_entries));
        entries.sort_by_key(|entry| entry.time_ns);
        entries
    }

    /// The journal that reports show: the one around the first finding, with long lines cut.
    pub(crate) fn excerpted_journal(&self) -> Vec<JournalEntry> {
        let mut entries =
            self.focus().map(|focus| self.journal(self.logs, focus)).unwrap_or_default();
        entries.iter_mut().for_each(|entry| entry.text = text::cut(&entry.text, 300));
        entries
    }

    fn witness_events(&self) -> Vec<(u64, String)> {
        let history = self.run.history;
        let example = self.main_finding().and_then(|finding| finding.examples.first());
        let witness = example.and_then(|example| Witness::new(history, example));
        let mut events = Vec::new();
        for member in witness.iter().flat_map(|witness| &witness.members) {
            let time = Interval::of_event(history, member.op.invocation());
            let Some(time) = time else { continue };
            let name = &member.name;
            let what = format!("{}, {}{}", member.description, member.actor, member.place);
            if time.from == time.to {
                events.push((time.from, format!("{name}: {what}")));
                continue;
            }
            events.push((time.from, format!("{name} begins: {what}")));
            let outcome = operation::outcome_name(member.op.outcome());
            events.extend(
                member.op.completion().map(|_| (time.to, format!("{name} ends: {outcome}"))),
            );
        }
        events
    }
}

/// The steps of an injection. One that began before `window` and lasts into it is noted at its start.
fn steps(injection: &Injection, window: Span) -> Vec<(i64, String)> {
    let name = format!("#{} {}", injection.id, fault::name(injection));
    let with = |step: &str, evidence| format!("{name} {step}; {}", fault::evidence(evidence));
    let steps = [
        (Some(injection.begin), format!("{name} begins")),
        (injection.applied, with("is applied", injection.evidence.as_ref())),
        (injection.heal, format!("{name} is being healed")),
        (injection.healed, with("ends", injection.healing.as_ref())),
    ];
    let earlier = (injection.begin.time as i64) < window.from_ns
        && injection.healed.is_none_or(|end| end.time as i64 >= window.from_ns);
    let since = format!("{name} has been active since {}", text::timestamp(injection.begin.time));
    let steps = steps.into_iter().filter_map(|(at, text)| Some((at?.time as i64, text)));
    earlier.then_some((window.from_ns, since)).into_iter().chain(steps).collect()
}

/// Names the group that a leader leads and its epoch, as far as the store has them: ` in a (epoch 2)`.
pub(super) fn group_and_epoch(leader: &Leader) -> String {
    let group = leader.group.as_ref().map(|group| format!(" in {group}"));
    let epoch = leader.epoch.map(|epoch| format!(" (epoch {epoch})"));
    group.into_iter().chain(epoch).collect()
}

/// Returns the short name of a log, such as `n1/etcd`.
pub(super) fn log_name(log: &LogExcerpt) -> String {
    clean(log.file.trim_start_matches("nodes/").trim_end_matches(".log"))
}

fn log_entries(log: &LogExcerpt) -> Vec<JournalEntry> {
    let source = JournalSource::Log(log_name(log));
    let mut entries: Vec<_> = (log.lines.iter())
        .map(|line| {
            let repeats = match line.repeats {
                0 => String::new(),
                count => format!("[and {} like it] ", text::count(count)),
            };
            let text = repeats + &clean(&line.text.replace('\t', "    "));
            JournalEntry {
                time_ns: line.time_ns,
                polled: !line.stamped,
                source: source.clone(),
                text,
            }
        })
        .collect();
    let middle = entries.len().div_ceil(2);
    if let Some(before) = entries[..middle].last().filter(|_| log.omitted > 0) {
        let text = format!("[{} left out after this one]", counted(log.omitted, "line"));
        entries.insert(middle, JournalEntry { text, ..before.clone() });
    }
    entries
}
