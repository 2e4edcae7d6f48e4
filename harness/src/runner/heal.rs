//! Makes a cluster ready outside a run, for `deposed heal`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use deposed_agent::ListFaults;
use deposed_agent::brought_up::ListBroughtUp;
use deposed_agent::claim::{CLAIM_TIME, Claimant, Claims, ReadClaim};
use deposed_agent::deployment::{Leftover, ListLeftovers, RemoveLeftover};
use deposed_core::{Cluster, OrchestratorError, Remote, RemoteError};
use deposed_nemeses::{heal_all, release_nodes};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::deployment::all;
use crate::Failure;
use crate::cluster::claim::{self, CONFIRMATION_LASTS, Claim, Unclaimed};
use crate::cluster::containers::{access_of, list_brought_up, remove_cordons, remove_leftover};
use crate::cluster::inventory::NodeSpec;
use crate::cluster::ssh::SshRemote;
use crate::cluster::{is_dark, machine_control, power_cycle};
use crate::event::Events;

/// The time between two looks at a cluster that is claimed.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The policy of [`heal`] for a node that somebody else has claimed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfInUse {
    /// It waits for at most this time, and then changes nothing. A claim that is not being renewed is always
    /// waited out, which takes less than a minute.
    Wait(Duration),
    /// It heals all the same. A run that has the node then fails.
    Force,
}

/// The choices for [`heal`].
#[derive(Debug, Clone, Copy)]
pub struct HealOptions {
    /// The policy for a cluster that is claimed.
    pub if_in_use: IfInUse,
    /// Whether a host that hangs may be power-cycled, where the cluster's settings allow that.
    pub may_power_cycle: bool,
}

/// The changes that healing has made to one node or, in a dry run, would make.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Healing {
    /// The claims of others that are in the way, in words.
    pub claims: Option<String>,
    /// Whether the machine had to be powered on.
    pub is_powered_on: bool,
    /// In a dry run, whether its power may be cut before that.
    pub may_be_power_cycled: bool,
    /// The names of the faults, in the order in which they are undone.
    pub faults: Vec<String>,
    /// The systems whose leftovers are removed, the newest first.
    pub removed: Vec<String>,
}

impl Healing {
    fn add_removed(&mut self, system: &str) {
        if self.removed.iter().all(|known| known != system) {
            self.removed.push(system.into());
        }
    }
}

/// The result for each node, by name.
pub type Healings = BTreeMap<String, Result<Healing, Failure>>;

/// Returns the claimant of `deposed heal`. It is also unattended if the command that started it is.
pub(crate) fn healer(is_unattended: bool) -> Claimant {
    let mut claimant = claim::claimant("`deposed heal`".into(), None);
    claimant.is_unattended |= is_unattended;
    claimant
}

/// Powers the nodes on, undoes every fault that they have journaled, and tears down every store that a
/// run has left there. An unreachable node does not keep the others from being healed.
///
/// # Errors
/// If somebody else still claims any of the nodes after the wait, or the `down` of a store in containers fails.
pub async fn heal(
    claimant: &Claimant,
    nodes: &[NodeSpec],
    options: HealOptions,
    events: &Events,
) -> Result<Healings, Failure> {
    let mut hosts = Vec::from_iter(nodes.iter().map(Host::new));
    let claim = claim_when_free(&mut hosts, claimant, options, events).await?;
    let heal_host = async |host: Host<'_>| {
        let name = host.spec.node.name.to_string();
        let healing = match (claim.cluster().remote(&name), host.problem) {
            (Some(remote), _) => clean_up(remote, events).await,
            (None, problem) => Err(Failure::infrastructure(anyhow!(problem.unwrap_or_default()))),
        };
        (name, healing.map(|healing| Healing { is_powered_on: host.is_powered_on, ..healing }))
    };
    let mut healings = Healings::from_iter(join_all(hosts.into_iter().map(heal_host)).await);
    let taken_down = take_down_stores(claim.cluster(), nodes, events).await;
    claim.release().await;
    for system in taken_down.map_err(Failure::infrastructure)? {
        healings.values_mut().flatten().for_each(|healing| healing.add_removed(&system));
    }
    Ok(healings)
}

/// Takes down the stores that runs have brought up through an orchestrator, and returns their systems. The hosts
/// must have been healed, since a fault may keep the orchestrator from working.
async fn take_down_stores(
    hosts: &Cluster,
    inventory: &[NodeSpec],
    events: &Events,
) -> Result<Vec<String>, OrchestratorError> {
    let mut removed = Vec::new();
    let Ok(access) = access_of(inventory) else { return Ok(removed) };
    remove_cordons(access, hosts).await?;
    for store in list_brought_up(hosts).await? {
        match remove_leftover(&store, None, access, hosts).await? {
            Some(warning) => events.warn(warning),
            None => removed.push(store.system),
        }
    }
    Ok(removed)
}

