//! The present place of each member, and the orchestrator's actions so far.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use deposed_agent::member::ContainerId;
use deposed_core::{Node, OrchestratorError, Placement, Placements};
use deposed_history::OrchestratorEvent;
use deposed_history::orchestrator::Action;
use tokio::sync::{mpsc, watch};

use super::backend::{HostSighting, Sighting};
use super::binding::bind;

pub(super) struct Tracker {
    members: Vec<String>,
    hosts: Vec<Node>,
    /// The data directory of each member that declares one.
    pub(super) data: BTreeMap<String, String>,
    state: Mutex<State>,
    pub(super) placements: watch::Sender<Placements>,
    /// The error for the first member that was seen on a host that the inventory lacks.
    pub(super) stray: watch::Sender<Option<OrchestratorError>>,
}

#[derive(Default)]
struct State {
    /// The latest container of each member, with the last network that it has had.
    last: BTreeMap<String, Sighting>,
    /// The member that each container is or was.
    names: BTreeMap<ContainerId, String>,
    /// The names of the containers for which no member is left.
    surplus: Vec<String>,
    /// The orchestrator's name of each host, by that in the inventory.
    host_names: BTreeMap<String, String>,
    events: Vec<(Instant, OrchestratorEvent)>,
    listeners: Vec<mpsc::UnboundedSender<(Instant, OrchestratorEvent)>>,
}

impl Tracker {
    pub(super) fn new(members: Vec<String>, hosts: Vec<Node>) -> Self {
        let (state, placements, stray) = Default::default();
        Self { members, hosts, data: BTreeMap::new(), state, placements, stray }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes in the whole list of what the selector matches now.
    pub(super) fn update(&self, present: &[Sighting]) {
        let bound = bind(&self.members, &self.state().last, present);
        let is_surplus = |one: &&Sighting| !one.is_leaving && !bound.values().any(|own| own == one);
        self.state().surplus =
            present.iter().filter(is_surplus).map(|one| one.name.clone()).collect();
        let mut placements = self.placements.borrow().clone();
        for placement in placements.values_mut() {
            placement.is_running = false;
            placement.addresses.clear();
        }
        for (member, sighting) in bound {
            match self.place(sighting) {
                Ok(mut placement) => {
                    let last = placements.get(&member);
                    if last.is_none_or(|last| last.container != placement.container) {
                        let (member, host) = (member.clone(), placement.host.clone());
                        self.report(
                            Action::Placed { member, host, is_replacement: last.is_some() }.into(),
                        );
                    }
                    let before = last.map_or(0, |last| last.generation);
                    placement.generation = before + u64::from(self.assign(&member, sighting));
                    placements.insert(member, placement);
                }
                Err(error) => self.stray.send_modify(|first| {
                    first.get_or_insert(error);
                }),
            }
        }
        if *self.placements.borrow() != placements {
            self.placements.send_replace(placements);
        }
    }

    /// Makes a container a member's latest. Returns whether that gives the member another network namespace.
    fn assign(&self, member: &str, sighting: &Sighting) -> bool {
        let mut state = self.state();
        let same = state.last.remove(member).filter(|last| last.container == sighting.container);
        let is_replaced = same.is_none();
        let old = same.and_then(|last| last.network);
        let network = sighting.network.clone().or(old.clone());
        let has_moved = is_replaced || (old.is_some() && old != network);
        state.last.insert(member.into(), Sighting { network, ..sighting.clone() });
        state.names.insert(sighting.container.clone(), member.into());
        has_moved
    }

    /// Finds a container's host in the inventory.
    pub(super) fn place(&self, sighting: &Sighting) -> Result<Placement, OrchestratorError> {
        let Some(host) = sighting.host.as_ref().and_then(|host| self.match_host(host)) else {
            let host = sighting.host.as_ref().map_or("", |host| &host.name);
            return Err(OrchestratorError::new(
                format!("reach {}", sighting.name),
                format!(
                    "it is on the host {host}, which the cluster file lacks; add a [[nodes]] entry with that \
                     name or its address, or keep the store off that host"
                ),
            ));
        };
        Ok(Placement {
            host,
            container: sighting.container.clone(),
            addresses: sighting.addresses.clone(),
            uses_host_network: sighting.uses_host_network,
            is_running: sighting.is_running,
            generation: 0,
        })
    }

    /// Returns the inventory's name of a host: by the same name, by an earlier match, or else by an address.
    pub(super) fn match_host(&self, seen: &HostSighting) -> Option<String> {
        let known = &mut self.state().host_names;
        let find = |matches: &dyn Fn(&Node) -> bool| self.hosts.iter().find(|host| matches(host));
        let host = find(&|host| *host.name == seen.name)
            .or_else(|| find(&|host| known.get(&*host.name) == Some(&seen.name)))
            .or_else(|| find(&|host| seen.addresses.contains(&host.addr)))?;
        known.insert(host.name.to_string(), seen.name.clone());
        Some(host.name.to_string())
    }

    /// Returns the orchestrator's name of a host of the inventory.
    pub(super) fn name_of_host(&self, host: &str) -> Option<String> {
        self.state().host_names.get(host).cloned()
    }

    /// Returns the member that a container is or was.
    pub(super) fn member_of(&self, container: &ContainerId) -> Option<String> {
        self.state().names.get(container).cloned()
    }

    pub(super) fn placement(&self, member: &str) -> Option<Placement> {
        self.placements.borrow().get(member).cloned()
    }

    /// Says why the containers that run are not exactly the members, if they are not.
    pub(super) fn mismatch(&self) -> Option<String> {
        let runs = |own: Placement| own.is_running && !own.addresses.is_empty();
        let mut absent = self.members.clone();
        absent.retain(|member| !self.placement(member).is_some_and(runs));
        if !absent.is_empty() {
            return Some(format!("no container runs for {}", absent.join(", ")));
        }
        let surplus = self.state().surplus.join(", ");
        (!surplus.is_empty()).then(|| format!("the selector also matches {surplus}"))
    }

    pub(super) fn report(&self, event: OrchestratorEvent) {
        let mut state = self.state();
        let seen = (Instant::now(), event);
        state.listeners.retain(|listener| listener.send(seen.clone()).is_ok());
        state.events.push(seen);
    }

    pub(super) fn events(&self) -> mpsc::UnboundedReceiver<(Instant, OrchestratorEvent)> {
        let (listener, events) = mpsc::unbounded_channel();
        let mut state = self.state();
        state.events.iter().for_each(|seen| drop(listener.send(seen.clone())));
        state.listeners.push(listener);
        events
    }
}

#[cfg(test)]
mod tests {
    use super::super::binding::tests::sighting;
    use super::*;

