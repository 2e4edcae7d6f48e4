//! The guarantees that a system is held to.

mod tolerance;
mod waived;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use deposed_history::{Disturbance, FaultFamily};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use strum::VariantArray;

use crate::{Consistency, UnknownLevel};
pub use tolerance::{LostDisks, ReplicaCount};
pub use waived::Waived;

/// The settings whose promises can be limited to some faults, or rest on clocks.
const PROMISES: [&str; 9] = [
    "durability",
    "linearizable_reads",
    "isolation",
    "writes_once",
    "mutex",
    "lease",
    "fencing",
    "convergence",
    "progress",
];
/// The rate error of a clock unless another is declared. NTP corrects by at most half of this (RFC 5905),
/// and quartz is better still.
const DEFAULT_CLOCK_DRIFT: f64 = 0.001;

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
    /// A log keeps the order of its writes.
    LogOrder,
    /// Only written data is returned.
    Integrity,
    /// A counter stays within its bounds.
    CounterBounds,
    /// Watchers see every change in order.
    ChangeEvents,
    /// Consumers get every record in order.
    Delivery,
    /// One lock holder at a time.
    MutualExclusion,
    /// Leases expire on time.
    LeaseExpiry,
    /// Stale tokens are fenced.
    Fencing,
    /// A producer or a consumer that has been replaced cannot commit.
    ZombieFencing,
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
    pub const ALL: [Self; 22] = *Self::VARIANTS.as_array().expect("one for each variant");
    /// The guarantees that a run tests whatever its workload.
    pub const OF_EVERY_RUN: [Self; 2] = [Self::Recovery, Self::NoCrash];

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
            Self::LogOrder => "A log keeps its order",
            Self::Integrity => "Only written data is returned",
            Self::CounterBounds => "A counter stays within its bounds",
            Self::ChangeEvents => "Watchers see every change in order",
            Self::Delivery => "Consumers get every record in order",
            Self::MutualExclusion => "One lock holder at a time",
            Self::LeaseExpiry => "Leases expire on time",
            Self::Fencing => "Stale tokens are fenced",
            Self::ZombieFencing => "Replaced clients cannot commit",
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
            Self::Isolation => &["consistency", "isolation"],
            Self::WritesOnce => &["writes_once"],
            Self::Fifo => &["fifo"],
            Self::CounterBounds => &["durability", "linearizable_reads"],
            Self::MutualExclusion => &["mutex", "lease"],
            Self::LeaseExpiry => &["lease"],
            Self::Fencing => &["fencing", "validated_tokens"],
            Self::ZombieFencing => &["fencing"],
            Self::OneLeader => &["lease", "one_leader_per_epoch"],
            Self::Convergence => &["convergence"],
            Self::Damage => &["damage", "repairs_damage"],
            Self::Progress => &["progress"],
            Self::LogOrder | Self::Integrity | Self::ChangeEvents | Self::Delivery => &[],
            Self::Recovery | Self::NoCrash | Self::Other => &[],
        }
    }
}

