//! The guarantees that a system is held to.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use strum::VariantArray;

use crate::Consistency;
use crate::UnknownLevel;

/// A property that a run can put to the test: one row of its table of guarantees.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, VariantArray,
)]
#[serde(rename_all = "snake_case")]
pub enum Guarantee {
    /// Acknowledged writes survive.
    Durability,
    /// Reads are not stale.
    LinearizableReads,
    /// Each key is linearizable.
    Linearizability,
    /// Transactions are isolated.
    Isolation,
    /// A write takes effect once.
    WritesOnce,
    /// A queue first delivers elements in order.
    Fifo,
    /// Only written data is returned.
    Integrity,
    /// A counter stays within its bounds.
    CounterBounds,
    /// Watchers see every change in order.
    ChangeEvents,
    /// One lock holder at a time.
    MutualExclusion,
    /// Leases expire on time.
    LeaseExpiry,
    /// Stale tokens are fenced.
    Fencing,
    /// One leader at a time.
    OneLeader,
    /// Replicas converge.
    Convergence,
    /// Damage to the data of a minority is neither served nor spread.
    Damage,
    /// The store recovers from faults.
    Recovery,
    /// A healthy majority makes progress.
    Progress,
    /// No service crashes.
    NoCrash,
    /// Properties of custom checkers.
    Other,
}

impl Guarantee {
    /// All guarantees, in the order in which tables list them.
    pub const ALL: [Self; 19] = *Self::VARIANTS.as_array().expect("one for each variant");

    /// Returns the name that files use: `linearizable_reads`.
    pub fn name(self) -> String {
        serde_json::json!(self).as_str().unwrap_or_default().into()
    }

    /// Returns the guarantee as a short statement: `Acknowledged writes survive`.
    pub const fn title(self) -> &'static str {
        match self {
            Self::Durability => "Acknowledged writes survive",
            Self::LinearizableReads => "Reads are not stale",
            Self::Linearizability => "Each key is linearizable",
            Self::Isolation => "Transactions are isolated",
            Self::WritesOnce => "A write takes effect once",
            Self::Fifo => "First deliveries are in order",
            Self::Integrity => "Only written data is returned",
            Self::CounterBounds => "A counter stays within its bounds",
            Self::ChangeEvents => "Watchers see every change in order",
            Self::MutualExclusion => "One lock holder at a time",
            Self::LeaseExpiry => "Leases expire on time",
            Self::Fencing => "Stale tokens are fenced",
            Self::OneLeader => "One leader at a time",
            Self::Convergence => "Replicas converge",
            Self::Damage => "Damage is not served or spread",
            Self::Recovery => "The store recovers from faults",
            Self::Progress => "A majority makes progress",
            Self::NoCrash => "No service crashes",
            Self::Other => "Properties of custom checkers",
        }
    }

    /// Returns the settings of [`Guarantees`] that a test of this guarantee checks.
    pub const fn settings(self) -> &'static [&'static str] {
        match self {
            Self::Durability => &["durability"],
            Self::LinearizableReads => &["linearizable_reads"],
            Self::Linearizability => &["durability", "linearizable_reads"],
            Self::Isolation => &["consistency"],
            Self::WritesOnce => &["writes_once"],
            Self::Fifo => &["fifo"],
            Self::Integrity => &[],
            Self::CounterBounds => &["durability", "linearizable_reads"],
            Self::ChangeEvents => &[],
            Self::MutualExclusion => &["mutex", "lease"],
            Self::LeaseExpiry => &["lease"],
            Self::Fencing => &["fencing", "validated_tokens"],
            Self::OneLeader => &["lease"],
            Self::Convergence => &["convergence"],
            Self::Damage => &["damage", "repairs_damage", "survives_amnesia"],
            Self::Recovery => &[],
            Self::Progress => &["progress"],
            Self::NoCrash => &[],
            Self::Other => &[],
        }
    }
}

