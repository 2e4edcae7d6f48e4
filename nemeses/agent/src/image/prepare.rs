//! Turning the layers of an image into a directory from which services can start.

use std::fs::{self, File, Permissions};
use std::io::{self, BufReader};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Container, Mount, layer};
use crate::session::Session;
use crate::sys::{files, rooted};
use crate::{AgentError, Request, Result};

/// The time limit for one layer, which may have gigabytes.
const TIME_LIMIT: Duration = Duration::from_secs(900);

/// Applies a layer to the file system of an image.
#[derive(Debug, Serialize, Deserialize)]
pub struct UnpackLayer {
    /// The image's directory.
    pub dir: PathBuf,
    /// The layer. It is deleted if it is damaged.
    pub file: PathBuf,
    /// The SHA-256 of that file.
    pub sha256: String,
}

impl Request for UnpackLayer {
    /// Whether the layer was intact. If not, nothing was unpacked.
    type Reply = bool;
    const TIME_LIMIT: Duration = TIME_LIMIT;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<bool> {
        // The node's other users must not reach the image's set-user-ID programs.
        set_mode(&self.dir, 0o700).map_err(AgentError::at("protect", &self.dir))?;
        let open = || File::open(&self.file).map_err(AgentError::at("open", &self.file));
        if files::sha256(open()?).map_err(AgentError::at("read", &self.file))? != self.sha256 {
            return files::remove(&self.file).map(|()| false);
        }
        layer::apply(&self.dir.join("root"), BufReader::new(open()?)).map(|()| true)
    }
}

/// Completes the directory of an image whose layers have been unpacked.
#[derive(Debug, Serialize, Deserialize)]
pub struct PrepareImage {
    /// The image's directory.
    pub dir: PathBuf,
    /// Its configuration and its services.
    pub container: Container,
    /// The name of its `STOPSIGNAL` without `SIG`, unless it is the usual one.
    pub stop_signal: Option<String>,
    /// The programs that get a wrapper in `bin`. The first must exist in the image, and the others may.
    pub programs: Vec<String>,
    /// The parts of data directories that are mounted on their own.
    pub volumes: Vec<PathBuf>,
    /// The directories that replace the image's own log directories.
    pub log_directories: Vec<Mount>,
}

impl Request for PrepareImage {
    type Reply = ();
    const TIME_LIMIT: Duration = TIME_LIMIT;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<()> {
        self.prepare().map_err(|error| AgentError::new("prepare the image", error))?;
        files::sync_file_system(&self.dir)
    }
}

impl PrepareImage {
    fn prepare(&self) -> io::Result<()> {
        let root = self.dir.join("root");
        // A copy of its own, so that a service can restart after a newer deposed has replaced the agent.
        fs::copy("/proc/self/exe", self.dir.join("agent"))?;
        files::write_json(&self.dir.join("container.json"), &self.container)?;
        if let Some(signal) = &self.stop_signal {
            fs::write(self.dir.join("stop-signal"), signal)?;
        }
        self.write_wrapper("deposed_entrypoint", "entrypoint")?;
        self.write_wrapper("deposed_image", "run")?;
        for (index, program) in self.programs.iter().enumerate() {
            if self.container.find(&root, program).is_some() {
                self.write_wrapper(program, &format!("program {}", quote(program)?))?;
            } else if index == 0 {
                return Err(io::Error::other(format!("the image has no `{program}` in its PATH")));
            }
        }
        self.volumes.iter().try_for_each(fs::create_dir_all)?;
        for Mount { target, source } in &self.log_directories {
            if has_programs(&rooted::below(&root, &rooted::resolve(&root, target)?))? {
                return Err(io::Error::other(format!(
                    "`logs` would hide the programs in the image's {}: have the store write its logs \
                     to a directory of their own",
                    target.display()
                )));
            }
            // An entry point that starts as root may switch to any user.
            fs::create_dir_all(source)?;
            set_mode(source, 0o1777)?;
        }
        Ok(())
    }

    /// Writes the program through which a description's commands start one of the image.
    fn write_wrapper(&self, name: &str, arguments: &str) -> io::Result<()> {
        let dir = quote(&self.dir.to_string_lossy())?;
        let path = self.dir.join("bin").join(name);
        fs::create_dir_all(files::parent_of(&path))?;
        fs::write(&path, format!("#!/bin/sh\nexec {dir}/agent image {dir} {arguments} \"$@\"\n"))?;
        set_mode(&path, 0o755)
    }
}

fn has_programs(directory: &Path) -> io::Result<bool> {
    let mut has_any = false;
    files::walk(directory, &mut |_, found| {
        has_any |= found.is_file() && found.mode() & 0o111 != 0 && found.len() > 0;
        Ok(())
    })?;
    Ok(has_any)
}

fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, Permissions::from_mode(mode))
}

fn quote(word: &str) -> io::Result<String> {
    shlex::try_quote(word).map(Into::into).map_err(io::Error::other)
}
