//! The checker for partitioned logs with offsets, consumers and transactions, such as Kafka's.
//!
//! A producer sends a unique value to a partition, and learns its offset. Consumers poll the records in the
//! order of their offsets, which may have gaps. Here the consumer skips the 8, although another has seen it:
//!
//! ```
//! use deposed_checkers::{Budget, Checker, Stream};
//!
//! let history = deposed_history::read_str(
//!     "{:process 0, :type :invoke, :f :send, :value [[:send :p 7] [:send :p 8] [:send :p 9]]}
//!      {:process 0, :type :ok, :f :send, :value [[:send :p [0 7]] [:send :p [2 8]] [:send :p [3 9]]]}
//!      {:process 1, :type :invoke, :f :poll, :value [[:poll]]}
//!      {:process 1, :type :ok, :f :poll, :value [[:poll {:p [[0 7] [2 8]]}]]}
//!      {:process 2, :type :invoke, :f :poll, :value [[:poll]]}
//!      {:process 2, :type :ok, :f :poll, :value [[:poll {:p [[0 7] [3 9]]}]]}",
//! )?
//! .history;
//! let analysis = Stream::default().check(&history, &Budget::unlimited());
//! assert_eq!(analysis.anomalies[0].kind, "poll-skip");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! Offsets give the order of each partition, so nothing has to be searched for. The history is decoded
//! (`operations`), and each value is followed from its send to its deliveries (`records`). Then come the rules
//! for the contents of a partition (`log`), for `consumers` and for `transactions`. Each finding is a `violation`,
//! which is checked against the raw history (`verify`) before it is explained (`explain`).
//!
//! The format of the operations and the names of most anomalies are those of Jepsen's `jepsen.tests.kafka`,
//! which Maelstrom uses too.

mod commits;
mod consumers;
mod explain;
mod findings;
mod log;
mod operations;
mod records;
#[cfg(test)]
mod tests;
mod transactions;
mod verify;
mod violation;

use deposed_history::History;

use self::findings::Findings;
use self::operations::Operations;
use self::records::Records;
use crate::analysis::counted;
use crate::prefix::{Checked, PrefixViolation, with_prefix};
use crate::{Analysis, Budget, Checker, Consistency, Guarantees, Undecided};

pub use transactions::late_commits;

/// Checks the operations `send`, `poll`, `read`, `commit`, `txn`, `begin` and `end` on partitioned logs. Each
/// value must be sent to a partition at most once. It takes O(n log n) time for n records that were sent or
/// delivered.
#[derive(Debug, Clone, Copy)]
pub struct Stream {
    /// The level of transactions. A poll may lag at every level, so no level has anti-dependencies.
    pub consistency: Consistency,
}

impl Default for Stream {
    /// A record gets its offset when it is sent, so the writes of transactions interleave by design.
    fn default() -> Self {
        Self { consistency: Consistency::ReadCommitted }
    }
}

impl Stream {
    /// Creates the checker for the level that a system declares, or else for read committed.
    pub fn new(guarantees: &Guarantees) -> Self {
        match guarantees.consistency {
            Some(_) => Self { consistency: guarantees.level() },
            None => Self::default(),
        }
    }

    fn analyze(&self, operations: &Operations<'_>, budget: &Budget) -> Analysis {
        let history = operations.history;
        let level = self.consistency;
        let mut findings = Findings::default();
        let mut records = Records::new(operations, level, &mut findings);
        log::check(&mut records, &mut findings);
        consumers::check(&mut records, level, &mut findings);
        transactions::check(&records, level, &mut findings);

        let acknowledged = records.ids().filter(|&id| records.is_acknowledged(id)).count();
        let summary = format!(
            "{} acknowledged on {}, {} delivered",
            counted(acknowledged, "record"),
            counted(records.partitions.len(), "partition"),
            operations.deliveries.len()
        );
        let mut undecided = Vec::from_iter(log::unseen(&records));
        if acknowledged == 0 && findings.is_empty() {
            undecided.push(Undecided::vacuous(history, "no send succeeded"));
        }
        let analysis = Analysis::from_findings(self.name(), summary, Vec::new(), undecided);
        let mut analysis = findings.add_to(analysis, history, budget);
        analysis.figures.acknowledged_writes = acknowledged as u64;
        if analysis.anomalies.iter().any(|anomaly| anomaly.kind.is_loss()) {
            analysis.figures.lost_writes = records.lost_writes();
        }
        analysis
    }
}

impl Checker for Stream {
    fn name(&self) -> &str {
        "stream"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        with_prefix(history, PrefixViolation::Final, |history| match Operations::decode(history) {
            Ok(operations) => {
                Checked { analysis: self.analyze(&operations, budget), unknown: None }
            }
            Err(malformed) => {
                let index = history.op(malformed.call).index();
                let reason = format!("op {index} {}", malformed.problem);
                let why = Undecided::since(history, malformed.call, reason);
                let analysis = Analysis::unknown(self.name(), "not decided", why);
                Checked { analysis, unknown: Some(malformed.call) }
            }
        })
    }
}
