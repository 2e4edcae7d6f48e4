//! The table of guarantees by families of faults.

use std::collections::{BTreeMap, BTreeSet};

use deposed_checkers::Guarantee;
use deposed_core::Instrument;
use serde::{Deserialize, Serialize};

use crate::assessment::{NOT_PROMISED, missing_instrument};
use crate::column::Column;
use crate::findings::may_also_break;

/// The outcome for each guarantee under each family of faults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuaranteeTable {
    /// The headings of the columns, such as `no faults` and `partitions`.
    pub families: Vec<String>,
    /// One row for each guarantee, in the order of [`Guarantee`].
    pub rows: Vec<Row>,
}

/// The outcomes for one guarantee.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Row {
    /// The guarantee.
    pub guarantee: Guarantee,
    /// One entry for each of the table's families.
    #[serde(rename = "cells")]
    pub entries: Vec<EntryResult>,
}

/// The outcome for one guarantee under one family of faults.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "outcome", rename_all = "kebab-case")]
pub enum EntryResult {
    /// Some trials challenged the guarantee, and it survived.
    Held {
        /// The number of those trials.
        trials: u64,
        /// The number of challenges, by fault. Empty in the column without faults.
        challenges: BTreeMap<String, u64>,
    },
    /// A trial broke the guarantee.
    Violated {
        /// The ids of the findings, with a suffix if several share one.
        findings: BTreeSet<String>,
    },
    /// A trial could not judge the guarantee, through no failure of deposed's.
    InDoubt {
        /// The numbers of the trials.
        trials: BTreeSet<usize>,
    },
    /// It would have held, but for something odd that did not recur.
    SeenOnce {
        /// The numbers of the trials that saw it.
        trials: BTreeSet<usize>,
    },
    /// The system does not give the guarantee.
    Waived {
        /// The number of anomalies that would otherwise have been violations.
        anomalies: u64,
    },
    /// A store without the guarantee would not have been caught.
    NotChallenged {
        /// The missing condition, if a trial had the faults and a workload for the guarantee.
        why: Option<String>,
    },
    /// The faults could challenge the guarantee, but do not work on these nodes.
    Unsupported,
    /// No trial could challenge the guarantee.
    NotApplicable {
        /// The reason, if it lies with the store and not with the kind of fault.
        why: Option<String>,
    },
}

/// The guarantees whose challenges a store can pass by powering its old leader off.
const KEPT_BY_POWER_SWITCH: [Guarantee; 5] = [
    Guarantee::Fencing,
    Guarantee::LinearizableReads,
    Guarantee::Linearizability,
    Guarantee::Isolation,
    Guarantee::CounterBounds,
];

const UNTESTED: EntryResult = EntryResult::NotChallenged { why: None };

impl EntryResult {
    /// Orders outcomes so that the greater one is shown: bad news, then good news, then none.
    fn rank(&self) -> u8 {
        match self {
            Self::NotChallenged { why: None } => 0,
            // That one fault was excused does not excuse the others of its family.
            Self::NotApplicable { why: Some(why) } if why == NOT_PROMISED => 1,
            Self::NotChallenged { .. } => 2 + u8::from(self.lacks_instrument()),
            Self::NotApplicable { .. } | Self::Unsupported => 4,
            Self::Waived { anomalies: 0 } => 5,
            Self::Held { .. } => 6,
            Self::SeenOnce { .. } => 7,
            Self::Waived { .. } => 8,
            Self::InDoubt { .. } => 9,
            Self::Violated { .. } => 10,
        }
    }

    /// Returns whether it has no challenge because something in the description has failed its control.
    pub(super) fn lacks_instrument(&self) -> bool {
        let Self::NotChallenged { why: Some(why) } = self else { return false };
        Instrument::ALL.iter().any(|&instrument| missing_instrument(instrument) == why)
    }

    fn merge(&mut self, mut other: Self) {
        if other.rank() > self.rank() {
            std::mem::swap(self, &mut other);
        }
        match (self, other) {
            (
                Self::Held { trials, challenges },
                Self::Held { trials: more, challenges: further },
            ) => {
                *trials += more;
                for (fault, count) in further {
                    *challenges.entry(fault).or_default() += count;
                }
            }
            (Self::Violated { findings }, Self::Violated { findings: more }) => {
                findings.extend(more);
            }
            (Self::InDoubt { trials }, Self::InDoubt { trials: more })
            | (Self::SeenOnce { trials }, Self::SeenOnce { trials: more }) => trials.extend(more),
            (Self::Waived { anomalies }, Self::Waived { anomalies: more }) => *anomalies += more,
            _ => {}
        }
    }

