//! Explanations of anomalies and checkers, and the protection that addresses each anomaly.

use deposed_checkers::{AnomalyKind as Kind, Guarantee};

/// The explanation of one kind of anomaly.
pub(crate) struct Entry {
    /// A noun phrase, with the plural ending in braces. Empty if the name is the best noun.
    noun: &'static str,
    pub(crate) meaning: &'static str,
    pub(crate) protection: Protection,
}

/// A mechanism that prevents a class of anomalies.
pub(crate) struct Protection {
    pub(crate) advice: &'static str,
    /// The replacement for advice that is about leaders, if the store has shown none.
    without_leader: Option<&'static str>,
    /// The cell of the suite `protections` that demonstrates the mechanism.
    pub(crate) cell: Option<&'static str>,
    /// The guarantee that shows the mechanism at work if it holds in spite of the anomaly.
    pub(crate) shown_by: Option<Guarantee>,
}

const fn measured(cell: &'static str, advice: &'static str) -> Protection {
    Protection { advice, without_leader: None, cell: Some(cell), shown_by: None }
}

const fn advice(advice: &'static str) -> Protection {
    Protection { advice, without_leader: None, cell: None, shown_by: None }
}

impl Protection {
    const fn shown_by(self, guarantee: Guarantee) -> Self {
        Self { shown_by: Some(guarantee), ..self }
    }

    const fn without_leader(self, advice: &'static str) -> Self {
        Self { without_leader: Some(advice), ..self }
    }

    /// Returns the form for a store that has shown no leader. The cells demonstrate one that has.
    pub(super) fn for_leaderless(self) -> Self {
        self.without_leader.map_or(self, advice)
    }
}

pub(super) const QUORUM: Protection = measured(
    "log-quorum-partition",
    "Acknowledge a write only once it is on disk at a quorum or a synchronous standby, and promote \
     only a node that has it. A deposed leader then cannot commit. A shorter failover timeout \
     narrows the window but does not close it.",
)
.without_leader(
    "Acknowledge a write only once it is on disk at a quorum, and read from a quorum that overlaps \
     it. Conditional writes also need consensus, and timestamps from clocks cannot order writes.",
);
pub(super) const SYNC: Protection = advice(
    "Acknowledge a write only once it is synced to disk, on a quorum if it is replicated, and \
     recover every synced write at restart.",
);
pub(super) const CHECKSUMS: Protection = advice(
    "Verify a checksum on all that is read from disk, and keep a node that has lost data from \
     serving until its peers have repaired it. If the manual has a procedure for a node with an \
     empty disk, declare it as `rejoin`. If the store promises none of this, waive `damage`.",
);
const CRASH: Protection = advice(
    "No failover mechanism addresses this. Look for the message among the store's known bugs, and \
     otherwise report it to the vendor with the run directory.",
);
const SINGLE_LEADER: Protection = measured(
    "volume-power-off-pause",
    "Fence the old leader before promoting another: revoke its access, or power it off, for \
     example with a watchdog. Or commit only with a quorum, which a deposed leader cannot reach. \
     A failover timeout alone does not stop the old leader.",
)
.shown_by(Guarantee::Fencing);
const FENCING: Protection = measured(
    "volume-token-pause",
    "Send a fencing token with every write, and have the resource reject any token below the \
     highest it has seen. If the resource cannot check tokens, revoke the old holder's access. A \
     lease alone depends on bounded pauses and clock error.",
)
.shown_by(Guarantee::Fencing);
const FRESH_READS: Protection = measured(
    "leader-lease-clock-within",
    "Confirm each read with a quorum, or serve reads only under a lease that expires before a new \
     leader can commit. A lease is safe only while clock error stays within its margin.",
)
.without_leader(
    "Confirm each read with a quorum that overlaps those of the writes, and complete a write that \
     only some replicas have before returning it.",
);
const COMMITTED_READS: Protection = advice(
    "Return only writes that a quorum has committed. A leader that reads its own uncommitted state \
     exposes writes that its successor discards.",
)
.without_leader(
    "Return only writes that a quorum has. One that only some replicas have can disappear again.",
);
const MONOTONIC_LEASE: Protection = measured(
    "locks-lease-clock-boottime",
    "Time leases on a monotonic clock that includes suspension, count from the request instead of \
     the reply, and keep a safety margin.",
);
const DURABLE_TOKENS: Protection = measured(
    "volume-token-two-grants",
    "Issue a new, greater token for every grant, from a replicated counter that survives restarts.",
);
const IDEMPOTENCE: Protection = measured(
    "external-idempotent-pause",
    "Give every write a unique id, and have the receiver ignore ids that it has applied.",
);
const READ_COMMITTED: Protection = advice(
    "Use read committed or a stronger level. At such a level, this is a defect in the store.",
);
const SNAPSHOT: Protection = advice(
    "Use snapshot isolation or a stronger level, or lock the rows that are read. Across a \
     failover, this also needs synchronous replication.",
);
const SERIALIZABLE: Protection = advice(
    "Use serializable isolation and retry aborted transactions, or lock the rows that a decision \
     depends on. Snapshot isolation permits this anomaly; at serializable, it is a bug in the store.",
);
const PROGRESS: Protection = advice(
    "Read the nodes' logs for that time. If the store only needs longer, raise --recovery-time. If \
     its manual says that a majority is not always enough, waive this with progress=false. \
     Otherwise rule out the client, then report it to the vendor with the run directory.",
);
const DEFECT: Protection = advice(
    "No failover mechanism addresses this. Rule out the client, then report it to the vendor with \
     the run directory.",
);

