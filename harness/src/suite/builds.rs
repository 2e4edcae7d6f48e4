//! Detects that a store has changed between the start of an execution and its resumption.
//!
//! A night that tested half of its cells before an upgrade and half after it says nothing about either build. What
//! this machine can see is compared before the night is resumed ([`change`]). What is installed on other hosts shows
//! only in the new runs, so it is compared afterwards ([`mixture`]).

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use deposed_workloads::local_store;

use super::night::SuiteDir;
use super::record::summarize;
use crate::plan::{self, Consent, Design, Plan};
use crate::redact::REDACTED;
use crate::run_dir::RunDir;
use crate::{RegisteredSystem, Registry};

/// The start of the problem of an execution that has tested two builds of a store.
const MIXED: &str = "the results mix builds";

/// The versions and builds that runs found, by the arguments that select the store.
pub(crate) type Tested = BTreeMap<String, BTreeSet<String>>;

/// Lists the directory of each trial, with the arguments that select its build: `etcd --store-version=3.5`.
fn trials(dir: &SuiteDir) -> Vec<(String, PathBuf)> {
    let mut trials = Vec::new();
    for (series, (cell, records)) in dir.cells().enumerate() {
        let Design { set, guarantees, lab_nodes, regions, .. } = Design::default();
        let store = Design { set, guarantees, lab_nodes, regions, ..cell.design.clone() }
            .arguments()
            .join(" ");
        trials.extend(
            records.iter().map(|record| (store.clone(), dir.trial_dir(series, record.number))),
        );
    }
    trials
}

/// Names something that differs from what the execution's runs used, as far as this machine can
/// tell. With `local_labs`, the nodes have this machine's packages.
pub(crate) fn change(dir: &SuiteDir, registry: &Registry, local_labs: bool) -> Option<String> {
    if dir.night().problem.is_some_and(|problem| problem.starts_with(MIXED)) {
        return Some("the store".into());
    }
    for plan in last_plans(dir) {
        if local_labs && let Some(package) = changed_package(&plan) {
            return Some(package);
        }
        if let Some(file) = changed_file(plan, registry) {
            return Some(file);
        }
    }
    None
}

/// Returns for each store the plan of the last run that got as far as to record its environment.
fn last_plans(dir: &SuiteDir) -> Vec<Plan> {
    let mut by_store = BTreeMap::new();
    for (store, path) in trials(dir) {
        if let Some(run) = RunDir::open(&path)
            && let Ok(plan) = run.plan()
            && plan.environment.is_some()
        {
            by_store.insert(store, plan);
        }
    }
    by_store.into_values().collect()
}

fn changed_package(plan: &Plan) -> Option<String> {
    let node = plan.environment.as_ref()?.nodes.values().next()?;
    for (name, before) in &node.packages {
        if let Some(now) = installed_version(name)
            && now != *before
        {
            return Some(format!("the package {name} ({before}, now {now})"));
        }
    }
    None
}

fn installed_version(package: &str) -> Option<String> {
    let query = Command::new("dpkg-query").args(["-W", "-f", "${Version}", package]).output();
    String::from_utf8(query.ok()?.stdout).ok()
}

/// Compares the description, the local builds and the uploaded files with those that a plan has recorded.
fn changed_file(mut plan: Plan, registry: &Registry) -> Option<String> {
    let before = plan.system.clone();
    let RegisteredSystem::Described(source) = registry.system(&before.locator).ok()? else {
        return None;
    };
    // A text with secrets was not stored as it is.
    if let Some(stored) = &before.source
        && !stored.text.contains(REDACTED)
        && stored.text != source.text
    {
        return Some(source.label);
    }

    let mut local_builds = Vec::from_iter(before.path.as_deref().zip(before.build.as_ref()));
    if let Some(upgrade) = &before.upgrade {
        local_builds.extend(upgrade.to.path().zip(upgrade.build.as_ref()));
    }
    for (path, build) in local_builds {
        let is_same = local_store(&source, path).is_ok_and(|now| now.sha256 == build.sha256);
        if !is_same {
            return Some(format!("the build in {}", path.display()));
        }
    }

    // This plan is never run, so it needs neither its secrets nor anybody's consent.
    plan.system.set.retain(|_, value| !value.contains(REDACTED));
    let test = plan::validate(plan, registry, Consent { install: true, data_loss: true }).ok()?;
    if plan::uploads_checksum(&*test.system) != before.uploads_sha256 {
        return Some(format!("a file that {} uploads", source.label));
    }
    None
}

/// Lists what the execution's runs have tested so far.
pub(crate) fn tested(dir: &SuiteDir) -> Tested {
    let mut tested = Tested::new();
    for (store, path) in trials(dir) {
        tested
            .entry(store)
            .or_default()
            .extend(summarize(&path).and_then(|(_, result)| result.tested()));
    }
    tested
}

/// Describes a store of which a resumption has tested another build. On other machines, that shows
/// only afterwards.
pub(crate) fn mixture(before: &Tested, after: &Tested) -> Option<String> {
    before.iter().find_map(|(store, earlier)| {
        let old = earlier.first()?;
        let new = after.get(store)?.difference(earlier).next()?;
        Some(format!("{MIXED}: {store} was {old}, and {new} after --resume"))
    })
}
