//! The flags that say what a validation tests. The coordinator passes them on to its workers.

use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_core::Regions;
use deposed_lab::MAX_NODES;

use crate::cli::hosts::Hosts;
use crate::cli::values::{GuaranteeArgs, SecretArgs, image, pair, parse, upgrade_to, values_of};
use crate::plan::{self, Consent, Plan, Test};
use crate::suite::manifest::{expand_variables, variables_in};
use crate::validate::store::{Store, Target};
use crate::{Failure, Registry};

/// The smallest cluster with a majority and a minority, which has the fastest trials.
const DEFAULT_LAB_NODES: u8 = 3;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct TargetArgs {
    /// A system from `deposed list`, or the path of a system.toml
    system: String,
    /// Set an option of the system in all trials
    ///
    /// Pass a secret as '${VARIABLE}'.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair::<'=', String>)]
    set: Vec<(String, String)>,
    /// Fetch and test this version instead of the packaged one
    #[arg(long, value_name = "VERSION")]
    store_version: Option<String>,
    /// Test your own build of the store from this directory
    #[arg(long, value_name = "DIR", conflicts_with = "store_version")]
    store_path: Option<PathBuf>,
    /// Test this container image: a registry reference or an archive
    #[arg(long, value_name = "IMAGE", value_parser = image, conflicts_with_all = ["store_version", "store_path"])]
    store_image: Option<String>,
    /// Also test rolling upgrades to this version, directory or image
    #[arg(long, value_name = "BUILD")]
    upgrade_to: Option<String>,
    #[command(flatten)]
    guarantees: GuaranteeArgs,
    #[command(flatten)]
    secrets: SecretArgs,
    /// Nodes in each lab [default: the system's or 3, and also 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
    pub(in crate::cli) lab_nodes: Option<u8>,
    /// Delay the links between regions, as in east=n1+n2,west=n3,east/west=40ms
    ///
    /// The times are round trips. One without names is that of all other pairs. A fault can name a region
    /// as its target.
    #[arg(long, value_name = "LAYOUT", hide_short_help = true)]
    regions: Option<Regions>,
}

impl TargetArgs {
    /// Parses the arguments that [`Self::words`] has made. A flag overrides an earlier one.
    pub(in crate::cli) fn from_words(words: &[String]) -> Result<Self, Failure> {
        parse("validate", words)
    }

    /// Returns a plan with the store that the flags name. Variables in options are not expanded.
    pub(in crate::cli) fn plan(&self) -> Result<Plan, Failure> {
        let mut plan = Plan::new(&self.system, plan::random_seed());
        plan.system.set = self.set.iter().cloned().collect();
        plan.system.version.clone_from(&self.store_version);
        plan.system.path = self.store_path.as_deref().map(absolute).transpose()?;
        plan.system.image.clone_from(&self.store_image);
        plan.system.upgrade = upgrade_to(self.upgrade_to.as_deref())?;
        plan.regions.clone_from(&self.regions);
        Ok(plan)
    }

    /// Builds the plan, and fetches the store unless it is cached. `begun` is the plan of a validation
    /// that is under way, whose images are kept even if their tags have moved.
    pub(in crate::cli) fn resolve(
        &self,
        hosts: Option<&Hosts>,
        registry: &Registry,
        consent: Consent,
        begun: Option<&Plan>,
    ) -> Result<Target, Failure> {
        let base = self.base(hosts, registry, begun)?;
        let test = crate::cli::with_progress(|notice| {
            plan::resolve(base.clone(), registry, consent, notice)
        })?;
        self.target(base, test, consent)
    }

    /// Like [`Self::resolve`], without fetching the store, and so without any side effect.
    pub(in crate::cli) fn validate(
        &self,
        hosts: Option<&Hosts>,
        registry: &Registry,
        consent: Consent,
    ) -> Result<Target, Failure> {
        let base = self.base(hosts, registry, None)?;
        let test = plan::validate(base.clone(), registry, consent)?;
        self.target(base, test, consent)
    }

    /// Lists what a validation on `hosts`, or else in a lab, may do. Also returns its store.
    pub(in crate::cli) fn dry_run(
        &self,
        hosts: Option<&Hosts>,
        registry: &Registry,
        consent: Consent,
    ) -> Result<(String, Store), Failure> {
        let Target { test, store, .. } = self.validate(hosts, registry, consent)?;
        let nodes = hosts.map_or(&[][..], |hosts| &hosts.nodes);
        Ok((plan::dry_run_of_search(&test, nodes, &store.search()), store))
    }

