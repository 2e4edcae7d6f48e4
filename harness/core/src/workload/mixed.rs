//! Several workloads in one history, so that every fault tests all their guarantees.

use std::collections::BTreeSet;
use std::sync::Arc;

use deposed_checkers::{Analysis, Budget, Checker, Guarantee, Guarantees, Waived};
use deposed_history::{History, Part};

use super::{Generators, Workload, WorkloadOptions};
use crate::generator::side_by_side;
use crate::{Generator, InputError, OpSet};

/// The distance between the first numbers of two workloads. Keys must fit into 32 bits.
const NUMBERS_PER_PART: i64 = 10_000_000;

/// Workloads that run side by side. Each has its own clients on every node, and its checkers see
/// only the operations of those.
pub struct MixedWorkload(Vec<Arc<dyn Workload>>);

impl MixedWorkload {
    /// Combines workloads.
    ///
    /// # Errors
    /// If one is listed twice, or does not [mix](Workload::mixes).
    pub fn new(parts: Vec<Arc<dyn Workload>>) -> Result<Self, InputError> {
        let mut names = BTreeSet::new();
        let mut errors = Vec::new();
        for part in &parts {
            let name = part.name();
            if !names.insert(name) {
                errors.push(format!("the workload {name} is listed twice"));
            } else if !part.mixes() {
                errors.push(format!("the workload {name} cannot run beside others; run it alone"));
            }
        }
        InputError::check(errors).map(|()| Self(parts))
    }

    /// Divides about `concurrency` threads among `parts`, in proportion to their needs. Each gets
    /// at least what it needs, and the same number on each of the `nodes`.
    pub fn divide(parts: &[Arc<dyn Workload>], concurrency: usize, nodes: usize) -> Vec<Part> {
        let needed = |part: &Arc<dyn Workload>| part.clients_per_node() * nodes;
        let factor = concurrency.checked_div(parts.iter().map(needed).sum()).unwrap_or(0).max(1);
        let share = |part: &Arc<dyn Workload>| Part {
            workload: part.name().into(),
            threads: (needed(part) * factor) as u32,
            keyed: part.keyed(),
        };
        parts.iter().map(share).collect()
    }
}

impl Workload for MixedWorkload {
    fn name(&self) -> &'static str {
        "mixed"
    }

    fn about(&self) -> &'static str {
        "several workloads in one history"
    }

    fn parts(&self) -> &[Arc<dyn Workload>] {
        &self.0
    }

    fn requires(&self) -> OpSet {
        self.0.iter().flat_map(|part| part.requires()).collect()
    }

    fn keyed(&self) -> bool {
        false
    }

    fn tests_failover(&self) -> bool {
        self.0.iter().any(|part| part.tests_failover())
    }

    fn needs_fresh_reads(&self) -> bool {
        self.0.iter().any(|part| part.needs_fresh_reads())
    }

    fn writes_text(&self) -> bool {
        self.0.iter().any(|part| part.writes_text())
    }

    fn guarantees(&self, settings: &Guarantees) -> Vec<Guarantee> {
        let all = self.0.iter().flat_map(|part| part.guarantees(settings));
        BTreeSet::from_iter(all).into_iter().collect()
    }

    fn generators(&self, options: &WorkloadOptions) -> Generators {
        let shares = Self::divide(&self.0, options.concurrency, options.nodes);
        let mut main = Vec::new();
        let mut final_phase = Vec::new();
        let mut read_backs = Vec::new();
        let mut timed_threads = Vec::new();
        let mut isolated_threads = Vec::new();
        let mut first_thread = 0;
        for ((part, share), index) in self.0.iter().zip(shares).zip(0..) {
            let concurrency = share.threads as usize;
            let first_number = index * NUMBERS_PER_PART;
            let own =
                part.generators(&WorkloadOptions { concurrency, first_number, ..options.clone() });
            timed_threads.extend(own.timed_threads.iter().map(|thread| first_thread + thread));
            isolated_threads
                .extend(own.isolated_threads.iter().map(|thread| first_thread + thread));
            first_thread += concurrency;
            main.push((concurrency, own.main));
            final_phase.push((concurrency, own.final_phase));
            read_backs.push((concurrency, own.read_back));
        }
        Generators {
            main: side_by_side(main).boxed(),
            timed_threads,
            isolated_threads,
            final_phase: side_by_side(final_phase).boxed(),
            read_back: Box::new(move || {
                side_by_side(
                    read_backs.iter().map(|(threads, reads)| (*threads, reads())).collect(),
                )
                .boxed()
            }),
        }
    }

    fn checkers(&self, guarantees: &Guarantees) -> Vec<Box<dyn Checker>> {
        let mut all: Vec<Box<dyn Checker>> = Vec::new();
        for part in &self.0 {
            for checker in part.checkers(guarantees) {
                all.push(Box::new(OnPart { workload: part.name(), checker }));
            }
        }
        all
    }
}

/// A checker that sees only the operations of one workload.
struct OnPart {
    workload: &'static str,
    checker: Box<dyn Checker>,
}

impl Checker for OnPart {
    fn name(&self) -> &str {
        self.checker.name()
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let mut analysis = self.checker.check_without(waived, &history.part(self.workload), budget);
        analysis.summary.insert_str(0, &format!("{}: ", self.workload));
        Analysis { workload: Some(self.workload.into()), ..analysis }
    }
}
