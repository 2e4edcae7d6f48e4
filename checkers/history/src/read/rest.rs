//! What is left of a text, for what is nearly always written the same way.
//!
//! Each step takes a piece off the beginning. `None`: it is something else, or too near the end to be told
//! quickly; then the text has to be read with care from where it was.

use super::eight::{leading_digits, number_of, position};

/// Bytes yet to be read. Two words, so that they stay in registers.
#[derive(Clone, Copy)]
pub(super) struct Rest<'t>(pub(super) &'t [u8]);

// In place, where it is known which words are looked for, they are compared as numbers.
impl Rest<'_> {
    /// These bytes.
    #[inline(always)]
    pub(super) fn word(&mut self, word: &str) -> Option<()> {
        self.0 = self.0.strip_prefix(word.as_bytes())?;
        Some(())
    }

    /// This byte.
    #[inline(always)]
    pub(super) fn byte(&mut self, byte: u8) -> Option<()> {
        self.0 = self.0.strip_prefix(&[byte])?;
        Some(())
    }

    /// The next eight bytes as a number, which stay.
    #[inline(always)]
    fn eight(self) -> Option<u64> {
        self.0.first_chunk().map(|eight| u64::from_le_bytes(*eight))
    }

    /// So many bytes.
    #[inline(always)]
    pub(super) fn skip(&mut self, count: usize) -> Option<()> {
        self.0 = self.0.get(count..)?;
        Some(())
    }

    /// A number. It goes digit by digit: numbers of one place mostly have as many digits as the last time, and
    /// then what follows need not wait for where this one ends.
    #[inline(always)]
    pub(super) fn natural(&mut self) -> Option<u64> {
        let (mut n, mut count) = (0_u64, 0);
        while let Some(digit @ 0..10) = self.0.get(count).map(|byte| byte.wrapping_sub(b'0')) {
            n = n.checked_mul(10)?.checked_add(u64::from(digit))?;
            count += 1;
        }
        self.skip(count)?;
        (count > 0).then_some(n)
    }

    /// A number of at most seven digits before one of `ends`.
    #[inline(always)]
    pub(super) fn small_natural(&mut self, ends: &[bool; 256]) -> Option<u32> {
        let eight = self.eight()?;
        let (n, count @ 1..8) = leading_digits(eight) else { return None };
        let ends = ends[usize::from((eight >> (8 * count)) as u8)];
        if !ends || (count > 1 && eight as u8 == b'0') {
            return None;
        }
        self.skip(count)?;
        Some(n as u32)
    }

    /// A number that probably has as many digits as the last one in its place had, which is noted.
    #[inline(always)]
    pub(super) fn alike(&mut self, digits: &mut usize) -> Option<u64> {
        if let Some(n) = number_of(self.0, *digits) {
            self.skip(*digits)?;
            return Some(n);
        }
        let before = self.0.len();
        let n = self.natural()?;
        *digits = (before - self.0.len()).min(15);
        Some(n)
    }

    /// A number that is probably short, and whose length cannot be guessed.
    #[inline(always)]
    pub(super) fn varying(&mut self) -> Option<u64> {
        match self.eight().map(leading_digits) {
            Some((n, count @ 1..8)) => self.skip(count).map(|()| n),
            _ => self.natural(),
        }
    }

    /// Up to eight bytes before a certain one, as a number, and how many they are; then past that one.
    #[inline(always)]
    pub(super) fn until(&mut self, end: u8) -> Option<(u64, usize)> {
        let eight = self.eight()?;
        let len = position(eight, end).filter(|&len| len > 0)?;
        self.skip(len + 1)?;
        Some((eight & (u64::MAX >> (64 - 8 * len)), len))
    }
}
