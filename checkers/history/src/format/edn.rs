//! Recursive-descent parser for EDN (<https://github.com/edn-format/edn>).
//!
//! Jepsen, Knossos and Elle write a stream of maps, or one list of maps. The parser is our own
//! because the EDN crates read only about 20 MB/s, and because those files are not quite EDN.
//! It also accepts forms that Clojure prints but EDN lacks: metadata, quotes, regular expressions,
//! namespaced maps and other radixes. Tags are dropped and the tagged value is kept.

use std::borrow::Cow;

use crate::ValueRef;
use crate::format::event::{Field, Fields};
use crate::format::stream::SyntaxError::{self, Incomplete, Invalid};
use crate::format::stream::{EventParser, NESTING_MAX, TOO_DEEP};
use crate::storage::arena::Arena;
use crate::storage::word::{Word, tag};

type Result<T> = std::result::Result<T, SyntaxError>;

pub(super) struct EdnParser<'t> {
    text: &'t str,
    /// Byte offset of the cursor.
    pub(super) at: usize,
    /// Whether the input ends with `text`, so that a comment needs no final newline.
    last: bool,
    /// Elements of the collections that are currently open.
    stack: Vec<Word>,
}

impl EventParser for EdnParser<'_> {
    fn skip_separators(&mut self, at: usize) -> Result<usize> {
        self.at = at;
        self.skip_space(0)?;
        Ok(self.at)
    }

    fn event(&mut self, at: usize, arena: &mut Arena, fields: &mut Fields) -> Result<usize> {
        self.at = at;
        self.stack.clear();
        self.skip_tags(0)?;
        self.expect(b'{', "an event map")?;
        loop {
            self.skip_space(0)?;
            let start = self.at;
            let field = match self.peek()? {
                b'}' => return Ok(self.at + 1),
                b':' => Field::named(&self.token()?[1..]),
                b'"' => Field::named(&self.string()?),
                _ => self.skip_value(1).map(|()| Field::Unknown)?,
            };
            fields.mark(field).map_err(|message| Invalid(start, message))?;
            self.skip_space(0)?;
            match field {
                Field::Key => fields.key = Some(self.value(arena, 1)?),
                Field::Value => fields.value = Some(self.value(arena, 1)?),
                Field::Server => fields.server = Some(self.value(arena, 1)?),
                Field::Error => fields.error = Some(self.value(arena, 1)?),
                _ => self.scalar_field(field, arena, fields)?,
            }
        }
    }
}

impl<'t> EdnParser<'t> {
    pub(super) const fn new(text: &'t str, last: bool) -> Self {
        Self { text, at: 0, last, stack: Vec::new() }
    }

    fn scalar_field(&mut self, field: Field, arena: &mut Arena, fields: &mut Fields) -> Result<()> {
        self.skip_tags(1)?;
        let start = self.at;
        let word = match (field, self.peek()?) {
            (Field::F | Field::Node, _) => self.value(arena, 1)?,
            (_, b':' | b'0'..=b'9') => self.token().map(|_| Word::NIL)?,
            _ => self.skip_value(1).map(|()| Word::NIL)?,
        };
        let source = &self.text[start..self.at];
        let mut name = || word.symbol().unwrap_or_else(|| arena.strings.intern(source));
        match field {
            _ if field == Field::Unknown || source == "nil" => {}
            // Jepsen allows any value as the function of a nemesis, such as `[:db :kill]`.
            Field::F => fields.f = Some(name()),
            Field::Node if matches!(word.tag(), tag::STR | tag::KEYWORD | tag::LITERAL) => {
                fields.node = Some(name());
            }
            _ if fields.set_scalar(field, source).is_some() => {}
            _ => fields.mistyped = fields.mistyped.or(Some((start, field))),
        }
        Ok(())
    }

