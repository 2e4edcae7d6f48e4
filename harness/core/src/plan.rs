//! The test plan, stored as `plan.json`: everything needed to run a test and to check its history.
//!
//! Flags, a suite or Rust code start from [`Plan::new`] and set fields. Resolving the plan fills in
//! the defaults that depend on the system, and overwrites the fields marked *derived*. A resolved
//! plan can be edited and resolved again, which is how a run is repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use deposed_agent::member::OrchestratorKind;
use deposed_checkers::{Guarantee, Guarantees};
use serde::{Deserialize, Serialize};

pub use crate::limits::Limits;
pub use crate::protection::Protection;
use crate::{
    FaultPlan, FaultSpec, Instrument, Node, ProcedureOccasion, Regions, StoreBuild, SystemSource,
    UpgradePlan, Workload,
};

/// The schema version of `plan.json` that this build writes.
pub const PLAN_SCHEMA: u32 = 4;

/// The complete configuration of one run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Plan {
    /// The values that came from variables of the environment. They are secrets, and are never stored.
    #[serde(skip)]
    pub secrets: Vec<String>,
    /// Derived: the schema version.
    pub schema: u32,
    /// Derived: the run's short hexadecimal id, which ends the name of its directory.
    pub id: String,
    /// Derived: the time at which the plan was resolved.
    pub created: DateTime<Utc>,
    /// Derived: the version of deposed.
    pub deposed: String,
    /// The command line that produced the plan, if any.
    pub argv: Vec<String>,
    /// Random seed for operations and faults. It does not control thread or message interleaving.
    pub seed: u64,
    /// The system under test.
    pub system: SystemPlan,
    /// The client operations.
    pub workload: WorkloadPlan,
    /// The faults. An empty list selects the system's default; `none` selects no faults.
    pub faults: FaultPlan,
    /// The minimum that a run must exercise to be `valid`.
    pub required: Required,
    /// The nodes.
    pub cluster: ClusterPlan,
    /// The standing delays between them, if they stand for several regions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub regions: Option<Regions>,
    /// The number, placement and rate of clients.
    pub load: Load,
    /// Time and memory limits.
    pub limits: Limits,
    /// Whether to check during the run and stop at the first violation.
    pub fail_fast: bool,
    /// The kinds of stall, such as `no-progress`, that earlier runs of the same validation or reduction had. A single
    /// stall of such a kind is then a recurrence, and so a violation.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub earlier_stalls: BTreeSet<String>,
    /// Derived: software versions, added once the system is running.
    pub environment: Option<Environment>,
}

/// The system under test and its configuration.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SystemPlan {
    /// The name of a registered system, or the path of a `system.toml`.
    pub locator: String,
    /// The options that the user set.
    pub set: BTreeMap<String, String>,
    /// Overrides of the system's guarantees as `NAME=VALUE`, applied in order.
    pub guarantee_overrides: Vec<String>,
    /// The version of the store to fetch, instead of the packaged one.
    pub version: Option<String>,
    /// A directory with a local build of the store, instead of the packaged one.
    pub path: Option<PathBuf>,
    /// A container image, instead of the one that the description names or of the packaged store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// The second build, to which the `upgrade` fault moves the nodes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade: Option<UpgradePlan>,
    /// Derived: the name that the system's description declares.
    pub name: String,
    /// Derived: the system's description.
    pub source: Option<SystemSource>,
    /// Derived: the program that runs the store's containers, if one does.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub orchestrator: Option<OrchestratorKind>,
    /// Derived: the Service through which clients go, instead of each to its member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Derived: the version and checksum of the selected build. Resolving the plan again keeps
    /// the digest of an image, unless this field is cleared.
    pub build: Option<StoreBuild>,
    /// Derived: the images of the services that do not run in the store's, by the service's name.
    /// Resolving the plan again keeps their digests.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub other_images: BTreeMap<String, StoreBuild>,
    /// Derived: the SHA-256 of the files that a system from a directory uploads.
    pub uploads_sha256: Option<String>,
    /// Derived: all options, including defaults.
    pub options: BTreeMap<String, String>,
    /// Derived: the guarantees that are checked.
    pub guarantees: Guarantees,
    /// Derived: the time that the system says it needs to replace a failed node.
    #[serde(with = "humantime_serde", skip_serializing_if = "Option::is_none")]
    pub failover_time: Option<Duration>,
    /// Derived: statements from the vendor's documentation.
    #[serde(rename = "claims")]
    pub statements: Vec<VendorStatement>,
    /// Derived: the mechanisms that protect against anomalies, and can be switched off.
    pub protections: Vec<Protection>,
    /// Derived: the timers on which the time of a failover depends.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub timers: Vec<Timer>,
    /// Derived: regular expressions that mark a crash in a node's log.
    pub crash_patterns: Vec<String>,
    /// Derived: regular expressions that announce a stop on purpose in a node's log.
    pub shutdown_patterns: Vec<String>,
    /// Derived: the names of the system's faults that are single administrative actions.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<String>,
    /// Derived: whether the clients leave their driver's own retries and failover on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_client_retries: bool,
    /// Derived: whether even a single write may leave a lock behind when its client's host is cut off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub writes_may_strand_locks: bool,
    /// Derived: the kinds of fault that the store's manual rules out, each with the reason.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub declined_faults: BTreeMap<String, String>,
    /// Whether it names no leader, and so has no failover to show.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_leaderless: bool,
    /// Derived: the occasions on which the store may need its `[recover]`, if it has one. Older plans leave out
    /// the default, which is a lost majority.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recover_after: Option<Vec<ProcedureOccasion>>,
    /// The instruments that have failed their controls. Nothing that relies on one counts as a challenge.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub failed_instruments: BTreeSet<Instrument>,
}

