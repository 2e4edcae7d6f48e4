//! The symptoms that injected faults explain: the source of every excuse and waiver with a cause.
//!
//! A fault that merely overlaps an observation excuses nothing. [`rules`] states for each kind of
//! fault which [`Symptom`]s it can cause, on which nodes, and from when until when. The judges of
//! crashes, recovery and progress ask [`Excuses`] for a cause, and [`waivers`] does so for findings.

mod rules;
mod symptom;
#[cfg(test)]
mod tests;
mod waivers;

use deposed_checkers::{Guarantee, Guarantees};
use deposed_core::Span;
use deposed_core::plan::Plan;
use deposed_history::{Effect, History, Injection, injections};

use crate::checker_result::Check;
use crate::record::RunRecord;
use rules::{ExcusedSpan, Rules};
pub(crate) use rules::{active, failed_on, time};
pub use symptom::Symptom;

/// The end of every run: the time at which to ask what a fault still explains.
pub(crate) const END: Span = Span { from_ns: i64::MAX, to_ns: i64::MAX };

/// The symptoms that the faults of one run explain.
#[derive(Debug)]
pub struct Excuses {
    /// The injections that were not skipped, in order.
    faults: Vec<Injection>,
    /// The excuses of each of them.
    excuses: Vec<Vec<ExcusedSpan>>,
    guarantees: Guarantees,
}

impl Excuses {
    /// Applies the rules to the faults of a run. `checks` only add evidence of a
    /// [`Symptom::Rollback`], so they may be empty if nobody asks for that.
    pub fn new(plan: &Plan, record: &RunRecord, history: &History, checks: &[Check]) -> Self {
        let mut faults = injections(history);
        faults.retain(|fault| fault.effect() != Effect::Skipped);
        let rules = Rules::new(plan, record, history, checks, &faults);
        let excuses = faults.iter().map(|fault| rules.excuses_of(fault)).collect();
        Self { faults, excuses, guarantees: plan.system.guarantees.clone() }
    }

    /// Returns the faults that explain a symptom at some time in `during`, in order. With a `node`,
    /// they must explain it on that node, and otherwise on any.
    pub fn causes(
        &self,
        symptom: Symptom,
        node: Option<&str>,
        during: impl Into<Span>,
    ) -> impl DoubleEndedIterator<Item = &Injection> {
        let during = during.into();
        let applies = move |excuse: &ExcusedSpan| excuse.covers(symptom, node, during);
        let all = self.faults.iter().zip(&self.excuses);
        all.filter(move |(_, excuses)| excuses.iter().any(applies)).map(|(fault, _)| fault)
    }

    /// Returns the latest of the [`causes`](Self::causes).
    pub fn cause(
        &self,
        symptom: Symptom,
        node: Option<&str>,
        during: impl Into<Span>,
    ) -> Option<&Injection> {
        self.causes(symptom, node, during).next_back()
    }

    /// Returns whether some fault explains a symptom on a node at some time in `during`.
    pub(crate) fn explain(&self, symptom: Symptom, node: &str, during: impl Into<Span>) -> bool {
        self.cause(symptom, Some(node), during).is_some()
    }

    /// Returns a fault because of which a violation of the guarantee in that time might not have
    /// counted. Such a time is no evidence that the guarantee holds.
    pub fn excused(&self, guarantee: Guarantee, during: impl Into<Span>) -> Option<&Injection> {
        let (during, symptoms) = (during.into(), waivers::symptoms_of(guarantee, &self.guarantees));
        symptoms.into_iter().find_map(|symptom| self.cause(symptom, None, during))
    }

    /// Returns the faults that may stop and restart the services of a node, in order.
    pub(crate) fn restarts(&self, node: &str) -> impl DoubleEndedIterator<Item = &Injection> {
        self.faults.iter().filter(move |fault| fault.disturbance_on(node).restarts_store())
    }
}
