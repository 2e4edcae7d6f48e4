//! The kinds of anomaly, with their names and the guarantees that they break.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::Guarantee;
use crate::consistency::anomaly_named;

/// Defines [`AnomalyKind`] from one entry per kind.
macro_rules! anomaly_kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal breaks [$($guarantee:ident),+];)*) => {
        /// A kind of anomaly. It is stored, printed and ordered as its name, such as `stale-read`.
        #[derive(Debug, Clone)]
        pub enum AnomalyKind {
            $($(#[$doc])* $kind,)*
            /// A phenomenon of transactions, named as by Adya and Elle: `G2-item`.
            Transactional(&'static str),
            /// A kind that a checker outside deposed defines.
            Other(String),
        }

        impl AnomalyKind {
            /// The names of all kinds other than the phenomena of transactions.
            pub const NAMES: &[&str] = &[$($name),*];

            /// Returns the name.
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$kind => $name,)*
                    Self::Transactional(name) => name,
                    Self::Other(name) => name,
                }
            }

            /// Returns the guarantees that the anomaly breaks in a run that tests them, the most
            /// specific first. Never empty.
            pub fn guarantees(&self) -> &'static [Guarantee] {
                match self {
                    $(Self::$kind => &[$(Guarantee::$guarantee),+],)*
                    Self::Transactional(name) if is_about_unwritten_data(name) => {
                        &[Guarantee::Isolation, Guarantee::Integrity]
                    }
                    Self::Transactional(_) => &[Guarantee::Isolation],
                    Self::Other(_) => &[Guarantee::Other],
                }
            }
        }

        impl From<&str> for AnomalyKind {
            fn from(name: &str) -> Self {
                match name {
                    $($name => Self::$kind,)*
                    _ => anomaly_named(name)
                        .map_or_else(|| Self::Other(name.into()), Self::Transactional),
                }
            }
        }
    };
}

/// Returns whether a phenomenon of transactions shows data that nobody wrote, or whose write failed.
fn is_about_unwritten_data(name: &str) -> bool {
    matches!(name, "garbage-read" | "G1a" | "dirty-update")
}