    /// Returns the unresolved plan of these flags on `hosts`, or else in a lab.
    fn base(
        &self,
        hosts: Option<&Hosts>,
        registry: &Registry,
        begun: Option<&Plan>,
    ) -> Result<Plan, Failure> {
        let mut base = self.plan()?;
        let (names, values): (Vec<_>, Vec<_>) = self.set.iter().cloned().unzip();
        base.secrets = values_of(variables_in(&values).chain(self.secrets.names()));
        let values = expand_variables(&values).map_err(|error| Failure::usage(anyhow!(error)))?;
        base.system.set = names.into_iter().zip(values).collect();
        base.system.build = begun.and_then(|plan| plan.system.build.clone());
        base.system.other_images =
            begun.map(|plan| plan.system.other_images.clone()).unwrap_or_default();
        let second = begun.and_then(|plan| plan.system.upgrade.clone());
        base.system.upgrade = second.or(base.system.upgrade);
        base.faults.faults = deposed_core::FaultPlan::none().faults;

        if let Some(hosts) = hosts {
            base.cluster = hosts.plan.clone();
        } else {
            let declared = registry.system(&self.system)?.summary()?.info.defaults.nodes;
            let declared = declared.map(|size| size.clamp(1, MAX_NODES.into()) as u8);
            base.cluster =
                plan::embedded_lab(self.lab_nodes.or(declared).unwrap_or(DEFAULT_LAB_NODES));
        }
        Ok(base)
    }

    /// Completes `base` and the `test` that was made from it with the builds and the guarantees.
    fn target(&self, mut base: Plan, mut test: Test, consent: Consent) -> Result<Target, Failure> {
        base.system.build.clone_from(&test.plan.system.build);
        base.system.other_images.clone_from(&test.plan.system.other_images);
        base.system.upgrade.clone_from(&test.plan.system.upgrade);

        // One workload need not check every guarantee that the user asks for, but some workload must.
        base.system.guarantee_overrides = self.guarantees.assignments();
        let refuse = |one: &str, why: &str| Failure::usage(anyhow!("--guarantee {one}: {why}"));
        for one in &base.system.guarantee_overrides {
            test.plan.system.guarantees.apply(one).map_err(|why| refuse(one, &why.to_string()))?;
        }
        deposed_nemeses::Nemeses::check_consent(&*test.system)
            .map_err(|error| Failure::usage(anyhow!("{error}")))?;
        let may_grow = base.cluster.is_embedded() && self.lab_nodes.is_none();
        let store = Store::new(&test, &base, consent, may_grow);
        match base.system.guarantee_overrides.iter().find(|one| !store.can_check(one)) {
            Some(one) => {
                Err(refuse(one, "none of the workloads that the client supports checks it"))
            }
            None => Ok(Target { base, test, store }),
        }
    }

    /// Refuses a secret that would be stored with the workers' arguments.
    pub(in crate::cli) fn refuse_literal_secrets(&self, test: &Test) -> Result<(), Failure> {
        match self.set.iter().find(|(_, value)| test.redactor.text(value) != *value) {
            None => Ok(()),
            Some((name, _)) => Err(Failure::usage(anyhow!(
                "--set {name} holds a secret, which must not be stored: put it into an environment \
                 variable and pass --set '{name}=${{VARIABLE}}'"
            ))),
        }
    }

    /// Returns these flags as arguments that mean the same in any working directory.
    pub(in crate::cli) fn words(&self) -> Result<Vec<String>, Failure> {
        let file = Some(Path::new(&self.system)).filter(|path| path.is_file());
        let system = file.map(absolute).transpose()?.map(|path| path.display().to_string());
        let path = self.store_path.as_deref().map(absolute).transpose()?;
        let mut words = vec![system.unwrap_or_else(|| self.system.clone())];
        words.extend(self.set.iter().map(|(name, value)| format!("--set={name}={value}")));
        words.extend(self.store_version.iter().map(|version| format!("--store-version={version}")));
        words.extend(path.map(|path| format!("--store-path={}", path.display())));
        words.extend(self.store_image.iter().map(|image| format!("--store-image={image}")));
        let upgrade = upgrade_to(self.upgrade_to.as_deref())?;
        words.extend(upgrade.map(|upgrade| format!("--upgrade-to={}", upgrade.to)));
        words.extend(self.guarantees.assignments().iter().map(|one| format!("--guarantee={one}")));
        words.extend(self.secrets.names().map(|name| format!("--secret-variable={name}")));
        words.extend(self.lab_nodes.map(|nodes| format!("--lab-nodes={nodes}")));
        words.extend(self.regions.iter().map(|regions| format!("--regions={regions}")));
        Ok(words)
    }
}

fn absolute(path: &Path) -> Result<PathBuf, Failure> {
    std::path::absolute(path).map_err(Failure::usage)
}
