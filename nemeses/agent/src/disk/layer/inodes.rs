//! The mapping from FUSE inode numbers to the files underneath the mount.
//!
//! The mount hides those files, so each is held by an `O_PATH` descriptor and reached through
//! `/proc/self/fd`. The descriptor also prevents reuse of its inode number.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use fuser::{FileAttr, INodeNo};

pub(super) struct Inodes {
    device: u64,
    table: Mutex<HashMap<INodeNo, Inode>>,
}

#[derive(Clone)]
pub(super) struct Inode {
    pub(super) file: Arc<File>,
    /// Whether this is the agent's probe file and not one of the store's.
    pub(super) is_probe: bool,
    /// The kernel's reference count.
    lookups: u64,
}

impl Inodes {
    /// Opens the root directory. Must be called before mounting over it.
    pub(super) fn new(root: &Path) -> io::Result<Self> {
        let root = Inode { file: open_path(root)?, is_probe: false, lookups: u64::MAX };
        let device = root.file.metadata()?.dev();
        Ok(Self { device, table: Mutex::new([(INodeNo::ROOT, root)].into()) })
    }

    pub(super) fn numbers(&self) -> Vec<INodeNo> {
        self.lock().keys().copied().collect()
    }

    pub(super) fn get(&self, ino: INodeNo) -> io::Result<Inode> {
        self.lock().get(&ino).cloned().ok_or_else(|| io::Error::from_raw_os_error(libc::ESTALE))
    }

    /// Returns a path to an inode. It stays valid during a request, which pins the inode.
    pub(super) fn path(&self, ino: INodeNo) -> io::Result<PathBuf> {
        Ok(format!("/proc/self/fd/{}", self.get(ino)?.file.as_raw_fd()).into())
    }

    pub(super) fn attr(&self, ino: INodeNo) -> io::Result<FileAttr> {
        Ok(FileAttr { ino, ..FileAttr::try_from(&self.get(ino)?.file.metadata()?)? })
    }

    /// Resolves a name and adds one reference to its inode.
    pub(super) fn lookup(&self, parent: INodeNo, name: &OsStr) -> io::Result<FileAttr> {
        let file = open_path(&self.path(parent)?.join(name))?;
        let metadata = file.metadata()?;
        // The high bits distinguish file systems that are mounted inside the data directory.
        let ino = INodeNo(metadata.ino() ^ (metadata.dev() ^ self.device).reverse_bits());
        let is_probe = name.as_encoded_bytes().starts_with(b".deposed-");
        self.lock().entry(ino).or_insert(Inode { file, is_probe, lookups: 0 }).lookups += 1;
        self.attr(ino)
    }

    pub(super) fn forget(&self, ino: INodeNo, lookups: u64) {
        let mut table = self.lock();
        match table.get_mut(&ino) {
            Some(inode) if inode.lookups > lookups => inode.lookups -= lookups,
            _ => drop(table.remove(&ino)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<INodeNo, Inode>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn open_path(path: &Path) -> io::Result<Arc<File>> {
    File::options()
        .read(true)
        .custom_flags(libc::O_PATH | libc::O_NOFOLLOW)
        .open(path)
        .map(Arc::new)
}
