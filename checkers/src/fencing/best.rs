//! The best of some things, and the best that somebody else has: so the best of the others is known, whoever asks.

/// Things of owners by their ranks.
#[derive(Debug, Clone, Copy)]
pub(super) struct Best<R, T> {
    /// The best one, and the best of another owner.
    known: [Option<(u32, R, T)>; 2],
}

impl<R: Copy + PartialOrd, T: Copy> Best<R, T> {
    /// Of nothing.
    pub(super) const fn new() -> Self {
        Self { known: [None, None] }
    }

    /// Takes one more into account. Of equal ones the first stays.
    pub(super) fn add(&mut self, owner: u32, rank: R, thing: T) {
        let one_more = Some((owner, rank, thing));
        let beats = |known: Option<(u32, R, T)>| known.is_none_or(|(_, best, _)| rank > best);
        let [first, second] = self.known;
        self.known = match first {
            Some((of, ..)) if of == owner => [if beats(first) { one_more } else { first }, second],
            _ if beats(first) => [one_more, first],
            _ if beats(second) => [first, one_more],
            _ => return,
        };
    }

    /// The best thing of anybody but one, with its rank.
    pub(super) fn of_others(&self, than: u32) -> Option<(R, T)> {
        let mut others = self.known.into_iter().flatten();
        others.find(|&(owner, ..)| owner != than).map(|(_, rank, thing)| (rank, thing))
    }
}