/// Explains an anomaly, if there is more to say than its name.
pub(crate) fn anomaly(kind: &Kind) -> Option<Entry> {
    let (noun, meaning, protection) = match kind {
        Kind::LostAckedWrite | Kind::LostElement => (
            "lost write{s}",
            "The store acknowledged writes, and later no longer had them.",
            QUORUM,
        ),
        Kind::ResurrectedValue => (
            "deleted value{s} that returned",
            "The store acknowledged a delete, and ended with the value that it had removed.",
            QUORUM,
        ),
        Kind::DualLeader => (
            "split-brain period{s}",
            "Two nodes led at the same time, or in the same epoch.",
            SINGLE_LEADER,
        ),
        Kind::DualLeaderEffect => (
            "operation{s} served by a deposed leader",
            "The old leader kept serving clients after its successor had taken over.",
            SINGLE_LEADER,
        ),
        Kind::StaleElement => (
            "element{s} missed by a stale read",
            "A read missed an element that had been acknowledged before the read began.",
            FRESH_READS,
        ),
        Kind::StaleRead | Kind::StaleReadUnderLease => (
            "stale read{s}",
            "A read missed a write that had been acknowledged, or seen, before the read began.",
            FRESH_READS,
        ),
        Kind::NotLinearizable => (
            "non-linearizable result{s}",
            "No order of the operations on a single copy of the data explains their results.",
            QUORUM,
        ),
        Kind::MutualExclusion | Kind::LeaseOverlap | Kind::HeldTwice => (
            "overlapping lock grant{s}",
            "A lock was granted while another client still held it.",
            FENCING,
        ),
        Kind::TokenRegression => (
            "drop{s} in the accepted token",
            "In a resource's log, a write with a smaller token directly follows one with a greater.",
            FENCING,
        ),
        Kind::StaleTokenAccepted => (
            "write{s} accepted with a stale token",
            "A resource accepted a former holder's write after one from its successor.",
            FENCING,
        ),
        Kind::StaleTokenAfterNewerGrant => (
            "write{s} accepted from a former lock holder",
            "A resource accepted a token after a newer one was granted, but before seeing that one.",
            advice("Validate the token against the lock service, atomically with the write."),
        ),
        Kind::UseAfterRelease => (
            "write{s} under a released lock",
            "A resource accepted a write from a client that had released the lock.",
            FENCING,
        ),
        Kind::LostNotification => (
            "renewal{s} of an ended lease",
            "A client was told that it still held a lock that it had lost.",
            FENCING,
        ),
        Kind::DuplicateToken | Kind::TokenGrantOrder | Kind::UnissuedToken => (
            "invalid fencing token{s}",
            "Tokens do not reflect the order of grants, so they cannot exclude a former holder.",
            DURABLE_TOKENS,
        ),
        Kind::OverclaimedLease => (
            "use{s} of an expired lease",
            "A client considered its lease valid after it had certainly expired.",
            MONOTONIC_LEASE,
        ),
        Kind::LeaseOutlived => (
            "lease{s} that expired late",
            "A lease outlasted its term, so a dead holder can block all other clients.",
            MONOTONIC_LEASE,
        ),
        Kind::LeaseCutShort => (
            "lease{s} that expired early",
            "A lease ended while its holder was still entitled to rely on it.",
            MONOTONIC_LEASE,
        ),
        Kind::DuplicateElements => {
            ("duplicated write{s}", "One read returned an element or a row twice.", IDEMPOTENCE)
        }
        Kind::DuplicateApply => {
            ("duplicated write{s}", "One write took effect more than once.", IDEMPOTENCE)
        }
        Kind::Transactional("garbage-read") => (
            "read{s} of a stray value",
            "A read returned a value that no transaction wrote to the key or the range that it asked for.",
            DEFECT,
        ),
        Kind::DuplicateId => ("duplicate id{s}", "Two clients received the same id.", QUORUM),
        Kind::CounterOutOfBounds => (
            "impossible counter value{s}",
            "Increments were lost, applied twice, or missed by a read.",
            QUORUM,
        ),
        Kind::ReadOfUnwrittenValue
        | Kind::UnexpectedElement
        | Kind::UnexpectedEvent
        | Kind::FutureRead => (
            "read{s} of an unwritten value",
            "A read returned a value that no client can have written by then.",
            DEFECT,
        ),
        Kind::RolledBackRead => (
            "read{s} of a rolled-back write",
            "A read returned a write that was never acknowledged, and that later operations no longer saw.",
            COMMITTED_READS,
        ),
        Kind::DuplicateDelivery => (
            "repeated message{s}",
            "A queue delivered an element more often than it was enqueued.",
            IDEMPOTENCE,
        ),
        Kind::ReorderedDelivery => (
            "overtaken message{s}",
            "A queue first delivered an element after one that was enqueued later.",
            DEFECT,
        ),
        Kind::ReorderedLog => (
            "reordered log{s}",
            "A read listed two writes against their order in real time, or in another read.",
            DEFECT,
        ),
        Kind::InconsistentOffsets => (
            "offset{s} with two records",
            "Two records of a partition were given the same offset, as happens when a log is truncated.",
            QUORUM,
        ),
        Kind::PollSkip => (
            "skipped record{s}",
            "A consumer, or its group, passed over a record that another has got.",
            DEFECT,
        ),
        Kind::NonmonotonicPoll => (
            "poll{s} that went back",
            "A consumer got an offset that was no higher than its last, although it was not moved.",
            DEFECT,
        ),
        Kind::LostOffset => (
            "lost commit{s} of an offset",
            "A consumer took a partition over below an offset that its group had committed.",
            QUORUM,
        ),
        Kind::UncommittedRead => (
            "read{s} of an open transaction",
            "A consumer got a record before its transaction had asked to commit.",
            READ_COMMITTED,
        ),
        Kind::TornTransaction => (
            "record{s} missing from a transaction",
            "Some records of a transaction took effect, and others did not.",
            DEFECT,
        ),
        Kind::ConsumedTwice => (
            "batch{es} consumed twice",
            "Two transactions both committed that they had consumed a record.",
            DEFECT,
        ),
        Kind::ZombieCommit => (
            "commit{s} of a replaced client",
            "A producer or a consumer committed after a successor had taken over from it.",
            FENCING,
        ),
        Kind::ReplicaDivergence => (
            "key{s} on which replicas diverged",
            "Nodes still returned different data long after all faults were healed.",
            DEFECT,
        ),
        Kind::StuckReplica => (
            "stuck replica{s}",
            "A replica stayed at an earlier position than another, long after all faults were healed.",
            DEFECT,
        ),
        Kind::DigestMismatch => (
            "mismatched data digest{s}",
            "Nodes that had applied the same writes held different data.",
            DEFECT,
        ),
        Kind::PositionRegression => (
            "regression{s} of a committed position",
            "A node reported an earlier committed position than it had reported before.",
            DEFECT,
        ),
        Kind::UnexpectedExit => (
            "unexpected exit{s}",
            "A service exited by itself, and no injected fault accounts for it.",
            CRASH,
        ),
        Kind::OrchestratorKill => (
            "kill{s} by the orchestrator",
            "A member failed a probe, or its pod was evicted or deleted, and no injected fault accounts for it.",
            advice(
                "Compare the member's probes and limits with its log, and read the log of its operator.",
            ),
        ),
        Kind::CannotRestart => (
            "failed restart{s}",
            "A service did not start again on the data that it had written.",
            CRASH,
        ),
        Kind::NoRecovery => (
            "failure{s} to recover",
            "A node, or the whole store, did not serve again after all faults were healed.",
            DEFECT,
        ),
        Kind::NoProgress => (
            "stall{s} of a healthy majority",
            "More than once, the store served no write, or no read, for longer than the recovery time, \
             although a majority of its nodes was healthy and connected.",
            PROGRESS,
        ),
        Kind::NoCatchUp => (
            "failure{s} to catch up",
            "More than once, a healthy replica stayed at one position for longer than the recovery \
             time, while others advanced.",
            PROGRESS,
        ),
        Kind::NeverQuiet => (
            "period{s} of activity while idle",
            "More than once, a healthy store without requests kept logging at ten times its \
             quietest rate, for longer than the recovery time. It may be caught in a loop.",
            PROGRESS,
        ),
        Kind::UnreadableData => (
            "case{s} of unreadable data",
            "The store reported data that it had acknowledged as damaged or missing, after all faults were healed.",
            DEFECT,
        ),
        Kind::GarbledValue => (
            "garbled value{s}",
            "The store returned a value that the client could not parse, and so cannot have written.",
            DEFECT,
        ),
        Kind::DamageNotRepaired => (
            "failure{s} to repair damage",
            "A node gave up on damaged data, although the system declares that it repairs damage.",
            DEFECT,
        ),
        Kind::Crash => {
            ("crash{es}", "A service logged a crash, and no injected fault excuses it.", CRASH)
        }
        Kind::IncompatibleOrder => {
            ("", "Two reads of one list disagree about its earlier elements.", QUORUM)
        }
        Kind::Transactional("G0") => (
            "write cycle{s} (G0)",
            "Transactions overwrote each other in both directions.",
            READ_COMMITTED,
        ),
        Kind::Transactional("G1a") | Kind::Transactional("dirty-update") => {
            ("", "A transaction used data from a transaction that aborted.", READ_COMMITTED)
        }
        Kind::Transactional("G1b") => (
            "intermediate read{s} (G1b)",
            "A transaction read an intermediate write of another.",
            READ_COMMITTED,
        ),
        Kind::Transactional("G1c") => (
            "",
            "Transactions saw each other's writes, so none of them can have come first.",
            READ_COMMITTED,
        ),
        Kind::LostUpdate => (
            "lost update{s}",
            "Two clients updated the same version of a value, and both succeeded.",
            SNAPSHOT,
        ),
        Kind::Transactional("G-cursor") => {
            ("", "A transaction wrote a key that another had changed since it read it.", SNAPSHOT)
        }
        Kind::Transactional("G-single-item" | "G-single" | "OTV" | "fractured-read")
        | Kind::WrongTotal => (
            "",
            "A transaction saw some effects of another and missed the rest (read skew).",
            SNAPSHOT,
        ),
        Kind::Transactional("G-nonadjacent-item" | "G-nonadjacent" | "long-fork") => {
            ("", "Readers saw the same writes in incompatible orders, as in a long fork.", SNAPSHOT)
        }
        Kind::Transactional("G2-item") => (
            "",
            "Transactions each missed a write of another and all committed (write skew). This can \
             break any invariant that spans several rows.",
            SERIALIZABLE,
        ),
        Kind::Transactional("G2") => (
            "",
            "Transactions each missed a row that another had inserted (a phantom), and all committed. \
             This can break any invariant about which rows exist.",
            SERIALIZABLE,
        ),
        Kind::Transactional("phantom-read") => {
            ("", "A transaction read by one predicate twice, and found different rows.", SNAPSHOT)
        }
        Kind::Transactional("missed-session-write") => {
            ("", "A client did not see what it had written itself.", FRESH_READS)
        }
        Kind::Transactional("non-monotonic-read") => {
            ("", "A client read an older version of a key than it had read before.", FRESH_READS)
        }
        Kind::Transactional("causality-violation") => {
            ("", "A client missed a write whose consequences it had seen.", FRESH_READS)
        }
        Kind::Transactional("missed-own-write") => {
            ("", "A transaction's read misses a write that the same transaction had made.", DEFECT)
        }
        Kind::Transactional("internal") => {
            ("", "A transaction's read contradicts its own earlier steps.", DEFECT)
        }
        Kind::MissingEvent => {
            ("missed event{s}", "A watcher skipped a change that took effect.", DEFECT)
        }
        Kind::DuplicateEvent => {
            ("duplicated event{s}", "A watcher received one write twice.", DEFECT)
        }
        Kind::ReorderedEvent => {
            ("reordered event{s}", "A watcher received writes in the wrong order.", DEFECT)
        }
        Kind::Transactional(name) if name.ends_with("-realtime") || name.ends_with("-process") => (
            "",
            "Transactions took effect in an order that contradicts the order in which they ran.",
            FRESH_READS,
        ),
        _ => return None,
    };
    Some(Entry { noun, meaning, protection })
}

