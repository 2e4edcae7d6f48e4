//! Everything that happened to the one key on which a guarantee was violated.

use std::collections::BTreeSet;

use deposed_analysis::{Interval, LogExcerpt, Status};
use deposed_checkers::Anomaly;
use deposed_core::Span;
use deposed_history::{Call, Outcome};

use super::Report;
use super::journal::{JournalEntry, JournalSource, journal_lines};
use crate::text::{self, operation};

/// The file in a run directory that holds [`Report::key_history`].
pub const KEY_HISTORY_FILE: &str = "key-history.txt";

impl Report<'_> {
    /// Returns the key of the main violation, if all operations of its witness are on that one key.
    pub fn violated_key(&self) -> Option<String> {
        let history = self.run.history;
        let calls = self.first_violation()?.witness.iter().filter_map(|&at| history.call_at(at));
        let mut keys = BTreeSet::from_iter(calls.flat_map(|call| operation::keys(history, &call)));
        keys.pop_first().filter(|_| keys.is_empty())
    }

    /// Lists all operations on `key` in the main finding's workload, whatever their outcome, among
    /// the faults and the changes of leader. `logs` has the lines that name the key, if they were
    /// looked for.
    pub fn key_history(&self, key: &str, logs: Option<&[LogExcerpt]>) -> String {
        let history = self.run.history;
        let workload = self.main_finding().and_then(|finding| finding.workload);
        let calls = history.calls().iter().filter(|call| {
            history.op(call.invocation()).workload() == workload
                && operation::keys(history, call).iter().any(|other| other == key)
        });
        let whole_run = Span { from_ns: i64::MIN, to_ns: i64::MAX };
        let mut entries = self.journal(logs.unwrap_or_default(), whole_run);
        entries.retain(|entry| entry.source != JournalSource::Witness);
        entries.extend(calls.map(|call| self.client_entry(call)));
        entries.sort_by_key(|entry| entry.time_ns);
        let logs = match logs {
            None => "The logs were not searched for a key that is a number.",
            Some([]) => "No line of the logs names the key.",
            Some(_) => "Lines of the logs are shown if they name the key.",
        };
        format!(
            "Every operation on {key}, at the time of its request, in seconds since the start of the run.\n\
             One that ends in `?` may or may not have taken effect. [T1], [T2] and so on prove the violation.\n\
             {logs}\n\n{}\n",
            journal_lines(&entries).join("\n")
        )
    }

    fn first_violation(&self) -> Option<&Anomaly> {
        let finding = self.main_finding().filter(|finding| finding.status == Status::Violation)?;
        finding.examples.first().copied()
    }

    fn client_entry(&self, call: &Call) -> JournalEntry {
        let history = self.run.history;
        let (request, time) =
            (history.op(call.invocation()), Interval::of_operation(history, call));
        let name = self.first_violation().and_then(|anomaly| anomaly.name_of(call.invocation()));
        let mut text = name.map_or(String::new(), |name| format!("[{name}] "));
        text += &operation::process_name(request.process());
        if let Some(node) = request.node() {
            text += &format!(" on {node}");
        }
        text += &format!(": {}", operation::describe(history, call, false));
        if let Some(error) =
            operation::error(history, call).filter(|_| call.outcome() != Outcome::Ok)
        {
            text += &format!(" ({error})");
        }
        if call.completion().is_some() {
            text += &format!(", until {}", text::timestamp(time.to));
        }
        JournalEntry {
            time_ns: Some(time.from as i64),
            polled: false,
            source: JournalSource::Client,
            text: text::clean(&text),
        }
    }
}
