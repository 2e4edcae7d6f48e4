//! Checks for clients that consider a lease valid after it has certainly expired.

use deposed_history::fencing::{Grant, Stamp};

use super::explain::{Proof, duration, seconds};
use super::facts::Facts;
use super::findings::Findings;
use super::owners::{ByToken, by_token};
use crate::Exhausted;
use crate::Guarantees;

/// Reports `overclaimed-lease` anomalies.
pub(super) fn check(
    facts: &Facts<'_>,
    guarantees: &Guarantees,
    findings: &mut Findings,
) -> Result<(), Exhausted> {
    Sweep { facts, guarantees }.check(findings);
    Ok(())
}

struct Sweep<'a, 'h> {
    facts: &'a Facts<'h>,
    guarantees: &'a Guarantees,
}

/// For each grant or renewal of a token: its invocation, and the running maximum of the expiry
/// time.
type Latest = ByToken<(u32, u64)>;

impl Sweep<'_, '_> {
    fn check(&self, findings: &mut Findings) {
        let facts = self.facts;
        let beliefs = facts.acquires.iter().filter_map(|a| Some((a.resource, a.span, a.grant?)));
        let beliefs = beliefs.chain(
            facts
                .renewals
                .iter()
                .filter_map(|r| Some((r.resource, r.span, Grant { token: r.token, ..r.grant? }))),
        );
        let beliefs: Vec<_> =
            beliefs.filter(|(.., grant)| grant.valid_until_ns.is_some()).collect();
        if beliefs.is_empty() && !facts.writes.iter().any(|write| write.believed_valid) {
            return;
        }
        let latest = self.latest();
        for (resource, span, grant) in beliefs {
            let until = span.complete;
            let end = end_before(&latest, resource, grant.token, until);
            if let (Some(valid), Some(end)) = (grant.valid_until_ns, end)
                && valid > end
            {
                self.overclaimed(resource, span.invoke, grant.token, valid, end, findings);
            }
        }
        for write in facts.writes.iter().filter(|write| write.believed_valid) {
            let Some(token) = write.token else { continue };
            let Some(resource) = facts.guards[write.resource as usize] else { continue };
            let span = write.span;
            if let Some(end) = end_before(&latest, resource, token, span.invoke)
                && span.begin_ns > end
            {
                self.overclaimed(resource, span.invoke, token, span.begin_ns, end, findings);
            }
        }
    }

    fn latest(&self) -> Latest {
        let mut latest = by_token(self.facts.acquires.len());
        let acquired = self.facts.acquires.iter();
        let acquired = acquired.filter_map(|a| Some((a.resource, a.grant?.token, a.span, a.grant)));
        let renewed = self.facts.renewals.iter().map(|r| (r.resource, r.token, r.span, r.grant));
        let mut logged_entry: ByToken<Stamp> = by_token(self.facts.acquires.len());
        for granted in &self.facts.granted {
            logged_entry.entry((granted.resource, granted.token)).or_default().extend(granted.at);
        }
        for (resource, token, span, grant) in acquired.chain(renewed) {
            // The service's log may bound the time of the grant more tightly than the reply.
            let of_this =
                logged_entry.get(&(resource, token)).into_iter().flatten().filter(|at| {
                    at.latest_ns() >= span.begin_ns && at.earliest_ns() <= span.end_ns
                });
            let logged_ns = of_this.map(|at| at.latest_ns()).max();
            let granted_ns = logged_ns.unwrap_or(u64::MAX).min(span.end_ns);
            // A renewal of unknown outcome may take effect at any time.
            let lease_ms = grant.and_then(|grant| grant.lease_ms);
            let lease_ms = lease_ms.filter(|_| self.facts.history.is_timed());
            let end =
                lease_ms.map_or(u64::MAX, |ms| self.guarantees.latest_expiry_ns(granted_ns, ms));
            latest.entry((resource, token)).or_default().push((span.invoke, end));
        }
        for ends in latest.values_mut() {
            ends.sort_unstable();
            let mut most = 0;
            for (_, end) in ends {
                most = most.max(*end);
                *end = most;
            }
        }
        latest
    }

    fn overclaimed(
        &self,
        resource: u32,
        position: u32,
        token: i64,
        believed_ns: u64,
        end_ns: u64,
        findings: &mut Findings,
    ) {
        let (name, over) = ("overclaimed-lease", believed_ns - end_ns);
        findings.note(name, self.guarantees.checks_leases(), Some(over), || {
            let resource = self.facts.resources[resource as usize];
            let summary = format!(
                "a client considered its lease of {resource} (token {token}) valid {} after it expired",
                duration(over)
            );
            Proof::new(self.facts.history, name, Some(resource), &[position], summary)
                .say(format!(
                    "With clocks that are at most {} ms apart and drift by at most {}, every grant \
                     and renewal of token {token} had expired by {}.",
                    self.guarantees.clock_error_ms,
                    self.guarantees.clock_drift,
                    seconds(end_ns)
                ))
                .say(format!("The client believed it valid at {}.", seconds(believed_ns)))
                .end()
        });
    }
}

/// Returns the latest expiry of a token's grants and renewals invoked before a position.
fn end_before(latest: &Latest, resource: u32, token: i64, position: u32) -> Option<u64> {
    let ends = latest.get(&(resource, token))?;
    let before = ends.partition_point(|&(invoke, _)| invoke < position);
    before.checked_sub(1).map(|at| ends[at].1)
}
