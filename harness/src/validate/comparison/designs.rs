//! The designs of a comparison, and the words that tell them apart.

use std::collections::BTreeSet;

use deposed_analysis::comparison::ComparedDesign;
use deposed_checkers::{Consistency, Guarantee, Stream};
use deposed_core::plan::{Plan, Protection};

use crate::validate::target::Target;

impl Target {
    pub(super) fn compared(&self, name: String, reference: Option<usize>) -> ComparedDesign {
        let plan = &self.test.plan;
        ComparedDesign {
            name,
            system: plan.system.name.clone(),
            arguments: self.design.arguments(),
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

/// Returns the weakest level that implies those of all designs, if these differ and one of the workloads has
/// transactions. Held to its own, each design could keep it, and they would seem alike.
pub(super) fn common_level(targets: &[&Target], workloads: &[String]) -> Option<Consistency> {
    let all = targets.iter().flat_map(|target| &target.store.workloads);
    let transactional = Vec::from_iter(all.filter(|own| {
        workloads.contains(&own.name) && own.guarantees.contains(&Guarantee::Isolation)
    }));
    // A stream that declares no level has a weaker one than other stores.
    let are_streams = transactional.iter().all(|own| own.guarantees.contains(&Guarantee::Delivery));
    let level = |target: &&Target| {
        let declared = &target.test.plan.system.guarantees;
        if are_streams { Stream::new(declared).consistency } else { declared.level() }
    };
    let levels = Vec::from_iter(targets.iter().map(level));
    if transactional.is_empty() || levels.iter().all(|&level| level == levels[0]) {
        return None;
    }
    Consistency::ALL.into_iter().find(|common| levels.iter().all(|&level| common.implies(level)))
}

/// Returns the guarantees in which the designs may differ, by what they declare and by their protections.
pub(super) fn guarantees_at_stake(targets: &[&Target]) -> BTreeSet<Guarantee> {
    let level = |target: &Target| target.test.plan.system.guarantees.level();
    let mut at_stake = BTreeSet::new();
    for other in &targets[1..] {
        at_stake.extend(&targets[0].store.waived ^ &other.store.waived);
        at_stake.extend((level(targets[0]) != level(other)).then_some(Guarantee::Isolation));
    }
    at_stake.extend(switched_protections(targets).flat_map(Protection::guarantees));
    at_stake
}

/// Returns the protections whose options differ between designs of the first one's store.
pub(super) fn switched_protections<'t>(
    targets: &'t [&Target],
) -> impl Iterator<Item = &'t Protection> {
    let first = &targets[0].test.plan.system;
    let differs = move |option: &String| {
        let mut systems = targets.iter().map(|target| &target.test.plan.system);
        systems.any(|other| {
            other.name == first.name && other.options.get(option) != first.options.get(option)
        })
    };
    first.protections.iter().filter(move |protection| protection.off.keys().any(differs))
}
