//! A trial of the ways in which a node returns: after a kill, after a wipe, and after its removal.
//!
//! A validation blames the store for whatever goes wrong then, so a mistake in `start`, `rejoin` or
//! `[membership]` has to show here, where nothing else disturbs the cluster.

use deposed_core::{
    DamageOutcome, FaultContext, FaultError, MEMBERSHIP_FAULT, Remote, Service, ServiceAction,
    excerpt,
};
use deposed_nemeses::MemberList;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::faults::{Proven, context, under_fault};
use super::{RETRY_PAUSE, Steps, election_limit};
use crate::event::Events;
use crate::runner::deployment::Deployment;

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
        return Steps::new();
    }
    let allows = |kind: &str| !system.info().declined_faults.contains_key(kind);
    let may_wipe = may_wipe && allows("wipe");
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
    let mut ways = Vec::new();
    if allows("kill") {
        ways.push(("restart", Return::Restart));
    }
    if declares_return && replicas.len() < REPLICAS_MIN {
        events
            .warn("`rejoin` and [membership] were not tried: that needs three replicas".to_owned());
    } else if declares_return {
        ways.extend(may_wipe.then_some(("wipe", Return::Wipe)));
        match system.membership() {
            Some(membership) if membership.can_remove() && allows(MEMBERSHIP_FAULT) => ways.push(("membership", Return::Membership)),
            None if may_wipe => events.warn(
                "doctor cannot see whether `rejoin` leaves a dead member behind: add [membership] with `list`".to_owned(),
            ),
            _ => {}
        }
    }
    let cx = context(deployment);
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
    let node = &remote.node().name;
    let before = members(cx, None).await?;
    let story = match way {
        Return::Restart => restart(remote, cx).await?,
        Return::Wipe => wipe(remote, deployment).await?,
        Return::Membership => {
            let ((), Proven { injection, healing }) =
                under_fault(&format!("{MEMBERSHIP_FAULT}:{node}"), deployment, async {}).await?;
            format!("{}; then {}", injection.summary, healing.summary)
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

async fn wipe(remote: &dyn Remote, deployment: &Deployment) -> Result<String, FaultError> {
    let node = &*remote.node().name;
    // Without load, the fault would wait in vain for writes.
    let ((), Proven { healing, .. }) =
        under_fault(&format!("wipe:at-once:{node}"), deployment, async {}).await?;
    let has_rejoin =
        deployment.system.services(remote.node()).iter().any(|one| one.rejoin.is_some());
    if has_rejoin && DamageOutcome::deserialize(&healing.figures[node])? == DamageOutcome::Refused {
        return Err(FaultError::Contradicted(format!(
            "{node} did not become ready without its data: check `rejoin`, and whether a peer has to \
             let it in with `rejoin_on_peer`"
        )));
    }
    Ok(healing.summary)
}
