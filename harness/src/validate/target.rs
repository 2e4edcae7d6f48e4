//! A design on one cluster, ready for a search.

use anyhow::anyhow;
use deposed_lab::MAX_NODES;

use super::store::Store;
use crate::Failure;
use crate::campaign::Campaigns;
use crate::cluster::Hosts;
use crate::plan::{self, Design, Plan, Test};

/// The smallest cluster with a majority and a minority, which has the fastest trials.
const DEFAULT_LAB_NODES: u8 = 3;

pub(crate) struct Target {
    pub(super) design: Design,
    /// The plan that trials start from. It is unresolved and has secrets, but names the build.
    pub(super) base: Plan,
    /// The same plan resolved, without faults other than an upgrade.
    pub(crate) test: Test,
    pub(super) store: Store,
}

/// The build of the store to obtain.
#[derive(Clone, Copy)]
pub(crate) enum Fetch<'a> {
    /// None, so that there is no side effect.
    Nothing,
    Current,
    /// That of a campaign which is under way, even if the tags of its images have moved.
    Like(&'a Plan),
}

impl Target {
    /// Places a design on `hosts`, or else in a lab.
    pub(crate) fn new(
        campaigns: &Campaigns,
        design: &Design,
        hosts: Option<&Hosts>,
        fetch: Fetch<'_>,
    ) -> Result<Self, Failure> {
        let (registry, consent) = (&campaigns.registry, campaigns.consent());
        let mut design = design.clone();
        design.anchor(&std::env::current_dir().unwrap_or_default());
        let mut base = Plan::new("", plan::random_seed());
        design.apply(&mut base)?;
        base.faults.faults = deposed_core::FaultPlan::none().faults;
        let declared = registry.system(&base.system.locator)?.summary()?.info.defaults.nodes;
        let declared = declared.map(|size| size.clamp(1, MAX_NODES.into()) as u8);
        base.cluster =
            plan::hosts_or_lab(hosts, design.lab_nodes.or(declared).unwrap_or(DEFAULT_LAB_NODES));
        if let Fetch::Like(begun) = fetch {
            take_builds(&mut base, begun);
        }

        // One workload need not check every guarantee that the user asks for, but some workload must.
        let mut plain = base.clone();
        let overrides = std::mem::take(&mut plain.system.guarantee_overrides);
        let mut test = match fetch {
            Fetch::Nothing => plan::validate(plain, registry, consent)?,
            _ => campaigns.resolve(plain)?,
        };
        take_builds(&mut base, &test.plan);
        if !test.plan.cluster.hosts.is_empty() {
            base.cluster = test.plan.cluster.clone();
        }
        let refuse = |one: &str, why: &str| Failure::usage(anyhow!("--guarantee {one}: {why}"));
        for one in &overrides {
            test.plan.system.guarantees.apply(one).map_err(|why| refuse(one, &why.to_string()))?;
        }
        deposed_nemeses::Nemeses::check_consent(&*test.system)
            .map_err(|error| Failure::usage(anyhow!("{error}")))?;
        let store =
            Store::new(&test, &base, consent, hosts.is_none() && design.lab_nodes.is_none());
        if let Some(one) = overrides.iter().find(|one| !store.can_check(one)) {
            return Err(refuse(one, "none of the workloads that the client supports checks it"));
        }
        Ok(Self { design, base, test, store })
    }

    /// Checks a design against every cluster, and fetches its store and what a lab needs.
    pub(super) fn prepare(
        campaigns: &Campaigns,
        design: &Design,
        pool: &[Hosts],
    ) -> Result<Self, Failure> {
        let mut targets = Vec::new();
        for hosts in Hosts::places(pool) {
            let target = Self::new(campaigns, design, hosts, Fetch::Current)?;
            if let Some(warning) =
                hosts.and_then(|hosts| target.test.exposure_warning(&hosts.nodes))
            {
                campaigns.note(&warning);
            }
            targets.push(target);
        }
        let target = targets.swap_remove(0);
        if let Some(name) = design.literal_secret(&target.test) {
            return Err(Failure::usage(anyhow!(
                "--set {name} holds a secret, which must not be stored: put it into an environment \
                 variable and pass --set '{name}=${{VARIABLE}}'"
            )));
        }
        campaigns.install(pool, target.test.system.info())?;
        // The options are stored with their variables, which `shrink` expands only for this user.
        let mut literal = Plan::default();
        target.recorded_design()?.apply_literally(&mut literal)?;
        plan::remember(&literal, &campaigns.registry);
        Ok(target)
    }

    /// Returns the design with variables only in its options. Every plan has the rest anyway.
    pub(super) fn recorded_design(&self) -> Result<Design, Failure> {
        Ok(Design { set: self.design.set.clone(), ..self.design.expanded()? })
    }
}

fn take_builds(plan: &mut Plan, from: &Plan) {
    plan.system.build.clone_from(&from.system.build);
    plan.system.other_images.clone_from(&from.system.other_images);
    plan.system.upgrade.clone_from(&from.system.upgrade);
}
