//! A trial of the ways in which a node returns: after a kill, after a wipe, and after its removal.
//!
//! A validation blames the store for whatever goes wrong then, so a mistake in `start`, `rejoin` or
//! `[membership]` has to show here, where nothing else disturbs the cluster.

use std::collections::BTreeSet;

use deposed_core::ServiceAction;
use deposed_core::{
    ClusterView, DamageOutcome, Effect, Evidence, FaultContext, FaultError, MEMBERSHIP_FAULT,
    Remote, Service, excerpt,
};
use deposed_nemeses::{MemberList, Nemeses, SharedState};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{RETRY_PAUSE, Steps, election_limit};
use crate::event::Events;
use crate::runner::deployment::Deployment;

/// The attempts, of about 15 s each, to bring a removed node back.
const JOIN_ATTEMPTS: usize = 3;
/// The size of the smallest cluster in which a majority remains without one node.
const REPLICAS_MIN: usize = 3;

#[derive(Clone, Copy)]
enum Return {
    Restart,
    Wipe,
    Membership,
}

/// Tries each way that a validation would use, until one fails.
pub(super) async fn try_all(deployment: &Deployment, may_wipe: bool, events: &Events) -> Steps {
    let Deployment { cluster, system } = deployment.clone();
    if system.info().attached {
        events.warn("doctor stops no service of a store that may be in use; use `run`".to_owned());
        return Steps::new();
    }
    let primaries = match system.primaries() {
        Some(discovery) => discovery.primaries(&cluster).await.unwrap_or_default(),
        None => Vec::new(),
    };
    let mut replicas = cluster.remotes().to_vec();
    replicas.retain(|remote| system.is_replica(remote.node()));
    // Without a failover, the result depends on the description alone.
    replicas.sort_by_key(|remote| primaries.iter().all(|primary| primary.node != *remote.node()));
    let Some(remote) = replicas.last() else { return Steps::new() };

    let has_rejoin = |one: &Service| one.rejoin.is_some() || !one.rejoin_on_peer.is_empty();
    let declares_return =
        system.membership().is_some() || system.services(remote.node()).iter().any(has_rejoin);
    let mut ways = vec![("restart", Return::Restart)];
    if declares_return && replicas.len() < REPLICAS_MIN {
        events
            .warn("`rejoin` and [membership] were not tried: that needs three replicas".to_owned());
    } else if declares_return {
        ways.extend(may_wipe.then_some(("wipe", Return::Wipe)));
        match system.membership() {
            Some(membership) if membership.can_remove() => ways.push(("membership", Return::Membership)),
            None if may_wipe => events.warn(
                "doctor cannot see whether `rejoin` leaves a dead member behind: add [membership] with `list`".to_owned(),
            ),
            _ => {}
        }
    }
    let cx =
        FaultContext { cluster, system, own_clocks: BTreeSet::new(), has_clients_on_nodes: false };
    let mut steps = Steps::new();
    for (name, way) in ways {
        events.working(format!("trying the step `{name}` on {}", remote.node().name));
        let result = try_return(way, &**remote, deployment, &cx).await;
        let has_failed = result.is_err();
        steps.push((name.into(), result.map_err(|error| error.to_string())));
        if has_failed {
            break;
        }
    }
    steps
}

/// Takes a node out and brings it back. The cluster must then be as it was.
async fn try_return(
    way: Return,
    remote: &dyn Remote,
    deployment: &Deployment,
    cx: &FaultContext,
) -> Result<String, FaultError> {
    let (node, before) = (&remote.node().name, members(cx, None).await?);
    let story = match way {
        Return::Restart => restart(remote, cx).await?,
        Return::Wipe => wipe(remote, cx).await?,
        Return::Membership => {
            let (removal, healing) =
                inject_and_heal(&format!("{MEMBERSHIP_FAULT}:{node}"), cx).await?;
            format!("{}; then {}", removal.summary, healing.summary)
        }
    };
    if let Some(error) = deployment.await_recovery().await.into_values().next() {
        return Err(FaultError::Contradicted(format!("{story}, but {error}")));
    }
    match members(cx, before.as_ref()).await? {
        Some(_) => Ok(format!("{story}; the members are the same")),
        None => Ok(story),
    }
}

