//! An index of the processes that were granted each token.

use rustc_hash::{FxBuildHasher, FxHashMap};
use smallvec::SmallVec;

use super::facts::Facts;

/// Entries by lock and token. Most tokens have exactly one.
pub(super) type ByToken<T> = FxHashMap<(u32, i64), SmallVec<[T; 1]>>;

/// Creates a map with capacity for `tokens` tokens.
pub(super) fn by_token<T>(tokens: usize) -> ByToken<T> {
    ByToken::with_capacity_and_hasher(tokens, FxBuildHasher)
}

/// The completion and process of each acquire of a token, in completion order.
pub(super) type Owners = ByToken<(u32, u32)>;

pub(super) fn owners(facts: &Facts<'_>) -> Owners {
    let mut owners = by_token(facts.acquires.len());
    for acquire in &facts.acquires {
        let Some(grant) = acquire.grant else { continue };
        let of_token = owners.entry((acquire.resource, grant.token)).or_default();
        of_token.push((acquire.span.complete, acquire.process));
    }
    owners.values_mut().for_each(|of_token| of_token.sort_unstable());
    owners
}

/// Returns the completion and process of the last acquire of a token before a position.
pub(super) fn last_owner(owners: &Owners, token: (u32, i64), begun: u32) -> Option<(u32, u32)> {
    let granted = owners.get(&token)?;
    let before = granted.partition_point(|&(complete, _)| complete < begun);
    before.checked_sub(1).map(|last| granted[last])
}