    fn rest(&self) -> &'t [u8] {
        &self.text.as_bytes()[self.at..]
    }

    fn peek(&self) -> Result<u8> {
        self.rest().first().copied().ok_or(Incomplete)
    }

    fn unexpected(&self, expected: &str) -> SyntaxError {
        let found = self.text[self.at..].chars().next();
        found.map_or(Incomplete, |found| {
            Invalid(self.at, format!("expected {expected}, found {found:?}"))
        })
    }

    fn expect(&mut self, byte: u8, expected: &str) -> Result<()> {
        if self.peek()? != byte {
            return Err(self.unexpected(expected));
        }
        self.at += 1;
        Ok(())
    }

    fn nested(&self, depth: usize) -> Result<usize> {
        if depth <= NESTING_MAX { Ok(depth + 1) } else { Err(Invalid(self.at, TOO_DEEP.into())) }
    }

    /// Consumes text up to the next delimiter.
    fn token(&mut self) -> Result<&'t str> {
        let is_delimiter = |byte: &u8| {
            matches!(
                byte,
                b' ' | b'\t'..=b'\r' | b',' | b'"' | b';' | b'(' | b')' | b'[' | b']' | b'{' | b'}'
            )
        };
        let start = self.at;
        self.at += self.rest().iter().position(is_delimiter).ok_or(Incomplete)?;
        Ok(&self.text[start..self.at])
    }

    /// Skips whitespace, commas, comments and `#_` forms.
    fn skip_space(&mut self, depth: usize) -> Result<()> {
        loop {
            match self.rest() {
                [b' ' | b',' | b'\t'..=b'\r', ..] => self.at += 1,
                rest @ [b';', ..] => {
                    let end = memchr::memchr(b'\n', rest).or(self.last.then_some(rest.len()));
                    self.at += end.ok_or(Incomplete)?;
                }
                [b'#', b'_', ..] => {
                    self.at += 2;
                    self.skip_value(self.nested(depth)?)?;
                }
                _ => return Ok(()),
            }
        }
    }

    fn skip_value(&mut self, depth: usize) -> Result<()> {
        self.skip_space(depth)?;
        self.value(&mut Arena::default(), depth).map(drop)
    }

    /// Skips tags, quotes and metadata.
    pub(super) fn skip_tags(&mut self, depth: usize) -> Result<()> {
        loop {
            match self.rest() {
                [b'\'', ..] | [b'#', b'\'' | b'^', ..] => self.at += 1,
                [b'^', ..] => {
                    self.at += 1;
                    self.skip_value(self.nested(depth)?)?;
                }
                [b'#', b'{' | b'(' | b'"' | b'#' | b':', ..] => return Ok(()),
                [b'#', b'<', ..] => {
                    let message =
                        "#<…> is not readable, even by Clojure; record the object as a string";
                    return Err(Invalid(self.at, message.into()));
                }
                [b'#', ..] => _ = self.token()?,
                _ => return Ok(()),
            }
            self.skip_space(depth)?;
        }
    }

    /// Parses the value at the cursor.
    pub(super) fn value(&mut self, arena: &mut Arena, depth: usize) -> Result<Word> {
        self.skip_tags(depth)?;
        let start = self.at;
        let (tag, opening_len, close) = match self.rest() {
            [b'[', ..] => (tag::LIST, 1, b']'),
            [b'(', ..] => (tag::LIST, 1, b')'),
            [b'{', ..] => (tag::MAP, 1, b'}'),
            [b'#', b'(', ..] => (tag::LIST, 2, b')'),
            [b'#', b'{', ..] => (tag::SET, 2, b'}'),
            [b'#', b':', ..] => return self.namespaced_map(arena, depth),
            [b'"', ..] => return Ok(arena.text(tag::STR, &self.string()?)),
            [b'#', b'"', ..] => {
                self.at += 1;
                self.quoted()?;
                return Ok(arena.text(tag::LITERAL, &self.text[start..self.at]));
            }
            [b'\\', ..] => return self.character(arena),
            [b')' | b']' | b'}' | b',' | b';' | b' ' | b'\t'..=b'\r', ..] => {
                return Err(self.unexpected("a value"));
            }
            _ => {
                let token = self.token()?;
                let invalid = || Invalid(start, format!("{token:?} is not a valid EDN value"));
                return Self::atom(token, arena).ok_or_else(invalid);
            }
        };
        self.at += opening_len;
        self.collection(tag, close, arena, depth)
    }

    fn atom(token: &str, arena: &mut Arena) -> Option<Word> {
        Some(match token.as_bytes() {
            [b'0'..=b'9', ..] | [b'-' | b'+', b'0'..=b'9', ..] => number(token, arena)?,
            [b':', _, ..] => arena.text(tag::KEYWORD, &token[1..]),
            b"nil" => Word::NIL,
            b"true" => Word::bool(true),
            b"false" => Word::bool(false),
            b"##NaN" => arena.float(f64::NAN),
            b"##Inf" => arena.float(f64::INFINITY),
            b"##-Inf" => arena.float(f64::NEG_INFINITY),
            [b':' | b'#', ..] => return None,
            _ => arena.text(tag::LITERAL, token),
        })
    }

    /// Parses the elements and the closing bracket of a collection.
    fn collection(&mut self, tag: u64, close: u8, arena: &mut Arena, depth: usize) -> Result<Word> {
        let base = self.stack.len();
        let depth = self.nested(depth)?;
        loop {
            self.skip_space(depth)?;
            let needs_value = tag == tag::MAP && (self.stack.len() - base) % 2 == 1;
            if !needs_value && matches!(self.peek()?, b')' | b']' | b'}') {
                break;
            }
            let item = self.value(arena, depth)?;
            self.stack.push(item);
        }
        self.expect(close, "the matching closing bracket")?;
        if tag == tag::SET {
            self.stack[base..].sort_by_cached_key(|&item| arena.view(item).to_value());
        }
        Ok(arena.collection(tag, self.stack.drain(base..).as_slice()))
    }

    /// Parses `#:a{:x 1, :_/y 2}` as `{:a/x 1, :y 2}`.
    fn namespaced_map(&mut self, arena: &mut Arena, depth: usize) -> Result<Word> {
        let namespace = &self.token()?[2..];
        if namespace.is_empty() || namespace.starts_with(':') {
            return Err(self.unexpected("a namespace, as in #:a{:x 1}"));
        }
        self.skip_space(depth)?;
        self.expect(b'{', "a map")?;
        let map = self.collection(tag::MAP, b'}', arena, depth)?;
        let mut pairs = arena.elements(map).to_vec();
        for key in pairs.iter_mut().step_by(2) {
            let ValueRef::Keyword(name) = arena.view(*key) else { continue };
            let name = match name.split_once('/') {
                None => format!("{namespace}/{name}"),
                Some(("_", name)) => name.to_owned(),
                Some(_) => continue,
            };
            *key = arena.text(tag::KEYWORD, &name);
        }
        Ok(arena.collection(tag::MAP, &pairs))
    }

    fn character(&mut self, arena: &mut Arena) -> Result<Word> {
        let start = self.at;
        let first = self.text[start + 1..].chars().next().ok_or(Incomplete)?;
        self.at += 1 + first.len_utf8();
        let tail = self.token()?;
        let character = match &self.text[start + 1..self.at] {
            "newline" => '\n',
            "space" => ' ',
            "tab" => '\t',
            "return" => '\r',
            "backspace" => '\u{8}',
            "formfeed" => '\u{C}',
            _ if tail.is_empty() => first,
            _ => (u32::from_str_radix(tail, 16).ok())
                .filter(|_| first == 'u' && tail.len() == 4)
                .and_then(char::from_u32)
                .ok_or_else(|| Invalid(start, "unknown character name".into()))?,
        };
        // One spelling per character, since literals are compared as text.
        let canonical = match character {
            ..=' ' => format!("\\u{:04x}", u32::from(character)),
            _ => format!("\\{character}"),
        };
        Ok(arena.text(tag::LITERAL, &canonical))
    }

    /// Consumes a quoted string and returns its contents with escapes intact.
    fn quoted(&mut self) -> Result<&'t str> {
        self.expect(b'"', "a string")?;
        let start = self.at;
        loop {
            self.at += memchr::memchr2(b'"', b'\\', self.rest()).ok_or(Incomplete)?;
            match self.rest() {
                [b'"', ..] => break,
                [_] => return Err(Incomplete),
                _ => self.at += 2,
            }
        }
        self.at += 1;
        Ok(&self.text[start..self.at - 1])
    }

    fn string(&mut self) -> Result<Cow<'t, str>> {
        let start = self.at;
        let contents = self.quoted()?;
        if !contents.contains('\\') {
            return Ok(contents.into());
        }
        // EDN has JSON's escapes, but also allows raw control characters.
        let mut json = String::new();
        for character in self.text[start..self.at].chars() {
            match character {
                ..' ' => json += &format!("\\u{:04x}", u32::from(character)),
                _ => json.push(character),
            }
        }
        serde_json::from_str(&json).map_err(|_| Invalid(start, "invalid escape in a string".into()))
    }
}

