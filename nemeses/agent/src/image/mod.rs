//! Running programs from an OCI image, without a container runtime.
//!
//! An image's directory on a node holds its file system in `root`, and a [`Container`] in
//! `container.json`. Each program gets a mount namespace of its own and no other, so it has the
//! node's network and process ids, and stays in its service's cgroup. Its mounts never appear in the
//! node's namespace, where deleting the directory could reach through them.

mod account;
mod container;
mod layer;
mod prepare;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use container::Entered;
pub use container::{Container, ContainerService, Mount};
pub use prepare::{PrepareImage, UnpackLayer};

use crate::sys::rooted;
use crate::{AgentError, Result};

/// The exit status if the image could not be entered, as for `docker run`.
const FAILED: u8 = 125;

/// Runs the subcommand `image` on the image in `dir`. The arguments are one of:
///
/// - `owner`: prints the `UID:GID` of the calling service.
/// - `entrypoint [ARGUMENT...]`: runs the entry point, by default with the image's `CMD`.
/// - `run [--user USER] PROGRAM [ARGUMENT...]`: runs a program in the image's `WORKDIR`.
/// - `program PROGRAM [ARGUMENT...]`: runs a program in the calling service's data directory.
///
/// A program replaces this process. Like a shell, it exits with 126 or 127 if that fails.
pub fn main(dir: &Path, args: &[&str]) -> ExitCode {
    run(dir, args).unwrap_or_else(|error| {
        let _ = writeln!(std::io::stderr(), "deposed: {error}");
        FAILED.into()
    })
}

/// Returns where the volumes of the image in `dir` are on the node.
pub(crate) fn volumes(dir: &Path) -> Vec<PathBuf> {
    let root = dir.join("root");
    let container = Container::read(&dir.join("container.json")).unwrap_or_default();
    let real =
        container.volumes.iter().filter_map(|path| rooted::resolve(&root, path.as_ref()).ok());
    real.map(|path| root.join(path.strip_prefix("/").unwrap_or(&path))).collect()
}

fn run(dir: &Path, args: &[&str]) -> Result<ExitCode> {
    let root = dir.join("root");
    let enter = |user| Entered::new(Container::read(&dir.join("container.json"))?, &root, user);
    match args {
        ["owner"] => {
            let account = enter(None)?.account;
            let printed = writeln!(std::io::stdout(), "{}:{}", account.uid, account.gid);
            printed.map(|()| ExitCode::SUCCESS).map_err(|error| AgentError::new("print", error))
        }
        ["entrypoint", args @ ..] => enter(None)?.entrypoint(args),
        ["run", "--user", user, program, args @ ..] => enter(Some(user))?.run(program, args),
        ["run", program, args @ ..] => enter(None)?.run(program, args),
        ["program", program, args @ ..] => enter(None)?.program(program, args),
        _ => {
            Err(AgentError::new("enter the image", "expected [--user USER] PROGRAM [ARGUMENT...]"))
        }
    }
}