anomaly_kinds! {
    /// An acknowledged write did not survive.
    LostAckedWrite = "lost-acked-write" breaks [Durability, Linearizability];
    /// An acknowledged element is missing from a set, a queue or a list.
    LostElement = "lost-element" breaks [Durability];
    /// A key ended with a value that an acknowledged delete had removed.
    ResurrectedValue = "resurrected-value" breaks [Durability];
    /// A read returned a write that was never acknowledged, and was later undone.
    RolledBackRead = "rolled-back-read" breaks [Linearizability];
    /// A read missed a write that was acknowledged before it began.
    StaleRead = "stale-read" breaks [LinearizableReads, Linearizability];
    /// A stale read from a leader that is declared to hold a lease.
    StaleReadUnderLease = "stale-read-under-lease" breaks [LinearizableReads];
    /// A read of a set missed an element that a later read had.
    StaleElement = "stale-element" breaks [LinearizableReads];
    /// No order of the operations explains their results.
    NotLinearizable = "not-linearizable" breaks [Linearizability];
    /// Two operations replaced the same version of a value.
    LostUpdate = "lost-update" breaks [Linearizability, Isolation];
    /// A read returned a value before it was written.
    FutureRead = "future-read" breaks [Linearizability, Isolation];
    /// A register had a value that was never written.
    ReadOfUnwrittenValue = "read-of-unwritten-value" breaks [Linearizability, Integrity];
    /// Two reads of one list disagree about its earlier elements.
    IncompatibleOrder = "incompatible-order" breaks [Isolation, Linearizability];
    /// One write id took effect twice.
    DuplicateApply = "duplicate-apply" breaks [WritesOnce];
    /// One read contained an element twice.
    DuplicateElements = "duplicate-elements" breaks [WritesOnce, Isolation];
    /// A queue delivered an element more often than it was enqueued.
    DuplicateDelivery = "duplicate-delivery" breaks [WritesOnce];
    /// A queue first delivered an element after one that was enqueued later.
    ReorderedDelivery = "reordered-delivery" breaks [Fifo];
    /// A log listed two writes against their order in real time, or in another read.
    ReorderedLog = "reordered-log" breaks [LogOrder];
    /// Two records of a partition have the same offset.
    InconsistentOffsets = "inconsistent-offsets" breaks [LogOrder];
    /// A consumer, or its group, passed over a record.
    PollSkip = "poll-skip" breaks [Delivery];
    /// A consumer got an offset that was no higher than its last.
    NonmonotonicPoll = "nonmonotonic-poll" breaks [Delivery];
    /// A consumer took a partition over below an offset whose commit had been acknowledged.
    LostOffset = "lost-offset" breaks [Durability];
    /// A consumer got a record before its transaction asked to commit.
    UncommittedRead = "uncommitted-read" breaks [Isolation];
    /// Only some records of a transaction took effect.
    TornTransaction = "torn-transaction" breaks [Isolation];
    /// Two transactions committed that they had consumed the same record.
    ConsumedTwice = "consumed-twice" breaks [WritesOnce];
    /// A producer or a consumer committed after a successor had taken over.
    ZombieCommit = "zombie-commit" breaks [ZombieFencing];
    /// An element was returned before anyone tried to add it.
    UnexpectedElement = "unexpected-element" breaks [Integrity];
    /// Two operations generated the same id.
    DuplicateId = "duplicate-id" breaks [Integrity];
    /// A FIFO queue returned an element twice.
    DuplicateDequeue = "duplicate-dequeue" breaks [Linearizability];
    /// A FIFO queue returned an element that was never enqueued.
    DequeueOfUnknownValue = "dequeue-of-unknown-value" breaks [Linearizability, Integrity];
    /// A FIFO queue returned an element before it was enqueued.
    FutureDequeue = "future-dequeue" breaks [Linearizability];
    /// A FIFO queue was found empty while it had an element.
    FalseEmpty = "false-empty" breaks [Linearizability];
    /// A FIFO queue returned elements in the wrong order.
    OutOfOrder = "out-of-order" breaks [Linearizability];
    /// A read lies outside the range that the increments allow.
    CounterOutOfBounds = "counter-out-of-bounds" breaks [CounterBounds];
    /// A read of a counter did not return an integer.
    CounterNotANumber = "counter-not-a-number" breaks [CounterBounds, Integrity];
    /// The balances of a bank have the wrong sum.
    WrongTotal = "wrong-total" breaks [Isolation];
    /// An account was overdrawn.
    NegativeValue = "negative-value" breaks [Isolation];
    /// An account had no balance.
    NilBalance = "nil-balance" breaks [Isolation];
    /// A read returned an account that does not exist.
    UnexpectedKey = "unexpected-key" breaks [Isolation, Integrity];
    /// A read of a bank did not return integer balances.
    NotBalances = "not-balances" breaks [Isolation, Integrity];
    /// A watcher skipped a write or a delete.
    MissingEvent = "missing-event" breaks [ChangeEvents];
    /// A watcher received one write twice.
    DuplicateEvent = "duplicate-event" breaks [ChangeEvents];
    /// A watcher received writes in the wrong order.
    ReorderedEvent = "reordered-event" breaks [ChangeEvents];
    /// A watcher received a value that was not written.
    UnexpectedEvent = "unexpected-event" breaks [ChangeEvents, Integrity];
    /// A lock was granted while another client held it.
    MutualExclusion = "mutual-exclusion" breaks [MutualExclusion];
    /// A lock was granted while another client's lease was in force.
    LeaseOverlap = "lease-overlap" breaks [MutualExclusion];
    /// A client relied on a lease that had expired.
    OverclaimedLease = "overclaimed-lease" breaks [MutualExclusion];
    /// A renewal succeeded after the grant had ended.
    LostNotification = "lost-notification" breaks [MutualExclusion];
    /// A mutex was acquired twice without a release.
    HeldTwice = "held-twice" breaks [MutualExclusion];
    /// A mutex was released twice without an acquire.
    ReleasedTwice = "released-twice" breaks [MutualExclusion];
    /// A leased key disappeared before its lease ended.
    LeaseCutShort = "lease-cut-short" breaks [LeaseExpiry];
    /// A leased key existed long after its lease ended.
    LeaseOutlived = "lease-outlived" breaks [LeaseExpiry];
    /// A resource accepted a token after a greater one.
    StaleTokenAccepted = "stale-token-accepted" breaks [Fencing];
    /// The accepted tokens in a resource's log decrease.
    TokenRegression = "token-regression" breaks [Fencing];
    /// A resource accepted a token after a greater one was granted.
    StaleTokenAfterNewerGrant = "stale-token-after-newer-grant" breaks [Fencing];
    /// A resource accepted a token that was released.
    UseAfterRelease = "use-after-release" breaks [Fencing];
    /// A token was granted twice.
    DuplicateToken = "duplicate-token" breaks [Fencing];
    /// A later grant had a smaller token.
    TokenGrantOrder = "token-grant-order" breaks [Fencing];
    /// A resource accepted a token that cannot have been granted.
    UnissuedToken = "unissued-token" breaks [Fencing];
    /// Two nodes led at the same time, or in the same epoch.
    DualLeader = "dual-leader" breaks [OneLeader];
    /// A leader served a key after its successor had.
    DualLeaderEffect = "dual-leader-effect" breaks [OneLeader];
    /// Replicas still returned different data after recovery.
    ReplicaDivergence = "replica-divergence" breaks [Convergence];
    /// A replica stayed behind the others after recovery.
    StuckReplica = "stuck-replica" breaks [Convergence];
    /// Nodes at the same position had different data.
    DigestMismatch = "digest-mismatch" breaks [Convergence];
    /// A node's committed position went back.
    PositionRegression = "position-regression" breaks [Durability];
    /// The store returned a value that the client could not parse, and so cannot have written.
    GarbledValue = "garbled-value" breaks [Integrity];
    /// A node gave up on damaged data, although the system declares that it repairs damage.
    DamageNotRepaired = "damage-not-repaired" breaks [Damage];
    /// A node's log reports a crash.
    Crash = "crash" breaks [NoCrash];
    /// A service exited by itself.
    UnexpectedExit = "unexpected-exit" breaks [NoCrash];
    /// The orchestrator ended a member's container, and no fault explains that.
    OrchestratorKill = "orchestrator-kill" breaks [NoCrash];
    /// A service did not start again on its own data.
    CannotRestart = "cannot-restart" breaks [NoCrash, Recovery];
    /// A node, or the whole store, did not serve again after all faults were healed.
    NoRecovery = "no-recovery" breaks [Recovery];
    /// No node would read acknowledged data after all faults were healed.
    UnreadableData = "unreadable-data" breaks [Durability];
    /// A healthy majority repeatedly served no write for the recovery time.
    NoProgress = "no-progress" breaks [Progress];
    /// A replica repeatedly stayed at one position for the recovery time, while others advanced.
    NoCatchUp = "no-catch-up" breaks [Progress];
    /// An idle store repeatedly kept working for the recovery time.
    NeverQuiet = "never-quiet" breaks [Progress];
}

