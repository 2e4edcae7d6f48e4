//! EDN as Jepsen, Knossos and Elle write it: a stream of maps or one list of them.

use super::draft::{Draft, Field, KEYWORDS, QUOTED};
use super::format::Layout;
use super::part::Part;
use super::scan::{Halt, Scan, Stop};
use super::source::Block;
use crate::arena::Cell;

mod value;

pub(crate) use value::KEYWORD_TAG;
pub(super) use value::is_delimiter;

/// Parses a block that begins between two events.
pub(super) fn parse(block: &Block, text: &str, layout: Layout) -> Part {
    let mut edn = Edn::new(Scan::new(block, text));
    edn.scan.keywords_are_text = layout.keywords_are_text;
    let mut part = Part::for_text(text);
    let mut start = 0;
    while edn.events(&mut part, layout.close, &mut start).is_err() {
        match edn.scan.take_stop() {
            Stop::End => {
                part.open = Some(start);
                break;
            }
            Stop::Flaw { at, what, mend } => {
                part.leave_gap(edn.scan.flaw(at, what, mend));
                // Where events have lines of their own, the next one can be judged by itself.
                let Some(next) = edn.scan.next_event(at).filter(|_| !part.closed) else {
                    part.fatal = true;
                    break;
                };
                edn.scan.leave_event(next);
            }
        }
    }
    part.arena = edn.scan.arena;
    part
}

/// Where a list begins that has nothing but tags before it.
pub(super) fn tagged_list(block: &Block) -> Option<usize> {
    let text = block.bytes.utf8_chunks().next()?.valid();
    let mut edn = Edn::of_values(Scan::new(block, text));
    edn.tags(0).ok()?;
    matches!(edn.scan.peek(), Some(b'[' | b'(')).then_some(edn.scan.at)
}

pub(super) struct Edn<'t> {
    pub(super) scan: Scan<'t>,
    /// A token or a comment may end with the text.
    whole: bool,
}

impl<'t> Edn<'t> {
    pub(super) const fn new(scan: Scan<'t>) -> Self {
        Self { scan, whole: false }
    }

    /// For text that is a few values and ends where it should.
    pub(super) const fn of_values(scan: Scan<'t>) -> Self {
        Self { scan, whole: true }
    }

    /// `close`: the file is one list, already open, and ends with this. `start` is left where the last event
    /// that was begun begins.
    fn events(
        &mut self,
        part: &mut Part,
        close: Option<u8>,
        start: &mut usize,
    ) -> Result<(), Halt> {
        loop {
            *start = self.scan.at;
            if self.scan.word("\n") {
                self.scan.line += 1;
            }
            if self.scan.peek() != Some(b'{') {
                self.scan.anchor();
                self.space(0)?;
            }
            *start = self.scan.at;
            self.scan.anchor();
            let Some(byte) = self.scan.peek() else { return Ok(()) };
            if part.closed {
                let what = "there is more after the end of the list";
                return self.scan.fail(*start, what, "one file holds one history");
            }
            if Some(byte) == close {
                self.scan.at += 1;
                part.closed = true;
                continue;
            }
            if byte != b'{' {
                self.tags(0)?;
                if self.scan.need()? != b'{' {
                    return self.scan.unexpected("an event (\"{\")");
                }
            }
            self.event(part)?;
        }
    }

    fn event(&mut self, part: &mut Part) -> Result<(), Halt> {
        let (start, line) = (self.scan.at, self.scan.line);
        let mut draft = self.scan.draft();
        if self.usual_event(&mut draft).is_some() {
            draft.finish(&mut self.scan.arena, part);
            return Ok(());
        }
        (self.scan.at, self.scan.line) = (start, line);
        self.scan.stack.clear();
        self.scan.discard = false;
        self.any_event(part)
    }

    /// An event with any fields, in any order.
    #[inline(never)]
    fn any_event(&mut self, part: &mut Part) -> Result<(), Halt> {
        let mut draft = self.scan.draft();
        self.scan.at += 1;
        loop {
            self.space(0)?;
            let name_at = self.scan.at;
            let field = match self.scan.need()? {
                b'}' => break,
                b':' => {
                    self.scan.at += 1;
                    let end = self.token_end()?;
                    self.scan.field(name_at + 1, end)
                }
                b'"' => {
                    let quoted = self.quoted()?;
                    Field::of(self.scan.quoted_text(quoted).as_bytes())
                }
                _ => {
                    self.pass_over(1)?;
                    None
                }
            };
            self.space(0)?;
            if self.scan.need()? == b'}' {
                return self.odd();
            }
            let Some(field) = field else {
                self.pass_over(1)?;
                continue;
            };
            if !draft.first(field) {
                let what = format!(":{} is given twice in one event", field.name());
                return self.scan.fail(name_at, what, "");
            }
            self.field(field, &mut draft)?;
        }
        self.scan.at += 1;
        draft.finish(&mut self.scan.arena, part);
        Ok(())
    }