/// A statement from a vendor's documentation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VendorStatement {
    /// The name of the anomaly, guarantee or checker that the statement is about.
    pub subject: String,
    /// The statement, as given in the system's description.
    pub quote: String,
    /// The place where it is published.
    pub source: String,
}

/// A timer of a store, as it is set for a run and as its vendor ships it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timer {
    /// Its name in the store's manual.
    pub name: String,
    /// Its value in the run.
    #[serde(with = "humantime_serde")]
    pub value: Duration,
    /// The vendor's default.
    #[serde(with = "humantime_serde")]
    pub vendor: Duration,
}

/// The workload and its options.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WorkloadPlan {
    /// The name of a registered workload, several separated by commas, or `all`, which resolving
    /// replaces by their names. Empty selects the system's default.
    pub name: String,
    /// The workload's options. Resolving adds the defaults.
    pub options: BTreeMap<String, u64>,
    /// Derived: whether a run under faults needs a failover to be `valid`.
    pub tests_failover: bool,
    /// Derived: the guarantees that the workload exists to test.
    pub guarantees: Vec<Guarantee>,
    /// Derived: the same for each workload of a mix, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<String, Vec<Guarantee>>,
}

impl WorkloadPlan {
    /// The name that selects every workload that the system supports and that can be mixed.
    pub const ALL: &'static str = "all";

    /// Returns the guarantees of one workload of a mix, or else those of the whole run.
    pub fn guarantees_of(&self, part: Option<&str>) -> &[Guarantee] {
        part.and_then(|name| self.parts.get(name)).unwrap_or(&self.guarantees)
    }
}

/// Lower bounds below which a run's verdict is `unknown`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Required {
    /// Failovers. The default is one for a failover workload under faults, otherwise zero.
    pub failovers: Option<u64>,
    /// Derived: whether every fault is a single action, such as a switchover. No fault then holds
    /// an old leader, so a failover is not expected to test one.
    pub only_handovers: bool,
}

/// The nodes of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterPlan {
    /// [`ClusterPlan::EMBEDDED`], or the path of a cluster file.
    pub origin: String,
    /// The nodes. Empty selects an embedded lab of the system's default size. For a store in containers,
    /// resolving moves them to `hosts`, and puts the store's members here.
    pub nodes: Vec<Node>,
    /// Derived: the machines on which the members of a store in containers can run. Otherwise empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<Node>,
    /// Derived: the names of the nodes that clients connect to.
    pub client_nodes: Vec<String>,
    /// The nodes that hold no replica, such as a coordinator or a shared volume.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub helpers: Vec<String>,
}

impl ClusterPlan {
    /// The origin of a cluster that the run creates on the local machine.
    pub const EMBEDDED: &str = "embedded lab";

    /// Whether the run creates its own lab.
    pub fn is_embedded(&self) -> bool {
        self.origin == Self::EMBEDDED
    }

    /// Returns the machines that have an agent and a claim: the hosts of a store in containers, or else the nodes.
    pub fn machines(&self) -> &[Node] {
        if self.hosts.is_empty() { &self.nodes } else { &self.hosts }
    }
}

impl Default for ClusterPlan {
    fn default() -> Self {
        Self {
            origin: Self::EMBEDDED.into(),
            nodes: Vec::new(),
            hosts: Vec::new(),
            client_nodes: Vec::new(),
            helpers: Vec::new(),
        }
    }
}

/// The client load.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Load {
    /// Number of concurrent clients. Zero selects three per node.
    pub concurrency: usize,
    /// Whether clients run on the nodes they connect to, instead of on the controller.
    pub on_nodes: bool,
    /// Total operations per second. `None` means unthrottled.
    pub rate: Option<f64>,
}

impl Default for Load {
    fn default() -> Self {
        Self { concurrency: 0, on_nodes: false, rate: Some(300.0) }
    }
}

/// The software found on the nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Environment {
    /// The version of the store that was running, such as `3.4.23`.
    pub system_version: Option<String>,
    /// The version that the second build reported, in a run with an upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upgrade_version: Option<String>,
    /// The nodes, by name.
    pub nodes: BTreeMap<String, Host>,
}

/// The software on one machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Host {
    /// The output of `uname -sr`.
    pub kernel: String,
    /// The distribution and its release.
    pub os: String,
    /// The versions of the system's packages.
    pub packages: BTreeMap<String, String>,
}