/// Lists what [`heal`] would do now. It changes nothing, except that a node gets the agent if it lacks it.
pub(crate) async fn preview_heal(claimant: &Claimant, nodes: &[NodeSpec]) -> Healings {
    let preview = async |spec: &NodeSpec| {
        let mut host = Host::new(spec);
        host.look(claimant).await;
        let Some(remote) = &host.remote else {
            return match host.dark_since {
                Some(_) => Ok(Healing {
                    is_powered_on: true,
                    may_be_power_cycled: host.is_cycled_if_hung(),
                    ..Healing::default()
                }),
                None => Err(Failure::infrastructure(anyhow!(host.problem.unwrap_or_default()))),
            };
        };
        let (faults, mut leftovers) = survey(&**remote).await.map_err(Failure::infrastructure)?;
        if claimant.is_unattended {
            leftovers
                .retain(|leftover| !host.rivals.kept.contains_key(leftover.deployment.system()));
        }
        let mut healing = Healing {
            claims: (!host.rivals.is_empty()).then(|| claim::describe(&host.rivals)),
            is_powered_on: false,
            may_be_power_cycled: false,
            faults,
            removed: leftovers.iter().map(|leftover| leftover.deployment.system().into()).collect(),
        };
        for store in remote.ask(ListBroughtUp).await.map_err(Failure::infrastructure)? {
            if !(claimant.is_unattended && host.rivals.kept.contains_key(&store.system)) {
                healing.add_removed(&store.system);
            }
        }
        Ok(healing)
    };
    let names = nodes.iter().map(|spec| spec.node.name.to_string());
    names.zip(join_all(nodes.iter().map(preview)).await).collect()
}

/// The last known state of one node, while its cluster is awaited.
struct Host<'a> {
    spec: &'a NodeSpec,
    remote: Option<Arc<dyn Remote>>,
    /// The reason why there is no connection.
    problem: Option<String>,
    /// The claims of others.
    rivals: Claims,
    /// Whether the command among them has been seen to renew its claim.
    is_rival_alive: bool,
    /// The time since which a machine that can be powered on has not answered.
    dark_since: Option<Instant>,
    is_powered_on: bool,
}

impl<'a> Host<'a> {
    fn new(spec: &'a NodeSpec) -> Self {
        let rivals = Claims::default();
        Self {
            spec,
            remote: None,
            problem: None,
            rivals,
            is_rival_alive: false,
            dark_since: None,
            is_powered_on: false,
        }
    }

    /// Reads the node's claims, connecting first if need be.
    async fn look(&mut self, claimant: &Claimant) {
        let read = async {
            let remote = match self.remote.take() {
                Some(remote) => remote,
                None => Arc::new(SshRemote::connect(self.spec).await?),
            };
            Ok::<_, RemoteError>((remote.ask(ReadClaim).await?.against(claimant), remote))
        };
        match read.await {
            Ok((rivals, remote)) => {
                self.is_rival_alive = match (&self.rivals.live, &rivals.live) {
                    (Some(before), Some(now)) => self.is_rival_alive || before.expiry != now.expiry,
                    _ => false,
                };
                self.rivals = rivals;
                self.remote = Some(remote);
                self.dark_since = None;
            }
            Err(error) => {
                self.rivals = Claims::default();
                self.is_rival_alive = false;
                if self.is_powered_on {
                    return;
                }
                self.problem = Some(error.to_string());
                let is_dark = machine_control(self.spec).is_some() && is_dark(self.spec).await;
                self.dark_since = is_dark.then(|| self.dark_since.unwrap_or_else(Instant::now));
            }
        }
    }

    /// Returns whether the node will stay claimed for longer than a dead controller's claim lasts.
    fn is_in_use(&self) -> bool {
        self.is_rival_alive
            || !self.rivals.kept.is_empty()
            || self.rivals.unreadable_until.is_some()
    }

    /// Says why the node must be waited for. One that is off may have a holder who keeps it so.
    fn reason_to_wait(&self) -> Option<String> {
        let node = &self.spec.node.name;
        if self.dark_since.is_some_and(|since| since.elapsed() < CLAIM_TIME) {
            return Some(format!(
                "{node} does not answer, and counts as claimed for {CLAIM_TIME:?}"
            ));
        }
        (!self.rivals.is_empty()).then(|| format!("{node} is {}", claim::describe(&self.rivals)))
    }

    fn is_cycled_if_hung(&self) -> bool {
        self.spec.power.as_ref().is_some_and(|power| power.cycle_if_hung)
    }