/// The guarantees that a system is held to, and the assumptions under which it gives them.
///
/// Every guarantee is checked unless it is waived, and setting one never changes another. Anomalies
/// that break a waived guarantee do not affect the verdict, but are still counted and reported: see
/// [`Figures::waived`](crate::Figures::waived).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "BTreeMap<String, Value>")]
pub struct Guarantees {
    /// A lock without a lease has one holder at a time.
    pub mutex: bool,
    /// Tokens are unique and increase with every grant, and a resource rejects tokens older than
    /// the newest it has seen.
    pub fencing: bool,
    /// There is one lease holder and one leader at a time, while clocks stay within their bounds.
    ///
    /// Checked unless it is `Some(false)`. `Some(true)` also declares that leaders hold leases,
    /// which a history cannot show; this only affects how stale reads are named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<bool>,
    /// A read sees every write that was acknowledged before it began.
    pub linearizable_reads: bool,
    /// An acknowledged write survives.
    pub durability: bool,
    /// A write takes effect once, however often it is retried.
    ///
    /// Checked unless it is `Some(false)`. Most queues deliver at least once, so a second delivery
    /// is a violation only if it is `Some(true)`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes_once: Option<bool>,
    /// After recovery, all replicas return the same data within a bounded time.
    pub convergence: bool,
    /// While a majority of the nodes is healthy and connected, the store serves writes, replicas
    /// catch up, and an idle store becomes quiet, each within the recovery time.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub progress: bool,
    /// Damage to the files of a minority changes nothing that clients or other nodes see. A node
    /// may refuse to run on it.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub damage: bool,
    /// A damaged node also repairs itself from its peers, and serves again. Off by default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub repairs_damage: bool,
    /// No write is lost even if a node with an empty disk meets only nodes that are behind. Off by
    /// default, because in plain Raft and Paxos they form a majority that has forgotten the write.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub survives_amnesia: bool,
    /// Resources validate each token with the lock service, and so reject it as soon as a newer
    /// one is granted. Off by default, because fencing does not require it.
    pub validated_tokens: bool,
    /// A queue delivers elements for the first time in the order of their enqueues. Off by default,
    /// because many queues promise no order between producers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fifo: bool,
    /// The maximum offset between two clocks, in milliseconds.
    pub clock_error_ms: u64,
    /// The maximum rate error of a clock, as a fraction: 0.01 is one percent.
    pub clock_drift: f64,
    /// The name of the consistency level of transactions; `None` means the strongest.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consistency: Option<String>,
    /// Maps a resource to the lock that guards it. A resource without an entry is guarded by the
    /// lock of the same name, or else by the only lock in the history.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub guards: BTreeMap<String, String>,
}

/// The reason why a setting of [`Guarantees`] was rejected.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum GuaranteeError {
    /// The text is not of the form `NAME=VALUE`.
    #[error("expected NAME=VALUE, as in durability=false, but found `{0}`")]
    NotAnAssignment(String),
    /// No guarantee or assumption has this name.
    #[error(
        "unknown guarantee `{0}`; expected mutex, fencing, lease, linearizable_reads, durability, \
         writes_once, convergence, progress, damage, repairs_damage, survives_amnesia, \
         validated_tokens, fifo, clock_error, clock_drift, consistency or guard.RESOURCE"
    )]
    UnknownName(String),
    /// The value does not suit the name.
    #[error("expected {expected} for {name}, but found `{value}`")]
    InvalidValue {
        /// The name of the setting.
        name: String,
        /// The values that it takes.
        expected: &'static str,
        /// The value that was given.
        value: String,
    },
    /// The value of `consistency` is not a level.
    #[error(transparent)]
    Level(UnknownLevel),
}

impl Default for Guarantees {
    fn default() -> Self {
        Self {
            mutex: true,
            fencing: true,
            lease: None,
            linearizable_reads: true,
            durability: true,
            writes_once: None,
            convergence: true,
            progress: true,
            damage: true,
            ..Self::NONE
        }
    }
}

impl Guarantees {
    /// Every guarantee waived.
    pub const NONE: Self = Self {
        mutex: false,
        fencing: false,
        lease: Some(false),
        linearizable_reads: false,
        durability: false,
        writes_once: Some(false),
        convergence: false,
        progress: false,
        damage: false,
        repairs_damage: false,
        survives_amnesia: false,
        validated_tokens: false,
        fifo: false,
        clock_error_ms: 0,
        clock_drift: 0.0,
        consistency: None,
        guards: BTreeMap::new(),
    };

    /// Applies a `NAME=VALUE` override, as given to `--guarantee`.
    ///
    /// # Errors
    /// If there is no `=`, or [`set`](Self::set) rejects the pair.
    pub fn apply(&mut self, assignment: &str) -> Result<(), GuaranteeError> {
        let malformed = || GuaranteeError::NotAnAssignment(assignment.into());
        let (name, value) = assignment.split_once('=').ok_or_else(malformed)?;
        self.set(name, value)
    }

