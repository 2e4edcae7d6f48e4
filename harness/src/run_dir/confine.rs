//! Keeps reads and writes inside a directory that came from elsewhere, and so may name or link to any
//! file on this machine.

use std::path::{Path, PathBuf};
use std::{fs, io};

use anyhow::anyhow;

use crate::Failure;

/// Resolves the name of a file that is to be read from `dir`.
///
/// # Errors
/// Unless it is a regular file inside the directory.
pub(crate) fn resolve_inside(dir: &Path, name: impl AsRef<Path>) -> io::Result<PathBuf> {
    let path = dir.join(name).canonicalize()?;
    if !path.starts_with(dir.canonicalize()?) {
        return Err(io::Error::other("it leads out of the directory"));
    }
    if !path.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(path)
}

/// Checks that every path below `dir` stays there, so that files can be created and opened by name.
///
/// # Errors
/// If it has a device, a pipe, or a link that does not lead to something inside it.
pub(crate) fn ensure_self_contained(dir: &Path) -> Result<(), Failure> {
    let root = dir.canonicalize().map_err(Failure::usage)?;
    let is_inside = |path: &PathBuf| {
        path.canonicalize()
            .is_ok_and(|real| real.starts_with(&root) && (real.is_file() || real.is_dir()))
    };
    // A run that is under way may have renamed a file since it was listed.
    let exists = |path: &PathBuf| path.symlink_metadata().is_ok();
    match files_below(&root).into_iter().find(|path| !is_inside(path) && exists(path)) {
        None => Ok(()),
        Some(path) => Err(Failure::usage(anyhow!(
            "{} leads out of {}, or is not a regular file: delete it",
            path.display(),
            root.display()
        ))),
    }
}

/// Lists all entries below a directory other than directories, without following links. Any other
/// `path` is returned itself.
pub(crate) fn files_below(path: &Path) -> Vec<PathBuf> {
    if path.is_symlink() || !path.is_dir() {
        return vec![path.into()];
    }
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.flat_map(|entry| files_below(&entry.path())).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_links_that_stay_inside_are_accepted() {
        for (target, is_accepted) in [
            ("../plan.json", true),
            (".", true),
            ("../../precious", false),
            ("../../to-be-created", false),
            ("../..", false),
            ("/dev/null", false),
        ] {
            let outer = tempfile::tempdir().unwrap();
            let run = outer.path().join("run");
            fs::create_dir_all(run.join("shrink")).unwrap();
            fs::write(run.join("plan.json"), "").unwrap();
            fs::write(outer.path().join("precious"), "").unwrap();
            symlink(target, run.join("shrink/001.log")).unwrap();
            assert_eq!(ensure_self_contained(&run).is_ok(), is_accepted, "{target}");
        }
    }
}
