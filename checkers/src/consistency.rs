//! The hierarchy of consistency levels and the anomalies that violate them.
//!
//! Names and implications follow Elle (Kingsbury & Alvaro, VLDB 2020), so results are directly
//! comparable. The additions are `garbage-read` (a value that was never written) and anomalies for
//! levels that Elle does not check, such as `prefix-cycle-exists`. The latter are searched for only
//! when their level is requested.
//!
//! Three tables decide which levels an anomaly rules out. For example, a `G-single-item` is also a
//! `G2-item` ([`ANOMALIES`]), repeatable read forbids that ([`PROSCRIBED`]), and serializability
//! implies repeatable read ([`LEVELS`]). So a `G-single-item` rules out serializability.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::LazyLock;

use crate::id::{Id, IdVec, id_type};

id_type! {
    /// A row of [`LEVELS`].
    struct LevelId;
}

/// A consistency level, together with the name it was requested by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Consistency {
    given: &'static str,
    level: LevelId,
}

/// The error for an unrecognized consistency level.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown consistency level {name:?}; expected one of: {}", Consistency::names().collect::<Vec<_>>().join(", "))]
pub struct UnknownLevel {
    /// The unrecognized name.
    pub name: String,
}

/// A level and the weaker ones it directly implies.
const LEVELS: &[(&str, &[&str])] = &[
    ("PL-1", &[]),
    ("PL-2", &["PL-1"]),
    ("PL-2+", &["PL-CS", "PL-2L"]),
    ("PL-2.99", &["PL-CS", "monotonic-atomic-view"]),
    ("PL-2L", &["PL-2"]),
    ("PL-3", &["PL-2.99", "PL-3U", "PL-SI", "view-serializable"]),
    ("PL-3U", &["PL-FCV"]),
    ("PL-CS", &["PL-2"]),
    ("PL-FCV", &["PL-2+"]),
    ("PL-MSR", &["PL-2"]),
    (
        "PL-SI",
        &["PL-FCV", "monotonic-atomic-view", "PL-MSR", "parallel-snapshot-isolation", "prefix"],
    ),
    (
        "PL-SS",
        &[
            "PL-3",
            "PL-SI",
            "linearizable",
            "session-serializable",
            "strong-session-serializable",
            "strong-snapshot-isolation",
        ],
    ),
    ("1SR", &[]),
    ("PRAM", &["monotonic-reads", "monotonic-writes", "read-your-writes"]),
    ("update-atomic", &["read-atomic"]),
    ("causal", &["writes-follow-reads", "PRAM"]),
    ("causal-cerone", &["read-atomic"]),
    ("linearizable", &["sequential"]),
    ("monotonic-atomic-view", &["PL-2"]),
    ("monotonic-reads", &[]),
    ("monotonic-writes", &[]),
    ("parallel-snapshot-isolation", &["causal-cerone", "update-atomic"]),
    ("prefix", &["causal-cerone"]),
    ("read-atomic", &["monotonic-atomic-view"]),
    ("read-your-writes", &[]),
    ("sequential", &["causal"]),
    ("session-serializable", &["1SR"]),
    ("strong-PL-1", &["strong-session-PL-1"]),
    ("strong-PL-2", &["strong-session-PL-2", "strong-PL-1"]),
    ("strong-session-PL-1", &["PL-1"]),
    ("strong-session-PL-2", &["PL-2", "strong-session-PL-1"]),
    ("strong-session-serializable", &["PL-3", "strong-session-snapshot-isolation"]),
    ("strong-session-snapshot-isolation", &["PL-SI", "strong-session-PL-2"]),
    ("strong-snapshot-isolation", &["strong-session-snapshot-isolation", "strong-PL-2"]),
    ("view-serializable", &[]),
    ("writes-follow-reads", &[]),
];

/// Aliases of levels. Reports use a level's first alias.
const ALIASES: &[(&str, &str)] = &[
    ("consistent-view", "PL-2+"),
    ("cursor-stability", "PL-CS"),
    ("forward-consistent-view", "PL-FCV"),
    ("monotonic-snapshot-read", "PL-MSR"),
    ("monotonic-view", "PL-2L"),
    ("read-committed", "PL-2"),
    ("read-uncommitted", "PL-1"),
    ("repeatable-read", "PL-2.99"),
    ("serializable", "PL-3"),
    ("conflict-serializable", "PL-3"),
    ("snapshot-isolation", "PL-SI"),
    ("strong-serializable", "PL-SS"),
    ("strict-serializable", "PL-SS"),
    ("update-atomic", "update-atomic"),
    ("ROLA", "update-atomic"),
    ("update-serializable", "PL-3U"),
    ("strong-session-read-uncommitted", "strong-session-PL-1"),
    ("strong-session-read-committed", "strong-session-PL-2"),
    ("strong-read-uncommitted", "strong-PL-1"),
    ("strong-read-committed", "strong-PL-2"),
];

