//! The crashes and outages that injected faults explain.
//!
//! A fault that merely overlaps an observation excuses nothing. [`rules`] states for each kind of
//! fault which [`Symptom`]s it can cause, on which nodes, and from when until when. The judges of
//! crashes, recovery and progress ask [`Excuses`] for a cause. No wrong answer is excused here: see
//! [`deposed_core::Waivers`] for those.

mod operator;
mod rules;
mod symptom;
use deposed_core::Span;
use deposed_core::plan::Plan;
use deposed_core::scenario::ExperimentRecord;
use deposed_history::{Effect, History, Injection, injections, orchestrator};

use crate::record::RunRecord;
pub(crate) use operator::{attempts, last_attempt_ns, may_need_operator};
use rules::{ExcusedSpan, Rules};
pub(crate) use rules::{failed_on, time};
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
    /// The time of the last event of the history, in nanoseconds.
    end_ns: i64,
}

impl Excuses {
    /// Applies the rules to the faults of a run.
    pub fn new(plan: &Plan, record: &RunRecord, history: &History) -> Self {
        let mut faults = injections(history);
        faults.retain(|fault| fault.effect() != Effect::Skipped);
        let experiments = ExperimentRecord::all(history);
        let rules = Rules {
            plan,
            record,
            history,
            faults: &faults,
            experiments,
            actions: orchestrator::actions(history),
        };
        let excuses = faults.iter().map(|fault| rules.excuses_of(fault)).collect();
        let end_ns = history.ops().map(|op| op.time() as i64).max().unwrap_or(0);
        Self { faults, excuses, end_ns }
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

    /// Returns the injections that were not skipped, in order.
    pub(crate) fn faults(&self) -> &[Injection] {
        &self.faults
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

    /// Returns whether a store had a reason to stop on purpose: a fault, or the setup or the end of the run.
    pub(crate) fn explain_shutdown(&self, announced: Span) -> bool {
        announced.to_ns < 0
            || announced.from_ns > self.end_ns
            || self.cause(Symptom::Shutdown, None, announced).is_some()
    }

    /// Returns the faults that may stop and restart the services of a node, in order.
    pub(crate) fn restarts(&self, node: &str) -> impl DoubleEndedIterator<Item = &Injection> {
        self.faults.iter().filter(move |fault| fault.disturbance_on(node).restarts_store())
    }
}