    fn tracker() -> Tracker {
        Tracker::new(vec!["a".into()], vec![Node::new("n1", [192, 0, 2, 1].into())])
    }

    #[test]
    fn the_generation_grows_with_each_network_namespace() {
        let tracker = tracker();
        let after = |container, network: Option<&str>| {
            tracker.update(&[Sighting { network: network.map(Into::into), ..sighting(container) }]);
            tracker.placement("a").unwrap().generation
        };
        let lists =
            [("a1", None), ("a1", Some("x")), ("a1", None), ("a1", Some("y")), ("a2", None)];
        assert_eq!(lists.map(|(container, network)| after(container, network)), [1, 1, 1, 2, 3]);
        tracker.update(&[]);
        assert!(tracker.placement("a").unwrap().addresses.is_empty());
    }

    #[test]
    fn a_host_is_found_by_its_address_or_else_is_an_error() {
        let tracker = tracker();
        let on = |name: &str, last| {
            let host =
                HostSighting { name: name.into(), addresses: vec![[192, 0, 2, last].into()] };
            tracker.update(&[Sighting { host: Some(host), ..sighting("a1") }]);
            tracker.stray.borrow().clone()
        };
        assert!(on("worker", 1).is_none());
        assert_eq!(tracker.name_of_host("n1").unwrap(), "worker");
        assert!(on("other", 2).unwrap().reason.contains("other, which the cluster file lacks"));
    }
}
