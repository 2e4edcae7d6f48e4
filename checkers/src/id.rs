//! Typed ids, which index an [`IndexVec`](index_vec::IndexVec).
//!
//! Checkers number what they work on (transactions, keys, values) densely from 0 and keep facts
//! about them in vectors. With a type per kind of number, using a key as a transaction does not
//! compile.

/// Defines id types of four bytes: `id_type! { /** A key. */ pub(crate) struct KeyId; }`.
///
/// An `Option` of one also takes four bytes, so absence needs no sentinel value.
macro_rules! id_type {
    ($($(#[$attribute:meta])* $visibility:vis struct $name:ident;)+) => {$(
        $(#[$attribute])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        $visibility struct $name(std::num::NonZeroU32);

        #[allow(dead_code, reason = "not every kind of id needs every method")]
        impl $name {
            /// The id that has `index` ids before it.
            pub(crate) fn new(index: usize) -> Self {
                assert!(index < u32::MAX as usize, "an id fits in 32 bits");
                Self(std::num::NonZeroU32::MIN.saturating_add(index as u32))
            }

            /// The number of ids before this one.
            pub(crate) fn index(self) -> usize {
                self.0.get() as usize - 1
            }

            /// The first `count` ids, in ascending order.
            pub(crate) fn range(
                count: usize,
            ) -> impl DoubleEndedIterator<Item = Self> + ExactSizeIterator + Clone {
                (0..count).map(Self::new)
            }
        }

        impl index_vec::Idx for $name {
            fn from_usize(index: usize) -> Self {
                Self::new(index)
            }

            fn index(self) -> usize {
                Self::index(self)
            }
        }
    )+};
}
pub(crate) use id_type;

#[cfg(test)]
mod tests {
    use index_vec::IndexVec;

    id_type! {
        struct Letter;
    }

    #[test]
    fn ids_are_dense_and_an_absent_one_takes_no_more_room() {
        let mut letters = IndexVec::<Letter, char>::default();
        let a = letters.push('a');
        let b = letters.push('b');
        assert_eq!((a.index(), b.index(), letters[b]), (0, 1, 'b'));
        assert!(a < b && letters.indices().eq([a, b]));
        assert_eq!(size_of::<Option<Letter>>(), 4);
    }
}
