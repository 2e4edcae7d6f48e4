//! Applying a layer: a tar archive of the changes to an image's file system.
//!
//! A layer is not trusted. A thread makes the target its root directory before it reads the first
//! entry, so the kernel confines every path and link, whatever the code below gets wrong.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, Read};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, lchown, symlink};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use flate2::bufread::MultiGzDecoder;
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::{Mode, umask};
use tar::{Archive, Entry, EntryType};

use crate::sys::rooted;
use crate::{AgentError, Result};

/// The prefix of an entry that deletes the file of the remaining name from the lower layers.
const WHITEOUT: &[u8] = b".wh.";
/// The entry that deletes everything that the lower layers have in its directory.
const OPAQUE_WHITEOUT: &str = ".wh..wh..opq";
const GZIP_MAGIC: u8 = 0x1f;

/// Applies a layer, plain or compressed with gzip, to `root`.
pub(super) fn apply(root: &Path, layer: impl BufRead + Send) -> Result<()> {
    let applied = std::thread::scope(|scope| scope.spawn(|| confine_and_apply(root, layer)).join());
    applied.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// The calling thread, and no other, stays confined to `root`.
fn confine_and_apply(root: &Path, mut layer: impl BufRead) -> Result<()> {
    unshare(CloneFlags::CLONE_FS).map_err(AgentError::at("enter", root))?;
    umask(Mode::from_bits_truncate(0o022));
    fs::create_dir_all(root)
        .and_then(|()| std::os::unix::fs::chroot(root))
        .and_then(|()| std::env::set_current_dir("/"))
        .map_err(AgentError::at("enter", root))?;
    if layer.fill_buf().map_err(unreadable)?.first() == Some(&GZIP_MAGIC) {
        apply_entries(MultiGzDecoder::new(layer))
    } else {
        apply_entries(layer)
    }
}

fn unreadable(error: io::Error) -> AgentError {
    AgentError::new("read the layer", error)
}

fn apply_entries(tar: impl Read) -> Result<()> {
    let mut written = Written::default();
    for entry in Archive::new(tar).entries().map_err(unreadable)? {
        let mut entry = entry.map_err(unreadable)?;
        let name = entry.path().map_err(unreadable)?.into_owned();
        written.apply(&name, &mut entry).map_err(AgentError::at("unpack", &name))?;
    }
    Ok(())
}

/// The paths that the current layer has written, and their parents. Its whiteouts spare them.
#[derive(Default)]
struct Written(BTreeSet<PathBuf>);

impl Written {
    fn apply(&mut self, name: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
        let path = locate(name)?;
        let parent = path.parent().unwrap_or(&path);
        let file = path.file_name().unwrap_or_default();
        if file == OPAQUE_WHITEOUT {
            return self.hide_contents(parent);
        }
        match file.as_bytes().strip_prefix(WHITEOUT) {
            Some(b"" | b"." | b"..") => return Err(io::Error::other("the whiteout names no file")),
            Some(hidden) => return self.hide(&parent.join(OsStr::from_bytes(hidden))),
            None => {}
        }
        let kind = entry.header().entry_type();
        if kind.is_pax_global_extensions() {
            return Ok(());
        }
        if file.is_empty() && !kind.is_dir() {
            return Err(io::Error::other("only a directory can be the root"));
        }
        fs::create_dir_all(parent)?;
        if !(kind.is_dir() && is_directory(&path)) {
            remove(&path)?;
        }
        self.0.extend(path.ancestors().map(Path::to_owned));
        create(&path, entry)
    }

    /// Removes what the lower layers have at `path`.
    fn hide(&self, path: &Path) -> io::Result<()> {
        if self.0.contains(path) { self.hide_contents(path) } else { remove(path) }
    }

    fn hide_contents(&self, dir: &Path) -> io::Result<()> {
        if !is_directory(dir) {
            return Ok(());
        }
        fs::read_dir(dir)?.try_for_each(|child| self.hide(&child?.path()))
    }
}

/// Returns the absolute path of an entry, with the links among its parents resolved.
fn locate(name: &Path) -> io::Result<PathBuf> {
    if name.components().any(|part| part == Component::ParentDir) {
        return Err(io::Error::other(format!("the path {} contains `..`", name.display())));
    }
    let parent = rooted::resolve("/".as_ref(), name.parent().unwrap_or(name))?;
    Ok(name.file_name().map_or(parent.clone(), |file| parent.join(file)))
}

fn is_directory(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

/// Removes a file, a link or a whole directory, if there is one.
fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

fn create(path: &Path, entry: &mut Entry<'_, impl Read>) -> io::Result<()> {
    let header = entry.header().clone();
    let target = entry.link_name()?.unwrap_or_default().into_owned();
    // Some archivers leave the fields empty that they mean to be zero.
    let id = |field: io::Result<u64>| field.unwrap_or(0).try_into().map_err(io::Error::other);
    let (uid, gid): (u32, u32) = (id(header.uid())?, id(header.gid())?);
    let mut file = None;
    match header.entry_type() {
        EntryType::Directory => fs::create_dir_all(path)?,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => {
            let new = file.insert(File::create_new(path)?);
            if io::copy(entry, new)? < entry.size() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        EntryType::Symlink => {
            return symlink(target, path).and_then(|()| lchown(path, Some(uid), Some(gid)));
        }
        EntryType::Link => return fs::hard_link(locate(&target)?, path),
        // A device would open the node's disks to the image, and a FIFO could block its reader.
        _ => return Ok(()),
    }
    // Changing the owner clears the set-user-ID bit and the capabilities, so it comes first.
    lchown(path, Some(uid), Some(gid))?;
    fs::set_permissions(path, Permissions::from_mode(header.mode()? & 0o7777))?;
    let Some(file) = file else { return Ok(()) };
    for extension in entry.pax_extensions()?.into_iter().flatten().flatten() {
        if extension.key_bytes() == b"SCHILY.xattr.security.capability" {
            set_capabilities(&file, extension.value_bytes())?;
        }
    }
    let modified = UNIX_EPOCH.checked_add(Duration::from_secs(header.mtime().unwrap_or(0)));
    file.set_modified(modified.unwrap_or(UNIX_EPOCH))
}

/// Sets a program's file capabilities, the only extended attribute that is kept.
fn set_capabilities(file: &File, value: &[u8]) -> io::Result<()> {
    let name = c"security.capability".as_ptr();
    #[expect(unsafe_code, reason = "nix has no extended attributes")]
    // SAFETY: the name is terminated, and the value outlives the call.
    let result =
        unsafe { libc::fsetxattr(file.as_raw_fd(), name, value.as_ptr().cast(), value.len(), 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
