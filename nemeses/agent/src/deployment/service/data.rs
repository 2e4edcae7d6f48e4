//! A service's data directory: its owner, its wiping, and the *seed*, which is a copy of the files that
//! the setup put there. Configuration inside the data directory has to return after a wipe.

use std::fs;
use std::os::unix::fs::lchown;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::Service;
use super::members::SERVICE_MARKER;
use crate::deployment::record::{DirectoryKind, Record, directories};
use crate::sys::account::Owner;
use crate::sys::files;
use crate::sys::tool::{Tool, copy};
use crate::{AgentError, Result};

/// The file `owner`: who has the service's files, and the settings from which that followed.
#[derive(PartialEq, Serialize, Deserialize)]
struct Ownership {
    owner: Owner,
    user: Option<String>,
    image: Option<PathBuf>,
}

impl Service {
    /// Like [`Self::owned_data`], but the path is the store's, and so may be one in its container.
    pub(in crate::deployment) fn owned_store_data(&self) -> Result<PathBuf> {
        match self.container().zip(self.data()) {
            Some((container, data)) => self.data_in(&container, data),
            None => self.owned_data(),
        }
    }

    /// Returns the real path of the data directory on the host, if faults may destroy its contents.
    pub(in crate::deployment) fn owned_data(&self) -> Result<PathBuf> {
        let refuse = |reason: String| self.error("use the data of", reason);
        let missing = || refuse("it has no data directory: set `data` in system.toml".into());
        let data = self.data().ok_or_else(missing)?;
        let shown = data.display();
        if self.spec.is_container {
            return Err(refuse(format!(
                "{shown} is in a container, and is left to its orchestrator"
            )));
        }
        let real = data.canonicalize();
        let Some(unit) = &self.spec.unit else {
            let record = Record::of(&self.id.deployment);
            let owned =
                real.ok().filter(|real| directories::owns(&record, DirectoryKind::Data, real));
            return owned.ok_or_else(|| {
                refuse(format!("{shown} is not the directory that deposed created"))
            });
        };
        if !self.spec.allows_data_loss {
            return Err(refuse(format!(
                "{shown} belongs to {unit}: pass --allow-data-loss to let faults damage it"
            )));
        }
        let real = real.map_err(AgentError::at("resolve", data))?;
        directories::check_not_system_directory(&real).map_err(refuse)?;
        Ok(real)
    }

    pub(in crate::deployment) fn wipe(&self) -> Result<()> {
        let real = self.owned_data()?;
        if self.is_running()? {
            return Err(self.error("wipe the data of", "stop it first"));
        }
        directories::empty(&real)?;
        files::sync_file_system(&real)
    }

    pub(super) fn has_lost_its_data(&self) -> bool {
        self.data().is_some_and(|data| data.is_dir() && directories::is_empty(data))
    }

    pub(super) fn save_seed(&self) -> Result<()> {
        if self.data().is_none() {
            return Ok(());
        }
        let real = self.owned_data()?;
        directories::check_no_mounts(&real).map_err(AgentError::at("copy", &real))?;
        // The files must also survive a power cut.
        files::sync_tree(&real)?;
        if files::entries(&real).is_empty() {
            Ok(())
        } else {
            copy(&real, &self.record_file("seed"))
        }
    }

    pub(super) fn restore_seed(&self) -> Result<()> {
        let Some(data) = self.data() else { return Ok(()) };
        for entry in files::entries(&self.record_file("seed")) {
            copy(&entry, &data.join(entry.file_name().unwrap_or_default()))?;
        }
        files::sync_file_system(data)
    }

    pub(in crate::deployment) fn update_seed(&self, path: &Path) -> Result<()> {
        let relative = self.data().and_then(|data| path.strip_prefix(data).ok());
        let seed = relative.map(|relative| self.record_file("seed").join(relative));
        let Some(seed) = seed.filter(|seed| seed.is_file()) else { return Ok(()) };
        copy(path, &seed)?;
        files::sync(&seed)
    }

    /// Returns the user who has the service's files, unless that is root by default.
    pub(super) fn owner(&self) -> Option<Owner> {
        Some(files::read_json::<Ownership>(&self.record_file("owner"))?.owner)
    }

    /// Gives the service's files to its user, if that is new: another build may have another.
    pub(super) fn hand_over(&self) -> Result<()> {
        let recorded: Option<Ownership> = files::read_json(&self.record_file("owner"));
        let known = recorded
            .as_ref()
            .filter(|known| known.user == self.spec.user && known.image == self.spec.image);
        let owner = match known {
            Some(known) => Some(known.owner),
            None => self.look_up_owner()?,
        };
        let Some(owner) = owner else { return Ok(()) };
        // An upgrade rewrites these.
        for file in self.spec.own_files.iter().filter(|file| file.exists()) {
            lchown(file, Some(owner.uid), Some(owner.gid))
                .map_err(AgentError::at("set the owner of", file))?;
        }
        if known.is_some() {
            return Ok(());
        }
        if recorded.is_none_or(|recorded| recorded.owner != owner) {
            let logs = files::parent_of(&self.spec.log_file);
            set_owner_of_tree(
                &logs.canonicalize().map_err(AgentError::at("resolve", logs))?,
                owner,
            )?;
            if self.data().is_some() {
                let real = self.owned_data()?;
                set_owner_of_tree(&real, owner)?;
                files::sync_file_system(&real)?;
                set_owner_of_tree(&self.record_file("seed"), owner)?;
            }
        }
        let ownership =
            Ownership { owner, user: self.spec.user.clone(), image: self.spec.image.clone() };
        files::save(&self.record_file("owner"), &ownership)
    }

    fn look_up_owner(&self) -> Result<Option<Owner>> {
        let Some(image) = &self.spec.image else {
            return self.spec.user.as_deref().map(Owner::of_user).transpose();
        };
        let agent = Tool::new(&image.join("agent").to_string_lossy());
        let agent = agent.env(SERVICE_MARKER, &self.id.run_directory());
        let answer = agent.args(["image", &image.to_string_lossy(), "owner"]).run()?;
        Ok(Owner::parse(&answer))
    }
}

fn set_owner_of_tree(real: &Path, owner: Owner) -> Result<()> {
    directories::check_no_mounts(real).map_err(AgentError::at("set the owner of", real))?;
    let mut set_owner =
        |path: &Path, _: &fs::Metadata| lchown(path, Some(owner.uid), Some(owner.gid));
    files::walk(real, &mut set_owner).map_err(AgentError::at("set the owner of", real))
}