impl Plan {
    /// Returns the time within which a healthy majority must make progress, if the system has a
    /// failover time. It is the recovery time, unless that was set below its default.
    pub fn progress_bound(&self) -> Option<Duration> {
        let elections = self.system.failover_time? * 3;
        Some(elections.max(Limits::RECOVERY_TIME).max(self.limits.recovery_time()))
    }

    /// Creates the default plan for a registered system or the path of a `system.toml`.
    pub fn new(system: impl Into<String>, seed: u64) -> Self {
        let system = SystemPlan { locator: system.into(), ..SystemPlan::default() };
        Self { schema: PLAN_SCHEMA, seed, system, ..Self::default() }
    }

    /// The version of the store that was found running, or else the one requested.
    ///
    /// A banner such as `Valkey server v=9.1.0 sha=30d80890` is reduced to its version number.
    pub fn system_version(&self) -> Option<&str> {
        self.system_banner().map(version_in)
    }

    /// Returns the store's version in full, as the nodes reported it or else as it was requested.
    pub fn system_banner(&self) -> Option<&str> {
        let found = self.environment.as_ref().and_then(|e| e.system_version.as_deref());
        found.or(self.system.version.as_deref())
    }

    /// Returns whether the plan's faults include an upgrade.
    pub fn has_upgrade(&self) -> bool {
        self.fault_specs().into_iter().any(FaultSpec::is_upgrade)
    }

    /// Names the build that the run upgrades to: by the version that it reported, or else as it was
    /// requested. A checksum tells it from a first build of the same version.
    pub fn upgrade_version(&self) -> Option<String> {
        let UpgradePlan { to, build } =
            self.system.upgrade.as_ref().filter(|_| self.has_upgrade())?;
        let found = self.environment.as_ref().and_then(|e| e.upgrade_version.as_deref());
        let fetched = build.as_ref().and_then(|build| build.version.as_deref());
        Some(match (found.or(fetched).map(version_in), build) {
            (Some(version), Some(build)) if Some(version) == self.system_version() => {
                format!("{version} (build {:.8})", build.sha256)
            }
            (Some(version), _) => version.into(),
            (None, _) => to.to_string(),
        })
    }

    /// Records the guarantees that `workload` tests. Returns an error for each of the `NAME=VALUE`
    /// overrides that asks for another one, which the run would otherwise ignore.
    pub fn select_guarantees(
        &mut self,
        workload: &dyn Workload,
        overrides: &[String],
    ) -> Vec<String> {
        self.workload.guarantees = workload.guarantees(&self.system.guarantees);
        let of_part = |part: &Arc<dyn Workload>| {
            (part.name().to_owned(), part.guarantees(&self.system.guarantees))
        };
        self.workload.parts = workload.parts().iter().map(of_part).collect();
        let refusal = |assignment: &String| {
            let setting = Guarantees::unchecked(assignment, &self.workload.guarantees)?;
            Some(format!(
                "--guarantee {assignment}: the {} workload cannot check {setting}; leave it out, \
                 or choose a --workload that does",
                workload.name()
            ))
        };
        overrides.iter().filter_map(refusal).collect()
    }

    /// The distinct fault specifications, also of a scenario. Empty for `none`.
    pub fn fault_specs(&self) -> Vec<&FaultSpec> {
        self.faults.distinct(crate::scenario::Scenario::steps)
    }

    /// The workload and faults as in the path of the run directory: `register+partition+kill`.
    pub fn label(&self) -> String {
        let faults = match &self.faults.scenario {
            Some(scenario) => vec![scenario.name.clone()],
            None => self.fault_specs().iter().map(ToString::to_string).collect(),
        };
        // A trigger has spaces and wildcards, which would need quoting in a path.
        let workload = if self.workload.parts.is_empty() { &self.workload.name } else { "mixed" };
        let label = [vec![workload.to_owned()], faults].concat().join("+");
        match label.contains(' ') {
            true => label.replace(' ', "-").replace(['*', '?', '$'], "_"),
            false => label,
        }
    }
}

/// Returns the first dotted number of a banner, with a suffix such as `-rc1`. A line that begins
/// with a digit, or has no such number, is taken to be a version already.
fn version_in(banner: &str) -> &str {
    let first_line = banner.lines().next().unwrap_or_default();
    let is_numeric = |text: &str| text.starts_with(|c: char| c.is_ascii_digit());
    if is_numeric(first_line) {
        return first_line;
    }
    let words = banner.split(|c: char| c.is_whitespace() || "=,:()".contains(c));
    let mut words = words.map(|word| word.trim_start_matches('v'));
    words.find(|word| is_numeric(word) && word.contains('.')).unwrap_or(first_line)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_banner_is_reduced_to_its_version() {
        for (banner, version) in [
            ("Valkey server v=9.1.0 sha=30d80890:0 malloc=jemalloc-5.3.0", "9.1.0"),
            ("Keepalived v2.2.7-rc1 (01/16,2022)\nCopyright", "2.2.7-rc1"),
            ("3.0.2 (PostgreSQL 15.8)", "3.0.2 (PostgreSQL 15.8)"),
            ("main", "main"),
        ] {
            assert_eq!(version_in(banner), version);
        }
    }
}
