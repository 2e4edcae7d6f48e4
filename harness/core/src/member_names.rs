//! The words by which a store in containers refers to its members.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use deposed_agent::member::ContainerId;
use tokio::sync::watch;

use crate::{Cluster, Placement, Placements};

/// The number of digits of a container's id that an engine takes for its host name.
const SHORT_ID_LEN: usize = 12;

/// A lookup from a member's present address, pod or host name to the member. It knows none until it, or one of its
/// clones, [follows](Self::follow) a cluster.
#[derive(Debug, Clone, Default)]
pub struct MemberNames(Arc<Mutex<Option<watch::Receiver<Placements>>>>);

impl MemberNames {
    /// Creates a lookup that follows a cluster.
    pub fn of(cluster: &Cluster) -> Self {
        let names = Self::default();
        names.follow(cluster);
        names
    }

    /// Takes the placements from the orchestrator of this cluster from now on, if it has one.
    pub fn follow(&self, cluster: &Cluster) {
        let Some(orchestrator) = cluster.orchestrator() else { return };
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(orchestrator.placements());
    }

    /// Returns the member that `word` stands for, if there is exactly one.
    pub fn find(&self, word: &str) -> Option<String> {
        let placements = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()?;
        find(&placements.borrow(), word)
    }
}

fn find(placements: &Placements, word: &str) -> Option<String> {
    let mut found = placements.iter().filter(|(name, placement)| stands_for(word, name, placement));
    let (name, _) = found.next()?;
    // Members in their host's network may share an address.
    found.next().is_none().then(|| name.clone())
}

fn stands_for(word: &str, member: &str, placement: &Placement) -> bool {
    if let Ok(address) = word.parse::<IpAddr>() {
        return placement.addresses.contains(&address.to_canonical());
    }
    let host = word.split('.').next().unwrap_or(word);
    host == member
        || match &placement.container {
            ContainerId::Pod { name, .. } => host == name || word == name,
            ContainerId::Engine { id, .. } => host.len() >= SHORT_ID_LEN && id.starts_with(host),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_found_by_its_pod_or_by_an_address_that_no_other_has() {
        let pod = |name: &str, last: u8| Placement {
            host: "n1".into(),
            container: ContainerId::Pod {
                namespace: "db".into(),
                name: name.into(),
                uid: name.into(),
                container: "db".into(),
            },
            addresses: vec![[10, 0, 0, last].into()],
            uses_host_network: false,
            is_running: true,
            generation: 0,
        };
        let pods = [("m1", pod("db-x", 1)), ("m2", pod("db-y", 2)), ("m3", pod("db-z", 2))];
        let placements = pods.map(|(name, pod)| (name.to_owned(), pod)).into();
        for word in ["m1", "db-x", "db-x.db.svc", "10.0.0.1", "::ffff:10.0.0.1"] {
            assert_eq!(find(&placements, word).as_deref(), Some("m1"), "{word}");
        }
        for word in ["", "db", "n1", "10.0.0.2", "10.0.0.10"] {
            assert_eq!(find(&placements, word), None, "{word}");
        }
    }
}
