//! Reads the time of day at the start of a log line.
//!
//! Stores write dates and zones in many ways, but the minutes and seconds in one. The time at which
//! a line was seen supplies the rest, because all zones differ by multiples of a quarter of an hour.

const SECOND_NS: i64 = 1_000_000_000;
const QUARTER_HOUR_NS: i64 = 900 * SECOND_NS;
/// The number of bytes at the start of a line in which a timestamp is looked for.
const PREFIX_BYTES: usize = 72;

/// The first `H:MM:SS`, with an optional fraction, in a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timestamp {
    /// Nanoseconds since the full hour.
    since_hour_ns: i64,
    /// The value of the last digit.
    pub(super) resolution_ns: i64,
}

impl Timestamp {
    pub(super) fn find(line: &str) -> Option<Self> {
        let bytes = line.as_bytes();
        (0..bytes.len().min(PREFIX_BYTES)).find_map(|start| Self::parse(&bytes[start..]))
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let [
            b'0'..=b'9',
            b':',
            m @ b'0'..=b'5',
            n @ b'0'..=b'9',
            b':',
            s @ b'0'..=b'5',
            t @ b'0'..=b'9',
            rest @ ..,
        ] = bytes
        else {
            return None;
        };
        let digit = |byte: &u8| i64::from(byte - b'0');
        let seconds = digit(m) * 600 + digit(n) * 60 + digit(s) * 10 + digit(t);
        let mut stamp = Self { since_hour_ns: seconds * SECOND_NS, resolution_ns: SECOND_NS };
        if let [b'.' | b',', fraction @ ..] = rest {
            for byte in fraction.iter().take(9).take_while(|byte| byte.is_ascii_digit()) {
                stamp.resolution_ns /= 10;
                stamp.since_hour_ns += digit(byte) * stamp.resolution_ns;
            }
        }
        Some(stamp)
    }

    /// Returns the nanoseconds by which the timestamp precedes a time since the Unix epoch that is
    /// within seven minutes of it.
    pub(super) const fn age_at(self, wall_ns: i64) -> i64 {
        const HALF: i64 = QUARTER_HOUR_NS / 2;
        let difference = wall_ns.rem_euclid(QUARTER_HOUR_NS) - self.since_hour_ns;
        (difference + HALF).rem_euclid(QUARTER_HOUR_NS) - HALF
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_formats_and_any_zone_give_the_same_time() {
        // 2025-11-29 16:35:25 UTC.
        let age = |line| Some(Timestamp::find(line)?.age_at(1_764_434_125 * SECOND_NS));
        for line in [
            "2025-11-29 16:35:24.123 I | raft: became leader",
            "[7] 2025/11/29 16:35:24.123000 [INF] started",
            "[2025-11-29 16:35:24,123] INFO started",
            r#"{"level":"info","ts":"2025-11-29T16:35:24.123Z","msg":"started"}"#,
            "time=2025-11-29T22:20:24.123+05:45 level=info",
            "412:M 29 Nov 2025 16:35:24.123 * Ready",
            "I1129  8:35:24.123000 main.cc:12] started",
        ] {
            assert_eq!(age(line), Some(877_000_000), "{line}");
        }
        assert_eq!(age("Nov 29 16:35:26 host db[1]: a little ahead"), Some(-SECOND_NS));
        assert_eq!(age("connected to 10.0.0.1:2379"), None);
    }
}
