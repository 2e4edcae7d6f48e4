//! The directory of a Compose file, which is all that the file may read.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use indexmap::IndexMap;

use crate::run_dir::{follow_inside, resolve_inside};

/// A mounted directory with more files and directories than this is not configuration.
const ENTRIES_MAX: usize = 64;

/// The real path of the directory.
pub(super) struct Project(PathBuf);

/// A file that is mounted in a container.
#[derive(Clone)]
pub(super) struct MountedFile {
    pub(super) contents: Contents,
    /// Its permissions, without the set-ID bits.
    pub(super) mode: u32,
}

#[derive(Clone)]
pub(super) enum Contents {
    /// A path in the project, without links.
    File(PathBuf),
    /// Text in the Compose file.
    Text(String),
}

/// The kind of source that a bind mount has.
#[derive(PartialEq)]
pub(super) enum Source {
    File,
    /// An empty directory, or one that Compose would create.
    Empty,
    /// A directory with files, or something outside the project.
    Other,
}

impl Project {
    pub(super) fn of(compose_file: &Path) -> io::Result<Self> {
        std::path::absolute(compose_file)?.with_file_name("").canonicalize().map(Self)
    }

    /// The name of the directory.
    pub(super) fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into()
    }

    /// Reads a text file. Fails unless it is a regular file of the project.
    pub(super) fn read(&self, name: &str) -> io::Result<String> {
        fs::read_to_string(resolve_inside(&self.0, relative(name.as_ref())?)?)
    }

    fn follow(&self, name: &Path) -> io::Result<PathBuf> {
        follow_inside(&self.0, relative(name)?)
    }

    pub(super) fn source(&self, name: &str) -> Source {
        let is_empty = |dir| fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_none());
        match self.follow(name.as_ref()) {
            Ok(path) if path.is_file() => Source::File,
            Ok(path) if is_empty(&path) => Source::Empty,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Source::Empty,
            _ => Source::Other,
        }
    }

    /// Lists the file `source`, or those below that directory, by their paths in a container that has it
    /// at `target`. Adds what is left out to `omissions`.
    pub(super) fn mount(
        &self,
        source: &str,
        target: &str,
        omissions: &mut Vec<String>,
    ) -> IndexMap<String, MountedFile> {
        let mut pending = vec![(PathBuf::from(source), target.to_owned())];
        let mut files = IndexMap::new();
        let mut left_out = Vec::new();
        // The limit also ends a cycle of links.
        for _ in 0..ENTRIES_MAX {
            let Some((name, to)) = pending.pop() else { break };
            let found = self.follow(&name).and_then(|path| {
                let metadata = path.metadata()?;
                let from = path.strip_prefix(&self.0);
                let from = from.map_err(io::Error::other)?.to_owned();
                if metadata.is_file() {
                    let mode = metadata.permissions().mode() & 0o777;
                    files.insert(to.clone(), MountedFile { contents: Contents::File(from), mode });
                    return Ok(());
                }
                for entry in fs::read_dir(&path)? {
                    let entry = entry?.file_name();
                    pending.push((name.join(&entry), format!("{to}/{}", entry.display())));
                }
                Ok(())
            });
            if let Err(error) = found {
                left_out.push(format!("the mount of {} at {to}: {error}", name.display()));
            }
        }
        if !pending.is_empty() {
            omissions.push(format!("the mount of {source} at {target}: it has too many files"));
            return IndexMap::new();
        }
        if files.is_empty() && left_out.is_empty() {
            left_out.push(format!("the mount of {source} at {target}: it has no files"));
        }
        left_out.sort();
        omissions.extend(left_out);
        files.sort_keys();
        files
    }
}

/// Refuses a path that is meant for a file of the machine, even if that happens to be in the project.
fn relative(name: &Path) -> io::Result<&Path> {
    if name.is_absolute() || name.to_string_lossy().starts_with('~') {
        return Err(io::Error::other("it is not relative to the Compose file"));
    }
    Ok(name)
}
