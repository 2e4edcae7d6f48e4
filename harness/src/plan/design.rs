//! The store that is tested, as the user has chosen it.

use std::path::Path;

use anyhow::anyhow;
use deposed_core::Regions;
use deposed_core::plan::Plan;
use deposed_lab::MAX_NODES;
use deposed_workloads::ImageReference;
use serde::{Deserialize, Serialize};

use super::values::{GuaranteeArgs, build_choice, image, pair};
use super::{Test, variables};
use crate::Failure;

/// A store with its build, options, size, regions and guarantees.
///
/// Each field is a flag of the commands, a key of a suite and a field of the records. In the system, the build
/// and the options, `${NAME}` stands for a variable of the environment, whose value is a secret.
#[derive(Debug, Clone, Default, clap::Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Design {
    /// A system from `deposed list`, or the path of a system.toml
    #[arg(default_value = "", hide_default_value = true)]
    pub system: String,
    /// Set an option of the system
    ///
    /// `deposed list systems` shows the options. Pass a secret as '${VARIABLE}'.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair::<'=', String>)]
    pub set: Vec<(String, String)>,
    /// Fetch and test this version instead of the packaged one
    #[arg(long, value_name = "VERSION")]
    pub store_version: Option<String>,
    /// Test your own build of the store from this directory
    #[arg(long, value_name = "DIR", conflicts_with = "store_version")]
    pub store_path: Option<String>,
    /// Test this container image: a registry reference or an archive
    #[arg(long, value_name = "IMAGE", conflicts_with_all = ["store_version", "store_path"])]
    pub store_image: Option<String>,
    /// Also test rolling upgrades to this version, directory or image
    #[arg(long, value_name = "BUILD")]
    pub upgrade_to: Option<String>,
    /// The guarantees that differ from the description's.
    #[command(flatten)]
    #[serde(flatten)]
    pub guarantees: GuaranteeArgs,
    /// Nodes in the temporary lab [default: the system's, or 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=i64::from(MAX_NODES)))]
    pub lab_nodes: Option<u8>,
    /// Delay the links between regions, as in east=n1+n2,west=n3,east/west=40ms
    ///
    /// The times are round trips. One without names is that of all other pairs. A fault can name a region
    /// as its target.
    #[arg(long, value_name = "LAYOUT", hide_short_help = true)]
    pub regions: Option<Regions>,
}

impl Design {
    /// Creates the default design of a registered system, or of the `system.toml` at a path.
    pub fn new(system: impl Into<String>) -> Self {
        Self { system: system.into(), ..Self::default() }
    }

    /// Makes a plan test this design. Whatever the design leaves open stays as it is, and so do the nodes.
    ///
    /// # Errors
    /// If a variable is not set, or a build's name is malformed.
    pub fn apply(&self, plan: &mut Plan) -> Result<(), Failure> {
        plan.secrets.extend(self.variables().iter().filter_map(|name| std::env::var(name).ok()));
        self.expanded()?.apply_literally(plan)
    }

    /// Like [`Self::apply`], without reading the environment.
    pub(crate) fn apply_literally(&self, plan: &mut Plan) -> Result<(), Failure> {
        let system = &mut plan.system;
        if !self.system.is_empty() {
            (system.locator, system.source) = (self.system.clone(), None);
        }
        system.set.extend(self.set.clone());
        system.guarantee_overrides.extend(self.guarantees.assignments());
        if self.names_build() {
            // Without the earlier build, an image's tag is looked up again.
            system.build = None;
            system.version.clone_from(&self.store_version);
            system.path = self
                .store_path
                .as_ref()
                .map(std::path::absolute)
                .transpose()
                .map_err(Failure::usage)?;
            system.image =
                self.store_image.as_deref().map(image).transpose().map_err(Failure::usage)?;
        }
        if let Some(build) = &self.upgrade_to {
            let refuse = |error| Failure::usage(anyhow!("--upgrade-to: {error}"));
            system.upgrade = Some(build_choice(build).map_err(refuse)?.into());
        }
        plan.regions = self.regions.clone().or(plan.regions.take());
        Ok(())
    }

    const fn names_build(&self) -> bool {
        self.store_version.is_some() || self.store_path.is_some() || self.store_image.is_some()
    }