/// Waits for a complete list of members that is no longer than the one `before`, if the system has one.
async fn members(
    cx: &FaultContext,
    before: Option<&MemberList>,
) -> Result<Option<MemberList>, FaultError> {
    let Some(membership) = cx.system.membership() else { return Ok(None) };
    let deadline = Instant::now() + election_limit(&*cx.system);
    loop {
        let result = match (MemberList::of(cx, membership).await, before) {
            (Ok(list), Some(before)) if list.is_longer_than(before) => {
                Err(FaultError::Contradicted(format!(
                    "the node has returned, but its old self is still a member, which raises the quorum. \
                 Remove it in `rejoin` or `rejoin_on_peer`. The list was:\n{}\nIt is now:\n{}",
                    excerpt(&before.text, 1000),
                    excerpt(&list.text, 1000)
                )))
            }
            (result, _) => result.map(Some),
        };
        if result.is_ok() || Instant::now() >= deadline {
            return result;
        }
        sleep(RETRY_PAUSE).await;
    }
}

async fn restart(remote: &dyn Remote, cx: &FaultContext) -> Result<String, FaultError> {
    let mut services = cx.system.services(remote.node());
    services.retain(|service| !service.auxiliary);
    for service in services.iter().rev() {
        service.control(remote, ServiceAction::Kill).await?;
    }
    for service in &services {
        service.control(remote, ServiceAction::Start).await?;
    }
    Ok(format!("{} was killed and started again", remote.node().name))
}

async fn wipe(remote: &dyn Remote, cx: &FaultContext) -> Result<String, FaultError> {
    let node = &*remote.node().name;
    // Without load, the fault would wait in vain for writes.
    let (_, healing) = inject_and_heal(&format!("wipe:at-once:{node}"), cx).await?;
    let has_rejoin = cx.system.services(remote.node()).iter().any(|one| one.rejoin.is_some());
    if has_rejoin && DamageOutcome::deserialize(&healing.figures[node])? == DamageOutcome::Refused {
        return Err(FaultError::Contradicted(format!(
            "{node} did not become ready without its data: check `rejoin`, and whether a peer has to \
             let it in with `rejoin_on_peer`"
        )));
    }
    Ok(healing.summary)
}

/// Injects a fault once, and returns the evidence of that and of its healing if both are proven.
async fn inject_and_heal(
    spec: &str,
    cx: &FaultContext,
) -> Result<(Evidence, Evidence), FaultError> {
    let spec = spec.parse().expect("a fault without a trigger always parses");
    let mut fault = Nemeses::builtin().prepare(&spec, cx, &SharedState::default()).await?;
    fault.baseline(cx).await?;
    let (nodes, name) = (cx.node_names(), "doctor");
    let view = ClusterView { available: nodes.clone(), nodes, ..ClusterView::default() };
    let choice = &fault.choose(&view, &mut ChaCha8Rng::seed_from_u64(0))?;
    let injection = match fault.inject(cx, choice, name).await {
        Ok(()) => fault.verify(cx, choice, name).await,
        Err(error) => Err(error),
    };
    let mut healing = fault.heal(cx, choice, name).await;
    for _ in 1..JOIN_ATTEMPTS {
        if healing.as_ref().is_ok_and(|evidence| evidence.effect != Effect::Proven) {
            healing = fault.heal(cx, choice, name).await;
        }
    }
    let (injection, healing) = (injection?, healing?);
    if [&injection, &healing].iter().any(|evidence| evidence.effect != Effect::Proven) {
        let story = format!("{}; then {}", injection.summary, healing.summary);
        return Err(FaultError::Contradicted(story));
    }
    Ok((injection, healing))
}
