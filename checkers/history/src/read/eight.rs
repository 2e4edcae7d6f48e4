//! Bytes of a text eight at a time, as a number whose lowest byte is the first.

/// One in each byte.
const ONES: u64 = u64::MAX / 255;

/// Where a byte is first found.
#[inline(always)]
pub(super) const fn position(eight: u64, byte: u8) -> Option<usize> {
    let differs = eight ^ (ONES * byte as u64);
    // The lowest bit that is left belongs to the lowest byte that does not differ.
    let same = differs.wrapping_sub(ONES) & !differs & (ONES << 7);
    if same == 0 { None } else { Some(same.trailing_zeros() as usize / 8) }
}

/// The number that they begin with, and how many digits it has.
#[inline(always)]
pub(super) const fn leading_digits(eight: u64) -> (u64, usize) {
    let digits = eight ^ (ONES * b'0' as u64);
    let count = others(digits).trailing_zeros() as usize / 8;
    if count == 0 { (0, 0) } else { (number(digits << (64 - 8 * count)), count) }
}

/// The number that a text begins with, if it has exactly so many digits, one to fifteen, and sixteen bytes
/// are there.
#[inline(always)]
pub(super) fn number_of(text: &[u8], count: usize) -> Option<u64> {
    if text.len() < 16 || text.get(count)?.is_ascii_digit() {
        return None;
    }
    let digits = |at| Some(u64::from_le_bytes(*text[at..].first_chunk()?) ^ (ONES * b'0' as u64));
    // With zeros before them there are always eight, or sixteen.
    if count <= 8 {
        let digits = digits(0)? << (64 - 8 * count);
        return (others(digits) == 0).then_some(number(digits));
    }
    let (first, last) = (digits(0)? << (128 - 8 * count), digits(count - 8)?);
    (others(first) | others(last) == 0).then_some(number(first) * 100_000_000 + number(last))
}

/// Of bytes less `0`: the lowest bit that is set is the highest of the first byte that was no digit.
#[inline(always)]
const fn others(digits: u64) -> u64 {
    // Digits have become 0 to 9. Anything else has its highest bit, or gets it by the sum; what the sum
    // carries over is above the first byte that is no digit.
    (digits.wrapping_add(ONES * (0x7F - 9)) | digits) & (ONES << 7)
}

/// The number of eight digits, each less `0`: ones to pairs, pairs to fours, fours to eight.
#[inline(always)]
const fn number(digits: u64) -> u64 {
    let pairs = digits.wrapping_mul(10 << 8 | 1) >> 8 & 0x00FF_00FF_00FF_00FF;
    let fours = pairs.wrapping_mul(100 << 16 | 1) >> 16 & 0x0000_FFFF_0000_FFFF;
    fours.wrapping_mul(10_000 << 32 | 1) >> 32
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Digits are counted and read up to the first byte that is none, whatever that is, and whatever
    /// follows.
    #[test]
    fn digits_of_a_word() {
        let digits = *b"90817263";
        for count in 0..=8 {
            for other in (0..=u8::MAX).filter(|byte| !byte.is_ascii_digit()) {
                for rest in [b'7', 0, u8::MAX] {
                    let mut word = digits;
                    word[count..].fill(rest);
                    if let Some(byte) = word.get_mut(count) {
                        *byte = other;
                    }
                    let text = std::str::from_utf8(&digits[..count]).expect("digits");
                    let expected = (text.parse().unwrap_or(0), count);
                    assert_eq!(leading_digits(u64::from_le_bytes(word)), expected, "{word:?}");
                }
            }
        }
    }

    /// A number is only taken for one of so many digits if it has as many, whatever follows.
    #[test]
    fn numbers_of_so_many_digits() {
        let digits = b"907263541820596";
        for length in 0..=digits.len() {
            for other in (0..=u8::MAX).filter(|byte| !byte.is_ascii_digit()) {
                let mut text = [b'7'; 20];
                text[..length].copy_from_slice(&digits[..length]);
                text[length] = other;
                let number = std::str::from_utf8(&digits[..length]).expect("digits").parse().ok();
                for count in 1..=digits.len() {
                    let expected = number.filter(|_| count == length);
                    assert_eq!(number_of(&text, count), expected, "{text:?} {count}");
                }
            }
        }
        assert_eq!(number_of(b"123456789012345", 15), None);
    }
}
