//! The designs of a comparison, and the words that tell them apart.

use std::collections::BTreeSet;

use anyhow::anyhow;
use deposed_analysis::comparison::Design;
use deposed_checkers::Guarantee;
use deposed_core::plan::Plan;

use crate::Failure;
use crate::validate::store::Target;

/// A design as the user has chosen it.
pub(crate) struct Candidate {
    /// The arguments of `deposed validate` that select it.
    pub(crate) arguments: Vec<String>,
    pub(crate) target: Target,
}

impl Candidate {
    pub(super) fn design(&self, name: String, reference: Option<usize>) -> Design {
        let plan = &self.target.test.plan;
        Design {
            name,
            system: plan.system.name.clone(),
            arguments: self.arguments.clone(),
            nodes: plan.cluster.nodes.len(),
            timers: plan.system.timers.clone(),
            reference,
        }
    }
}

/// Names each design by what sets it apart. Those that nothing sets apart are numbered.
pub(super) fn names(targets: &[&Target]) -> Vec<String> {
    let plans = Vec::from_iter(targets.iter().map(|target| &target.test.plan));
    let mut names = Vec::from_iter(plans.iter().map(|plan| traits(plan, &plans).join(", ")));
    if BTreeSet::from_iter(&names).len() < names.len() {
        for (number, name) in (1..).zip(&mut names) {
            *name = format!("{name} #{number}").trim().into();
        }
    }
    names
}

/// Lists the ways in which a plan differs from some of the others.
fn traits(plan: &Plan, all: &[&Plan]) -> Vec<String> {
    let system = &plan.system;
    let same_store = Vec::from_iter(all.iter().filter(|other| other.system.name == system.name));
    let mut traits = Vec::new();
    if same_store.len() < all.len() {
        traits.push(system.name.clone());
    }
    if same_store.iter().any(|other| build(other) != build(plan)) {
        traits.push(build(plan));
    }
    for (name, value) in &system.options {
        if same_store.iter().any(|other| other.system.options.get(name) != Some(value)) {
            traits.push(format!("{name}={value}"));
        }
    }
    let nodes = plan.cluster.nodes.len();
    if same_store.iter().any(|other| other.cluster.nodes.len() != nodes) {
        traits.push(deposed_report::counted(nodes as u64, "node"));
    }
    if all.iter().any(|other| other.regions != plan.regions) {
        traits.push(plan.regions.as_ref().map_or("one region".into(), ToString::to_string));
    }
    traits
}

/// Names the build that a plan asks for.
fn build(plan: &Plan) -> String {
    let system = &plan.system;
    let version = system.version.as_ref().map(|version| format!("version {version}"));
    let path = system.path.as_ref().map(|path| path.display().to_string());
    version.or(path).or(system.image.clone()).unwrap_or("the default build".into())
}

/// Refuses designs whose transactions are held to different levels. Each could keep its own, and they would
/// seem alike.
pub(super) fn refuse_unequal_levels(targets: &[&Target], workload: &str) -> Result<(), Failure> {
    let mut workloads = targets.iter().flat_map(|target| &target.store.workloads);
    let has_transactions =
        workloads.any(|own| own.name == workload && own.guarantees.contains(&Guarantee::Isolation));
    let levels = targets.iter().map(|target| target.test.plan.system.guarantees.level().as_str());
    let levels = Vec::from_iter(BTreeSet::from_iter(levels));
    if has_transactions && levels.len() > 1 {
        return Err(Failure::usage(anyhow!(
            "the designs promise different levels ({}), but must be held to one: pass the one that \
             you need as --consistency",
            levels.join(", ")
        )));
    }
    Ok(())
}
