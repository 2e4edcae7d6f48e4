//! String interner that numbers strings in order of first appearance.

use indexmap::IndexSet;
use rustc_hash::FxBuildHasher;

/// A string interned in one history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Symbol(pub(crate) u32);

impl Symbol {
    /// The maximum number of distinct strings in a history.
    pub(crate) const LIMIT: usize = 1 << 30;
}

/// The strings of one history.
#[derive(Debug, Default)]
pub(crate) struct Strings(IndexSet<Box<str>, FxBuildHasher>);

impl Strings {
    /// The symbol of a text, new or known.
    ///
    /// # Panics
    /// If there are [`Symbol::LIMIT`] already.
    pub(crate) fn intern(&mut self, text: &str) -> Symbol {
        let index = self.0.get_index_of(text).unwrap_or_else(|| self.0.insert_full(text.into()).0);
        assert!(index < Symbol::LIMIT, "fewer than 2^30 distinct strings");
        Symbol(index as u32)
    }

    pub(crate) fn get(&self, symbol: Symbol) -> &str {
        &self.0[symbol.0 as usize]
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_strings_share_a_symbol() {
        let mut strings = Strings::default();
        let texts: Vec<String> = (0..10_000).map(|i| format!("k{i}")).collect();
        for round in 0..2 {
            for (i, text) in texts.iter().enumerate() {
                assert_eq!(strings.intern(text), Symbol(i as u32), "round {round}");
            }
        }
        assert_eq!(strings.intern(""), Symbol(10_000));
        assert_eq!(strings.get(Symbol(9_999)), "k9999");
        assert_eq!(strings.len(), 10_001);
    }
}