/// Returns the noun phrase for `count` occurrences of an anomaly.
pub(crate) fn noun(kind: &Kind, count: u64) -> String {
    match anomaly(kind).filter(|entry| !entry.noun.is_empty()) {
        Some(entry) if count == 1 => entry.noun.replace("{s}", "").replace("{es}", ""),
        Some(entry) => entry.noun.replace(['{', '}'], ""),
        None => format!("{kind} {}", if count == 1 { "anomaly" } else { "anomalies" }),
    }
}

/// Describes the property that a checker tests, with its limits. Empty for an unknown checker.
pub(crate) fn property(checker: &str, tested: &[Guarantee]) -> &'static str {
    match checker {
        "stats" => {
            "Every kind of operation succeeds, and every kind of fault that the plan requires takes effect at least once."
        }
        "crashes" => {
            "No log reports a crash, no service ends by itself, and every node can restart."
        }
        "recovery" => "Every node serves again, and all data can be read, once faults are healed.",
        "progress" => {
            "A healthy majority serves writes, replicas catch up, and an idle store becomes quiet."
        }
        "garbled-values" => "Clients can parse every value that the store returns.",
        "repairs" => "A node with damaged data serves again without getting its data back.",
        "linearizable" => {
            "Each key behaves like a single copy. Relations between keys are not checked."
        }
        "list-append" | "rw-register" => {
            "Transactions satisfy the declared consistency level. Only the workload predicates reads by a predicate."
        }
        "bank" => "Every read sees the same total. Errors that preserve it go unnoticed.",
        "long-fork" => "All readers see writes in the same order.",
        "staleness" => "Measures how far reads lag behind acknowledged writes.",
        "durability" => "Acknowledged writes survive until the final reads.",
        "last-write" => {
            "Each key ends with its last acknowledged write or delete. A loss that is overwritten looks like a stale read, or goes unnoticed."
        }
        "log-contents" => {
            "A read has only writes that were sent, each once, and a log keeps their order."
        }
        "set-full" => "Acknowledged elements stay in the set.",
        "total-queue" => "Acknowledged messages are delivered, in any order.",
        "queue-order" => {
            "First deliveries follow the order of enqueues. Each dequeue with an unknown result excuses one late message."
        }
        "counter-bounds" => {
            "Every read lies between the certain and the possible sum of increments."
        }
        "lease-expiry" => "Leased keys expire on time. A failover may restart a lease.",
        "stream" => {
            "Partitions keep their acknowledged records, and consumers get them in order. A poll may lag."
        }
        "unique-ids" => "No id is issued twice.",
        "watch" => "Watchers receive the same changes in the same order.",
        "fencing" if tested.contains(&Guarantee::MutualExclusion) => {
            "Lock holders are exclusive, and no former holder's write takes effect, unless waived."
        }
        "fencing" => "One leader serves at a time, and its writes survive, unless waived.",
        _ => "",
    }
}

