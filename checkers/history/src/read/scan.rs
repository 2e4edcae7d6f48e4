//! A cursor over a block of text, and where it stopped.

use super::asked::Asked;
use super::draft::{Draft, Field};
use super::echo::Echo;
use super::edn::is_delimiter;
use super::memo::Memo;
use super::rest::Rest;
use super::source::{Block, after};
use crate::arena::{Arena, Cell};
use crate::{Flaw, Symbol};

/// How deep lists and maps may be nested in one event.
pub const NESTING_MAX: usize = 64;

/// Parsing stopped; [`Scan::stop`] says why.
#[derive(Debug)]
pub(super) struct Halt;

/// Why parsing stopped.
#[derive(Debug)]
pub(super) enum Stop {
    /// The text ended inside something.
    End,
    /// Something is wrong at a place.
    Flaw { at: usize, what: String, mend: &'static str },
}

/// A string: a piece of the text, or [`Scan::unescaped`].
#[derive(Clone, Copy)]
pub(super) enum Quoted {
    Plain(usize, usize),
    Unescaped,
}

/// A string of up to eight bytes that was seen lately, and its symbol. Functions, keywords and the
/// names of micro-operations come again and again; this is quicker than hashing them. It has no escapes, nor
/// what ends a keyword.
#[derive(Clone, Copy)]
struct Short {
    bits: u64,
    /// 0: none.
    len: usize,
    symbol: Symbol,
}

impl Short {
    #[inline]
    const fn slot(bits: u64, len: usize) -> usize {
        ((bits ^ len as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 58) as usize
    }
}

/// The bytes of a set, for quick look-up.
pub(super) const fn table(set: &[u8]) -> [bool; 256] {
    let mut table = [false; 256];
    let mut i = 0;
    while i < set.len() {
        table[set[i] as usize] = true;
        i += 1;
    }
    table
}

/// What both JSON and EDN need to turn text into cells.
pub(super) struct Scan<'t> {
    pub(super) text: &'t str,
    pub(super) bytes: &'t [u8],
    pub(super) at: usize,
    /// The line `at` is on.
    pub(super) line: u64,
    /// A byte before `at`, and its line and column: flaws are located from here.
    pub(super) anchor: (usize, (u64, u64)),
    pub(super) arena: Arena,
    /// Elements of the lists that are open.
    pub(super) stack: Vec<Cell>,
    /// Check the syntax, keep nothing.
    pub(super) discard: bool,
    pub(super) stop: Stop,
    /// How many bytes were looked at for lines that were cut short.
    pub(super) searched: usize,
    /// No more text is to come.
    pub(super) last: bool,
    /// Whoever wrote the file had text where it has keywords.
    pub(super) keywords_are_text: bool,
    /// The last string that had escapes.
    pub(super) unescaped: String,
    short: [Short; 64],
    /// How many digits the last index and time had.
    pub(super) digits: [usize; 2],
    pub(super) echo: Echo,
    pub(super) memo: Memo,
    asked: Asked,
}

impl<'t> Scan<'t> {
    pub(super) fn new(block: &'t Block, text: &'t str) -> Self {
        Self {
            text,
            bytes: text.as_bytes(),
            at: 0,
            line: block.start.0,
            anchor: (0, block.start),
            arena: Arena::with_capacity(text.len() / 16),
            stack: Vec::new(),
            discard: false,
            stop: Stop::End,
            searched: 0,
            last: block.last,
            keywords_are_text: false,
            unescaped: String::new(),
            short: [Short { bits: 0, len: 0, symbol: Symbol(0) }; 64],
            digits: [1; 2],
            echo: Echo::new(),
            memo: Memo::new(),
            asked: Asked::new(),
        }
    }

    #[inline]
    pub(super) fn peek(&self) -> Option<u8> {
        self.bytes.get(self.at).copied()
    }

    /// The byte here, or the end of the text as a reason to stop.
    #[inline(always)]
    pub(super) fn need(&mut self) -> Result<u8, Halt> {
        match self.peek() {
            Some(byte) => Ok(byte),
            None => self.end(),
        }
    }

    #[cold]
    pub(super) fn end<T>(&mut self) -> Result<T, Halt> {
        self.stop = Stop::End;
        Err(Halt)
    }

