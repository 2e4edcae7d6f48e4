//! Assembles parsed events into one validated history.

use rustc_hash::FxHashSet;

use super::block::Block;
use super::event::Fields;
use super::layout::{Format, Layout};
use crate::diagnostic::Location;
use crate::storage::arena::Arena;
use crate::storage::event::{EVENTS_MAX, Event, repeated_indices};
use crate::storage::word::{Word, tag};
use crate::time_order::{has_ascending_times, sort_by_time};
use crate::validate::{Rules, validate};
use crate::{Diagnostic, Diagnostics, Header, History, HistoryBuilder, OpType, Process, ReadError};

/// A history that was read.
#[derive(Debug)]
pub struct Loaded {
    /// The history.
    pub history: History,
    /// The format of the file.
    pub format: Format,
    /// Irregularities that do not prevent checking.
    pub warnings: Diagnostics,
}

/// Tracks a field that must be present in all events or in none.
#[derive(Debug, Default, Clone, Copy)]
struct Presence {
    seen: bool,
    first_missing: Option<Location>,
}

impl Presence {
    fn record(&mut self, is_present: bool, location: Location) {
        if is_present {
            self.seen = true;
        } else {
            self.first_missing.get_or_insert(location);
        }
    }
}

/// The state of a history while a parser appends its events.
pub(super) struct Assembly {
    pub(super) layout: Layout,
    builder: HistoryBuilder,
    rules: Rules,
    /// Whether the file's top-level list has ended.
    pub(super) closed: bool,
    process: Presence,
    key: Presence,
    /// Whether each event came with an index.
    has_index: Vec<bool>,
    /// The number of log messages that are not operations.
    pub(super) messages: u64,
    /// Unrecognized log lines: continuations of a message, or corruption.
    pub(super) unrecognized: Diagnostics,
    errors: Diagnostics,
    pub(super) warnings: Diagnostics,
}

impl Assembly {
    pub(super) fn new(layout: Layout, header: Header) -> Self {
        Self {
            layout,
            rules: if header.plan.is_some() { Rules::Own } else { Rules::Foreign },
            builder: HistoryBuilder::new(header),
            closed: false,
            process: Presence::default(),
            key: Presence::default(),
            has_index: Vec::new(),
            messages: 0,
            unrecognized: Diagnostics::default(),
            errors: Diagnostics::default(),
            warnings: Diagnostics::default(),
        }
    }

    /// The arena in which a parser stores values.
    pub(super) const fn arena(&mut self) -> &mut Arena {
        &mut self.builder.arena
    }

    /// Whether the history has room for whatever `bytes` of text may hold.
    pub(super) fn has_room_for(&self, bytes: usize) -> bool {
        self.builder.events.len() + bytes <= EVENTS_MAX && self.builder.arena.has_room_for(bytes)
    }

    /// Appends an event. A `key` field turns its value into a `[key, value]` pair.
    pub(super) fn push(&mut self, fields: Fields, location: Location) -> Result<(), Diagnostic> {
        let Fields { f, time, wall, index, node, .. } = fields;
        let Some(kind) = fields.kind else {
            let hint = "set \"type\" to invoke, ok, fail or info";
            return Err(Diagnostic::at(location, "the event has no type", hint));
        };
        self.process.record(fields.process.is_some(), location);
        let process = fields.process.unwrap_or(Process::Client(0));
        let [mut value, error, server] =
            [fields.value, fields.error, fields.server].map(|word| word.unwrap_or(Word::NIL));
        if process.client_id().is_some() {
            self.key.record(fields.key.is_some(), location);
            if let Some(key) = fields.key {
                value = self.arena().collection(tag::LIST, &[key, value]);
            }
        }
        // A completion may omit its function, and Elle's examples omit that of transactions.
        let invoked =
            || self.builder.outstanding_function(process).filter(|_| kind != OpType::Invoke);
        let f = f.or_else(invoked).unwrap_or_else(|| self.arena().strings.intern("txn"));
        self.builder.is_timed |= time.is_some();
        let time = time.or(self.builder.events.last().map(|last| last.time)).unwrap_or(0);
        self.has_index.push(index.is_some());
        let index = index.unwrap_or(0);
        let event =
            Event { kind, process, f, value, error, time, wall, index, node, server, location };
        self.builder.push_event(event);
        Ok(())
    }

    /// Reports an event that is cut off by the end of the file.
    pub(super) fn report_truncation(&mut self, block: &Block, incomplete: usize) {
        let rest = &block.bytes[incomplete..];
        let last_line =
            memchr::memchr(b'\n', rest).is_none_or(|end| rest[end..].trim_ascii().is_empty());
        let (message, hint, list) = if last_line && !self.layout.format.has_several_events(rest) {
            let message = "the last line is truncated and was skipped";
            let hint = match self.layout.format {
                Format::Log => "if it is complete, add a newline",
                _ => "the recorder was probably killed",
            };
            (message, hint, &mut self.warnings)
        } else {
            let message = "the file ends inside the event that begins here";
            let hint = "complete the event, or remove it if the file was truncated";
            (message, hint, &mut self.errors)
        };
        list.push(Diagnostic::at(block.location(incomplete), message, hint));
        // Do not also warn about the unclosed list.
        self.closed |= last_line;
    }