    /// An event exactly as [`edn::write_op`](crate::edn::write_op) writes it, and Jepsen's history
    /// simulator, which is quicker than to look for its fields. `None` if it is not, however far that
    /// was found out.
    #[inline(always)]
    fn usual_event(&mut self, draft: &mut Draft) -> Option<()> {
        let mut rest = self.scan.rest();
        rest.word("{:index ")?;
        draft.index = Some(rest.alike(&mut self.scan.digits[0])?);
        if rest.word(", :time ").is_some() {
            draft.time = Some(rest.alike(&mut self.scan.digits[1])?);
        }
        rest.word(", :type ")?;
        draft.kind = Some(KEYWORDS.kind(&mut rest)?);
        rest.word(", :process ")?;
        draft.process = Some(KEYWORDS.process(&mut rest)?);
        rest.word(", :f ")?;
        self.scan.go_on(rest);
        rest.word(":")?;
        draft.f = self.scan.known_name(&mut rest, b',');
        if draft.f.is_none() {
            draft.f = self.keyword().ok()?.symbol();
            rest = self.scan.rest();
            rest.word(",")?;
        }
        rest.word(" :value ")?;
        self.scan.go_on(rest);
        self.event_value(draft).ok()?;
        self.scan.expect("}")
    }

    /// Reads the value of an event.
    #[inline(always)]
    fn event_value(&mut self, draft: &mut Draft) -> Result<(), Halt> {
        if let Some(value) = self.scan.repeated(draft) {
            draft.value = value;
            return Ok(());
        }
        let start = self.scan.at;
        draft.value = match self.scan.need()? {
            b'[' => self.vector(1)?,
            _ => self.value(1)?,
        };
        self.scan.note_asked(draft, start);
        Ok(())
    }

    #[inline]
    fn field(&mut self, field: Field, draft: &mut Draft) -> Result<(), Halt> {
        let start = self.scan.at;
        match field {
            Field::Key => draft.key = Some(self.value(1)?),
            Field::Value => self.event_value(draft)?,
            Field::Error => draft.error = self.value(1)?,
            Field::F | Field::Node => {
                let cell = self.value(1)?;
                match cell.symbol() {
                    Some(symbol) if field == Field::F => draft.f = Some(symbol),
                    Some(symbol) => draft.node = Some(symbol),
                    None if cell == Cell::NIL => {}
                    // Jepsen lets nemeses be called anything: `[:db :kill]`.
                    None if field == Field::F => {
                        draft.f = Some(self.scan.symbol(start, self.scan.at));
                    }
                    None => self.misfit(field, start, draft),
                }
            }
            _ => {
                if draft.plain(field, &mut self.scan, &KEYWORDS) && self.is_past_plain() {
                    return Ok(());
                }
                self.scan.at = start;
                self.tags(1)?;
                let start = self.scan.at;
                let plain = self.scan.word("nil") && self.is_past_token()
                    || [&KEYWORDS, &QUOTED].into_iter().any(|words| {
                        self.scan.at = start;
                        draft.plain(field, &mut self.scan, words) && self.is_past_plain()
                    });
                if !plain {
                    // At the end of the text it may yet become right; this then says so.
                    self.scan.at = start;
                    self.pass_over(1)?;
                    self.misfit(field, start, draft);
                }
            }
        }
        Ok(())
    }

    /// Whether what was just read ends here; a whole number may do so with an `N`, whatever its size.
    #[inline]
    fn is_past_plain(&mut self) -> bool {
        self.is_past_token()
            || self.scan.bytes[self.scan.at - 1].is_ascii_digit()
                && self.scan.word("N")
                && self.is_past_token()
    }

    #[cold]
    fn misfit(&self, field: Field, start: usize, draft: &mut Draft) {
        let what = format!(":{} is not {}", field.name(), field.wants());
        draft.flaw.get_or_insert_with(|| self.scan.flaw(start, what, ""));
    }
}
