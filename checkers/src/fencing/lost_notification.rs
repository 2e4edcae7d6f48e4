//! Checks for renewals that succeed after their grant has ended.

use rustc_hash::FxHashMap;

use super::explain::{Proof, duration, label};
use super::facts::{Acquire, Ended, Facts, NONE, Renewal};
use super::findings::Findings;
use super::owners::{Owners, last_owner, owners};
use crate::Guarantees;
use crate::{EdgeKind, Exhausted};

/// The acquires of each resource that succeeded, in the order of their completions.
fn acquired<'f>(facts: &'f Facts<'_>) -> Vec<Vec<&'f Acquire>> {
    let mut acquired = vec![Vec::new(); facts.resources.len()];
    for acquire in facts.acquires.iter().filter(|acquire| acquire.grant.is_some()) {
        acquired[acquire.resource as usize].push(acquire);
    }
    for group in &mut acquired {
        group.sort_unstable_by_key(|acquire: &&Acquire| acquire.span.complete);
    }
    acquired
}

/// Returns an acquire by another client between the renewed grant and the renewal. It shows that
/// the grant had ended, since a lock has one holder.
fn superseding_grant<'f>(
    facts: &Facts<'_>,
    renewal: &Renewal,
    acquired: &[&'f Acquire],
    owners: &Owners,
) -> Option<&'f Acquire> {
    let before = acquired.partition_point(|last| last.span.complete < renewal.span.invoke);
    let last = *acquired.get(before.checked_sub(1)?)?;
    let token = (renewal.resource, renewal.token);
    let (complete, owner) = last_owner(owners, token, renewal.span.invoke)?;
    let is_later = complete < last.span.invoke;
    let is_another = ![owner, renewal.process].contains(&last.process)
        && !facts.may_continue(last.process, owner, complete)
        && last.grant.is_some_and(|grant| grant.token != renewal.token);
    (is_later && is_another).then_some(last)
}

/// Reports successful renewals invoked after the service logged the end of the grant or granted the
/// lock to another client.
pub(super) fn check(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    findings: &mut Findings,
) -> Result<(), Exhausted> {
    if facts.renewals.is_empty() {
        return Ok(());
    }
    let owners = owners(facts);
    let acquired = acquired(facts);
    let mut ended: FxHashMap<(u32, i64), (u64, u32)> = FxHashMap::default();
    for Ended { logged_entry, .. } in &facts.ended {
        let Some(at) = logged_entry.at else { continue };
        let end =
            ended.entry((logged_entry.resource, logged_entry.token)).or_insert((u64::MAX, NONE));
        let ns = at.latest_ns();
        *end = (*end).min((ns, logged_entry.position));
    }
    for renewal in facts.renewals.iter().filter(|renewal| renewal.span.is_ok()) {
        let key = (renewal.resource, renewal.token);
        let begin_ns = renewal.span.begin_ns;
        let is_late = |late: &u64| *late > 0;
        let logged_entry = ended.get(&key).and_then(|&(end_ns, position)| {
            Some((begin_ns.checked_sub(end_ns).filter(is_late)?, position))
        });
        let to_another = || {
            let of_resource = &acquired[renewal.resource as usize];
            let given = superseding_grant(facts, renewal, of_resource, &owners)?;
            Some((begin_ns.saturating_sub(given.span.end_ns), given.span.invoke))
        };
        let Some((late, position)) = logged_entry.or_else(to_another) else { continue };
        let (name, renew) = ("lost-notification", renewal.span.invoke);
        findings.note(name, guarantees.checks_leases(), Some(late), || {
            let resource = facts.resources[renewal.resource as usize];
            let what = match logged_entry {
                Some(_) => "the service had ended it",
                None => "the lock was granted to another client",
            };
            let summary = format!(
                "token {} of {resource} was renewed {} after {what}",
                renewal.token,
                duration(late)
            );
            let (a, b) = (label(facts.history, position), label(facts.history, renew));
            Proof::new(facts.history, name, Some(resource), &[position, renew], summary)
                .step(
                    position,
                    renew,
                    EdgeKind::RealTime,
                    format!("{a} was {} before {b}", duration(late)),
                )
                .step(
                    renew,
                    position,
                    EdgeKind::GrantUse,
                    format!("{b} renews a grant that ended with {a}"),
                )
                .end()
        });
    }
    Ok(())
}
