//! Lists as most are, which is quicker than to look what each element is: a few numbers, or a name and
//! what it is about, as micro-operations are.

use super::echo::{Echo, Echoed};
use super::memo;
use super::rest::Rest;
use super::scan::{NESTING_MAX, Scan};
use crate::arena::{Cell, Growing};

/// How a format writes lists.
pub(super) trait Lists {
    /// Between two elements.
    const SEPARATOR: u8;
    /// What may follow a number.
    const ENDS: &'static [bool; 256];
    const NOTHING: &'static str;
    /// Whether names may be keywords.
    const KEYWORDS: bool;
}

/// The bracket that ends a list.
const CLOSE: u8 = b']';

/// Where the elements of a list begin.
#[derive(Clone, Copy)]
pub(super) struct Opened {
    /// In the text.
    at: usize,
    /// On the stack.
    base: usize,
}

impl<'t> Scan<'t> {
    /// A list begins at the cursor, which is past its bracket.
    #[inline]
    pub(super) fn open_list(&self) -> Opened {
        Opened { at: self.at, base: self.stack.len() }
    }

    /// Whether nothing of a list was read yet.
    pub(super) const fn is_at_start(&self, opened: Opened) -> bool {
        self.at == opened.at
    }

    /// All of a list that was opened, so deep in others, if it has numbers only, or is a
    /// [named](Scan::named_list) one, or has only those; then past its end. `None`: as many of its elements
    /// were read as are such, and the cursor is at the next.
    #[inline]
    pub(super) fn usual_list<L: Lists>(&mut self, opened: Opened, depth: usize) -> Option<Cell> {
        // Nobody counts how deep lists are that are read here: at most two more.
        let first = self.peek().filter(|_| depth + 2 < NESTING_MAX)?;
        let mut rest = self.rest();
        let list = match first {
            b'[' if !self.discard => self.named_lists::<L>(&mut rest),
            b'"' | b':' if !self.discard => {
                let list = self.named_list::<L>(&mut rest);
                if list.is_none() {
                    self.stack.truncate(opened.base);
                    return None;
                }
                list
            }
            b'0'..=b'9' | b'-' => self.numbers::<L>(Echo::place(self.stack.last()), &mut rest),
            _ => None,
        };
        self.go_on(rest);
        list
    }

    /// The rest of a transaction, as a list of micro-operations. `None`: `rest` begins with the first that is
    /// something else.
    #[inline]
    fn named_lists<L: Lists>(&mut self, rest: &mut Rest<'t>) -> Option<Cell> {
        let opened = self.stack.len();
        loop {
            let (element, base) = (*rest, self.stack.len());
            let list = rest.byte(b'[').and_then(|()| self.named_list::<L>(rest));
            let goes_on = rest.byte(L::SEPARATOR).is_some();
            let Some(list) = list.filter(|_| goes_on || rest.byte(CLOSE).is_some()) else {
                *rest = element;
                self.stack.truncate(base);
                return None;
            };
            self.stack.push(list);
            if !goes_on {
                break;
            }
        }
        let list = self.arena.new_list(&self.stack[opened..]);
        self.stack.truncate(opened);
        Some(list)
    }

    /// The rest of a list that is short and known letter by letter, or is a name, a small number, and another
    /// one, nothing, or a list of them. `None`: there may be more on the stack, and less of `rest`.
    #[inline(always)]
    fn named_list<L: Lists>(&mut self, rest: &mut Rest<'t>) -> Option<Cell> {
        let before = rest.0.len();
        let short = memo::Short::of(rest.0, CLOSE);
        if let Some(short) = &short
            && let Some(list) = self.memo.get(short)
        {
            rest.skip(short.len)?;
            return Some(list);
        }
        let elements = self.named::<L>(rest)?;
        let list = self.arena.triple(elements);
        if let Some(short) = short.filter(|short| short.len == before - rest.0.len()) {
            self.memo.note(short, list);
        }
        Some(list)
    }