impl AnomalyKind {
    /// Returns the most specific of the [guarantees](Self::guarantees) that the anomaly breaks.
    pub fn main_guarantee(&self) -> Guarantee {
        self.guarantees()[0]
    }

    /// Returns whether the anomaly is the loss of acknowledged writes.
    pub const fn is_loss(&self) -> bool {
        matches!(self, Self::LostAckedWrite | Self::LostElement)
    }

    /// Returns whether deposed defines this kind.
    pub const fn is_known(&self) -> bool {
        !matches!(self, Self::Other(_))
    }
}

impl From<String> for AnomalyKind {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl Serialize for AnomalyKind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de> Deserialize<'de> for AnomalyKind {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from)
    }
}

impl fmt::Display for AnomalyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Lets a map of kinds be indexed by name. Equality, order and hash follow the name for this reason.
impl Borrow<str> for AnomalyKind {
    fn borrow(&self) -> &str {
        self.as_str()
    }
}

impl PartialEq for AnomalyKind {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl PartialEq<&str> for AnomalyKind {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

impl Eq for AnomalyKind {}

impl PartialOrd for AnomalyKind {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for AnomalyKind {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl Hash for AnomalyKind {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_str().hash(state);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_kind_is_stored_as_its_name() {
        for (name, guarantee) in [
            ("lost-element", Guarantee::Durability),
            ("G2-item", Guarantee::Isolation),
            ("my-own", Guarantee::Other),
        ] {
            let kind: AnomalyKind = from_value(json!(name)).unwrap();
            assert_eq!((json!(kind), kind.main_guarantee()), (json!(name), guarantee));
        }
    }
}