    /// Sets one guarantee or assumption. In names, `-` and `_` are interchangeable.
    ///
    /// Guarantees take `true` or `false`. The other names are `clock_error` (`100ms`),
    /// `clock_drift` (`0.01` or `1%`), `consistency` (a level) and `guard.RESOURCE` (a lock).
    /// `lease=100` is short for `lease=true` with a clock error of 100 ms.
    ///
    /// # Errors
    /// If the name or the value is not valid. The message says what is expected.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), GuaranteeError> {
        let (name, value) = (name.trim(), value.trim());
        if let Some(("guard" | "guards", resource)) = name.split_once('.') {
            self.guards.insert(resource.into(), value.into());
            return Ok(());
        }
        let expected = |expected| GuaranteeError::InvalidValue {
            name: name.into(),
            expected,
            value: value.into(),
        };
        // Templates render booleans as `True` and `False`.
        let flag = value.to_lowercase().parse::<bool>().map_err(|_| expected("true or false"));
        match name.replace('-', "_").as_str() {
            "mutex" => self.mutex = flag?,
            "fencing" => self.fencing = flag?,
            "linearizable_reads" => self.linearizable_reads = flag?,
            "durability" => self.durability = flag?,
            "writes_once" => self.writes_once = Some(flag?),
            "convergence" => self.convergence = flag?,
            "progress" => self.progress = flag?,
            "damage" => self.damage = flag?,
            "repairs_damage" => self.repairs_damage = flag?,
            "survives_amnesia" => self.survives_amnesia = flag?,
            "validated_tokens" => self.validated_tokens = flag?,
            "fifo" => self.fifo = flag?,
            "lease" if flag.is_ok() => self.lease = flag.ok(),
            "lease" => {
                self.clock_error_ms = milliseconds(value)
                    .ok_or_else(|| expected("true, false or a clock error such as 100ms"))?;
                self.lease = Some(true);
            }
            "clock_error" | "clock_error_ms" => {
                self.clock_error_ms =
                    milliseconds(value).ok_or_else(|| expected("a duration such as 100ms"))?;
            }
            "clock_drift" => {
                self.clock_drift = fraction(value)
                    .ok_or_else(|| expected("a fraction below 1, such as 0.01 or 1%"))?;
            }
            "consistency" => {
                Consistency::parse(value).map_err(GuaranteeError::Level)?;
                self.consistency = Some(value.into());
            }
            _ => return Err(GuaranteeError::UnknownName(name.into())),
        }
        Ok(())
    }

    /// Returns the consistency level of transactions: the strongest, unless another is named.
    pub fn level(&self) -> Consistency {
        let named = self.consistency.as_deref().and_then(|name| Consistency::parse(name).ok());
        named.unwrap_or_default()
    }

    /// Returns the names of the guarantees that are waived.
    pub fn waived(&self) -> Vec<&'static str> {
        let all = [
            ("mutex", self.mutex),
            ("fencing", self.fencing),
            ("lease", self.checks_leases()),
            ("linearizable_reads", self.linearizable_reads),
            ("durability", self.durability),
            ("writes_once", self.checks_writes_once()),
            ("convergence", self.convergence),
            ("progress", self.progress),
            ("damage", self.damage),
        ];
        all.into_iter().filter(|(_, checked)| !checked).map(|(name, _)| name).collect()
    }

    /// Returns whether the settings waive a guarantee altogether.
    pub fn waives(&self, guarantee: Guarantee) -> bool {
        match guarantee {
            Guarantee::Durability => !self.durability,
            Guarantee::LinearizableReads => !self.linearizable_reads,
            Guarantee::WritesOnce => !self.checks_writes_once(),
            Guarantee::MutualExclusion => !self.mutex && !self.checks_leases(),
            Guarantee::Fencing => !self.fencing,
            Guarantee::OneLeader => !self.checks_leases(),
            Guarantee::Convergence => !self.convergence,
            Guarantee::Progress => !self.progress,
            Guarantee::Damage => !self.damage,
            _ => false,
        }
    }

    /// Returns the setting that a `NAME=VALUE` override asks to have checked, if none of the `tested`
    /// guarantees checks it. Waivers and assumptions ask for nothing.
    pub fn unchecked(assignment: &str, tested: &[Guarantee]) -> Option<&'static str> {
        let (name, value) = assignment.split_once('=')?;
        let name = name.trim().replace('-', "_");
        let is_checked =
            |by: &Guarantee| *by == Guarantee::Other || by.settings().contains(&&*name);
        // Every run checks these, whatever its workload.
        let general = [Guarantee::Convergence, Guarantee::Damage, Guarantee::Progress];
        if value.trim().eq_ignore_ascii_case("false")
            || tested.iter().chain(&general).any(is_checked)
        {
            return None;
        }
        Guarantee::ALL.iter().flat_map(|g| g.settings()).find(|known| **known == name).copied()
    }

    /// Returns whether a write id may take effect only once.
    pub(crate) fn checks_writes_once(&self) -> bool {
        self.writes_once != Some(false)
    }

    /// Returns whether leases and leadership must be exclusive.
    pub(crate) fn checks_leases(&self) -> bool {
        self.lease != Some(false)
    }

    /// Returns whether leaders are declared to hold leases.
    pub(crate) fn has_leader_leases(&self) -> bool {
        self.lease == Some(true)
    }

    /// Returns whether any guarantee depends on each epoch having a single leader.
    pub(crate) fn epochs_are_unique(&self) -> bool {
        self.mutex
            || self.fencing
            || self.checks_leases()
            || self.linearizable_reads
            || self.durability
    }

    /// Returns the earliest expiry of a lease requested at `begin_ns`: it was granted no earlier,
    /// and the grantor's clock may be fast and ahead.
    pub(crate) fn earliest_expiry_ns(&self, begin_ns: u64, lease_ms: u64) -> u64 {
        let term = lease_ms as f64 * 1e6 * (1.0 - self.clock_drift);
        begin_ns.saturating_add(term as u64).saturating_sub(self.clock_error_ns())
    }

    /// Returns the latest expiry of a lease received at `end_ns`.
    pub(crate) fn latest_expiry_ns(&self, end_ns: u64, lease_ms: u64) -> u64 {
        let term = lease_ms as f64 * 1e6 * (1.0 + self.clock_drift);
        end_ns.saturating_add(term.ceil() as u64).saturating_add(self.clock_error_ns())
    }

    const fn clock_error_ns(&self) -> u64 {
        self.clock_error_ms.saturating_mul(1_000_000)
    }
}

