//! Values of EDN, and what may stand between them.
//!
//! Clojure prints more than EDN allows, so this reads a little more: metadata, quotes, regexes,
//! `#object[…]`. A tag says how to rebuild an object; the value it stands before is kept instead.
//! A set is read as a list in the order of its values, as it has none of its own; a character and a
//! symbol as text. Ratios, and decimals (`1.5M`) of more than 15 digits, are kept as text: no float is as
//! exact. Whole numbers may be in any radix.

use super::Edn;
use crate::arena::Cell;
use crate::read::lists::Lists;
use crate::read::scan::{Halt, Quoted, table};

/// The tag before a string that is a keyword no EDN token can be: `#deposed/keyword "two words"`.
pub(crate) const KEYWORD_TAG: &str = "deposed/keyword";

/// What ends a token.
const DELIMITERS: [bool; 256] = table(b" \t\n\r,\";()[]{}");

#[inline]
pub(in crate::read) fn is_delimiter(byte: u8) -> bool {
    DELIMITERS[usize::from(byte)]
}

impl Lists for Edn<'_> {
    const SEPARATOR: u8 = b' ';
    const ENDS: &'static [bool; 256] = &table(b" ]");
    const NOTHING: &'static str = "nil";
    const KEYWORDS: bool = true;
}

impl<'t> Edn<'t> {
    /// Passes over white space, commas, comments and discarded forms.
    #[inline(always)]
    pub(super) fn space(&mut self, depth: usize) -> Result<(), Halt> {
        // One blank or none, and then a digit, a letter or a bracket, is the rule.
        let at = self.scan.at + usize::from(self.scan.peek() == Some(b' '));
        if self.scan.bytes.get(at).is_some_and(|&byte| byte >= b'0' && byte != b';') {
            self.scan.at = at;
            return Ok(());
        }
        self.more_space(depth)
    }

    fn more_space(&mut self, depth: usize) -> Result<(), Halt> {
        while let Some(byte) = self.scan.peek() {
            match byte {
                b' ' | b',' | b'\t' | b'\r' | 0x0B | 0x0C => {}
                b'\n' => self.scan.line += 1,
                b';' => {
                    match memchr::memchr(b'\n', &self.scan.bytes[self.scan.at..]) {
                        Some(end) => self.scan.at += end,
                        None if self.scan.last || self.whole => {
                            self.scan.at = self.scan.bytes.len()
                        }
                        None => return self.scan.end(),
                    }
                    continue;
                }
                b'#' if self.scan.bytes.get(self.scan.at + 1) == Some(&b'_') => {
                    self.scan.check_depth(depth)?;
                    self.scan.at += 2;
                    self.space(depth + 1)?;
                    self.pass_over(depth + 1)?;
                    continue;
                }
                _ => return Ok(()),
            }
            self.scan.at += 1;
        }
        Ok(())
    }

    /// Passes over tags, quotes and metadata, up to the value they are about. True if the last tag
    /// says that a string is a keyword.
    #[inline]
    pub(super) fn tags(&mut self, depth: usize) -> Result<bool, Halt> {
        let mut keyword = false;
        loop {
            match self.scan.need()? {
                b'\'' => self.scan.at += 1,
                b'^' => {
                    self.scan.check_depth(depth)?;
                    self.scan.at += 1;
                    self.space(depth + 1)?;
                    self.pass_over(depth + 1)?;
                }
                b'#' => match self.scan.bytes.get(self.scan.at + 1) {
                    Some(b'{' | b'(' | b'"' | b'#' | b':') => return Ok(false),
                    Some(b'<') => {
                        let mend = "record it as text; Clojure cannot read it either";
                        return self.scan.fail(self.scan.at, "an object printed as #<…>", mend);
                    }
                    Some(b'\'' | b'^') => self.scan.at += 1,
                    Some(_) => {
                        self.scan.at += 1;
                        keyword = self.token()? == KEYWORD_TAG;
                    }
                    None => return self.scan.end(),
                },
                _ => return Ok(keyword),
            }
            self.space(depth)?;
        }
    }