/// Each anomaly with the more general anomalies it implies, most severe first.
const ANOMALIES: &[(&str, &[&str])] = &[
    ("garbage-read", &[]),
    ("duplicate-elements", &[]),
    ("cyclic-versions", &[]),
    ("G0", &["G1c", "G0-process"]),
    ("dirty-update", &["G1a"]),
    ("incompatible-order", &["G1a"]),
    ("G1a", &["G1"]),
    ("G1b", &["G1"]),
    ("future-read", &["G1c"]),
    ("G1c", &["G1", "G1c-process"]),
    ("G1", &["G1-process"]),
    ("internal", &[]),
    ("lost-update", &["write-skew", "G2-item"]),
    ("predicate-read-miss", &[]),
    ("G-single-item", &["G-single", "G-single-item-process", "G-nonadjacent-item"]),
    ("G-single", &["G-nonadjacent", "GSIb", "G-single-process"]),
    ("G-nonadjacent-item", &["G-nonadjacent", "G2-item", "G-nonadjacent-item-process"]),
    ("G-nonadjacent", &["G2", "G-nonadjacent-process"]),
    ("G2-item", &["G2", "G2-item-process"]),
    ("write-skew", &["G2"]),
    ("G2", &["G2-process"]),
    ("GSIa", &["GSI"]),
    ("GSIb", &["GSI"]),
    ("GSI", &[]),
    ("G0-process", &["G1c-process", "G0-realtime"]),
    ("G1c-process", &["G1c-realtime", "G1-process"]),
    ("G1-process", &["G1-realtime"]),
    (
        "G-single-item-process",
        &["G-single-process", "G-single-item-realtime", "G-nonadjacent-item-process"],
    ),
    ("G-single-process", &["G-nonadjacent-process", "G-single-realtime"]),
    (
        "G-nonadjacent-item-process",
        &["G-nonadjacent-process", "G2-item-process", "G-nonadjacent-item-realtime"],
    ),
    ("G-nonadjacent-process", &["G2-process", "G-nonadjacent-realtime"]),
    ("G2-item-process", &["G2-process", "G2-item-realtime"]),
    ("G2-process", &["G2-realtime"]),
    ("G0-realtime", &["G1c-realtime"]),
    ("G1c-realtime", &["G1-realtime"]),
    ("G1-realtime", &[]),
    ("G-single-item-realtime", &["G-single-realtime", "G-nonadjacent-item-realtime"]),
    ("G-single-realtime", &["G-nonadjacent-realtime"]),
    ("G-nonadjacent-item-realtime", &["G2-item-realtime", "G-nonadjacent-realtime"]),
    ("G-nonadjacent-realtime", &["G2-realtime"]),
    ("G2-item-realtime", &["G2-realtime"]),
    ("G2-realtime", &[]),
    ("G-cursor", &[]),
    ("G-monotonic", &[]),
    ("G-MSR", &[]),
    ("G-SIb", &[]),
    ("G-SI", &[]),
    ("G-update", &[]),
    ("PL-1-cycle-exists", &[]),
    ("PL-2-cycle-exists", &[]),
    ("PL-SI-cycle-exists", &[]),
    ("PL-2.99-cycle-exists", &[]),
    ("PL-3-cycle-exists", &[]),
    ("strong-session-PL-1-cycle-exists", &[]),
    ("strong-session-PL-2-cycle-exists", &[]),
    ("strong-session-snapshot-isolation-cycle-exists", &[]),
    ("strong-session-serializable-cycle-exists", &[]),
    ("strong-PL-1-cycle-exists", &[]),
    ("strong-PL-2-cycle-exists", &[]),
    ("strong-snapshot-isolation-cycle-exists", &[]),
    ("PL-SS-cycle-exists", &[]),
    ("monotonic-atomic-view-cycle-exists", &[]),
    ("read-atomic-cycle-exists", &[]),
    ("causal-cerone-cycle-exists", &[]),
    ("prefix-cycle-exists", &[]),
    ("parallel-snapshot-isolation-cycle-exists", &[]),
    ("view-serializable-cycle-exists", &[]),
    ("1SR-cycle-exists", &[]),
    ("session-serializable-cycle-exists", &[]),
    ("sequential-cycle-exists", &[]),
    ("linearizable-cycle-exists", &[]),
    ("monotonic-reads-cycle-exists", &[]),
    ("monotonic-writes-cycle-exists", &[]),
    ("read-your-writes-cycle-exists", &[]),
    ("writes-follow-reads-cycle-exists", &[]),
    ("PRAM-cycle-exists", &[]),
    ("causal-cycle-exists", &[]),
];

