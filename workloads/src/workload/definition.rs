//! The declarative form in which workloads are written, and helpers for their generators.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use deposed_checkers::{Checker, Guarantee, Guarantees};
use deposed_core::{Generators, Invocation, OpSet, Workload, WorkloadOption, WorkloadOptions};
use deposed_history::{Op, Value};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

/// A [`Workload`] as a constant. Each field is the answer to the trait's method of that name.
///
/// It may [run beside other workloads](Workload::mixes), so its keys must differ from theirs.
#[expect(missing_docs, reason = "the trait documents them")]
pub struct Definition {
    pub name: &'static str,
    pub about: &'static str,
    pub options: &'static [WorkloadOption],
    pub requires: &'static [&'static str],
    pub properties: &'static [Property],
    pub generators: fn(&WorkloadOptions) -> Generators,
    pub guarantees: fn(&Guarantees) -> Vec<Guarantee>,
    pub checkers: fn(&Guarantees) -> Vec<Box<dyn Checker>>,
}

/// The methods of [`Workload`] whose answers differ from the usual ones.
#[derive(PartialEq)]
#[expect(missing_docs, reason = "the trait documents them")]
pub enum Property {
    Keyed,
    TestsFailover,
    TwoClientsPerNode,
    ThreeClientsPerNode,
    NeedsAuditLog,
    NeedsFreshReads,
    WritesText,
    LongestTimer(Duration),
}

impl Workload for Definition {
    fn name(&self) -> &'static str {
        self.name
    }

    fn about(&self) -> &'static str {
        self.about
    }

    fn options(&self) -> &'static [WorkloadOption] {
        self.options
    }

    fn requires(&self) -> OpSet {
        self.requires.iter().map(|&name| name.into()).collect()
    }

    fn keyed(&self) -> bool {
        self.properties.contains(&Property::Keyed)
    }

    fn tests_failover(&self) -> bool {
        self.properties.contains(&Property::TestsFailover)
    }

    fn clients_per_node(&self) -> usize {
        let count = |property: &Property| match property {
            Property::TwoClientsPerNode => Some(2),
            Property::ThreeClientsPerNode => Some(3),
            _ => None,
        };
        self.properties.iter().find_map(count).unwrap_or(1)
    }

    fn longest_timer(&self) -> Duration {
        let timer = |property: &Property| {
            if let Property::LongestTimer(time) = *property { Some(time) } else { None }
        };
        self.properties.iter().find_map(timer).unwrap_or_default()
    }

    fn needs_audit_log(&self) -> bool {
        self.properties.contains(&Property::NeedsAuditLog)
    }

    fn needs_fresh_reads(&self) -> bool {
        self.properties.contains(&Property::NeedsFreshReads)
    }

    fn writes_text(&self) -> bool {
        self.properties.contains(&Property::WritesText)
    }

    fn mixes(&self) -> bool {
        // An audit log does not say for which workload a write was made.
        !self.needs_audit_log()
    }

    fn generators(&self, options: &WorkloadOptions) -> Generators {
        (self.generators)(options)
    }

    fn guarantees(&self, settings: &Guarantees) -> Vec<Guarantee> {
        (self.guarantees)(settings)
    }

    fn checkers(&self, guarantees: &Guarantees) -> Vec<Box<dyn Checker>> {
        (self.checkers)(guarantees)
    }
}

/// Nanoseconds per millisecond. Generators count time in nanoseconds.
pub(super) const MS: u64 = 1_000_000;

/// Declares an option that has a minimum and no practical maximum.
pub const fn option(
    name: &'static str,
    default: u64,
    min: u64,
    about: &'static str,
) -> WorkloadOption {
    WorkloadOption { name, about, default, range: (min, 1_000_000_000) }
}

/// Declares the option `ops-per-key`.
pub const fn ops_per_key(default: u64) -> WorkloadOption {
    option("ops-per-key", default, 1, "Operations after which a key is retired")
}

/// Declares the option `read-percent`.
pub const fn read_percent(default: u64) -> WorkloadOption {
    WorkloadOption { name: "read-percent", about: "Percentage of reads", default, range: (1, 99) }
}

/// The endless sequence of keys `{prefix}0`, `{prefix}1`, ...
pub fn numbered_keys(prefix: &'static str) -> impl Iterator<Item = Value> + Send {
    (0u64..).map(move |number| format!("{prefix}{number}").into())
}

/// The numbers 0, 1, 2, ..., shared by the phases of a workload so that each is used once.
#[derive(Clone, Default)]
pub struct Sequence(Arc<AtomicI64>);

impl Sequence {
    /// Creates a sequence that begins with `first` instead of 0.
    pub fn starting_at(first: i64) -> Self {
        Self(Arc::new(first.into()))
    }

    /// Returns the next number without using it.
    pub fn peek(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }

    /// Uses the next number.
    pub fn next(&self) -> i64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// Builds the operation `read [key, nil]`.
pub fn read(key: &Value) -> Invocation {
    Invocation::new("read", Value::pair(key.clone(), Value::Nil))
}

/// Builds the operation `delete [key, nil]`.
pub fn delete(key: impl Into<Value>) -> Invocation {
    Invocation::new("delete", Value::pair(key, Value::Nil))
}

/// Draws a number from 1 to `most`, with the same chance for each order of magnitude.
pub fn distance(rng: &mut ChaCha8Rng, most: i64) -> i64 {
    (((most + 1) as f64).powf(rng.random()) as i64).min(most).max(1)
}

/// Splits an event's value into key and payload. The key is nil if the value is not keyed.
pub fn key_and_payload(event: &Op) -> (&Value, &Value) {
    match event.value.as_list() {
        Some([key @ Value::Str(_), payload]) => (key, payload),
        _ => (&Value::Nil, &event.value),
    }
}

/// Returns an integer field of an event's payload.
pub fn int_field(event: &Op, name: &str) -> Option<i64> {
    key_and_payload(event).1.get(name)?.as_int()
}