    #[cold]
    pub(super) fn fail<T>(
        &mut self,
        at: usize,
        what: impl Into<String>,
        mend: &'static str,
    ) -> Result<T, Halt> {
        self.stop = Stop::Flaw { at, what: what.into(), mend };
        Err(Halt)
    }

    /// "`found` where `wanted` is due", at the cursor.
    #[cold]
    pub(super) fn unexpected<T>(&mut self, wanted: &str) -> Result<T, Halt> {
        let Some(found) = self.text[self.at..].chars().next() else { return self.end() };
        self.fail(self.at, format!("found {found:?} where {wanted} is due"), "")
    }

    pub(super) fn check_depth(&mut self, depth: usize) -> Result<(), Halt> {
        if depth < NESTING_MAX {
            return Ok(());
        }
        let (line, _) = self.anchor.1;
        let what = format!(
            "lists and maps are nested more than {NESTING_MAX} deep in the event of line {line}"
        );
        self.fail(self.at, what, "close its brackets, or flatten its value where it is recorded")
    }

    /// A cell for text, unless nothing is kept.
    #[inline]
    pub(super) fn text_cell(&mut self, text: &str) -> Cell {
        if self.discard { Cell::NIL } else { self.arena.str(text) }
    }

    pub(super) fn quoted_text(&self, quoted: Quoted) -> &str {
        match quoted {
            Quoted::Plain(start, end) => &self.text[start..end],
            Quoted::Unescaped => &self.unescaped,
        }
    }

    #[inline]
    pub(super) fn quoted_symbol(&mut self, quoted: Quoted) -> Symbol {
        match quoted {
            Quoted::Plain(start, end) => self.symbol(start, end),
            Quoted::Unescaped => self.arena.strings.intern(&self.unescaped),
        }
    }

    /// A piece of one to eight bytes of the text as a number, if eight bytes follow its start.
    #[inline]
    fn bits(&self, start: usize, end: usize) -> Option<u64> {
        let len = end - start;
        let eight = self.bytes.get(start..start + 8)?.try_into().ok()?;
        (1..=8).contains(&len).then(|| u64::from_le_bytes(eight) & (u64::MAX >> (64 - 8 * len)))
    }

    /// The field that a piece of the text names.
    #[inline]
    pub(super) fn field(&self, start: usize, end: usize) -> Option<Field> {
        match self.bits(start, end) {
            Some(bits) => Field::of_bits(bits),
            None => Field::of(&self.bytes[start..end]),
        }
    }

    /// What is left of the text.
    #[inline]
    pub(super) fn rest(&self) -> Rest<'t> {
        Rest(self.bytes.get(self.at..).unwrap_or_default())
    }

    /// Goes on where this begins.
    #[inline]
    pub(super) const fn go_on(&mut self, rest: Rest<'t>) {
        self.at = self.place(rest);
    }

    /// Where in the text this begins.
    #[inline]
    pub(super) const fn place(&self, rest: Rest<'t>) -> usize {
        self.bytes.len() - rest.0.len()
    }

    /// The name that goes on to `close`, if it is short and was seen lately; then past `close`.
    #[inline(always)]
    pub(super) fn known_name(&self, rest: &mut Rest<'t>, close: u8) -> Option<Symbol> {
        let (bits, len) = rest.until(close)?;
        let known = &self.short[Short::slot(bits, len)];
        (known.bits == bits && known.len == len).then_some(known.symbol)
    }

    /// The string whose opening quote is at the cursor, if it is short and was seen lately; then past
    /// it.
    #[inline]
    pub(super) fn known_quoted(&mut self) -> Option<Cell> {
        let mut rest = self.rest();
        rest.word("\"")?;
        let symbol = self.known_name(&mut rest, b'"')?;
        self.go_on(rest);
        Some(Cell::str(symbol))
    }

