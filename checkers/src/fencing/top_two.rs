//! The top two entries with distinct owners, which gives the best entry excluding any one owner.

/// The highest-ranked entry, and the highest-ranked entry of a different owner.
#[derive(Debug, Clone, Copy)]
pub(super) struct TopTwo<R, T> {
    known: [Option<(u32, R, T)>; 2],
}

impl<R: Copy + PartialOrd, T: Copy> TopTwo<R, T> {
    pub(super) const fn new() -> Self {
        Self { known: [None, None] }
    }

    /// Adds an entry. On a tie, the earlier entry wins.
    pub(super) fn add(&mut self, owner: u32, rank: R, entry: T) {
        let one_more = Some((owner, rank, entry));
        let beats = |known: Option<(u32, R, T)>| known.is_none_or(|(_, best, _)| rank > best);
        let [first, second] = self.known;
        self.known = match first {
            Some((of, ..)) if of == owner => [if beats(first) { one_more } else { first }, second],
            _ if beats(first) => [one_more, first],
            _ if beats(second) => [first, one_more],
            _ => return,
        };
    }

    /// Returns the best entry, with its rank, that does not belong to the given owner.
    pub(super) fn best_excluding(&self, than: u32) -> Option<(R, T)> {
        let mut others = self.known.into_iter().flatten();
        others.find(|&(owner, ..)| owner != than).map(|(_, rank, entry)| (rank, entry))
    }
}
