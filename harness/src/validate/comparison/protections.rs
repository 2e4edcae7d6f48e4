//! Plans the comparison in which a store's protections are switched off one at a time.
//!
//! Each protection gets the user's design with it, the same without it, and the same without it and one of the
//! others. All three are held to what the first one promises, since a description waives what it knows to be lost.

use std::collections::BTreeMap;

use anyhow::anyhow;
use deposed_analysis::comparison::{Cover, Layout, SwitchedProtection};
use deposed_checkers::Guarantees;
use deposed_core::plan::Protection;

use super::{ComparisonPlan, Prepare, Selection, experiments};
use crate::Failure;
use crate::plan::Consent;
use crate::validate::target::Target;

type Options = BTreeMap<String, String>;

/// The designs and experiments so far.
struct Planner<'a> {
    own: &'a Target,
    prepare: Prepare<'a>,
    selection: Selection<'a>,
    layout: Layout,
    candidates: Vec<Target>,
}

impl ComparisonPlan {
    /// Plans the table of the protections in `names`, or of all that the description of `own` has. Also returns
    /// the designs.
    ///
    /// # Errors
    /// If the description lacks one of them, or a design cannot play its experiments.
    pub(crate) fn of_protections(
        own: &Target,
        names: &[String],
        prepare: Prepare<'_>,
        selection: Selection<'_>,
        consent: Consent,
    ) -> Result<(Self, Vec<Target>), Failure> {
        let mut planner =
            Planner { own, prepare, selection, layout: Layout::default(), candidates: Vec::new() };
        for protection in selected(own, names)? {
            planner.add_protection(protection)?;
        }
        let targets = Vec::from_iter(&planner.candidates);
        Ok((Self::complete(planner.layout, &targets, consent)?, planner.candidates))
    }
}

fn selected<'a>(own: &'a Target, names: &[String]) -> Result<Vec<&'a Protection>, Failure> {
    let system = &own.test.plan.system.name;
    let all = &own.store.protections;
    if all.is_empty() {
        return Err(Failure::nothing_selected(anyhow!(
            "{system} has no protection that deposed can switch off: name some under [protections] in \
             its description, which must not be that of an attached store"
        )));
    }
    let known = Vec::from_iter(all.iter().map(|protection| protection.name.as_str()));
    if let Some(unknown) = names.iter().find(|name| !known.contains(&name.as_str())) {
        return Err(Failure::nothing_selected(anyhow!(
            "{system} has no protection `{unknown}`; it has {}",
            known.join(", ")
        )));
    }
    Ok(all
        .iter()
        .filter(|protection| names.is_empty() || names.contains(&protection.name))
        .collect())
}

