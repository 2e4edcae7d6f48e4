//! A system with two builds of its store: `--upgrade-to`.
//!
//! The description is rendered once for each build. Commands that come out differently choose between
//! their two forms when they run, by the node's [selection](NodeState::select_build). Files that come
//! out differently are rewritten when that selection changes.

use async_trait::async_trait;
use deposed_core::{
    Build, Command, NodeState, Remote, ServiceAction, StoreBuild, System, SystemError, Upgradable,
    run_step,
};

use super::described::DescribedSystem;
use super::node_config::{NewBuild, NodeConfig, NodeFile, PrimaryQuery};

impl NodeConfig {
    /// Adds `new`, which is the same node rendered for the new build.
    pub(super) fn add_new_build(&mut self, new: Self, state: &NodeState) {
        let differing = new.commands.iter().filter(|command| !self.commands.contains(command));
        let differing =
            differing.map(|(key, text)| (format!("{key} in the new build"), text.clone()));
        self.commands.extend(Vec::from_iter(differing));
        let merge = |old: &mut String, new: &str| *old = state.by_build(old, new);
        for (old, mut new) in self.services.iter_mut().zip(new.services) {
            for (old, new) in old.check_commands().zip(new.check_commands()) {
                merge(old, new);
            }
            // In an image, the same log may have another path on the node.
            let more = new.logs.iter().filter(|pattern| !old.logs.contains(pattern)).cloned();
            old.logs.extend(more.collect::<Vec<_>>());
            old.upgraded = Some(Box::new(new));
        }
        if let (Some(PrimaryQuery::Command(old)), Some(PrimaryQuery::Command(new))) =
            (&mut self.primaries, &new.primaries)
        {
            merge(old, new);
        }
        if let Some((old, new)) = self.state.as_mut().zip(new.state) {
            merge(&mut old.position, &new.position);
            old.digest.iter_mut().zip(&new.digest).for_each(|(old, new)| merge(old, new));
        }
        if let Some((old, new)) = self.fault_commands.as_mut().zip(new.fault_commands) {
            merge(&mut old.1, &new.1);
        }
        self.new_build = NewBuild { files: new.files, version: new.version };
    }

    fn files_of(&self, build: Build) -> &[NodeFile] {
        match build {
            Build::Old => &self.files,
            Build::New => &self.new_build.files,
        }
    }
}

#[async_trait]
impl Upgradable for DescribedSystem {
    fn build(&self, build: Build) -> Option<&StoreBuild> {
        match build {
            Build::Old => self.store.as_ref(),
            Build::New => self.upgrade.as_ref()?.build.as_ref(),
        }
    }

    async fn select_build(&self, remote: &dyn Remote, build: Build) -> Result<(), SystemError> {
        let config = self.config(remote.node())?;
        let state = NodeState::new(self.name(), remote.node());
        for file in config.files_of(build) {
            // The other files keep their contents, since the store may have rewritten them.
            let is_same = |other: &NodeFile| {
                (&other.path, &other.contents, other.mode)
                    == (&file.path, &file.contents, file.mode)
            };
            let other = config.files_of(build.other()).iter().find(|other| is_same(other));
            if other.is_none() {
                file.write(&state, remote).await?;
            }
            if other.is_none_or(|other| other.owner != file.owner) {
                file.set_owner(remote).await?;
            }
            for service in config.services.iter().filter(|_| other.is_none()) {
                service
                    .control(remote, ServiceAction::UpdateSeed(file.path.clone().into()))
                    .await?;
            }
        }
        state.select_build(remote, build).await
    }

    async fn build_version(
        &self,
        remote: &dyn Remote,
        build: Build,
    ) -> Result<Option<String>, SystemError> {
        let config = self.config(remote.node())?;
        let script = match build {
            Build::Old => &config.version,
            Build::New => &config.new_build.version,
        };
        let Some(script) = script else {
            return Ok(self.build(build).and_then(|store| store.version.clone()));
        };
        let output = run_step(remote, "version", Command::new(script).idempotent()).await?;
        Ok(output.lines().next().map(str::to_owned))
    }
}
