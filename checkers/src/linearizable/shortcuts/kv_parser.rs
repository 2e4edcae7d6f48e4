//! Decomposes observed strings into the puts and appends that produced them.

use std::collections::BTreeMap;

use crate::budget::ReservedVec;
use crate::{Budget, Exhausted};

/// A dictionary of written strings that supports prefix queries.
struct Words<'a> {
    /// Sorted and deduplicated.
    words: Vec<Word<'a>>,
}

struct Word<'a> {
    text: &'a [u8],
    /// One of the operations that wrote the text.
    call: usize,
    /// Whether exactly one operation wrote it.
    unique: bool,
    /// The longest other word that is a prefix of this one.
    prefix: Option<usize>,
}

impl<'a> Words<'a> {
    /// Builds the dictionary from `(text, operation)` pairs, ignoring empty texts.
    fn new(mut texts: ReservedVec<(&'a str, usize)>, budget: &Budget) -> Result<Self, Exhausted> {
        texts.retain(|(text, _)| !text.is_empty());
        texts.sort_by(Ord::cmp)?;
        let mut words: Vec<Word<'a>> = Vec::with_capacity(texts.len());
        for text in budget.pace(texts.iter()) {
            let &(text, call) = text?;
            let text = text.as_bytes();
            // Any prefix of this word is the previous word or one of its prefixes.
            let mut prefix = words.len().checked_sub(1);
            while let Some(at) = prefix.filter(|&at| !text.starts_with(words[at].text)) {
                prefix = words[at].prefix;
            }
            match prefix {
                Some(at) if words[at].text == text => words[at].unique = false,
                _ => words.push(Word { text, call, unique: true, prefix }),
            }
        }
        Ok(Self { words })
    }

    /// The words that are prefixes of `text`.
    fn prefixes_of(&self, text: &[u8]) -> impl Iterator<Item = &Word<'a>> {
        // All of them are prefixes of the last word that sorts before `text`.
        let last = self.words.partition_point(|word| word.text <= text).checked_sub(1);
        let words = std::iter::successors(last, |&at| self.words[at].prefix);
        words.map(|at| &self.words[at]).skip_while(|word| !text.starts_with(word.text))
    }

    fn longest(&self) -> usize {
        self.words.iter().map(|word| word.text.len()).max().unwrap_or(0)
    }
}

/// A version of the string: an observed value, or a prefix of one that ends where a write ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version {
    /// The operation that produced this version.
    pub(super) call: usize,
    /// The version that was appended to; `None` for a put.
    pub(super) from: Option<u32>,
}

/// An offset in a string at which a write may have ended.
#[derive(Clone, Copy)]
struct Cut {
    /// The operation whose text ends here.
    call: usize,
    /// The offset at which that text starts; `None` for a put.
    from: Option<usize>,
    /// Whether exactly one sequence of writes reaches this offset.
    unique: bool,
    /// The version number of the prefix, once assigned.
    value: Option<u32>,
}

/// Parses strings as an optional put followed by appends.
pub(super) struct Parser<'a> {
    puts: Words<'a>,
    appends: Words<'a>,
    /// The length in bytes of the longest written text.
    longest: usize,
    /// The most recently parsed string, to which `cuts` refers.
    text: &'a [u8],
    cuts: BTreeMap<usize, Cut>,
    /// Versions 1, 2, and so on. Version 0 is the initial empty string.
    pub(super) versions: Vec<Version>,
    /// Whether every string so far had exactly one decomposition.
    pub(super) is_unambiguous: bool,
}

impl<'a> Parser<'a> {
    /// Creates a parser from `(text, operation)` pairs.
    pub(super) fn new(
        puts: ReservedVec<(&'a str, usize)>,
        appends: ReservedVec<(&'a str, usize)>,
        budget: &Budget,
    ) -> Result<Self, Exhausted> {
        // A put of the empty string is indistinguishable from the initial state.
        let unique = puts.iter().all(|(text, _)| !text.is_empty());
        let (puts, appends) = (Words::new(puts, budget)?, Words::new(appends, budget)?);
        let longest = puts.longest().max(appends.longest());
        let start = Cut { call: 0, from: None, unique, value: Some(0) };
        let cuts = BTreeMap::from([(0, start)]);
        Ok(Self {
            puts,
            appends,
            longest,
            text: &[],
            cuts,
            versions: Vec::new(),
            is_unambiguous: true,
        })
    }

    /// An upper bound on the memory needed to parse `text`.
    pub(super) const fn bytes_for(text: &str) -> usize {
        (text.len() + 1) * size_of::<(usize, Cut)>()
    }

    /// Returns the version of `text` under one possible decomposition, or `None` if there is none.
    /// Work on the prefix shared with the previous string is reused.
    pub(super) fn parse(
        &mut self,
        text: &'a str,
        budget: &Budget,
    ) -> Result<Option<u32>, Exhausted> {
        let text = text.as_bytes();
        let same = match text.starts_with(self.text) {
            true => self.text.len(),
            false => text.iter().zip(self.text).take_while(|(one, other)| one == other).count(),
        };
        self.text = text;
        self.cuts.split_off(&(same + 1));
        // A write that ends after the shared prefix starts at most `longest` bytes before its end.
        let mut next = (same + 1).saturating_sub(self.longest);
        for step in budget.pace(std::iter::repeat(())) {
            step?;
            let Some((&at, &Cut { unique, .. })) = self.cuts.range(next..).next() else { break };
            next = at + 1;
            let puts = self.puts.prefixes_of(text).take_while(|_| at == 0);
            let appends = self.appends.prefixes_of(&text[at..]);
            let writes = puts.map(|word| (word, None, true));
            for (word, from, unique) in writes.chain(appends.map(|word| (word, Some(at), unique))) {
                let end = at + word.text.len();
                if end > same {
                    let unique = unique && word.unique;
                    let cut = Cut { call: word.call, from, unique, value: None };
                    self.cuts.entry(end).and_modify(|other| other.unique = false).or_insert(cut);
                }
            }
        }
        let Some(end) = self.cuts.get(&text.len()) else { return Ok(None) };
        self.is_unambiguous &= end.unique;
        Ok(Some(self.value(text.len())))
    }

    /// Assigns version numbers along the path to the offset `end` and returns the last one.
    fn value(&mut self, end: usize) -> u32 {
        let mut path = Vec::new();
        let mut place = Some(end);
        let mut value = loop {
            let Some(at) = place else { break None };
            let cut = self.cuts[&at];
            if cut.value.is_some() {
                break cut.value;
            }
            path.push(at);
            place = cut.from;
        };
        for at in path.into_iter().rev() {
            if let Some(cut) = self.cuts.get_mut(&at) {
                self.versions.push(Version { call: cut.call, from: value });
                value = Some(self.versions.len() as u32);
                cut.value = value;
            }
        }
        value.unwrap_or(0)
    }
}