impl Planner<'_> {
    fn add_protection(&mut self, protection: &Protection) -> Result<(), Failure> {
        let name = &protection.name;
        let mut options = self.own.store.options.clone();
        options.extend(protection.on.clone());
        let is_own = options == self.own.store.options;
        let label = if is_own { "as configured".into() } else { format!("with {name}") };
        let with = self.add_design(label, &options, None)?;

        let protections = self.own.store.protections.iter();
        // One that shares an option with it is an alternative to it, and cannot be on beside it.
        let is_beside = |other: &&Protection| {
            other.is_on(&options)
                && other.off.keys().all(|option| !protection.off.contains_key(option))
        };
        let others = Vec::from_iter(protections.filter(is_beside));
        options.extend(protection.off.clone());
        let without = self.add_design(format!("without {name}"), &options, Some(with))?;

        let workloads = self.workloads(protection, with)?;
        let mut experiments = Vec::new();
        for workload in &workloads {
            for fault in &self.faults(protection)? {
                experiments.push(experiments::add(
                    &mut self.layout,
                    workload,
                    Some(fault),
                    protection.after.as_ref(),
                    &[with, without],
                ));
            }
        }
        experiments::add(&mut self.layout, &workloads[0], None, None, &[with, without]);

        let mut covers = Vec::new();
        for other in others {
            if other.guarantees().is_disjoint(&protection.guarantees()) {
                continue;
            }
            let mut options = options.clone();
            options.extend(other.off.clone());
            let label = format!("without {name} and {}", other.name);
            let without_both = self.add_design(label, &options, Some(without))?;
            for &experiment in &experiments {
                self.layout.experiments[experiment].designs.push(without_both);
            }
            covers.push(Cover { name: other.name.clone(), without_both });
        }
        self.layout.protections.push(SwitchedProtection {
            name: name.clone(),
            note: protection.note.clone(),
            guarantees: protection.guarantees(),
            experiments,
            with,
            without,
            covers,
        });
        Ok(())
    }

    /// Adds the design with these values of all options, unless it has been added under that name. Returns its
    /// position.
    fn add_design(
        &mut self,
        name: String,
        options: &Options,
        reference: Option<usize>,
    ) -> Result<usize, Failure> {
        if let Some(position) = self.layout.designs.iter().position(|design| design.name == name) {
            return Ok(position);
        }
        let changed =
            options.iter().filter(|(name, value)| self.own.store.options.get(*name) != Some(value));
        let mut design = self.own.design.clone();
        design.set.extend(changed.map(|(name, value)| (name.clone(), value.clone())));
        let mut candidate = (self.prepare)(&design)?;
        if let Some(reference) = reference {
            let promising = &self.candidates[reference];
            let own = &candidate.test.plan.system.guarantees;
            let mut demands = demands(&promising.test.plan.system.guarantees, own);
            demands.retain(|demand| promising.store.can_check(demand));
            design.guarantees.guarantee.extend(demands);
            candidate = (self.prepare)(&design)?;
        }
        self.layout.designs.push(candidate.compared(name, reference));
        self.candidates.push(candidate);
        Ok(self.candidates.len() - 1)
    }

    /// Returns the workloads that the user or the description names, or else one that tests the protection's
    /// guarantees in the design that has it.
    fn workloads(&self, protection: &Protection, with: usize) -> Result<Vec<String>, Failure> {
        for named in [self.selection.workloads, &protection.workloads] {
            if !named.is_empty() {
                return Ok(named.to_vec());
            }
        }
        let target = &self.candidates[with];
        let usual = experiments::default_workload(&[target])?;
        let guarantees = protection.guarantees();
        let mut suitable = Vec::from_iter(&target.store.workloads);
        suitable.retain(|workload| workload.guarantees.iter().any(|own| guarantees.contains(own)));
        suitable.sort_by_key(|workload| {
            (workload.name != usual, workload.name != target.test.plan.workload.name)
        });
        // Every workload tests guarantees such as recovery.
        Ok(vec![suitable.first().map_or(usual, |workload| workload.name.clone())])
    }

    fn faults(&self, protection: &Protection) -> Result<Vec<deposed_core::FaultSpec>, Failure> {
        for named in [self.selection.faults, &protection.faults] {
            if !named.is_empty() {
                return Ok(named.to_vec());
            }
        }
        experiments::default_faults(&[self.own])
    }
}

/// Lists the values of `--guarantee` that hold a design to the promises of another, where it makes fewer itself.
fn demands(promised: &Guarantees, own: &Guarantees) -> Vec<String> {
    let is_checked = |setting: Option<bool>| setting != Some(false);
    let is_linearizable = |of: &Guarantees| of.linearizable_reads && !of.regular_reads;
    let settings = [
        ("durability", promised.durability, own.durability),
        ("linearizable_reads", is_linearizable(promised), is_linearizable(own)),
        ("committed_reads", promised.committed_reads, own.committed_reads),
        ("mutex", promised.mutex, own.mutex),
        ("fencing", promised.fencing, own.fencing),
        ("convergence", promised.convergence, own.convergence),
        ("lease", is_checked(promised.lease), is_checked(own.lease)),
        ("writes_once", is_checked(promised.writes_once), is_checked(own.writes_once)),
    ];
    let mut demands = Vec::new();
    for (name, is_promised, is_own) in settings {
        let has_own_exceptions =
            own.except.contains_key(name) && !promised.except.contains_key(name);
        if is_promised && (!is_own || has_own_exceptions) {
            demands.push(format!("{name}=true"));
        }
    }
    if promised.tolerates_crashes != own.tolerates_crashes {
        demands.push(format!("tolerates_crashes={}", promised.tolerates_crashes));
    }
    if promised.regular_reads && !own.linearizable_reads {
        demands.push("linearizable_reads=regular".into());
    }
    if promised.level() != own.level() {
        demands.push(format!("consistency={}", promised.level().as_str()));
    }
    demands
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_design_is_held_to_a_promise_that_it_makes_only_under_some_faults() {
        let promised = Guarantees::default();
        for (name, value) in
            [("durability", "except power-loss"), ("tolerates_crashes", "minority")]
        {
            let mut own = promised.clone();
            own.set(name, value).unwrap();
            assert!(demands(&own, &own).is_empty());
            for demand in demands(&promised, &own) {
                let (name, value) = demand.split_once('=').unwrap();
                own.set(name, value).unwrap();
            }
            assert_eq!(own, promised);
        }
    }
}