/// Parses a number. Ratios, and exact decimals that a float would round, become literals.
fn number(token: &str, arena: &mut Arena) -> Option<Word> {
    let unsigned = token.strip_prefix(['-', '+']).unwrap_or(token);
    let is_integer = |digits: &str| {
        digits == "0"
            || digits.starts_with(|first| first != '0')
                && digits.bytes().all(|b| b.is_ascii_digit())
    };
    if is_integer(unsigned.strip_suffix(['N', 'M']).unwrap_or(unsigned)) {
        return Some(arena.decimal(token.trim_end_matches(['N', 'M'])));
    }
    if let Some((numerator, denominator)) = unsigned.split_once('/') {
        return (is_integer(numerator) && is_integer(denominator))
            .then(|| arena.text(tag::LITERAL, token));
    }
    if let Some(magnitude) = radix_integer(unsigned.strip_suffix('N').unwrap_or(unsigned)) {
        let sign = if token.starts_with('-') { "-" } else { "" };
        return Some(arena.decimal(&format!("{sign}{magnitude}")));
    }
    let decimal = token.strip_suffix('M').unwrap_or(token);
    decimal.parse::<f64>().ok().filter(|_| decimal.contains(['.', 'e', 'E']))?;
    let digits = decimal.split(['e', 'E']).next()?.bytes().filter(u8::is_ascii_digit).count();
    let would_round = token.ends_with('M') && digits > f64::DIGITS as usize;
    Some(if would_round { arena.text(tag::LITERAL, token) } else { arena.decimal(decimal) })
}

/// Parses Clojure's `0x1b`, `033` and `36rR` notations.
fn radix_integer(unsigned: &str) -> Option<u128> {
    let (radix, digits) = match unsigned.strip_prefix('0') {
        Some(rest) => rest.strip_prefix(['x', 'X']).map_or((8, rest), |digits| (16, digits)),
        None => {
            let (radix, digits) = unsigned.split_once(['r', 'R'])?;
            (radix.parse().ok().filter(|radix| (2..=36).contains(radix))?, digits)
        }
    };
    u128::from_str_radix(digits, radix).ok().filter(|_| !digits.starts_with('+'))
}
