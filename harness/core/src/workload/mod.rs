//! The [`Workload`] trait: the operations of a test and the checkers for its history.

mod mixed;
mod obstacle;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use deposed_checkers::{Checker, Guarantee, Guarantees};

pub use self::mixed::MixedWorkload;
pub use self::obstacle::Obstacle;
use crate::generator::from_iter;
use crate::limits::Limits;
use crate::{Generator, InputError, OpSet, Thread};

/// A kind of test: generators of client operations, and checkers for the resulting history.
pub trait Workload: Send + Sync {
    /// The name used on the command line and in plans.
    fn name(&self) -> &'static str;

    /// A one-line description for `deposed list`.
    fn about(&self) -> &'static str;

    /// The options that a user may set.
    fn options(&self) -> &'static [WorkloadOption] {
        &[]
    }

    /// The operations that a system's client must support.
    fn requires(&self) -> OpSet;

    /// Whether operation values are `[key, value]` pairs, with an independent object per key.
    fn keyed(&self) -> bool;

    /// Whether the workload exists to test failover, so that a run under faults in which the
    /// primary never changed is inconclusive.
    fn tests_failover(&self) -> bool {
        false
    }

    /// The guarantees that the workload exists to test, given the system's settings. A run is
    /// `valid` only if each is tested or waived. A checker can say which faults challenged one, in
    /// [`Figures::challenges`](deposed_checkers::Figures::challenges).
    fn guarantees(&self, _settings: &Guarantees) -> Vec<Guarantee> {
        vec![Guarantee::Other]
    }

    /// The longest time that the workload has the store measure with its default options, such as a
    /// lease and the lateness that it allows. The long faults of a validation outlast it.
    fn longest_timer(&self) -> Duration {
        Duration::ZERO
    }

    /// The number of clients that the workload needs on each node when it runs beside others.
    fn clients_per_node(&self) -> usize {
        1
    }

    /// Whether the workload can run beside others, in one history and on one store. Its keys must
    /// then differ from theirs, by their names or by [`WorkloadOptions::first_number`].
    fn mixes(&self) -> bool {
        false
    }

    /// Whether its checks take every read to be fresh. It then does not run on a system that waives
    /// `linearizable_reads`.
    fn needs_fresh_reads(&self) -> bool {
        false
    }

    /// Whether the workload writes [text values](crate::text_value) if the client supports them. Only
    /// those grow under a scenario's `large` load.
    fn writes_text(&self) -> bool {
        false
    }

    /// The workloads that this one consists of, if it is a [`MixedWorkload`].
    fn parts(&self) -> &[Arc<dyn Workload>] {
        &[]
    }

    /// Whether the history is judged by the audit log of a resource, which the system must supply
    /// through [`System::records`](crate::System::records).
    fn needs_audit_log(&self) -> bool {
        false
    }

    /// Creates the generators for one run.
    fn generators(&self, options: &WorkloadOptions) -> Generators;

    /// Creates the workload's checkers. The guarantees, which include the consistency level,
    /// decide which anomalies are violations.
    fn checkers(&self, guarantees: &Guarantees) -> Vec<Box<dyn Checker>>;
}

/// The generators of one run. They may share state, such as the keys that were used. Only `main` gets the threads of
/// nodes that are known to be down.
pub struct Generators {
    /// The main phase. It is endless; the runner stops it at the time limit.
    pub main: Box<dyn Generator>,
    /// The threads whose operations `main` spaces by timers of its own, as it does the renewals of a
    /// lease. They would be late if they waited for their turn, so they come on top of the run's rate.
    pub timed_threads: Vec<Thread>,
    /// The threads whose clients share no process with others: those that `main` suspends or crashes, and those that
    /// must not be killed along with another. They must not depend on [`WorkloadOptions::groups`].
    pub isolated_threads: Vec<Thread>,
    /// The operations to perform once, after the last checkpoint, such as letting watchers catch up.
    pub final_phase: Box<dyn Generator>,
    /// Creates the reads of everything that has been written so far. They end every run. They are made again after
    /// a repair, and before a fault that ends the promise of durability.
    pub read_back: Box<dyn Fn() -> Box<dyn Generator> + Send>,
}

impl Generators {
    /// Creates the generators of a workload that has only a main phase.
    pub fn new(main: impl Generator + 'static) -> Self {
        let nothing = || from_iter([]).boxed();
        Self {
            main: main.boxed(),
            timed_threads: Vec::new(),
            isolated_threads: Vec::new(),
            final_phase: nothing(),
            read_back: Box::new(nothing),
        }
    }
}

/// The declaration of an integer option of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkloadOption {
    /// The option's name, such as `ops-per-key`.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// The value used unless the user gives one.
    pub default: u64,
    /// The smallest and the largest allowed value.
    pub range: (u64, u64),
}

/// The parameters of a workload in one run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkloadOptions {
    /// The number of worker threads.
    pub concurrency: usize,
    /// The number of nodes that clients connect to. Thread `t` uses node `t % nodes`.
    pub nodes: usize,
    /// The limits of the run, among them the times for which the final phase waits.
    pub limits: Limits,
    /// The values of the workload's own options, by name.
    pub values: BTreeMap<String, u64>,
    /// The number from which to count keys and ids that have no name of their own, so that they
    /// differ from those of the other workloads in a mix.
    pub first_number: i64,
    /// The operations that the system's client supports, for workloads that have optional ones.
    pub supports: OpSet,
    /// The number of shards or replication groups that had a primary after setup. It is 0 if the
    /// store names none.
    pub groups: usize,
}

impl WorkloadOptions {
    /// Validates the options that a user gave and fills in the defaults.
    ///
    /// # Errors
    /// If the workload has no such option, or a value is out of range.
    pub fn resolve(
        workload: &dyn Workload,
        concurrency: usize,
        nodes: usize,
        given: &BTreeMap<String, u64>,
    ) -> Result<Self, InputError> {
        let own = workload.options().iter();
        let mut values: BTreeMap<_, _> =
            own.clone().map(|option| (option.name.to_owned(), option.default)).collect();
        // The parts of a mix may have different defaults for one name, so those are not filled in.
        let declared =
            Vec::from_iter(own.chain(workload.parts().iter().flat_map(|part| part.options())));
        for (name, &value) in given {
            let mut named = declared.iter().filter(|option| option.name == name).peekable();
            if named.peek().is_none() {
                let names: Vec<_> = declared.iter().map(|option| option.name).collect();
                let names = if names.is_empty() { "none".into() } else { names.join(", ") };
                let workload = workload.name();
                return Err(format!(
                    "workload {workload} has no option `{name}`; it has {names} (for an option of \
                     the system, use --set)"
                )
                .into());
            }
            let ranges = named.map(|option| option.range);
            let (min, max) = ranges.fold((0, u64::MAX), |a, b| (a.0.max(b.0), a.1.min(b.1)));
            if !(min..=max).contains(&value) {
                return Err(format!(
                    "workload option `{name}` must be {min} to {max}, not {value}"
                )
                .into());
            }
            values.insert(name.clone(), value);
        }
        Ok(Self { concurrency, nodes, values, ..Self::default() })
    }

    /// Returns the value of an option, or its default.
    pub fn get(&self, option: WorkloadOption) -> usize {
        self.values.get(option.name).map_or(option.default, |value| *value) as usize
    }
}
