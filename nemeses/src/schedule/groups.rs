//! Targets in a store whose shards or replication groups each have a primary.
//!
//! A fault on the primaries of all groups at once tends to take the store's quorum, so that no group
//! fails over. Each injection therefore targets one group.

use deposed_core::Primary;

/// Returns the primaries of the group to target. `primaries` is sorted by group.
///
/// A failover tests little unless clients write to its group, so this is a group that `in_use`
/// leads, the node that acknowledged the latest write. Otherwise the groups take turns.
pub(super) fn targeted<'a>(
    primaries: &'a [Primary],
    in_use: Option<&str>,
    turn: usize,
) -> &'a [Primary] {
    let is_in_use = |group: &&[Primary]| group.iter().any(|p| Some(&*p.node.name) == in_use);
    let mut groups: Vec<&[Primary]> = primaries.chunk_by(|a, b| a.group == b.group).collect();
    if groups.iter().any(is_in_use) {
        groups.retain(is_in_use);
    }
    turn.checked_rem(groups.len()).map_or(&[], |index| groups[index])
}

/// Returns all primaries of the groups in which one is `disabled`. None of them is a successor.
pub(super) fn replaced(primaries: &[Primary], disabled: &[String]) -> Vec<Primary> {
    let is_disabled = |primary: &Primary| disabled.iter().any(|node| *node == *primary.node.name);
    let groups = primaries.chunk_by(|a, b| a.group == b.group);
    groups.filter(|group| group.iter().any(is_disabled)).flatten().cloned().collect()
}

/// Returns the names of the nodes, in the same order and once each.
pub(super) fn names(primaries: &[Primary]) -> Vec<String> {
    let mut names = Vec::new();
    for name in primaries.iter().map(|primary| primary.node.name.to_string()) {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_fault_targets_and_awaits_one_group() {
        let primaries = [("n1", "a"), ("n2", "b"), ("n3", "b")].map(|(name, group)| Primary {
            node: from_value(json!({ "name": name, "addr": "127.0.0.1" })).unwrap(),
            epoch: None,
            group: Some(group.into()),
        });
        let target = |in_use, turn| names(targeted(&primaries, in_use, turn)).join(" ");
        assert_eq!([0, 1, 2].map(|turn| target(None, turn)), ["n1", "n2 n3", "n1"]);
        assert_eq!([0, 1].map(|turn| target(Some("n3"), turn)), ["n2 n3"; 2]);
        assert_eq!(target(Some("n4"), 0), "n1");
        assert!(targeted(&[], None, 1).is_empty());
        assert_eq!(names(&replaced(&primaries, &["n2".into(), "n4".into()])), ["n2", "n3"]);
    }
}
