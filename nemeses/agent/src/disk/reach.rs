//! Whether a store keeps data beyond the reach of disk faults.
//!
//! A store with its log on a second volume survives any power loss of the first, synced or not.

use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use wildmatch::WildMatch;

use super::footprint::{descriptors, find_file, is_written, start_time};
use crate::image::{self, Mount};
use crate::member::with_store_files;
use crate::sys::procfs::{Mapping, mappings};
use crate::trace::operation::TRANSIENT;
use crate::{Observation, Process};

/// A search for data of a service outside the data directories: a file that it has open or mapped
/// for writing, or one in a volume of its image that has changed since it started.
///
/// Outside a volume, a file that the service closes between writes is not found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    /// All processes of the service.
    pub processes: Vec<Process>,
    /// The data directories of the node's services.
    pub data: Vec<PathBuf>,
    /// Patterns of the log files of the node's services, in which `*` also matches `/`.
    pub logs: Vec<String>,
    /// The directory of the image that the service runs in.
    pub image: Option<PathBuf>,
    /// The node's files and directories in that image.
    pub mounts: Vec<Mount>,
}

impl Reach {
    /// Searches for such a file. The observation holds if there is none.
    pub(crate) fn observe(&self) -> Observation {
        let found = self.open_file().or_else(|| self.changed_in_volume());
        let summary = found.as_ref().map_or("the store writes only to its data directory".into(), |file| {
            format!(
                "the store also writes to {}, which the fault does not reach; make it keep that file \
                 below the service's `data` directory, or list it in `logs` if it holds no data",
                file.display()
            )
        });
        Observation::new(found.is_none(), summary)
    }

    fn open_file(&self) -> Option<PathBuf> {
        let links = descriptors(&self.processes).chain(self.shared_mappings());
        links.filter(|link| is_written(link)).find_map(|link| {
            let path = fs::read_link(&link).ok()?;
            let file = fs::metadata(&link).ok()?;
            with_store_files(|| Ok(self.is_beyond(&path, &file))).ok()?.then_some(path)
        })
    }

    /// Returns the links in `/proc/PID/map_files` of the mappings that write through to a file.
    fn shared_mappings(&self) -> Vec<PathBuf> {
        let mut links = Vec::new();
        for Process { pid, .. } in &self.processes {
            for Mapping { range, permissions, .. } in mappings(pid, "maps").unwrap_or_default() {
                if permissions == "rw-s" {
                    let name = format!("{:x}-{:x}", range.start, range.end);
                    links.push(format!("/proc/{pid}/map_files/{name}").into());
                }
            }
        }
        links
    }

    fn changed_in_volume(&self) -> Option<PathBuf> {
        let dir = self.image.as_ref()?;
        let started = start_time(&self.processes)?;
        // Mounts are invisible from here, so this finds only what the image itself holds.
        let root = dir.join("root");
        let in_image = |path: &Path| Path::new("/").join(path.strip_prefix(&root).unwrap_or(path));
        let is_data = |path: &Path, file: &Metadata| {
            file.modified().is_ok_and(|at| at > started) && self.is_beyond(&in_image(path), file)
        };
        let found = image::volumes(dir).iter().find_map(|volume| find_file(volume, &is_data))?;
        Some(in_image(&found))
    }

    /// Returns whether a file that the service writes may hold data that the fault does not reach.
    /// `path` is the service's name for it.
    fn is_beyond(&self, path: &Path, file: &Metadata) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.into());
        let mounted =
            self.mounts.iter().filter_map(|m| Some((m, path.strip_prefix(&m.target).ok()?)));
        let on_node = match mounted.max_by_key(|(mount, _)| *mount) {
            Some((mount, rest)) => PathBuf::from_iter(real(&mount.source).iter().chain(rest)),
            None => path.into(),
        };
        // Another disk may be mounted below a data directory.
        let is_in = |dir: &PathBuf| {
            on_node.starts_with(real(dir))
                && dir.metadata().is_ok_and(|dir| dir.dev() == file.dev())
        };
        let is_log = |pattern: &String| WildMatch::new(pattern).matches(&on_node.to_string_lossy());
        // Lock files are empty.
        let holds_nothing = file.len() == 0
            || path.extension().is_some_and(|extension| extension == "pid")
            || TRANSIENT.iter().any(|dir| path.starts_with(dir));
        !(holds_nothing || self.data.iter().any(is_in) || self.logs.iter().any(is_log))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use std::fs::File;
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::image::Container;

    #[test]
    fn a_changed_file_in_another_volume_is_beyond_reach_unless_it_is_a_log() {
        let image = tempfile::tempdir().unwrap();
        let container = Container { volumes: vec!["/wal".into()], ..Container::default() };
        fs::write(image.path().join("container.json"), json!(container).to_string()).unwrap();
        let mut reach = Reach {
            processes: Vec::from_iter(Process::of(std::process::id())),
            image: Some(image.path().into()),
            ..Reach::default()
        };
        let write = |name: &str, modified| {
            let path = image.path().join("root").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "x").unwrap();
            File::open(path).unwrap().set_modified(modified).unwrap();
        };
        let later = SystemTime::now() + Duration::from_secs(1);
        write("conf/generated", later);
        write("wal/shipped", SystemTime::UNIX_EPOCH);
        write("wal/server.pid", later);
        assert_eq!(reach.changed_in_volume(), None);
        write("wal/1.log", later);
        assert_eq!(reach.changed_in_volume(), Some("/wal/1.log".into()));
        reach.logs.push("/wal/*.log".into());
        assert_eq!(reach.changed_in_volume(), None);
    }
}