/// The anomalies each level forbids in addition to those of weaker levels.
const PROSCRIBED: &[(&str, &[&str])] = &[
    ("causal-cerone", &["internal", "G1a", "causal-cerone-cycle-exists"]),
    ("PL-CS", &["G1", "G-cursor", "lost-update"]),
    ("PL-2L", &["G1", "G-monotonic"]),
    ("PL-MSR", &["G1", "G-MSR"]),
    ("PL-2+", &["G1", "G-single"]),
    ("PL-FCV", &["G1", "G-SIb"]),
    (
        "parallel-snapshot-isolation",
        &["internal", "G1a", "parallel-snapshot-isolation-cycle-exists"],
    ),
    ("PL-3", &["G1", "G2", "internal", "predicate-read-miss", "PL-3-cycle-exists"]),
    ("PL-2", &["G1", "PL-2-cycle-exists"]),
    ("PL-1", &["G0", "duplicate-elements", "cyclic-versions", "garbage-read", "PL-1-cycle-exists"]),
    ("monotonic-atomic-view", &["monotonic-atomic-view-cycle-exists"]),
    ("prefix", &["internal", "G1a", "prefix-cycle-exists"]),
    ("PL-SI", &["internal", "G1", "G-SI", "G-nonadjacent", "PL-SI-cycle-exists"]),
    ("read-atomic", &["internal", "G1a", "future-read", "read-atomic-cycle-exists"]),
    ("PL-2.99", &["G1", "G2-item", "lost-update", "PL-2.99-cycle-exists"]),
    ("update-atomic", &["lost-update"]),
    ("PL-SS", &["G1", "G1c-realtime", "G2-realtime", "PL-SS-cycle-exists"]),
    ("strong-session-PL-1", &["strong-session-PL-1-cycle-exists", "G0-process"]),
    ("strong-session-PL-2", &["strong-session-PL-2-cycle-exists", "G1c-process"]),
    ("strong-PL-1", &["strong-PL-1-cycle-exists", "G0-realtime"]),
    ("strong-PL-2", &["strong-PL-2-cycle-exists", "G1c-realtime"]),
    (
        "strong-session-snapshot-isolation",
        &[
            "internal",
            "G1-process",
            "G-nonadjacent-process",
            "strong-session-snapshot-isolation-cycle-exists",
        ],
    ),
    (
        "strong-snapshot-isolation",
        &[
            "internal",
            "G1-realtime",
            "G-nonadjacent-realtime",
            "strong-snapshot-isolation-cycle-exists",
        ],
    ),
    (
        "strong-session-serializable",
        &["G1-process", "G2-process", "strong-session-serializable-cycle-exists"],
    ),
    ("PL-3U", &["G1", "G-update"]),
    ("view-serializable", &["view-serializable-cycle-exists"]),
    ("1SR", &["1SR-cycle-exists"]),
    ("session-serializable", &["session-serializable-cycle-exists"]),
    ("sequential", &["sequential-cycle-exists"]),
    ("linearizable", &["linearizable-cycle-exists"]),
    ("monotonic-reads", &["garbage-read", "monotonic-reads-cycle-exists"]),
    ("monotonic-writes", &["garbage-read", "monotonic-writes-cycle-exists"]),
    ("read-your-writes", &["garbage-read", "read-your-writes-cycle-exists"]),
    ("writes-follow-reads", &["garbage-read", "writes-follow-reads-cycle-exists"]),
    ("PRAM", &["PRAM-cycle-exists"]),
    ("causal", &["causal-cycle-exists"]),
];

/// The level that has a name or alias.
fn level_named(name: &str) -> Option<LevelId> {
    let canonical = ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, to)| to);
    LEVELS.iter().position(|(level, _)| *level == canonical).map(LevelId::new)
}

fn display_name(level: LevelId) -> &'static str {
    let (canonical, _) = LEVELS[level.index()];
    ALIASES.iter().find(|(_, to)| *to == canonical).map_or(canonical, |(alias, _)| alias)
}

/// The names that `start` implies according to `table`, directly or not, including itself.
fn closure<'a>(table: &[(&'a str, &[&'a str])], start: &'a str) -> BTreeSet<&'a str> {
    let mut reached = BTreeSet::new();
    let mut next = vec![start];
    while let Some(name) = next.pop() {
        if reached.insert(name) {
            next.extend(table.iter().filter(|(row, _)| *row == name).flat_map(|(_, to)| *to));
        }
    }
    reached
}

