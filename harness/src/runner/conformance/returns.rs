//! A check of the ways in which a node returns: after a kill, after a wipe, and after its removal.
//!
//! A validation blames the store for whatever goes wrong then, so a mistake in `start`, `rejoin` or
//! `[membership]` has to show here, where nothing else disturbs the cluster.

use deposed_core::{
    DamageOutcome, FaultContext, FaultError, MEMBERSHIP_FAULT, Remote, Service, ServiceAction,
    excerpt,
};
use deposed_nemeses::MemberList;
use serde::Deserialize;

use super::faults::{Absence, Proven, context, under_fault};
use super::{Checklist, ConformanceStep, Subject, insist};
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

const WAYS: [(ConformanceStep, Return); 3] = [
    (ConformanceStep::Restart, Return::Restart),
    (ConformanceStep::Wipe, Return::Wipe),
    (ConformanceStep::Membership, Return::Membership),
];

/// Tries each way that a validation would use. Returns false as soon as one fails.
pub(super) async fn try_all(subject: &Subject, list: &mut Checklist<'_>, events: &Events) -> bool {
    let deployment = &subject.deployment;
    if deployment.system.info().attached {
        return true;
    }
    let cx = context(deployment);
    for (step, way) in WAYS {
        let check = async {
            // Without a failover, the result depends on the description alone.
            let node = super::leaders_first(subject.replicas(), &subject.leaders().await).pop()?;
            let remote = &**deployment.cluster.remote(&node.name)?;
            if !applies(way, remote, subject, events) {
                return None;
            }
            events.working(format!("trying the step `{step}` on {}", node.name));
            Some(try_return(way, remote, subject, &cx).await.map_err(|error| error.to_string()))
        };
        if !list.attempt(step, check).await {
            return false;
        }
    }
    true
}

/// Returns whether the description declares a way and tolerates it. Warns of what stays unseen.
fn applies(way: Return, remote: &dyn Remote, subject: &Subject, events: &Events) -> bool {
    let system = &subject.deployment.system;
    let membership = system.membership();
    let replicas = subject.replicas().len();
    let may_lose_disk = subject.guarantees.tolerates_lost_disks.count.among(replicas) > 0
        && system.info().containers.is_none();
    let (kind, is_declared) = match way {
        Return::Restart => return subject.absence(1) == Some(Absence::Kill),
        Return::Wipe => {
            let has_rejoin = |one: &Service| one.rejoin.is_some() || !one.rejoin_on_peer.is_empty();
            let returns =
                membership.is_some() || system.services(remote.node()).iter().any(has_rejoin);
            ("wipe", returns && may_lose_disk && subject.guarantees.damage)
        }
        Return::Membership => (
            MEMBERSHIP_FAULT,
            membership.is_some_and(|own| own.can_remove() && (may_lose_disk || !own.wipe)),
        ),
    };
    if !is_declared || subject.declines(kind) || !subject.tolerates_crashes(1) {
        return false;
    }
    if replicas < REPLICAS_MIN {
        events.warn(format!("the return after `{kind}` was not tried: that needs three replicas"));
        return false;
    }
    if membership.is_none() {
        events.warn("doctor cannot see whether `rejoin` leaves a dead member behind: add [membership] with `list`");
    }
    true
}

/// Takes a node out and brings it back. The cluster must then be as it was.
async fn try_return(
    way: Return,
    remote: &dyn Remote,
    subject: &Subject,
    cx: &FaultContext,
) -> Result<String, FaultError> {
    let deployment = &subject.deployment;
    let node = &remote.node().name;
    subject.await_health(Absence::Kill).await.map_err(FaultError::Contradicted)?;
    let before = members(subject, cx, None).await?;
    let story = match way {
        Return::Restart => restart(remote, cx).await?,
        Return::Wipe => wipe(remote, deployment).await?,
        Return::Membership => {
            let ((), Proven { injection, healing }) =
                under_fault(&format!("{MEMBERSHIP_FAULT}:{node}"), deployment, async {}).await?;
            format!("{}; then {}", injection.summary, healing.summary)
        }
    };
    if let Err(error) = subject.bring_back(Absence::Kill, 1).await {
        return Err(FaultError::Contradicted(format!("{story}, but {error}")));
    }
    match members(subject, cx, before.as_ref()).await? {
        Some(_) => Ok(format!("{story}; the members are the same")),
        None => Ok(story),
    }
}

/// Waits for a complete list of members that is no longer than the one `before`, if the system has one.
async fn members(
    subject: &Subject,
    cx: &FaultContext,
    before: Option<&MemberList>,
) -> Result<Option<MemberList>, FaultError> {
    let Some(membership) = cx.system.membership() else { return Ok(None) };
    let look = async || {
        let list = MemberList::of(cx, membership).await?;
        if let Some(before) = before.filter(|before| list.is_longer_than(before)) {
            return Err(FaultError::Contradicted(format!(
                "the node has returned, but its old self is still a member, which raises the quorum. \
                 Remove it in `rejoin` or `rejoin_on_peer`. The list was:\n{}\nIt is now:\n{}",
                excerpt(&before.text, 1000),
                excerpt(&list.text, 1000)
            )));
        }
        Ok(Some(list))
    };
    insist(subject.election_limit(), look).await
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