    /// Returns the number of challenges under which the guarantee held.
    pub fn challenges(&self) -> u64 {
        match self {
            Self::Held { challenges, .. } => challenges.values().sum(),
            _ => 0,
        }
    }

    /// Returns the outcome in a word or two, such as `held` or `not challenged`.
    pub const fn label(&self) -> &'static str {
        match self {
            Self::Held { .. } => "held",
            Self::Violated { .. } => "violated",
            Self::InDoubt { .. } => "in doubt",
            Self::SeenOnce { .. } => "odd once",
            Self::Waived { .. } => "waived",
            Self::NotChallenged { .. } => "not challenged",
            Self::Unsupported => "not tested",
            Self::NotApplicable { .. } => "n/a",
        }
    }
}

impl GuaranteeTable {
    /// Creates a table with these columns, in which nothing has been tested.
    pub fn new(columns: impl IntoIterator<Item = Column>) -> Self {
        let families = columns.into_iter().map(|column| column.title().into()).collect();
        Self { families, rows: Vec::new() }
    }

    /// Merges an outcome into its entry, adding the row and the column if they are new.
    pub fn record(&mut self, guarantee: Guarantee, column: Column, outcome: EntryResult) {
        let known = self.families.iter().position(|title| title == column.title());
        let column = known.unwrap_or_else(|| {
            self.families.push(column.title().into());
            self.rows.iter_mut().for_each(|row| row.entries.push(UNTESTED));
            self.families.len() - 1
        });
        let row = self.rows.partition_point(|row| row.guarantee < guarantee);
        if self.rows.get(row).is_none_or(|row| row.guarantee != guarantee) {
            self.rows.insert(row, Row { guarantee, entries: vec![UNTESTED; self.families.len()] });
        }
        self.rows[row].entries[column].merge(outcome);
    }

    /// Puts the guarantees that a finding breaks, or may also break, in doubt, under the faults that it is known to
    /// follow and in the `columns` of those that may be enough for it.
    ///
    /// The same goes for the guarantees that it would have broken, had a probe not `ended` them. A node that cannot
    /// restart after a damaged file and a kill may fail to after the kill alone, under which recovery is promised.
    ///
    /// A store that `uses_power_switch` passes challenges by powering its old leader off. If it ever has two leaders,
    /// that defence has failed, even if the workload of that trial had no token to misuse and no read.
    pub fn suspect(
        &mut self,
        finding: &str,
        ended: &BTreeSet<Guarantee>,
        columns: &BTreeSet<Column>,
        trial: usize,
        uses_power_switch: bool,
    ) {
        let casts_doubt = |broken, other| {
            broken == other
                || ended.contains(&other)
                || may_also_break(broken, other).is_some()
                || uses_power_switch
                    && broken == Guarantee::OneLeader
                    && KEPT_BY_POWER_SWITCH.contains(&other)
        };
        let mut suspects = BTreeSet::new();
        for (broken, title, entry) in self.entries() {
            if matches!(entry, EntryResult::Violated { findings } if findings.contains(finding)) {
                for title in columns.iter().map(|column| column.title()).chain([title]) {
                    suspects.insert((broken, title.to_owned()));
                }
            }
        }
        for Row { guarantee, entries } in &mut self.rows {
            for (title, entry) in self.families.iter().zip(entries) {
                let is_suspect = suspects
                    .iter()
                    .any(|(broken, own)| own == title && casts_doubt(*broken, *guarantee));
                let is_clear =
                    matches!(entry, EntryResult::Held { .. } | EntryResult::NotChallenged { .. });
                if is_suspect && is_clear {
                    *entry = EntryResult::InDoubt { trials: [trial].into() };
                }
            }
        }
    }

    /// Returns every entry with its guarantee and its column's heading, row by row.
    pub fn entries(&self) -> impl Iterator<Item = (Guarantee, &str, &EntryResult)> {
        self.rows.iter().flat_map(|row| {
            let entries = self.families.iter().zip(&row.entries);
            entries.map(|(family, entry)| (row.guarantee, family.as_str(), entry))
        })
    }

    /// Returns the entry of a guarantee under a heading, if the table has both.
    pub fn entry(&self, guarantee: Guarantee, family: &str) -> Option<&EntryResult> {
        self.entries().find(|entry| (entry.0, entry.1) == (guarantee, family)).map(|entry| entry.2)
    }
}