    /// Text up to the next delimiter, which there has to be.
    #[inline]
    fn token(&mut self) -> Result<&'t str, Halt> {
        let start = self.scan.at;
        let end = self.token_end()?;
        Ok(&self.scan.text[start..end])
    }

    /// Goes to the next delimiter, which there has to be, and says where that is.
    #[inline]
    pub(super) fn token_end(&mut self) -> Result<usize, Halt> {
        let bytes = self.scan.bytes;
        let mut at = self.scan.at;
        while bytes.get(at).is_some_and(|&byte| !is_delimiter(byte)) {
            at += 1;
        }
        self.scan.at = at;
        if at == bytes.len() && !self.whole {
            return self.scan.end();
        }
        Ok(at)
    }

    #[inline]
    pub(super) fn is_past_token(&self) -> bool {
        self.scan.peek().is_none_or(is_delimiter)
    }

    #[cold]
    pub(super) fn odd<T>(&mut self) -> Result<T, Halt> {
        self.scan.fail(self.scan.at, "a map ends after a key that has no value", "")
    }

    pub(super) fn pass_over(&mut self, depth: usize) -> Result<(), Halt> {
        let discard = std::mem::replace(&mut self.scan.discard, true);
        self.value(depth)?;
        self.scan.discard = discard;
        Ok(())
    }

    /// A value, from its first character on.
    pub(in crate::read) fn value(&mut self, depth: usize) -> Result<Cell, Halt> {
        let byte = self.scan.need()?;
        if matches!(byte, b'#' | b'^' | b'\'') && self.tags(depth)? {
            return self.tagged_keyword();
        }
        match self.scan.need()? {
            b'"' => {
                if let Some(cell) = self.scan.known_quoted() {
                    return Ok(cell);
                }
                let quoted = self.quoted()?;
                Ok(self.scan.quoted_cell(quoted))
            }
            b':' => self.keyword(),
            b'[' => self.vector(depth),
            b'(' => self.sequence(b')', 1, depth),
            b'{' => self.sequence(b'}', 1, depth),
            b'#' => self.dispatch(depth),
            b'\\' => self.character(),
            b'0'..=b'9' => self.number(),
            b'-' | b'+' => match self.scan.bytes.get(self.scan.at + 1) {
                Some(b'0'..=b'9') => self.number(),
                Some(_) => self.symbol(),
                None => self.scan.end(),
            },
            b')' | b']' | b'}' => self.scan.unexpected("a value"),
            _ => self.symbol(),
        }
    }

    pub(super) fn keyword(&mut self) -> Result<Cell, Halt> {
        let start = self.scan.at;
        self.scan.at += 1;
        let end = self.token_end()?;
        if end == start + 1 {
            return self.scan.fail(start, "a keyword without a name", "");
        }
        if self.scan.discard {
            return Ok(Cell::NIL);
        }
        let name = self.scan.symbol(start + 1, end);
        Ok(self.scan.keyword_cell(name))
    }

    #[cold]
    fn tagged_keyword(&mut self) -> Result<Cell, Halt> {
        if self.scan.need()? != b'"' {
            return self.scan.unexpected("the text of a keyword");
        }
        let quoted = self.quoted()?;
        let cell = self.scan.quoted_cell(quoted);
        Ok(cell.symbol().map_or(cell, Cell::keyword))
    }

    fn symbol(&mut self) -> Result<Cell, Halt> {
        Ok(match self.token()? {
            "nil" => Cell::NIL,
            "true" => Cell::TRUE,
            "false" => Cell::FALSE,
            name => self.scan.text_cell(name),
        })
    }

    /// A vector, opening bracket at the cursor.
    #[inline(always)]
    pub(super) fn vector(&mut self, depth: usize) -> Result<Cell, Halt> {
        self.scan.check_depth(depth)?;
        self.scan.at += 1;
        let opened = self.scan.open_list();
        if let Some(list) = self.scan.usual_list::<Self>(opened, depth) {
            return Ok(list);
        }
        self.items(b']', depth)?;
        Ok(self.scan.close_list(opened))
    }

    /// A list, set or map whose opening takes `opening` characters.
    fn sequence(&mut self, close: u8, opening: usize, depth: usize) -> Result<Cell, Halt> {
        self.scan.check_depth(depth)?;
        let map = close == b'}' && opening == 1;
        self.scan.at += opening;
        let base = self.scan.stack.len();
        let count = self.items(close, depth)?;
        if map && count % 2 == 1 {
            self.scan.at -= 1;
            return self.odd();
        }
        if close == b'}' && !map && !self.scan.discard {
            self.scan.sort(base);
        }
        Ok(self.scan.collect(base, map))
    }

    /// What is left of a list, onto the stack, and past its end; how many there were.
    #[inline]
    fn items(&mut self, close: u8, depth: usize) -> Result<usize, Halt> {
        let mut count: usize = 0;
        loop {
            self.space(depth + 1)?;
            let item = match self.scan.need()? {
                b'0'..=b'9' => self.number()?,
                b'[' => self.vector(depth + 1)?,
                byte if byte == close => break,
                b')' | b']' | b'}' => {
                    return self.scan.unexpected(&format!("{:?}", char::from(close)));
                }
                _ => self.value(depth + 1)?,
            };
            self.scan.keep(item);
            count += 1;
        }
        self.scan.at += 1;
        Ok(count)
    }

    /// What begins with `#` and is neither a tag nor discarded.
    fn dispatch(&mut self, depth: usize) -> Result<Cell, Halt> {
        match self.scan.bytes.get(self.scan.at + 1) {
            Some(b'{') => self.sequence(b'}', 2, depth),
            Some(b'(') => self.sequence(b')', 2, depth),
            Some(b'"') => {
                self.scan.at += 1;
                self.regex()
            }
            Some(b':') => self.of_namespace(depth),
            _ => {
                let start = self.scan.at;
                Ok(match self.token()? {
                    "##NaN" => self.scan.arena.float(f64::NAN),
                    "##Inf" => self.scan.arena.float(f64::INFINITY),
                    "##-Inf" => self.scan.arena.float(f64::NEG_INFINITY),
                    _ => return self.scan.fail(start, "not ##NaN, ##Inf or ##-Inf", ""),
                })
            }
        }
    }

    /// A map that says only once of which namespace its keys are: `#:a{:x 1, :_/y 2}` is `{:a/x 1, :y 2}`.
    #[cold]
    fn of_namespace(&mut self, depth: usize) -> Result<Cell, Halt> {
        self.scan.at += 2;
        let namespace = self.token()?;
        if namespace.is_empty() || namespace.starts_with(':') {
            return self.scan.unexpected("a namespace (\"#:a{:x 1}\")");
        }
        self.space(depth)?;
        if self.scan.need()? != b'{' {
            return self.scan.unexpected("the map of a namespace (\"{\")");
        }
        let map = self.sequence(b'}', 1, depth)?;
        let arena = &mut self.scan.arena;
        let Some(pairs) = arena.map_of(map) else { return Ok(map) };
        let mut pairs: Vec<Cell> = pairs.iter().collect();
        for key in pairs.iter_mut().step_by(2) {
            let Some(name) = key.symbol().filter(|_| key.is_keyword()) else { continue };
            let name = match arena.strings.get(name).split_once('/') {
                None => format!("{namespace}/{}", arena.strings.get(name)),
                Some(("_", name)) => name.to_owned(),
                Some(_) => continue,
            };
            *key = Cell::keyword(arena.strings.intern(&name));
        }
        Ok(arena.map(&pairs))
    }

    /// The source of a regular expression: backslashes stand for themselves.
    fn regex(&mut self) -> Result<Cell, Halt> {
        self.scan.at += 1;
        let start = self.scan.at;
        loop {
            match self.scan.need()? {
                b'"' => break,
                b'\\' => self.scan.at += 1,
                b'\n' => self.scan.line += 1,
                _ => {}
            }
            self.scan.at += 1;
        }
        let text = &self.scan.text[start..self.scan.at];
        self.scan.at += 1;
        Ok(self.scan.text_cell(text))
    }

    fn character(&mut self) -> Result<Cell, Halt> {
        let start = self.scan.at;
        self.scan.at += 1;
        let Some(first) = self.scan.text[self.scan.at..].chars().next() else {
            return self.scan.end();
        };
        self.scan.at += first.len_utf8();
        self.token()?;
        let name = &self.scan.text[start + 1..self.scan.at];
        let character = match name {
            "newline" => '\n',
            "space" => ' ',
            "tab" => '\t',
            "return" => '\r',
            "backspace" => '\u{8}',
            "formfeed" => '\u{C}',
            _ if name.len() == first.len_utf8() => first,
            _ => {
                let code = name.strip_prefix('u').and_then(|hex| u32::from_str_radix(hex, 16).ok());
                match code.filter(|_| name.len() == 5).and_then(char::from_u32) {
                    Some(character) => character,
                    None => return self.scan.fail(start, "no such character", ""),
                }
            }
        };
        Ok(self.scan.text_cell(character.encode_utf8(&mut [0; 4])))
    }

    #[inline]
    fn number(&mut self) -> Result<Cell, Halt> {
        if let Some(cell) = self.scan.small_integer(&DELIMITERS) {
            return Ok(cell);
        }
        let start = self.scan.at;
        let text = self.token()?;
        match self.special_number(text) {
            Some(cell) => Ok(cell),
            None => self.scan.fail(start, format!("{text:?} is not a number"), ""),
        }
    }

    /// A number that is not just a few digits.
    #[cold]
    fn special_number(&mut self, text: &str) -> Option<Cell> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let is_whole = |digits: &str| {
            !digits.is_empty()
                && digits.bytes().all(|b| b.is_ascii_digit())
                && (digits.len() == 1 || !digits.starts_with('0'))
        };
        if let Some((above, below)) = unsigned.split_once('/') {
            return (is_whole(above) && is_whole(below)).then(|| self.scan.text_cell(text));
        }
        if is_whole(unsigned.strip_suffix(['N', 'M']).unwrap_or(unsigned)) {
            return Some(self.scan.integer_cell(text.trim_end_matches(['N', 'M'])));
        }
        if let Some(magnitude) = in_another_radix(unsigned.strip_suffix('N').unwrap_or(unsigned)) {
            let sign = if text.starts_with('-') { "-" } else { "" };
            return Some(self.scan.integer_cell(&format!("{sign}{magnitude}")));
        }
        let exact = unsigned.ends_with('M');
        let decimal = text.strip_suffix('M').unwrap_or(text);
        let is_decimal =
            decimal.bytes().all(|b| matches!(b, b'0'..=b'9' | b'.' | b'e' | b'E' | b'-' | b'+'))
                && decimal.contains(['.', 'e', 'E'])
                && decimal.parse::<f64>().is_ok();
        if !is_decimal {
            return None;
        }
        let digits = decimal.split(['e', 'E']).next().unwrap_or_default();
        let precise = digits.bytes().filter(u8::is_ascii_digit).count() > 15;
        Some(if exact && precise {
            self.scan.text_cell(text)
        } else {
            self.scan.float_cell(decimal)
        })
    }

    /// A string, opening quote at the cursor.
    #[inline]
    pub(super) fn quoted(&mut self) -> Result<Quoted, Halt> {
        let start = self.scan.at + 1;
        let bytes = self.scan.bytes;
        let mut at = start;
        while bytes.get(at).is_some_and(|byte| !matches!(byte, b'"' | b'\\' | b'\n')) {
            at += 1;
        }
        self.scan.at = at;
        match bytes.get(at) {
            Some(b'"') => {
                self.scan.at += 1;
                Ok(Quoted::Plain(start, at))
            }
            // A line end has to be counted; that is done there too.
            Some(_) => self.escaped(start),
            None => self.scan.end(),
        }
    }

    /// The rest of a string with escapes, the first at the cursor.
    #[cold]
    fn escaped(&mut self, start: usize) -> Result<Quoted, Halt> {
        self.scan.unescaped.clear();
        self.scan.unescaped.push_str(&self.scan.text[start..self.scan.at]);
        loop {
            match self.scan.need()? {
                b'"' => {
                    self.scan.at += 1;
                    return Ok(Quoted::Unescaped);
                }
                b'\\' => self.scan.escape()?,
                _ => {
                    let rest = &self.scan.bytes[self.scan.at..];
                    let end = memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
                    let run = &self.scan.text[self.scan.at..self.scan.at + end];
                    self.scan.line += memchr::memchr_iter(b'\n', run.as_bytes()).count() as u64;
                    self.scan.unescaped.push_str(run);
                    self.scan.at += end;
                }
            }
        }
    }
}

/// A whole number as only Clojure reads it, and prints addresses of objects: `0x1b`, `033` or `36rR`.
fn in_another_radix(unsigned: &str) -> Option<u128> {
    let (radix, digits) = match unsigned.strip_prefix('0') {
        Some(rest) => rest.strip_prefix(['x', 'X']).map_or((8, rest), |digits| (16, digits)),
        None => {
            let (radix, digits) = unsigned.split_once(['r', 'R'])?;
            (radix.parse().ok().filter(|radix| (2..=36).contains(radix))?, digits)
        }
    };
    // A second sign is none of its digits.
    digits
        .chars()
        .all(|digit| digit.is_digit(radix))
        .then(|| u128::from_str_radix(digits, radix).ok())?
}