    /// Gives each event without an index the lowest number that no other event has.
    fn assign_missing_indices(&mut self) {
        if !self.has_index.contains(&false) {
            return;
        }
        let events = self.builder.events.iter_mut().zip(&self.has_index);
        let (with, without): (Vec<_>, Vec<_>) = events.partition(|(_, has_index)| **has_index);
        let used: FxHashSet<u64> = with.iter().map(|(event, _)| event.index).collect();
        let free = (0..).filter(|index| !used.contains(index));
        without.into_iter().zip(free).for_each(|((event, _), index)| event.index = index);
    }

    /// Renumbers events if indices repeat, as in tools that number operations instead of events.
    fn renumber(&mut self) {
        let events = &mut self.builder.events;
        let Some((at, before)) = repeated_indices(events).next() else { return };
        let Event { index, kind, location, .. } = events[at];
        let message =
            format!("index {index} was used before, on line {}", events[before].location.0);
        let continues = events.get(at + 1).is_none_or(|next| next.index == events[1].index);
        if before == 0 && kind == OpType::Invoke && continues {
            let hint = "another history seems to begin here: check each one separately";
            return self.errors.push(Diagnostic::at(location, message, hint));
        }
        let hint = "events were renumbered in file order; make sure the file holds one history";
        self.warnings.push(Diagnostic::at(location, message, hint));
        events.iter_mut().zip(0..).for_each(|(event, index)| event.index = index);
    }

    /// Errors for a process or key field that only some events have.
    fn inconsistent_fields(&self) -> Diagnostics {
        let mut errors = Diagnostics::default();
        for (presence, field, hint) in [
            (self.process, "process", "give every event a process, or none"),
            (self.key, "key", "give every event a key, or none"),
        ] {
            if let Some(location) = presence.first_missing.filter(|_| presence.seen) {
                let message = format!("this event has no {field}, but others do");
                errors.push(Diagnostic::at(location, message, hint));
            }
        }
        errors
    }

    fn report_skipped_input(&mut self) {
        if self.layout.close.is_some() && !self.closed {
            let message = "the top-level list is not closed";
            self.warnings.push(Diagnostic::at_line(0, message, "make sure the file is complete"));
        }
        let unrecognized = std::mem::take(&mut self.unrecognized);
        if self.messages == 0 {
            // Without any message, these lines cannot be continuations of one.
            self.errors.extend(unrecognized);
        } else {
            let lines = self.messages + unrecognized.count();
            let message = format!("log lines skipped because they are not operations: {lines}");
            self.warnings.push(Diagnostic::at_line(0, message, ""));
        }
    }

    /// Validates and returns the history.
    pub(super) fn finish(mut self) -> Result<Loaded, ReadError> {
        let inconsistent_fields = self.inconsistent_fields();
        // Validation would only add follow-up errors.
        if !inconsistent_fields.is_empty() {
            self.errors.extend(inconsistent_fields);
            return Err(ReadError::Malformed(self.errors));
        }
        self.report_skipped_input();
        self.builder.header.keyed |= self.key.seen;
        self.assign_missing_indices();
        if self.rules == Rules::Foreign {
            self.renumber();
        }
        let mut history = self.builder.finish();
        if !self.process.seen
            && history.calls().is_empty()
            && (1..EVENTS_MAX / 2).contains(&history.len())
        {
            let message = "the history has no processes or invocations, so all operations count as concurrent";
            self.warnings.push(Diagnostic::at_line(0, message, ""));
            history = history.with_concurrent_invocations();
        }
        let (errors, warnings) = validate(&history, self.rules);
        self.errors.extend(errors);
        if !self.errors.is_empty() {
            return Err(ReadError::Malformed(self.errors));
        }
        self.warnings.extend(warnings);
        // Validation has shown that a recording of deposed is in order.
        if self.rules == Rules::Foreign {
            match sort_by_time(&history) {
                Ok(None) => {}
                Ok(Some(sorted)) if has_ascending_times(&history) => history = sorted,
                Ok(Some(sorted)) => {
                    history = sorted;
                    let message =
                        "the times contradict the order of the lines, and the times are used";
                    let hint = "if the clients did not share one clock, remove the times";
                    self.warnings.push(Diagnostic::at_line(0, message, hint));
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(Loaded { history, format: self.layout.format, warnings: self.warnings })
    }
}
