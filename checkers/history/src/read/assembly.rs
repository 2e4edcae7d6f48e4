//! Parsed blocks into one history: appended in order, joined where a cut fell into an event, and validated.

use super::format::{Format, Layout};
use super::part::{Part, Presence};
use super::source::Block;
use super::{EVENT_BYTES_MAX, Loaded, ReadOptions, parse};
use crate::columns::EVENTS_MAX;
use crate::pairing::Pairing;
use crate::validate::{Rules, look};
use crate::{Flaw, Flaws, Header, History, HistoryBuilder, OpType, ReadError};

/// The history so far.
pub(super) struct Assembly {
    layout: Layout,
    builder: HistoryBuilder,
    pairing: Pairing,
    /// Our own, if it was recorded in a run.
    rules: Rules,
    keyed: bool,
    /// The beginning of an event whose end is in a later block.
    carry: Option<Block>,
    /// How long the carry was when it was last parsed in vain.
    tried: usize,
    closed: bool,
    /// Reading on makes no sense.
    pub(super) fatal: bool,
    process: Presence,
    key: Presence,
    messages: u64,
    strays: Flaws,
    /// The line on which zeros begin that nothing has followed yet.
    zeros: Option<u64>,
    flaws: Flaws,
    /// Before which events others are missing that could not be read.
    gaps: Vec<u32>,
    warnings: Flaws,
}

impl Assembly {
    pub(super) fn new(layout: Layout, header: Option<Header>, options: &ReadOptions) -> Self {
        let mut header = header.unwrap_or_default();
        let rules = if header.plan.is_some() { Rules::Own } else { Rules::Foreign };
        header.keyed |= options.keyed;
        Self {
            keyed: header.keyed,
            builder: HistoryBuilder::new(header),
            pairing: Pairing::default(),
            layout,
            rules,
            carry: None,
            tried: 0,
            closed: false,
            fatal: false,
            process: Presence::default(),
            key: Presence::default(),
            messages: 0,
            strays: Flaws::default(),
            zeros: None,
            flaws: Flaws::default(),
            gaps: Vec::new(),
            warnings: Flaws::default(),
        }
    }

    /// Takes the next block and what it was parsed to; gives back its buffer. If the block does not
    /// begin with an event, the part is of no use.
    pub(super) fn take(&mut self, mut part: Part, mut block: Block) -> Vec<u8> {
        if self.fatal {
            return block.bytes;
        }
        if let Some(mut carry) = self.carry.take() {
            carry.join(&block);
            // Doubling before each try keeps the work in proportion to the length.
            if carry.bytes.len() < 2 * self.tried && !carry.last {
                self.carry = Some(carry);
                return block.bytes;
            }
            block = carry;
            part = parse(self.layout, &block);
        }
        self.append(&block, &mut part);
        let Some(open) = part.open.filter(|_| !part.fatal) else { return block.bytes };
        if block.last {
            self.unfinished(&block, open);
            return block.bytes;
        }
        block.advance(open);
        self.tried = block.bytes.len();
        if self.tried > EVENT_BYTES_MAX {
            let what = format!("the event that begins here is longer than {EVENT_BYTES_MAX} bytes");
            let mend = "a quote or bracket may be missing in it";
            self.flaws.push(Flaw::at(block.start, what, mend));
            self.fatal = true;
        }
        self.carry = Some(block);
        Vec::new()
    }

    fn append(&mut self, block: &Block, part: &mut Part) {
        self.look_for_zeros(block, part.open.is_some());
        self.flaws.extend(std::mem::take(&mut part.flaws));
        self.process.merge(part.process);
        self.key.merge(part.key);
        self.messages += part.messages;
        self.strays.extend(std::mem::take(&mut part.strays));
        let events = part.columns.len();
        if self.closed && events > 0 {
            let what = "there is more after the end of the list";
            let mend = "one file holds one history";
            self.flaws.push(Flaw::at(part.columns.place(0), what, mend));
            self.fatal = true;
        }
        self.closed |= part.closed;
        let builder = &mut self.builder;
        if builder.columns.len() + events > EVENTS_MAX
            || !builder.arena.has_room_for(&part.arena, events)
        {
            let what = "the history is longer than 2^30 events, or has 2^30 different strings or 2^28 \
                        values that are too big for 32 bits";
            self.flaws.push(Flaw::at(block.start, what, "check it in pieces"));
            self.fatal = true;
        }
        if self.fatal {
            return;
        }
        self.fatal = part.fatal;
        let len = builder.columns.len() as u32;
        self.gaps.extend(part.gaps.iter().map(|gap| len + gap));
        let moved = builder.arena.append(&part.arena);
        builder.columns.append(&part.columns, &moved, &mut builder.arena);
        self.pairing.go_on(&mut builder.columns);
    }