    /// A name that was seen lately, a small number, and another one, nothing, or a list of them, and the end.
    /// `None` if it is not, however far that was found out.
    #[inline(always)]
    fn named<L: Lists>(&mut self, rest: &mut Rest<'t>) -> Option<[Cell; 3]> {
        let name = if rest.byte(b'"').is_some() {
            let name = self.known_name(rest, b'"')?;
            rest.byte(L::SEPARATOR)?;
            Cell::str(name)
        } else if L::KEYWORDS {
            rest.byte(b':')?;
            self.keyword_cell(self.known_name(rest, L::SEPARATOR)?)
        } else {
            return None;
        };
        let number = self.whole(rest, L::ENDS)?;
        rest.byte(L::SEPARATOR)?;
        let last = if rest.word(L::NOTHING).is_some() {
            Cell::NIL
        } else if rest.byte(b'[').is_none() {
            self.whole(rest, L::ENDS)?
        } else if rest.byte(CLOSE).is_some() {
            self.arena.new_list(&[])
        } else {
            self.numbers::<L>(Echo::place(Some(&number)), rest)?
        };
        rest.byte(CLOSE)?;
        Some([name, number, last])
    }

    /// The rest of a list of whole numbers of a few digits with nothing around them. `None`: those that are are
    /// on the stack, and `rest` begins with the first element that is something else.
    #[inline]
    fn numbers<L: Lists>(&mut self, place: usize, rest: &mut Rest<'t>) -> Option<Cell> {
        let (start, base) = (self.place(*rest), self.stack.len());
        let echoed = if self.discard {
            Echoed::Nothing
        } else {
            self.echo.compare(place, self.bytes, start, (L::SEPARATOR, CLOSE))
        };
        let mut begins: Option<Growing> = None;
        match echoed {
            Echoed::Nothing => {}
            Echoed::Whole { list, end } => {
                rest.skip(end + 1 - start)?;
                return Some(list);
            }
            Echoed::Begins { list, end } => {
                rest.skip(end - start)?;
                begins = Some(list);
            }
        }
        loop {
            let Some(number) = self.whole(rest, L::ENDS) else {
                self.push_beginning(base, begins);
                return None;
            };
            self.keep(number);
            if rest.byte(L::SEPARATOR).is_none() {
                break;
            }
        }
        // Nothing else ends a number in a list.
        rest.byte(CLOSE)?;
        if self.discard {
            return Some(Cell::NIL);
        }
        let more = self.stack.len() - base;
        let (cell, list) = match begins {
            Some(list) if list.may_grow(more) => {
                let list = self.arena.grow(list, &self.stack[base..]);
                (list.cell(), Some(list))
            }
            _ => {
                self.push_beginning(base, begins);
                let cell = self.arena.list(&self.stack[base..]);
                (cell, Growing::new(cell, self.stack.len() - base))
            }
        };
        if let Some(list) = list {
            self.echo.note(place, start, self.place(*rest) - 1, list);
        }
        self.stack.truncate(base);
        Some(cell)
    }

    /// Puts the elements that a list begins with on the stack, before the others.
    fn push_beginning(&mut self, base: usize, begins: Option<Growing>) {
        if let Some(list) = begins {
            let elements = self.arena.slice(list.cell());
            self.stack.splice(base..base, elements.iter());
        }
    }

    /// A cell for the list whose elements are on the stack, the cursor past its end. Where it comes again, it
    /// is known, unless it has line ends: they have to be counted.
    #[inline]
    pub(super) fn close_list(&mut self, opened: Opened) -> Cell {
        let Opened { at, base } = opened;
        if self.discard {
            return Cell::NIL;
        }
        let cell = self.arena.new_list(&self.stack[base..]);
        self.stack.truncate(base);
        if self.at - at <= memo::Short::LEN_MAX
            && let Some(short) = memo::Short::of(&self.bytes[at..], CLOSE)
            && at + short.len == self.at
            && !short.has(b'\n')
        {
            self.memo.note(short, cell);
        }
        cell
    }
}
