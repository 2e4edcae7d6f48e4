//! Holders whom nobody told that their hold had ended.

use rustc_hash::FxHashMap;

use super::facts::{Acquire, Ended, Facts, NONE, Renewal};
use super::found::Found;
use super::owners::{Owners, last_owner, owners};
use super::tell::{Story, length, short};
use crate::Guarantees;
use crate::{EdgeKind, Exhausted};

/// The acquires of each resource that succeeded, in the order of their completions.
fn acquired<'f>(facts: &'f Facts<'_>) -> Vec<Vec<&'f Acquire>> {
    let mut acquired = vec![Vec::new(); facts.resources.len()];
    for acquire in facts.acquires.iter().filter(|acquire| acquire.grant.is_some()) {
        acquired[acquire.resource as usize].push(acquire);
    }
    for of_one in &mut acquired {
        of_one.sort_unstable_by_key(|acquire: &&Acquire| acquire.span.complete);
    }
    acquired
}

/// Where somebody else was given what a renewal is about, after its owner and before it began: there is one
/// holder at a time, so that one's grant had ended.
fn given_away<'f>(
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
        && !facts.succeeds(last.process, owner, complete)
        && last.grant.is_some_and(|grant| grant.token != renewal.token);
    (is_later && is_another).then_some(last)
}

/// Renewals that began after the service had ended what they renew, by its own notes or by what it gave
/// others, and were told all is well.
pub(super) fn judge(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    found: &mut Found,
) -> Result<(), Exhausted> {
    if facts.renewals.is_empty() {
        return Ok(());
    }
    let owners = owners(facts);
    let acquired = acquired(facts);
    let mut ended: FxHashMap<(u32, i64), (u64, u32)> = FxHashMap::default();
    for Ended { noted, .. } in &facts.ended {
        let Some(at) = noted.at else { continue };
        let end = ended.entry((noted.resource, noted.token)).or_insert((u64::MAX, NONE));
        let ns = at.latest_ns();
        *end = (*end).min((ns, noted.position));
    }
    for renewal in facts.renewals.iter().filter(|renewal| renewal.span.is_ok()) {
        let key = (renewal.resource, renewal.token);
        let begin_ns = renewal.span.begin_ns;
        let is_late = |late: &u64| *late > 0;
        let noted = ended.get(&key).and_then(|&(end_ns, position)| {
            Some((begin_ns.checked_sub(end_ns).filter(is_late)?, position))
        });
        let to_another = || {
            let of_resource = &acquired[renewal.resource as usize];
            let given = given_away(facts, renewal, of_resource, &owners)?;
            Some((begin_ns.saturating_sub(given.span.end_ns), given.span.invoke))
        };
        let Some((late, position)) = noted.or_else(to_another) else { continue };
        let (name, renew) = ("lost-notification", renewal.span.invoke);
        found.note(name, guarantees.checks_leases(), Some(late), || {
            let resource = facts.resources[renewal.resource as usize];
            let what = match noted {
                Some(_) => "the service had ended it",
                None => "somebody else had been given another one",
            };
            let summary = format!(
                "token {} of {resource} was renewed {} after {what}",
                renewal.token,
                length(late)
            );
            let (a, b) = (short(facts.history, position), short(facts.history, renew));
            Story::of(facts.history, name, Some(resource), &[position, renew], summary)
                .step(
                    position,
                    renew,
                    EdgeKind::RealTime,
                    format!("{a} was {} before {b}", length(late)),
                )
                .step(
                    renew,
                    position,
                    EdgeKind::GrantUse,
                    format!("{b} needs what was over with {a}"),
                )
                .end()
        });
    }
    Ok(())
}