    /// Notes zeros at the end of a block. A file system that lost its power may leave them at the end of a
    /// file, and nowhere else.
    fn look_for_zeros(&mut self, block: &Block, goes_on: bool) {
        let written = block.written();
        if let Some(line) = self.zeros.filter(|_| written > 0) {
            let what = "there are zeros in the middle of the file";
            self.flaws.push(Flaw::of_line(line, what, "restore what was there"));
            self.fatal = true;
        }
        // Of an event that goes on they are a part, until the file ends.
        if written < block.bytes.len() && (block.last || !goes_on) {
            self.zeros.get_or_insert(block.place(written).0);
        }
    }

    /// The file ends inside an event.
    fn unfinished(&mut self, block: &Block, open: usize) {
        let rest = &block.bytes[open..];
        let last_line =
            memchr::memchr(b'\n', rest).is_none_or(|end| rest[end..].trim_ascii().is_empty());
        let (what, mend, list) = if last_line && !self.layout.format.has_several_events(rest) {
            let what = "the last line is cut short and was passed over";
            let mend = match self.layout.format {
                Format::Log => "if it is whole, give it a line end",
                _ => "whoever wrote the file was stopped",
            };
            (what, mend, &mut self.warnings)
        } else {
            let what = "the file ends inside the event that begins here";
            let mend = "close it, or remove all from here on if the file was cut short";
            (what, mend, &mut self.flaws)
        };
        list.push(Flaw::at(block.place(open), what, mend));
        // One word about it is enough.
        self.closed |= last_line;
    }

    /// Numbers events by their order where indices are used twice: others may count operations, or transactions.
    fn number_anew(&mut self) {
        let columns = &mut self.builder.columns;
        let Some((at, before)) = columns.repeated_indices().next() else { return };
        let (index, line) = (columns.index(at), columns.place(before).0);
        let what = format!("index {index} was used before, on line {line}");
        let goes_on = || at + 1 == columns.len() || columns.index(at + 1) == columns.index(1);
        if before == 0 && columns.kind(at) == OpType::Invoke && goes_on() {
            let mend = "another history seems to begin here: judge each by itself";
            self.flaws.push(Flaw::at(columns.place(at), what, mend));
            return;
        }
        let mend = "events go by their order in the file: see that it is one history";
        self.warnings.push(Flaw::at(columns.place(at), what, mend));
        columns.number_anew();
    }

    /// Flaws of the first events without a process and without a key, where others have one.
    fn odd_ones(&self) -> Flaws {
        let mut flaws = Flaws::default();
        for (presence, field, mend) in [
            (self.process, "process", "say for each event whose it is"),
            (self.key, "key", "give every event a key, or none"),
        ] {
            if let Some(place) = presence.without.filter(|_| presence.with) {
                let what = format!("this event has no {field}, though others have");
                flaws.push(Flaw::at(place, what, mend));
            }
        }
        flaws
    }

    /// Says what was passed over, or may have been cut off.
    fn tell_omissions(&mut self) {
        if self.layout.close.is_some() && !self.closed {
            let what = "the list that the file is has no end";
            self.warnings.push(Flaw::of_line(0, what, "see that nothing was cut off"));
        }
        let strays = std::mem::take(&mut self.strays);
        if self.messages == 0 {
            // There is no message that they could belong to.
            self.flaws.extend(strays);
        } else {
            let lines = self.messages + strays.count();
            let what = format!("lines that are no operations were passed over: {lines}");
            self.warnings.push(Flaw::of_line(0, what, ""));
        }
        if let Some(line) = self.zeros {
            let what = "the file ends in zeros, which were passed over";
            let mend = "a file system that lost its power leaves them: see what is missing";
            self.warnings.push(Flaw::of_line(line, what, mend));
        }
    }

    /// The history, validated, when the last block was taken.
    pub(super) fn finish(mut self) -> Result<Loaded, ReadError> {
        let odd_ones = self.odd_ones();
        // What such events are about is not known, and so not what is wrong with others.
        if !odd_ones.is_empty() {
            self.flaws.extend(odd_ones);
            return Err(ReadError::Flawed(self.flaws));
        }
        self.tell_omissions();
        self.builder.set_keyed(self.keyed || self.key.with);
        self.builder.columns.number_the_rest();
        if self.rules == Rules::Foreign {
            self.number_anew();
        }
        let mut orderly = self.pairing.is_orderly();
        let mut history = self.builder.paired(self.pairing);
        let begins = |history: &History| history.ops().any(|op| op.kind() == OpType::Invoke);
        let has_room = history.len() < EVENTS_MAX / 2;
        if !self.process.with && !orderly && has_room && !begins(&history) {
            let what = "events have no processes, and nothing is invoked: each is taken for a call of its own, \
                        all of them under way at once";
            self.warnings.push(Flaw::of_line(0, what, ""));
            (history, orderly) = (history.at_once(), true);
        }
        let (flaws, warnings) = look(&history, self.rules, orderly, &self.gaps);
        self.flaws.extend(flaws);
        if !self.flaws.is_empty() {
            return Err(ReadError::Flawed(self.flaws));
        }
        self.warnings.extend(warnings);
        Ok(Loaded { history, format: self.layout.format, warnings: self.warnings })
    }
}