    /// Returns the same system with the choices that `changes` makes.
    pub(crate) fn with(&self, changes: &Self) -> Self {
        let guarantee = [self.guarantees.assignments(), changes.guarantees.assignments()].concat();
        Self {
            system: self.system.clone(),
            set: [&self.set[..], &changes.set].concat(),
            upgrade_to: changes.upgrade_to.clone().or(self.upgrade_to.clone()),
            guarantees: GuaranteeArgs { guarantee, consistency: None },
            lab_nodes: changes.lab_nodes.or(self.lab_nodes),
            regions: changes.regions.clone().or(self.regions.clone()),
            ..if changes.names_build() { changes } else { self }.clone()
        }
    }

    /// Makes its paths mean the same in any working directory, given the absolute one that they start from.
    pub(crate) fn anchor(&mut self, base: &Path) {
        let is_path = self.system.contains('/') || self.system.ends_with(".toml");
        let system = is_path.then_some(&mut self.system);
        let upgrade = self.upgrade_to.as_mut().filter(|build| base.join(build).exists());
        for path in [system, self.store_path.as_mut(), upgrade].into_iter().flatten() {
            if !path.starts_with("${") {
                *path = base.join(&*path).display().to_string();
            }
        }
        if let Some(name) = self.store_image.as_mut().filter(|name| !name.starts_with("${"))
            && let Ok(reference) = ImageReference::parse(name, base)
        {
            *name = reference.to_string();
        }
    }

    /// Returns whether the flag with this name is one of the [texts](Self::texts).
    pub(crate) fn takes_variables_in(flag: &str) -> bool {
        ["system", "set", "upgrade-to"].contains(&flag) || flag.starts_with("store-")
    }

    /// Lists the texts that may have variables.
    fn texts(&mut self) -> impl Iterator<Item = &mut String> {
        let Self { system, set, store_version, store_path, store_image, upgrade_to, .. } = self;
        let builds = [store_version, store_path, store_image, upgrade_to].into_iter().flatten();
        set.iter_mut().map(|(_, value)| value).chain(builds).chain([system])
    }

    pub(crate) fn variables(&self) -> Vec<String> {
        self.clone().texts().flat_map(|text| variables::names(text)).map(String::from).collect()
    }

    /// Returns the design with the values of its variables.
    pub(crate) fn expanded(&self) -> Result<Self, Failure> {
        let mut design = self.clone();
        for text in design.texts() {
            *text =
                variables::expand(text, |_| true).map_err(|why| Failure::usage(anyhow!(why)))?;
        }
        Ok(design)
    }

    /// Names an option whose secret is written out, and would be stored with the design. `test` is made from it.
    pub(crate) fn literal_secret(&self, test: &Test) -> Option<&str> {
        let is_secret = |value: &str| !value.contains("${") && test.redactor.text(value) != value;
        self.set.iter().find(|(_, value)| is_secret(value)).map(|(name, _)| name.as_str())
    }

    /// Spells the design as arguments, for a reader.
    pub(crate) fn arguments(&self) -> Vec<String> {
        let mut words = vec![self.system.clone()];
        words.extend(self.set.iter().map(|(name, value)| format!("--set={name}={value}")));
        for (flag, value) in [
            ("store-version", &self.store_version),
            ("store-path", &self.store_path),
            ("store-image", &self.store_image),
            ("upgrade-to", &self.upgrade_to),
        ] {
            words.extend(value.iter().map(|value| format!("--{flag}={value}")));
        }
        words.extend(self.guarantees.assignments().iter().map(|one| format!("--guarantee={one}")));
        words.extend(self.lab_nodes.map(|nodes| format!("--lab-nodes={nodes}")));
        words.extend(self.regions.iter().map(|regions| format!("--regions={regions}")));
        words
    }
}

/// Returns whether two resolved plans test the same build and configuration on as many nodes.
pub(crate) fn is_same_store(a: &Plan, b: &Plan) -> bool {
    let builds = |plan: &Plan| {
        let second = plan.system.upgrade.iter().map(|upgrade| &upgrade.build);
        let both = [&plan.system.build].into_iter().chain(second);
        Vec::from_iter(both.map(|build| build.as_ref().map(|build| build.sha256.clone())))
    };
    let description = |plan: &Plan| plan.system.source.as_ref().map(|source| source.text.clone());
    description(a) == description(b)
        && builds(a) == builds(b)
        && a.system.uploads_sha256 == b.system.uploads_sha256
        && a.system.set == b.system.set
        && a.system.guarantees == b.system.guarantees
        && a.regions == b.regions
        && a.cluster.nodes.len() == b.cluster.nodes.len()
}