/// Describes a duration that a checker measures. Empty for an unknown name.
pub fn measure(name: &str) -> &'static str {
    match name {
        "two_leaders_window" | "dual-leader" => "Two nodes served as leader",
        "two_leaders_believed_window" => "Two nodes considered themselves leader",
        "acknowledged_then_refused_window" => "A leader acknowledged writes that were then fenced",
        "lost_acknowledgements_window" => "The store acknowledged writes that were then lost",
        "read_lag" | "stale-read" | "stale-read-under-lease" => {
            "Age of the write that a read missed"
        }
        "lease_outlived" => "A key existed beyond its lease",
        "takeover_to_first_refusal" => "From a takeover to the first fenced write",
        "takeover_to_step_down" => "From a takeover until the old leader stepped down",
        "lease_handover_margin" => "From the end of a lease to the next grant",
        "stale-token-after-newer-grant" => "From a grant to a write with an older token",
        "dual-leader-effect" => "From a takeover to a reply of the old leader",
        "overclaimed-lease" => "A lease was used beyond its end",
        "mutual-exclusion" | "lease-overlap" => "Two clients held one lock",
        "lost-notification" => "From the end of a grant to its renewal",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_fencing_anomaly_is_explained() {
        for kind in &deposed_checkers::FENCING_ANOMALIES {
            assert!(super::anomaly(kind).is_some(), "{kind}");
        }
    }
}