    /// The symbol of a piece of the text.
    #[inline]
    pub(super) fn symbol(&mut self, start: usize, end: usize) -> Symbol {
        let len = end - start;
        let Some(bits) = self.bits(start, end) else {
            return self.arena.strings.intern(&self.text[start..end]);
        };
        let slot = Short::slot(bits, len);
        let known = &self.short[slot];
        if known.bits == bits && known.len == len {
            return known.symbol;
        }
        let symbol = self.arena.strings.intern(&self.text[start..end]);
        let is_odd = |&byte: &u8| byte == b'\\' || is_delimiter(byte);
        if !self.bytes[start..end].iter().any(is_odd) {
            self.short[slot] = Short { bits, len, symbol };
        }
        symbol
    }

    #[inline]
    pub(super) fn quoted_cell(&mut self, quoted: Quoted) -> Cell {
        if self.discard { Cell::NIL } else { Cell::str(self.quoted_symbol(quoted)) }
    }

    /// A cell for the keyword of a name.
    #[inline]
    pub(super) const fn keyword_cell(&self, name: Symbol) -> Cell {
        if self.keywords_are_text { Cell::str(name) } else { Cell::keyword(name) }
    }

    /// Puts the elements that are on the stack from `base` on in the order of their values.
    pub(super) fn sort(&mut self, base: usize) {
        let Self { stack, arena, .. } = self;
        stack[base..].sort_by_cached_key(|&cell| arena.view(cell).to_value());
    }

    /// A cell for the list or map whose elements are on the stack from `base` on.
    #[inline]
    pub(super) fn collect(&mut self, base: usize, map: bool) -> Cell {
        let items = &self.stack[base..];
        let cell = match (self.discard, map) {
            (true, _) => Cell::NIL,
            (false, true) => self.arena.map(items),
            (false, false) => self.arena.list(items),
        };
        self.stack.truncate(base);
        cell
    }

    /// The value at the cursor, if it repeats what the event's process asked for; then past it.
    #[inline(always)]
    pub(super) fn repeated(&mut self, draft: &Draft) -> Option<Cell> {
        let (value, end) = self.asked.repeated(draft, self.bytes, self.at)?;
        self.at = end;
        Some(value)
    }

    /// Notes the value of an event, which began at the byte `start` and ends at the cursor; unless there is
    /// more than one line of it: they have to be counted.
    #[inline(always)]
    pub(super) fn note_asked(&mut self, draft: &Draft, start: usize) {
        if self.line == draft.place.0 {
            self.asked.note(draft, self.bytes, start..self.at);
        }
    }

    #[inline]
    pub(super) fn keep(&mut self, cell: Cell) {
        if !self.discard {
            self.stack.push(cell);
        }
    }

    /// A whole number of any size. One beyond 64 bits is kept as its digits and an `N`, as EDN
    /// writes it, so that different numbers stay different.
    pub(super) fn integer_cell(&mut self, digits: &str) -> Cell {
        let digits = digits.strip_prefix('+').unwrap_or(digits);
        match digits.parse() {
            Ok(n) => self.arena.int(n),
            Err(_) => self.text_cell(&format!("{digits}N")),
        }
    }

    /// A number with a fraction or an exponent. One that is too big for a float is kept as text.
    pub(super) fn float_cell(&mut self, text: &str) -> Cell {
        match text.parse::<f64>() {
            Ok(x) if x.is_finite() && !self.discard => self.arena.float(x),
            _ => self.text_cell(text),
        }
    }

    /// Four hexadecimal digits at the cursor, and past them.
    fn hex4(&mut self) -> Result<u32, Halt> {
        let Some(digits) = self.bytes.get(self.at..self.at + 4) else {
            return if self.bytes[self.at..].iter().all(u8::is_ascii_hexdigit) {
                self.end()
            } else {
                self.fail(self.at, "\\u takes four hexadecimal digits", "")
            };
        };
        let mut code = 0;
        for &digit in digits {
            match char::from(digit).to_digit(16) {
                Some(digit) => code = code * 16 + digit,
                None => return self.fail(self.at, "\\u takes four hexadecimal digits", ""),
            }
        }
        self.at += 4;
        Ok(code)
    }

    /// Notes that an event begins here.
    #[inline]
    pub(super) fn anchor(&mut self) {
        let begins_line = self.at.checked_sub(1).is_some_and(|before| self.bytes[before] == b'\n');
        let place = if begins_line { (self.line, 1) } else { self.place_of(self.at) };
        self.anchor = (self.at, place);
    }

