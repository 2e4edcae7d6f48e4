//! Detects that a store has changed between the start of an execution and its resumption.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use deposed_workloads::local_store;

use super::attempt::summarize;
use super::dir::SuiteDir;
use super::manifest::Cell;
use crate::plan::{self, Consent, Plan};
use crate::redact::REDACTED;
use crate::run_dir::RunDir;
use crate::{RegisteredSystem, Registry};

/// The start of the problem of an execution that has tested two builds of a store.
const MIXED: &str = "the results mix builds";

/// The versions and builds that runs found, by the arguments that select the store.
pub(crate) type Tested = BTreeMap<String, BTreeSet<String>>;

/// Joins the arguments of a cell that select the store: `etcd --store-version=3.5`.
fn store(cell: &Cell) -> String {
    let selects = |arg: &&String| arg.starts_with("--store-") || arg.starts_with("--upgrade-to");
    let selectors = cell.args[1..].iter().filter(selects);
    Vec::from_iter(cell.args[..1].iter().chain(selectors).map(String::as_str)).join(" ")
}

/// Names something that differs from what the execution's runs used, as far as this machine can
/// tell. With `local_labs`, the nodes have this machine's packages.
pub(crate) fn change(dir: &SuiteDir, registry: &Registry, local_labs: bool) -> Option<String> {
    if dir.night().problem.is_some_and(|problem| problem.starts_with(MIXED)) {
        return Some("the store".into());
    }
    let mut plans = BTreeMap::new();
    for cell in &dir.manifest.cells {
        let runs = dir.run_dirs(cell);
        let recorded = runs.iter().filter_map(|path| RunDir::open(path)?.plan().ok());
        plans.extend(recorded.filter(|plan| plan.environment.is_some()).map(|p| (store(cell), p)));
    }
    plans.into_values().find_map(|plan| {
        let packages = local_labs.then(|| changed_package(&plan)).flatten();
        packages.or_else(|| changed_files(plan, registry))
    })
}

fn changed_package(plan: &Plan) -> Option<String> {
    let node = plan.environment.as_ref()?.nodes.values().next()?;
    node.packages.iter().find_map(|(name, before)| {
        let query = Command::new("dpkg-query").args(["-W", "-f", "${Version}", name]).output();
        let now = String::from_utf8(query.ok()?.stdout).ok()?;
        (now != *before).then(|| format!("the package {name} ({before}, now {now})"))
    })
}

fn changed_files(mut plan: Plan, registry: &Registry) -> Option<String> {
    let before = plan.system.clone();
    let RegisteredSystem::Described(source) = registry.system(&before.locator).ok()? else {
        return None;
    };
    let stored = before.source.filter(|stored| !stored.text.contains(REDACTED));
    if stored.is_some_and(|stored| stored.text != source.text) {
        return Some(source.label);
    }
    let second =
        before.upgrade.as_ref().and_then(|upgrade| upgrade.to.path().zip(upgrade.build.as_ref()));
    for (path, build) in before.path.as_deref().zip(before.build.as_ref()).into_iter().chain(second)
    {
        if local_store(&source, path).ok().is_none_or(|now| now.sha256 != build.sha256) {
            return Some(format!("the build in {}", path.display()));
        }
    }
    // This plan is never run, so it needs neither its secrets nor anybody's consent.
    plan.system.set.retain(|_, value| !value.contains(REDACTED));
    let test = plan::validate(plan, registry, Consent { install: true, data_loss: true }).ok()?;
    (plan::uploads_checksum(&*test.system) != before.uploads_sha256)
        .then(|| format!("a file that {} uploads", source.label))
}

/// Lists what the execution's runs have tested so far.
pub(crate) fn tested(dir: &SuiteDir) -> Tested {
    let mut tested = Tested::new();
    for cell in &dir.manifest.cells {
        let runs = dir.run_dirs(cell);
        let builds = runs.iter().filter_map(|run| summarize(run)?.1.tested());
        tested.entry(store(cell)).or_default().extend(builds);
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