/// Everything that follows from the tables, computed once.
struct Consequences {
    /// The levels that each level implies, including itself.
    weaker_levels: IdVec<LevelId, BTreeSet<LevelId>>,
    /// The anomalies that each anomaly implies, including itself.
    implied_anomalies: BTreeMap<&'static str, BTreeSet<&'static str>>,
    /// The levels that each anomaly rules out.
    ruled_out_levels: BTreeMap<&'static str, BTreeSet<LevelId>>,
}

static CONSEQUENCES: LazyLock<Consequences> = LazyLock::new(|| {
    let weaker = |level| closure(LEVELS, level).into_iter().filter_map(level_named).collect();
    let weaker_levels: IdVec<_, BTreeSet<_>> =
        LEVELS.iter().map(|(name, _)| weaker(name)).collect();
    let implied_anomalies: BTreeMap<_, _> =
        ANOMALIES.iter().map(|&(name, _)| (name, closure(ANOMALIES, name))).collect();
    let ruled_out_levels = implied_anomalies.iter().map(|(&anomaly, implied)| {
        let rows = PROSCRIBED.iter().filter(|(_, names)| names.iter().any(|n| implied.contains(n)));
        let proscribing = rows.filter_map(|(level, _)| level_named(level)).collect();
        let levels = weaker_levels.ids();
        (anomaly, levels.filter(|&id| !weaker_levels[id].is_disjoint(&proscribing)).collect())
    });
    Consequences { ruled_out_levels: ruled_out_levels.collect(), weaker_levels, implied_anomalies }
});

impl Consistency {
    /// Parses a level name or alias, such as `serializable` or `PL-3`.
    ///
    /// # Errors
    /// [`UnknownLevel`] if the name is not one of [`Self::names`]. Its message lists them.
    pub fn parse(name: &str) -> Result<Self, UnknownLevel> {
        let given = LEVELS.iter().map(|(name, _)| name).chain(ALIASES.iter().map(|(name, _)| name));
        match (given.copied().find(|&known| known == name), level_named(name)) {
            (Some(given), Some(level)) => Ok(Self { given, level }),
            _ => Err(UnknownLevel { name: name.to_owned() }),
        }
    }

    /// The level with a name that is written in this crate.
    pub(crate) fn named(name: &'static str) -> Self {
        Self { given: name, level: level_named(name).expect("the tables list the level") }
    }

    /// All level names and aliases, sorted.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let (levels, aliases) = (LEVELS.iter().map(|row| row.0), ALIASES.iter().map(|row| row.0));
        levels.chain(aliases).collect::<BTreeSet<_>>().into_iter()
    }

    /// The name that the level was parsed from.
    pub const fn as_str(self) -> &'static str {
        self.given
    }

    /// Whether every history that satisfies this level also satisfies `weaker`.
    pub fn implies(self, weaker: Self) -> bool {
        CONSEQUENCES.weaker_levels[self.level].contains(&weaker.level)
    }

    /// Whether `name` is a name or alias of this level.
    pub(crate) fn is(self, name: &'static str) -> bool {
        self.is_same(Self::named(name))
    }

    /// Whether both are the same level, possibly under different names.
    pub fn is_same(self, other: Self) -> bool {
        self.level == other.level
    }

    /// Whether the level is a variant of read uncommitted.
    pub(crate) fn allows_dirty_reads(self) -> bool {
        self.is_ruled_out_by("G0") && !self.is_ruled_out_by("G1a")
    }

    /// Whether an anomaly of that name rules this level out.
    pub fn is_ruled_out_by(self, anomaly: &str) -> bool {
        CONSEQUENCES.ruled_out_levels.get(anomaly).is_some_and(|out| out.contains(&self.level))
    }
}

impl Default for Consistency {
    /// Strict serializability.
    fn default() -> Self {
        Self::named("strict-serializable")
    }
}

impl fmt::Display for Consistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.given)
    }
}

/// The levels that a set of anomalies rules out.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Boundary {
    /// The weakest levels that do not hold.
    pub not: BTreeSet<&'static str>,
    /// The stronger ones, which therefore do not hold either.
    pub also_not: BTreeSet<&'static str>,
}

/// Computes the levels that the named anomalies rule out.
pub fn boundary<'a>(anomalies: impl IntoIterator<Item = &'a str>) -> Boundary {
    let ruled_out =
        anomalies.into_iter().filter_map(|name| CONSEQUENCES.ruled_out_levels.get(name));
    let ruled_out: BTreeSet<LevelId> = ruled_out.flatten().copied().collect();
    let mut boundary = Boundary::default();
    for &level in &ruled_out {
        let is_weakest = CONSEQUENCES.weaker_levels[level].intersection(&ruled_out).eq([&level]);
        let side = if is_weakest { &mut boundary.not } else { &mut boundary.also_not };
        side.insert(display_name(level));
    }
    boundary
}

