//! The rules by which containers get the names of members.

use std::collections::BTreeMap;

use super::backend::Sighting;

/// Returns the container of each member that has one. `last` has the latest that each has had.
///
/// A container with a member's name is that member. Any other keeps the name that it has, or takes that of its
/// namesake before it, or else the first vacant one. One that is leaving keeps its name until another needs it.
pub(super) fn bind<'a>(
    members: &[String],
    last: &BTreeMap<String, Sighting>,
    present: &'a [Sighting],
) -> BTreeMap<String, &'a Sighting> {
    let holds = |member: &str, one: &Sighting| {
        last.get(member).is_some_and(|last| last.container == one.container)
    };
    let is_namesake =
        |member: &str, one: &Sighting| last.get(member).is_some_and(|last| last.name == one.name);
    let is_vacant = |member: &str| !present.iter().any(|one| holds(member, one));
    let is_new = |one: &Sighting| !members.iter().any(|member| holds(member, one));
    let rank = |member: &str, one: &Sighting| {
        let stays = !one.is_leaving;
        let rules = [
            stays && one.name == member && holds(member, one),
            stays && one.name == member && is_new(one),
            stays && holds(member, one),
            stays && is_new(one) && is_namesake(member, one),
            stays && is_vacant(member),
            stays,
            holds(member, one),
        ];
        rules.iter().position(|&applies| applies)
    };
    let mut pairs = Vec::new();
    for one in present.iter().filter(|one| one.host.is_some()) {
        pairs.extend(members.iter().filter_map(|member| Some((rank(member, one)?, one, member))));
    }
    pairs.sort_by_key(|&(rank, one, _)| (rank, &one.name));
    let mut bound = BTreeMap::<String, &Sighting>::new();
    for (_, one, member) in pairs {
        if bound.values().all(|other| other.container != one.container) {
            bound.entry(member.clone()).or_insert(one);
        }
    }
    bound
}

#[cfg(test)]
pub(super) mod tests {
    use deposed_agent::member::{ContainerId, OrchestratorKind};

    use super::super::backend::HostSighting;
    use super::*;

    /// Reads `a1` as the first container with the name `a`, and `a1-` as the same when it is leaving.
    pub(in super::super) fn sighting(text: &str) -> Sighting {
        Sighting {
            name: text[..1].into(),
            container: ContainerId::Engine { kind: OrchestratorKind::Docker, id: text[..2].into() },
            host: Some(HostSighting { name: "n1".into(), addresses: Vec::new() }),
            addresses: vec![[10, 0, 0, 1].into()],
            uses_host_network: false,
            is_running: true,
            is_leaving: text.ends_with('-'),
            network: Some(text[..2].into()),
        }
    }

    /// Returns the containers of the members `a` and `b` after a series of lists.
    fn after(lists: &[&str]) -> String {
        let mut last = BTreeMap::new();
        for list in lists {
            let present = Vec::from_iter(list.split_whitespace().map(sighting));
            let bound = bind(&["a".into(), "b".into()], &last, &present);
            last.extend(bound.into_iter().map(|(member, one)| (member, one.clone())));
        }
        Vec::from_iter(last.into_values().filter_map(|one| one.network)).join(" ")
    }

    #[test]
    fn a_container_with_the_name_of_a_member_is_that_member() {
        assert_eq!(after(&["b1", "b1 a1", "a1", "a1 b2"]), "a1 b2");
        assert_eq!(after(&["x1", "x1 a1"]), "a1 x1");
        assert_eq!(after(&["a1 a2", "a2", "a2 a3"]), "a3 a2");
    }

    #[test]
    fn others_keep_their_names_through_replacements() {
        assert_eq!(after(&["y1 x1", "", "y2", "y2 x2"]), "x2 y2");
        assert_eq!(after(&["x1 y1", "w1 x1 y1"]), "x1 y1");
        assert_eq!(after(&["x1 y1", "w1 x1 y1-"]), "x1 w1");
        assert_eq!(after(&["x1 y1", "w1 x1-"]), "x1 w1");
    }
}