/// The guarantees that a system is held to, and the assumptions under which it gives them.
///
/// Every guarantee is checked unless it is waived, either [always](Self::waived_always) or
/// [under some faults](Self::waived_under). Anomalies that break a waived guarantee do not affect the
/// verdict, but are still counted and reported: see [`Checker::check_without`](crate::Checker::check_without).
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
    /// That is all that reads outside transactions promise: while a write is unfinished, one read may see it
    /// and a later one miss it (Lamport, "On interprocess communication", 1986). Off by default, and set by
    /// `linearizable_reads=regular`.
    #[serde(rename = "linearizable_reads.regular", skip_serializing_if = "std::ops::Not::not")]
    pub regular_reads: bool,
    /// A read outside a transaction never returns a write that is rolled back later. Linearizable reads
    /// imply this, so `false` counts only where those are waived or regular.
    #[serde(skip_serializing_if = "Clone::clone")]
    pub committed_reads: bool,
    /// An acknowledged write survives. No store loses writes for no reason, so `false` is
    /// [read as naming faults](Self::exceptions).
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
    /// The replicas that may lose their memory before they have rejoined with their data. All by default.
    #[serde(skip_serializing_if = "ReplicaCount::is_all")]
    pub tolerates_crashes: ReplicaCount,
    /// The same for their disks. By default one, while its peers are current.
    #[serde(skip_serializing_if = "LostDisks::is_default")]
    pub tolerates_lost_disks: LostDisks,
    /// No two nodes ever report leading in the same epoch, as in Raft. Off by default, because some
    /// stores count epochs on each node, and some status queries report a leader with the epoch of its follower.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub one_leader_per_epoch: bool,
    /// Resources validate each token with the lock service, and so reject it as soon as a newer
    /// one is granted. Off by default, because fencing does not require it.
    pub validated_tokens: bool,
    /// A queue delivers elements for the first time in the order of their enqueues. Off by default,
    /// because many queues promise no order between producers.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub fifo: bool,
    /// For some settings, the families of faults under which their promise is not given.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub except: BTreeMap<String, BTreeSet<FaultFamily>>,
    /// The settings, besides `lease`, whose promise is given only while clocks keep their bounds.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub rests_on_clocks: BTreeSet<String>,
    /// The maximum offset between two clocks, in milliseconds. At 0 the store has to tolerate any.
    pub clock_error_ms: u64,
    /// The maximum rate error of a clock, as a fraction: 0.01 is one percent. At 0 the store has to
    /// tolerate any.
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
         committed_reads, writes_once, convergence, progress, damage, repairs_damage, tolerates_crashes, tolerates_lost_disks, \
         one_leader_per_epoch, validated_tokens, fifo, isolation, clock_error, clock_drift, rests_on_clocks, consistency \
         or guard.RESOURCE"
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
            committed_reads: true,
            durability: true,
            writes_once: None,
            convergence: true,
            progress: true,
            damage: true,
            clock_drift: DEFAULT_CLOCK_DRIFT,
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
        regular_reads: false,
        committed_reads: false,
        durability: false,
        writes_once: Some(false),
        convergence: false,
        progress: false,
        damage: false,
        repairs_damage: false,
        tolerates_crashes: ReplicaCount::All,
        tolerates_lost_disks: LostDisks::DEFAULT,
        one_leader_per_epoch: false,
        validated_tokens: false,
        fifo: false,
        except: BTreeMap::new(),
        rests_on_clocks: BTreeSet::new(),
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
    /// Guarantees take `true`, `false`, or the faults under which they are not promised, as in
    /// `except power-loss, crash`. The other names are `clock_error` (`100ms`), `clock_drift` (`0.01` or
    /// `1%`), `rests_on_clocks` (guarantees), `consistency` (a level) and `guard.RESOURCE` (a lock).
    /// `lease=100` is short for `lease=true` with a clock error of 100 ms. `linearizable_reads` also takes
    /// `regular`, which `except` may follow.
    ///
    /// # Errors
    /// If the name or the value is not valid. The message says what is expected.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), GuaranteeError> {
        let name = name.trim();
        let value = value.trim();
        if let Some(("guard" | "guards", resource)) = name.split_once('.') {
            self.guards.insert(resource.into(), value.into());
            return Ok(());
        }
        let expected = |expected| GuaranteeError::InvalidValue {
            name: name.into(),
            expected,
            value: value.into(),
        };
        let setting = name.replace('-', "_");
        // A plan records the exceptions apart from their settings.
        if let Some(promise) =
            setting.strip_prefix("except.").filter(|name| PROMISES.contains(name))
        {
            self.except.insert(promise.into(), families(value).ok_or_else(|| expected(FAMILIES))?);
            return Ok(());
        }
        if let Some(rest) =
            value.strip_prefix("regular").filter(|_| setting == "linearizable_reads")
            && (rest.is_empty() || rest.starts_with(" except"))
        {
            self.set(name, if rest.is_empty() { "true" } else { rest })?;
            self.regular_reads = true;
            return Ok(());
        }
        let is_promise = PROMISES.contains(&setting.as_str());
        if let Some(faults) = value.strip_prefix("except").filter(|_| is_promise) {
            let families = families(faults).ok_or_else(|| expected(FAMILIES))?;
            // These two declare more when they are `true` than when they are merely checked.
            match setting.as_str() {
                "lease" => self.lease = self.lease.filter(|&is_declared| is_declared),
                "writes_once" => {
                    self.writes_once = self.writes_once.filter(|&is_declared| is_declared)
                }
                _ => self.set(name, "true")?,
            }
            self.except.insert(setting, families);
            return Ok(());
        }
        let forms =
            if is_promise { "true, false or `except` and some faults" } else { "true or false" };
        // Templates render booleans as `True` and `False`.
        let flag = value.to_lowercase().parse::<bool>().map_err(|_| expected(forms));
        match setting.as_str() {
            "isolation" if flag == Ok(true) => {}
            "isolation" => {
                return Err(expected(
                    "true or `except` and some faults; a weaker level is a `consistency`",
                ));
            }
            "rests_on_clocks" => {
                let names = BTreeSet::from_iter(words(value).map(|word| word.replace('-', "_")));
                if !names.iter().all(|name| PROMISES.contains(&name.as_str())) {
                    return Err(expected(
                        "some of durability, linearizable_reads, isolation, writes_once, mutex, \
                         fencing, convergence and progress",
                    ));
                }
                self.rests_on_clocks = names;
            }
            "mutex" => self.mutex = flag?,
            "fencing" => self.fencing = flag?,
            "linearizable_reads" => {
                self.linearizable_reads =
                    flag.map_err(|_| expected("true, false, regular or `except` and some faults"))?;
                self.regular_reads = false;
            }
            "linearizable_reads.regular" => self.regular_reads = flag?,
            "committed_reads" => self.committed_reads = flag?,
            "durability" => self.durability = flag?,
            "writes_once" => self.writes_once = Some(flag?),
            "convergence" => self.convergence = flag?,
            "progress" => self.progress = flag?,
            "damage" => self.damage = flag?,
            "repairs_damage" => self.repairs_damage = flag?,
            "tolerates_crashes" => {
                self.tolerates_crashes = ReplicaCount::parse(value)
                    .ok_or_else(|| expected("all, minority or a number of replicas"))?;
            }
            "tolerates_lost_disks" => {
                self.tolerates_lost_disks = LostDisks::parse(value).ok_or_else(|| {
                    expected("minority or a number of replicas, perhaps followed by `at any time`")
                })?;
            }
            // Descriptions and plans of earlier versions have this.
            "survives_amnesia" => {
                let any_minority = LostDisks { count: ReplicaCount::Minority, at_any_time: true };
                self.tolerates_lost_disks = if flag? { any_minority } else { LostDisks::DEFAULT };
            }
            "one_leader_per_epoch" => self.one_leader_per_epoch = flag?,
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
        self.except.remove(&setting);
        Ok(())
    }

    /// Returns the consistency level of transactions: the strongest, unless another is named.
    pub fn level(&self) -> Consistency {
        let named = self.consistency.as_deref().and_then(|name| Consistency::parse(name).ok());
        named.unwrap_or_default()
    }

    /// Returns each setting whose promise is not given under some faults, with their families.
    ///
    /// A bare `durability = false` covers the faults under which it contradicts no other promise. Fresh
    /// reads across a partition imply that the partition lost nothing. So where reads are promised to be
    /// fresh, only a fault that destroys memory or disks can lose a write, or one whose effect is not known.
    pub fn exceptions(&self) -> BTreeMap<&'static str, BTreeSet<FaultFamily>> {
        let named = |setting| Some((setting, self.except.get(setting)?.clone()));
        let mut exceptions = BTreeMap::from_iter(PROMISES.into_iter().filter_map(named));
        if !self.durability {
            let mut families = BTreeSet::from([FaultFamily::Crash, FaultFamily::Other]);
            families.extend(exceptions.get("linearizable_reads").into_iter().flatten());
            if !self.linearizable_reads {
                families.extend(FaultFamily::ALL);
            }
            exceptions.insert("durability", families);
        }
        exceptions
    }

    /// Returns the settings with which checkers are made: those that apply until there is a fault.
    #[must_use]
    pub fn before_faults(&self) -> Self {
        Self { durability: true, ..self.clone() }
    }

    /// Returns the guarantees that are not promised even without a fault.
    pub fn waived_always(&self) -> Waived {
        let mut waived = Waived::default();
        for guarantee in Guarantee::ALL.into_iter().filter(|&guarantee| self.waives(guarantee)) {
            if guarantee != Guarantee::Linearizability {
                waived.insert(guarantee, guarantee.settings()[0]);
            }
        }
        if self.regular_reads {
            waived.lift(waived::ORDER_OF_READS, "linearizable_reads");
        }
        if !self.committed_reads {
            waived.lift("committed_reads", "committed_reads");
        }
        waived
    }

    /// Returns the guarantees that are no longer promised after a fault with this effect.
    pub fn waived_under(&self, effect: Disturbance) -> Waived {
        let mut waived = Waived::default();
        for (setting, families) in self.exceptions() {
            if families.iter().any(|family| family.is_part_of(effect)) {
                waived.lift(setting, setting);
            }
        }
        if !self.damage && effect.damages_data() {
            waived.extend(&Waived::all_but(&[Guarantee::NoCrash], "damage"));
        }
        waived
    }

    /// Returns the guarantees that cannot be judged in a history that does not record its faults. Those that
    /// merely need durability are judged, or a waiver of it would leave nothing to check.
    pub fn waived_under_unknown_faults(&self) -> Waived {
        let mut waived = self.waived_always();
        for setting in self.exceptions().into_keys() {
            match setting {
                "durability" => waived.insert(Guarantee::Durability, setting),
                _ => waived.lift(setting, setting),
            }
        }
        waived
    }

    /// Returns the guarantees that are no longer promised once a clock has been beyond its bounds: leases,
    /// the reads that a leader's lease serves, and those that are declared to rest on clocks.
    pub fn waived_beyond_clock_bounds(&self) -> Waived {
        let mut waived = Waived::default();
        for setting in PROMISES {
            let is_leased =
                setting == "lease" || setting == "linearizable_reads" && self.has_leader_leases();
            if is_leased || self.rests_on_clocks.contains(setting) {
                waived.lift(setting, "clock_error");
            }
        }
        waived
    }

    /// Returns the guarantees that are no longer promised once a node has lost data that its peers lacked.
    pub fn waived_after_amnesia(&self) -> Waived {
        if self.tolerates_lost_disks.at_any_time {
            return Waived::default();
        }
        Waived::beyond("tolerates_lost_disks")
    }

    /// Returns whether the settings waive a guarantee altogether, even without a fault.
    pub fn waives(&self, guarantee: Guarantee) -> bool {
        match guarantee {
            Guarantee::LinearizableReads => !self.linearizable_reads,
            Guarantee::Linearizability => !self.linearizable_reads || self.regular_reads,
            Guarantee::WritesOnce => !self.checks_writes_once(),
            Guarantee::MutualExclusion => !self.mutex && !self.checks_leases(),
            Guarantee::Fencing | Guarantee::ZombieFencing => !self.fencing,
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
            || name == "one_leader_per_epoch"
            || value.trim().starts_with("except")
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
        // Nested entries come last, so that no setting takes its own exceptions back.
        let mut pending = VecDeque::from_iter(entries);
        while let Some((name, value)) = pending.pop_front() {
            let text = match value {
                Value::Object(table) => {
                    pending.extend(table.into_iter().map(|(key, v)| (format!("{name}.{key}"), v)));
                    continue;
                }
                Value::String(text) => text,
                Value::Array(items) => {
                    Vec::from_iter(items.iter().map(|item| item.as_str().unwrap_or("?"))).join(",")
                }
                other => other.to_string(),
            };
            guarantees.set(&name, &text)?;
        }
        Ok(guarantees)
    }
}

