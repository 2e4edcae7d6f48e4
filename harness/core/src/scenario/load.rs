//! The kinds of client load that a scenario can switch between.

use std::str::FromStr;

use super::Role;
use crate::InputError;

/// The operations that clients invoke from a [`Step::Load`](super::Step::Load) until the next one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Load {
    /// `normal`: the workload at the plan's rate.
    #[default]
    Normal,
    /// `full`: the workload without a rate limit.
    Full,
    /// `large`: like `full`, but [text values](crate::text_value) are padded to sizes from a wide
    /// range, up to a total that no disk should mind.
    Large,
    /// `idle`: none.
    Idle,
    /// `reads`: only the workload's reads.
    Reads,
    /// `writes:N`: one write at a time, through nodes that no fault holds, until this many have been
    /// acknowledged. Then none.
    #[strum(to_string = "writes:{0}")]
    Writes(usize),
    /// `burst:ROLE`: only writes, only through the nodes of a role, and without a rate limit. A
    /// client does not wait long for an answer, so a node that is cut off gets many too.
    #[strum(to_string = "burst:{0}")]
    Burst(Role),
}

impl FromStr for Load {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        let simple = [Self::Normal, Self::Full, Self::Large, Self::Idle, Self::Reads];
        let parsed = match text.split_once(':') {
            Some(("writes", count)) => count.parse().ok().map(Self::Writes),
            Some(("burst", role)) => Some(Self::Burst(role.parse()?)),
            _ => simple.into_iter().find(|load| load.to_string() == text),
        };
        parsed.ok_or_else(|| {
            format!(
                "unknown load `{text}`; expected normal, full, large, idle, reads, writes:N or burst:ROLE"
            )
            .into()
        })
    }
}