    /// The event that begins at the anchor.
    #[inline]
    pub(super) const fn draft(&self) -> Draft {
        Draft::new(self.anchor.1)
    }

    /// Line and column of a byte, which is not before the event.
    pub(super) fn place_of(&self, at: usize) -> (u64, u64) {
        let (from, place) = self.anchor;
        after(place, &self.bytes[from..at])
    }

    /// A flaw at a place in the text, which is not before the event.
    pub(super) fn flaw(&self, at: usize, what: impl Into<String>, mend: &str) -> Flaw {
        Flaw::at(self.place_of(at), what, mend)
    }

    /// Whether these bytes stand at the cursor; if so, past them.
    #[inline(always)]
    pub(super) fn word(&mut self, word: &str) -> bool {
        let found = self.bytes[self.at..].starts_with(word.as_bytes());
        self.at += if found { word.len() } else { 0 };
        found
    }

    /// [`Scan::word`], for a chain of them.
    #[inline(always)]
    pub(super) fn expect(&mut self, word: &str) -> Option<()> {
        self.word(word).then_some(())
    }

    /// Digits at the cursor as a number; `None`, and the cursor stays, if there are none or too
    /// many.
    pub(super) fn natural(&mut self) -> Option<u64> {
        let mut rest = self.rest();
        let n = rest.natural()?;
        self.go_on(rest);
        Some(n)
    }

    /// A whole number of a few digits, sign included, as nearly all are; then past it. `None`, and the cursor
    /// stays, if it is anything else or does not end before one of `ends`.
    #[inline]
    pub(super) fn small_integer(&mut self, ends: &[bool; 256]) -> Option<Cell> {
        let mut rest = self.rest();
        let cell = self.whole(&mut rest, ends)?;
        self.go_on(rest);
        Some(cell)
    }

    /// The same at the beginning of `rest`.
    #[inline(always)]
    pub(super) fn whole(&mut self, rest: &mut Rest<'t>, ends: &[bool; 256]) -> Option<Cell> {
        match rest.small_natural(ends) {
            Some(n) => Some(Cell::natural(n)),
            None => self.longer_whole(rest, ends),
        }
    }

    /// The same of one that has a sign, more than seven digits, or not eight bytes to the end of the text.
    fn longer_whole(&mut self, rest: &mut Rest<'t>, ends: &[bool; 256]) -> Option<Cell> {
        let mut after = *rest;
        let negative = after.word("-").is_some();
        let digits = after.0;
        let n = i64::try_from(after.natural()?).ok()?;
        let is_whole = after.0.first().is_some_and(|&byte| ends[usize::from(byte)]);
        if !is_whole || (digits[0] == b'0' && digits.len() - after.0.len() > 1) {
            return None;
        }
        *rest = after;
        Some(self.arena.int(if negative { -n } else { n }))
    }

    /// What an escape stands for, added to the text that is being unescaped; the backslash is at the cursor.
    pub(super) fn escape(&mut self) -> Result<(), Halt> {
        self.at += 1;
        let escape = self.need()?;
        self.at += 1;
        let character = match escape {
            b'"' | b'\\' | b'/' => char::from(escape),
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'b' => '\u{8}',
            b'f' => '\u{C}',
            b'u' => self.unicode()?,
            _ => return self.fail(self.at - 2, "unknown escape", ""),
        };
        self.unescaped.push(character);
        Ok(())
    }

    /// What follows `\u`; two of them for a character beyond 16 bits.
    fn unicode(&mut self) -> Result<char, Halt> {
        let start = self.at - 2;
        let mut code = self.hex4()?;
        if (0xD800..0xDC00).contains(&code) {
            for expected in *b"\\u" {
                if self.need()? != expected {
                    return self.fail(start, HALF, "");
                }
                self.at += 1;
            }
            let low = self.hex4()?;
            if !(0xDC00..0xE000).contains(&low) {
                return self.fail(start, HALF, "");
            }
            code = 0x1_0000 + ((code - 0xD800) << 10) + (low - 0xDC00);
        }
        match char::from_u32(code) {
            Some(character) => Ok(character),
            None => self.fail(start, HALF, ""),
        }
    }
}

const HALF: &str = "half a surrogate pair is no character";