/// Files are validated like the command line. A nested table stands for dotted names.
impl TryFrom<BTreeMap<String, Value>> for Guarantees {
    type Error = GuaranteeError;

    fn try_from(entries: BTreeMap<String, Value>) -> Result<Self, GuaranteeError> {
        let mut guarantees = Self::default();
        let mut pending: Vec<_> = entries.into_iter().collect();
        while let Some((name, value)) = pending.pop() {
            let text = match value {
                Value::Object(table) => {
                    pending.extend(table.into_iter().map(|(key, v)| (format!("{name}.{key}"), v)));
                    continue;
                }
                Value::String(text) => text,
                other => other.to_string(),
            };
            guarantees.set(&name, &text)?;
        }
        Ok(guarantees)
    }
}

/// Parses a duration, rounding up to milliseconds. A bare number is in milliseconds.
fn milliseconds(text: &str) -> Option<u64> {
    text.parse().ok().or_else(|| {
        humantime::parse_duration(text).ok()?.as_nanos().div_ceil(1_000_000).try_into().ok()
    })
}

fn fraction(text: &str) -> Option<f64> {
    let (number, scale) = text.strip_suffix('%').map_or((text, 1.0), |number| (number, 100.0));
    Some(number.parse::<f64>().ok()? / scale).filter(|fraction| (0.0..1.0).contains(fraction))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn with(assignments: &str) -> Result<Guarantees, GuaranteeError> {
        let mut guarantees = Guarantees::default();
        assignments.split(' ').try_for_each(|one| guarantees.apply(one)).map(|()| guarantees)
    }

    #[test]
    fn naming_one_guarantee_leaves_the_others_checked() {
        assert_eq!(with("durability=True"), Ok(Guarantees::default()));
        assert_eq!(with("writes-once=false").unwrap().waived(), ["writes_once"]);
        assert_eq!(with("lease=false clock-error=5ms").unwrap().waived(), ["lease"]);
    }

    #[test]
    fn assumptions_are_parsed_and_round_trip() {
        let set =
            with("clock-error=2s clock-drift=1% consistency=serializable guard.a-b=l").unwrap();
        assert_eq!((set.clock_error_ms, set.clock_drift, &*set.guards["a-b"]), (2000, 0.01, "l"));
        assert_eq!(set.level().to_string(), "serializable");
        assert_eq!(from_value::<Guarantees>(json!(set)).unwrap(), set);
    }

    #[test]
    fn only_a_request_for_an_untested_guarantee_is_unchecked() {
        let unchecked = |assignment| Guarantees::unchecked(assignment, &[Guarantee::Durability]);
        assert_eq!(unchecked("writes-once=true"), Some("writes_once"));
        assert_eq!(unchecked("consistency=serializable"), Some("consistency"));
        for fine in ["durability=true", "fencing=False", "clock_error=1s", "convergence=true"] {
            assert_eq!(unchecked(fine), None, "{fine}");
        }
    }

    #[test]
    fn errors_say_what_is_expected() {
        for bad in
            ["mutx=true", "mutex=yes", "mutex", "lease=soon", "clock_drift=1", "clock_drift=NaN"]
        {
            assert!(with(bad).unwrap_err().to_string().contains("expected"), "{bad}");
        }
        assert!(with("consistency=strong-ish").is_err());
    }
}
