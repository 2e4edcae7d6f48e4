//! The register checker: the precedence graph first, then a search if that is inconclusive.

use super::automaton::{RegisterAutomaton, search_register};
use super::explain::explain_proof;
use super::operation::{OpId, RegisterHistory};
use super::precedence::{GraphOutcome, check_precedence};
use super::proof::{Conclusion, Proof, prove};
use super::shorten::shorten;
use crate::Exhausted;
use crate::linearizable::decide::{
    Decision, Method, ObjectChecker, certify, conclude, decide_unparsed, refute_window,
};
use crate::linearizable::model::Model as _;
use crate::linearizable::models::Register;
use crate::linearizable::object::{CallId, Scope};
use crate::linearizable::operation::{TimedOp, parse};
use crate::linearizable::reductions::Reductions as _;
use crate::linearizable::search::effort::Effort;
use crate::linearizable::verify::{VerifyError, verify, verify_unchanged};
use crate::linearizable::witness::{Start, Witness};

/// The number of optional operations above which even the quick search is slower than trying
/// windows.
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
        match RegisterHistory::parse(self.0, scope) {
            Ok(register) => {
                self.decide_parsed(scope, &register, effort).unwrap_or_else(Decision::exhausted)
            }
            Err(malformed) => decide_unparsed(self, &self.0, scope, effort, &malformed),
        }
    }
}

impl RegisterChecker {
    pub(crate) fn decide_parsed(
        &self,
        scope: Scope<'_>,
        register: &RegisterHistory,
        effort: Effort,
    ) -> Result<Decision, Exhausted> {
        let proof = match check_precedence(register) {
            GraphOutcome::Linearizable(order) => {
                let order = Vec::from_iter(order.into_iter().map(|op| register.ops[op].invoked));
                return Ok(certify(&self.0, scope, &order, Method::Direct));
            }
            GraphOutcome::Violation(violation) => prove(register, violation),
            GraphOutcome::Undecided => None,
        };
        let by_graph = proof.map(|proof| match shorten(register, &proof) {
            Some((register, proof)) => self.report(scope, &register, &proof),
            None => self.report(scope, register, &proof),
        });
        if let Some(violation @ Decision::Violation(_)) = by_graph {
            return Ok(violation);
        }
        let encode = || RegisterAutomaton::encode_with_weakenings(register);
        let optional = register.ops.iter().filter(|op| op.is_optional()).count();
        if (effort == Effort::Full || optional > MANY_OPTIONAL)
            && let Some(violation) = refute_window(&self.0, scope, encode())
        {
            return Ok(violation);
        }
        let result = search_register(register, effort, scope.budget)?;
        Ok(match (by_graph, conclude(&self.0, scope, result, encode)) {
            // The graph and the search cannot both be right.
            (Some(unverified), Decision::Linearizable(_)) => unverified,
            (_, by_search) => by_search,
        })
    }

    /// Verifies and explains a proof about `register`.
    fn report(&self, scope: Scope<'_>, register: &RegisterHistory, proof: &Proof) -> Decision {
        let model = &self.0;
        let call = |id: OpId| CallId::invoked_at(scope.history, register.ops[id].invoked);
        let ops = proof.ops.iter().filter_map(|(&id, action)| {
            let timed = parse(model, scope, call(id)).ok()??;
            let relaxed = model.relaxed(&timed.op).filter(|_| action.observed().is_none());
            Some(TimedOp { op: relaxed.unwrap_or(timed.op), ..timed })
        });
        let witness = Witness { start: Start::Initial, until: proof.until, ops: ops.collect() };
        let verified = match proof.conclusion {
            Conclusion::Unchanged { before, failed, after, .. } => {
                let holds =
                    verify_unchanged(model, scope, before.map(call), call(failed), call(after));
                if holds { Ok(()) } else { Err(VerifyError::Legal) }
            }
            _ => verify(model, scope, &witness).map(drop),
        };
        match verified {
            Ok(()) => Decision::Violation(Box::new(explain_proof(
                model, scope, &witness, register, proof,
            ))),
            Err(error) => Decision::unverified(&error),
        }
    }
}