const FAMILIES: &str = "`except` and some of partition, crash, pause, suspend, power-loss, clock, packets, \
                        clients, storm, disk, membership, damage, operation, upgrade and other";

/// Splits a list at its commas and spaces.
fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split([',', ' ']).filter(|word| !word.is_empty())
}

/// Parses a list of at least one family of faults.
fn families(list: &str) -> Option<BTreeSet<FaultFamily>> {
    let named = |word: &str| FaultFamily::ALL.into_iter().find(|family| family.name() == word);
    let families: BTreeSet<_> = words(list).map(named).collect::<Option<_>>()?;
    (!families.is_empty()).then_some(families)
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
        let waived =
            |settings| Vec::from_iter(with(settings).unwrap().waived_always().guarantees());
        assert_eq!(waived("writes-once=false"), [Guarantee::WritesOnce]);
        assert_eq!(waived("lease=false clock-error=5ms"), [Guarantee::OneLeader]);
    }

    #[test]
    fn regular_reads_waive_only_linearizability_and_round_trip() {
        for value in ["regular", "regular except partition"] {
            let mut settings: Guarantees =
                from_value(json!({ "linearizable_reads": value })).unwrap();
            assert!(settings.waived_always().guarantees().eq([Guarantee::Linearizability]));
            assert_eq!(settings.exceptions().is_empty(), value == "regular");
            assert_eq!(from_value::<Guarantees>(json!(settings)).unwrap(), settings);
            settings.apply("linearizable_reads=true").unwrap();
            assert_eq!(settings, Guarantees::default());
        }
    }

    #[test]
    fn a_waiver_names_faults_and_round_trips() {
        let file =
            json!({ "durability": "except power-loss, crash", "rests_on_clocks": ["fencing"] });
        let mut settings: Guarantees = from_value(file).unwrap();
        assert_eq!(
            settings.exceptions()["durability"],
            [FaultFamily::Crash, FaultFamily::PowerLoss].into()
        );
        assert_eq!(from_value::<Guarantees>(json!(settings)).unwrap(), settings);
        settings.apply("durability=true").unwrap();
        assert!(settings.exceptions().is_empty());
        let error = settings.apply("durability=except power-off").unwrap_err();
        assert!(error.to_string().contains("power-loss"), "{error}");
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