/// Returns the table's copy of an anomaly's name, if transactions can show that anomaly.
pub(crate) fn anomaly_named(name: &str) -> Option<&'static str> {
    ANOMALIES.iter().map(|(name, _)| *name).chain(["long-fork"]).find(|&known| known == name)
}

/// An anomaly's rank, where 0 is the most severe.
pub(crate) fn severity(anomaly: &str) -> usize {
    ANOMALIES.iter().position(|(name, _)| *name == anomaly).unwrap_or(ANOMALIES.len())
}

/// Whether an anomaly is a special case of another, or the same.
pub(crate) fn implies(anomaly: &str, general: &str) -> bool {
    CONSEQUENCES.implied_anomalies.get(anomaly).is_some_and(|implied| implied.contains(general))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn level(name: &str) -> Consistency {
        Consistency::parse(name).unwrap_or_else(|e| panic!("{e}"))
    }

    /// Every name in the tables is defined, and implication between anomalies is acyclic.
    #[test]
    fn the_tables_are_closed() {
        for (_, weaker) in LEVELS {
            assert!(weaker.iter().all(|w| LEVELS.iter().any(|(m, _)| m == w)), "{weaker:?}");
        }
        for (name, general) in ANOMALIES {
            assert!(general.iter().all(|g| severity(g) < ANOMALIES.len()), "{general:?}");
            assert!(general.iter().all(|g| !closure(ANOMALIES, g).contains(name)), "{name}");
        }
        for (level, anomalies) in PROSCRIBED {
            assert!(LEVELS.iter().any(|(m, _)| m == level), "{level}");
            assert!(anomalies.iter().all(|a| severity(a) < ANOMALIES.len()), "{anomalies:?}");
        }
        assert!(ALIASES.iter().all(|(_, to)| LEVELS.iter().any(|(m, _)| m == to)));
    }

    #[test]
    fn an_unknown_level_is_refused() {
        let message =
            Consistency::parse("serialisable").map_or_else(|e| e.to_string(), |_| String::new());
        assert!(message.contains("\"serialisable\""), "{message}");
        assert!(
            message.contains("PL-2.99, ") && message.contains(", strict-serializable"),
            "{message}"
        );
    }

    /// The classic cases: write skew rules out repeatable read but not snapshot isolation, and so
    /// on.
    #[test]
    fn anomalies_rule_out_levels() {
        let skew = boundary(["G2-item"]);
        assert_eq!(skew.not, BTreeSet::from(["repeatable-read"]));
        assert!(skew.also_not.contains("serializable"));
        assert!(!skew.also_not.contains("snapshot-isolation"));
        assert_eq!(boundary(["G0"]).not, BTreeSet::from(["read-uncommitted"]));
        assert_eq!(boundary(["G1b"]).not, BTreeSet::from(["read-committed"]));
        assert_eq!(
            boundary(["G-nonadjacent-item"]).not,
            BTreeSet::from(["repeatable-read", "snapshot-isolation"])
        );
        assert_eq!(
            boundary(["G-single-item"]).not,
            BTreeSet::from(["consistent-view", "repeatable-read"])
        );
        assert_eq!(boundary(["G2-item-realtime"]).not, BTreeSet::from(["strong-serializable"]));
        assert_eq!(boundary([]), Boundary::default());
        assert!(!level("snapshot-isolation").is_ruled_out_by("G2-item"));
        assert!(level("strong-snapshot-isolation").is_ruled_out_by("G-single-item-realtime"));
        assert!(
            !level("strong-session-snapshot-isolation").is_ruled_out_by("G-single-item-realtime")
        );
    }

    #[test]
    fn only_read_uncommitted_allows_dirty_reads() {
        let allow = Consistency::names().filter(|name| level(name).allows_dirty_reads());
        for name in allow {
            let weakest = ["PL-1", "strong-session-PL-1", "strong-PL-1"].map(level);
            assert!(weakest.iter().any(|weak| weak.is_same(level(name))), "{name}");
        }
        assert!(level("strong-read-uncommitted").allows_dirty_reads());
        assert!(!level("monotonic-reads").allows_dirty_reads());
    }

    #[test]
    fn the_default_implies_all_others() {
        for name in Consistency::names() {
            assert!(Consistency::default().implies(level(name)), "{name}");
        }
    }
}