    /// Tries once to boot a machine that does not answer.
    async fn power_on(&mut self, may_cycle: bool, events: &Events) {
        let Some(control) = self.dark_since.take().and_then(|_| machine_control(self.spec)) else {
            return;
        };
        self.is_powered_on = true;
        let booted = if may_cycle && self.is_cycled_if_hung() {
            events.warn(format!("power-cycling {}", self.spec.node.name));
            power_cycle(self.spec).await
        } else {
            control.release().await
        };
        self.problem = booted.err().map(|error| error.to_string()).or(self.problem.take());
    }
}

/// Waits until nobody else claims a node, powers the machines on, and claims those that answer.
async fn claim_when_free(
    hosts: &mut [Host<'_>],
    claimant: &Claimant,
    options: HealOptions,
    events: &Events,
) -> Result<Claim, Failure> {
    let start = Instant::now();
    let is_forced = options.if_in_use == IfInUse::Force;
    let mut announced = BTreeSet::new();
    loop {
        join_all(hosts.iter_mut().map(|host| host.look(claimant))).await;
        if let IfInUse::Wait(limit) = options.if_in_use
            && let Some(host) = hosts
                .iter()
                .filter(|host| host.reason_to_wait().is_some())
                .max_by_key(|host| host.is_in_use())
        {
            let reason = host.reason_to_wait().unwrap_or_default();
            if host.is_in_use() && start.elapsed() >= limit {
                return Err(Failure::infrastructure(anyhow!(
                    "{reason}. A run heals the cluster when it ends: stop it, pass --wait, or pass --force to \
                     heal now, which makes it fail and removes what was kept"
                )));
            }
            if announced.insert(host.rivals.live.as_ref().map(|live| live.claimant.id.clone())) {
                events.warn(format!("waiting for the run that may have this cluster: {reason}"));
            }
            sleep(LOOK_INTERVAL).await;
            continue;
        }
        let reachable = Cluster::new(hosts.iter().filter_map(|host| host.remote.clone()).collect());
        let claim = match Claim::take(&reachable, claimant.clone(), is_forced).await {
            Ok(claim) => claim,
            // Somebody was quicker.
            Err(Unclaimed::InUse(..)) => continue,
            Err(Unclaimed::Unreachable(error)) => return Err(Failure::infrastructure(error)),
        };
        if claim.has_overruled {
            events.warn(format!(
                "waiting {CONFIRMATION_LASTS:?} for the clients of the overruled run to stop"
            ));
            sleep(CONFIRMATION_LASTS).await;
        }
        if hosts.iter().all(|host| host.dark_since.is_none()) {
            return Ok(claim);
        }
        // The claim on the other hosts keeps a second command from switching these as well.
        let may_cycle = options.may_power_cycle && allows_power_cycle(claim.cluster()).await;
        join_all(hosts.iter_mut().map(|host| host.power_on(may_cycle, events))).await;
    }
}

/// Returns whether the hosts that answer allow the power of the others to be cut. If none answers, the
/// controller's own network is the likelier cause, and the hosts may be at work for somebody else.
async fn allows_power_cycle(reachable: &Cluster) -> bool {
    let lists = join_all(reachable.remotes().iter().map(|remote| remote.ask(ListLeftovers))).await;
    let has_no_attached = |list: Result<Vec<Leftover>, _>| {
        list.is_ok_and(|list| !list.iter().any(|one| one.is_attached))
    };
    !lists.is_empty() && lists.into_iter().all(has_no_attached)
}

/// Lists a node's faults and leftovers, each the newest first.
async fn survey(remote: &dyn Remote) -> Result<(Vec<String>, Vec<Leftover>), RemoteError> {
    // The journal of another version may be unreadable. That version heals it.
    let mut faults = remote.ask(ListFaults).await.unwrap_or_default();
    faults.reverse();
    Ok((faults, remote.ask(ListLeftovers).await?))
}

async fn clean_up(remote: &Arc<dyn Remote>, events: &Events) -> Result<Healing, Failure> {
    let node = Cluster::new(vec![Arc::clone(remote)]);
    let (faults, leftovers) = survey(&**remote).await.map_err(Failure::infrastructure)?;
    all(heal_all(&node).await.into_values())?;
    let mut removed = Vec::new();
    for Leftover { deployment, .. } in leftovers {
        let system = deployment.system().to_owned();
        let place = format!("{system} on {}", remote.node().name);
        match remote.ask(RemoveLeftover { deployment }).await.map_err(Failure::infrastructure)? {
            None => removed.push(system),
            Some(reason) => events.warn(format!("{place} was only stopped: {reason}")),
        }
    }
    release_nodes(&node).await;
    Ok(Healing { faults, removed, ..Healing::default() })
}
