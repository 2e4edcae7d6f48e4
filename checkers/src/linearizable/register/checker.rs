//! The register checker: the zone algorithm first, then a search if that is inconclusive.

use super::explain::from_proof;
use super::portfolio::search_register;
use super::shorten::shorten;
use super::{Compact, CompactOp, F, Proof, RegisterAutomaton, Zone, compact, prove, zone};
use crate::budget::Reservation;
use crate::linearizable::decide::{
    Decision, Encoded, Method, ObjectChecker, conclude, decide_prefix, exhausted_at, refute_window,
    unverified,
};
use crate::linearizable::model::Model as _;
use crate::linearizable::models::Register;
use crate::linearizable::object::Scope;
use crate::linearizable::reductions::Reductions as _;
use crate::linearizable::search::effort::Effort;
use crate::linearizable::subhistory::{Start, Subhistory, parse};
use crate::linearizable::verify::verify;

/// The number of optional operations above which even the quick search is slower than trying windows.
const MANY_OPTIONAL: usize = 512;

/// Checks one register.
pub(crate) struct RegisterChecker(pub(crate) Register);

impl ObjectChecker for RegisterChecker {
    fn model_name(&self) -> &str {
        self.0.name()
    }

    fn has_versions(&self) -> bool {
        true
    }

    fn decide(&self, scope: Scope<'_>, effort: Effort) -> Decision {
        let mut memory = Reservation::new(scope.budget);
        let bytes = scope.calls.len() * 2 * size_of::<CompactOp>();
        if let Err(exhausted) = memory.hold(bytes as u64) {
            return exhausted_at(0, exhausted);
        }
        let register = match compact(scope.history, scope.calls, scope.keyed, self.0, scope.budget)
        {
            Ok(Ok(register)) => register,
            Ok(Err(malformed)) => return decide_prefix(self, &self.0, scope, effort, &malformed),
            Err(exhausted) => return exhausted_at(0, exhausted),
        };
        let mut unproven = None;
        match zone(&register, scope.budget) {
            Err(exhausted) => return exhausted_at(0, exhausted),
            Ok(Zone::Linearizable) => return Decision::Linearizable(Method::Direct),
            Ok(Zone::Violation(violation)) => {
                if let Some(proof) = prove(&register, &violation, scope.budget) {
                    let shorter = shorten(&register, &proof, scope.budget);
                    let (register, proof) =
                        shorter.as_ref().map_or((&register, &proof), |(less, proof)| (less, proof));
                    match self.report(scope, register, proof) {
                        proven @ Decision::Violation(_) => return proven,
                        other => unproven = Some(other),
                    }
                }
            }
            Ok(Zone::Undecided) => {}
        }
        let encode = || {
            let (automaton, entries) = RegisterAutomaton::with_weaker(&register);
            Encoded { automaton, entries, parts: Vec::new() }
        };
        let optional = register.calls.iter().filter(|call| call.is_optional()).count();
        if (effort != Effort::Quick || optional > MANY_OPTIONAL)
            && let Some(decision) = refute_window(&self.0, scope, encode())
        {
            return decision;
        }
        let searched = search_register(&register, effort, scope.budget);
        let decision = conclude(&self.0, scope, searched, encode);
        match (unproven, decision) {
            // Zones and the search cannot both be right.
            (Some(unproven), Decision::Linearizable(_)) => unproven,
            (_, decision) => decision,
        }
    }
}

impl RegisterChecker {
    fn report(&self, scope: Scope<'_>, register: &Compact, proof: &Proof) -> Decision {
        let model = &self.0;
        let mut kept = Vec::with_capacity(proof.kept.len());
        for &(index, relaxed) in &proof.kept {
            let call = register.calls[index as usize];
            // A shortened proof may have relaxed a cas to a write.
            let relaxed = relaxed || call.f == F::Write;
            let call = call.index(scope.history);
            let Ok(Some(mut one)) = parse(model, scope.history, call, scope.keyed) else {
                continue;
            };
            if let (true, Some(op)) = (relaxed, model.relaxed(&one.op)) {
                one.op = op;
            }
            kept.push(one);
        }
        let subhistory =
            Subhistory { begin: Start::Initial, until: proof.until, parts: Vec::new(), kept };
        match verify(model, scope.history, scope.calls, scope.keyed, &subhistory, scope.budget) {
            Ok(_) => Decision::Violation(Box::new(from_proof(
                model,
                scope,
                &subhistory,
                register,
                proof,
            ))),
            Err(error) => unverified(&error),
        }
    }
}
