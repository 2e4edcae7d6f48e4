//! A FUSE file system that forwards each request to the directory underneath, subject to the
//! active I/O fault. Locks are left to the kernel; extended attributes are not supported.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{
    DirBuilderExt, DirEntryExt, FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, chown,
    lchown, symlink,
};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use fuser::{
    BackgroundSession, BsdFileFlags, Config, FileAttr, FileHandle, FileType, Filesystem,
    FopenFlags, Generation, INodeNo, LockOwner, OpenFlags, Owner, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, Request, Session, SessionACL, TimeOrNow, WriteFlags,
};
use nix::fcntl::{self, AT_FDCWD, AtFlags, FallocateFlags};
use nix::mount::MsFlags;
use nix::sys::stat::{Mode, SFlag, UtimensatFlags, mknod, utimensat};
use nix::sys::statvfs::statvfs;
use nix::sys::time::TimeSpec;

use super::injector::{Injector, IoKind};
use super::inodes::Inodes;

/// The time for which the kernel may cache names and attributes.
const TTL: Duration = Duration::from_secs(1);

/// Mounts the pass-through over `dir` with the type `fs_type`, and serves it in the background.
pub(super) fn mount(
    dir: &Path,
    fs_type: &str,
    inodes: &Arc<Inodes>,
    injector: &Arc<Injector>,
) -> io::Result<BackgroundSession> {
    // Mounting directly avoids any dependency on a `fusermount` program on the node.
    let device = File::options().read(true).write(true).open("/dev/fuse")?;
    let options = format!(
        "fd={},rootmode=40000,user_id=0,group_id=0,default_permissions,allow_other",
        device.as_raw_fd()
    );
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    nix::mount::mount(Some("deposed"), dir, Some(fs_type), flags, Some(&*options))?;
    let (inodes, injector) = (Arc::clone(inodes), Arc::clone(injector));
    let mut config = Config::default();
    config.n_threads = Some(4);
    let file_system = PassThrough { inodes, injector, handles: Mutex::default() };
    Session::from_fd(file_system, device.into(), SessionACL::All, config)?.spawn()
}

struct PassThrough {
    inodes: Arc<Inodes>,
    injector: Arc<Injector>,
    /// Open files by descriptor number.
    handles: Mutex<HashMap<u64, Arc<Handle>>>,
}

struct Handle {
    file: File,
    /// A directory's entries as of the last read from offset 0, which keeps offsets stable.
    entries: Mutex<Vec<(u64, FileType, OsString)>>,
}

/// Evaluates a fallible expression, or replies with its error and returns.
macro_rules! or_reply {
    ($reply:ident, $result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => return $reply.error(io::Error::from(error).into()),
        }
    };
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl PassThrough {
    /// Applies the active fault to a request, then returns the path of its inode.
    fn path(&self, kind: IoKind, ino: INodeNo) -> io::Result<PathBuf> {
        self.injector.intercept(kind, self.inodes.get(ino)?.is_probe)?;
        self.inodes.path(ino)
    }

    /// Applies the active fault to a request, then returns its open file.
    fn handle(&self, kind: IoKind, ino: INodeNo, fh: FileHandle) -> io::Result<Arc<Handle>> {
        self.injector.intercept(kind, self.inodes.get(ino)?.is_probe)?;
        self.find_handle(fh)
    }

    fn find_handle(&self, fh: FileHandle) -> io::Result<Arc<Handle>> {
        lock(&self.handles).get(&fh.0).cloned().ok_or(io::Error::from_raw_os_error(libc::EBADF))
    }

    fn open_file(&self, path: &Path, flags: i32, mode: u32) -> io::Result<FileHandle> {
        // The kernel implements flags such as O_APPEND and O_DIRECT on its side. It follows a write
        // with O_SYNC by an fsync, which a fault can fail only if the write has not synced already.
        let file = File::options()
            .read(flags & libc::O_ACCMODE != libc::O_WRONLY)
            .write(flags & libc::O_ACCMODE != libc::O_RDONLY)
            .custom_flags(flags & (libc::O_CREAT | libc::O_EXCL | libc::O_TRUNC))
            .mode(mode)
            .open(path)?;
        let number = file.as_raw_fd() as u64;
        lock(&self.handles).insert(number, Arc::new(Handle { file, entries: Mutex::default() }));
        Ok(FileHandle(number))
    }

    /// Creates a directory entry with `create` and gives it to the requesting user.
    fn add_entry<T>(
        &self,
        parent: INodeNo,
        name: &OsStr,
        owner: Owner,
        create: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<(FileAttr, T)> {
        let dir = self.path(IoKind::Write, parent)?;
        let created = create(&dir.join(name))?;
        let group = (dir.metadata()?.mode() & libc::S_ISGID == 0).then_some(owner.gid);
        lchown(dir.join(name), Some(owner.uid), group)?;
        Ok((self.inodes.lookup(parent, name)?, created))
    }
}

impl Filesystem for PassThrough {
    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let attr = or_reply!(reply, self.inodes.lookup(parent, name));
        reply.entry(&TTL, &attr, Generation(0));
    }

    fn forget(&self, _: &Request, ino: INodeNo, lookups: u64) {
        self.inodes.forget(ino, lookups);
    }

    fn getattr(&self, _: &Request, ino: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        let attr = or_reply!(reply, self.inodes.attr(ino));
        reply.attr(&TTL, &attr);
    }

    fn setattr(
        &self,
        request: &Request,
        ino: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        size: Option<u64>,
        atime: Option<TimeOrNow>,
        mtime: Option<TimeOrNow>,
        _: Option<SystemTime>,
        fh: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        _: bool,
        reply: ReplyAttr,
    ) {
        let path = or_reply!(reply, self.path(IoKind::Write, ino));
        if let Some(mode) = mode {
            or_reply!(reply, fs::set_permissions(&path, PermissionsExt::from_mode(mode & 0o7777)));
        }
        if uid.or(gid).is_some() {
            or_reply!(reply, chown(&path, uid, gid));
        }
        if let Some(size) = size {
            or_reply!(reply, nix::unistd::truncate(&path, size.cast_signed()));
        }
        let [atime, mtime] = [atime, mtime].map(|time| match time {
            None => TimeSpec::UTIME_OMIT,
            Some(TimeOrNow::Now) => TimeSpec::UTIME_NOW,
            Some(TimeOrNow::SpecificTime(time)) => {
                time.duration_since(UNIX_EPOCH).unwrap_or_default().into()
            }
        });
        or_reply!(reply, utimensat(AT_FDCWD, &path, &atime, &mtime, UtimensatFlags::FollowSymlink));
        self.getattr(request, ino, fh, reply);
    }

    fn readlink(&self, _: &Request, ino: INodeNo, reply: ReplyData) {
        let link = or_reply!(reply, self.inodes.get(ino));
        or_reply!(reply, self.injector.intercept(IoKind::Read, link.is_probe));
        let target = or_reply!(reply, fcntl::readlinkat(&*link.file, ""));
        reply.data(target.as_encoded_bytes());
    }

    fn mknod(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        rdev: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let (kind, mode) = (SFlag::from_bits_truncate(mode), Mode::from_bits_truncate(mode));
        let create = |path: &Path| Ok(mknod(path, kind, mode, rdev.into())?);
        let (attr, ()) = or_reply!(reply, self.add_entry(parent, name, owner, create));
        reply.entry(&TTL, &attr, Generation(0));
    }

    fn mkdir(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let create = |path: &Path| fs::DirBuilder::new().mode(mode).create(path);
        let (attr, ()) = or_reply!(reply, self.add_entry(parent, name, owner, create));
        reply.entry(&TTL, &attr, Generation(0));
    }

    fn symlink(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        owner: Owner,
        reply: ReplyEntry,
    ) {
        let create = |path: &Path| symlink(target, path);
        let (attr, ()) = or_reply!(reply, self.add_entry(parent, name, owner, create));
        reply.entry(&TTL, &attr, Generation(0));
    }

    fn create(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        flags: i32,
        _: bool,
        owner: Owner,
        reply: ReplyCreate,
    ) {
        let create = |path: &Path| self.open_file(path, flags | libc::O_CREAT, mode);
        let (attr, fh) = or_reply!(reply, self.add_entry(parent, name, owner, create));
        reply.created(&TTL, &attr, Generation(0), fh, FopenFlags::empty());
    }

    fn link(&self, request: &Request, ino: INodeNo, dir: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let from = or_reply!(reply, self.inodes.path(ino));
        let to = or_reply!(reply, self.path(IoKind::Write, dir)).join(name);
        let follow = AtFlags::AT_SYMLINK_FOLLOW;
        or_reply!(reply, nix::unistd::linkat(AT_FDCWD, &from, AT_FDCWD, &to, follow));
        self.lookup(request, dir, name, reply);
    }

    fn unlink(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let dir = or_reply!(reply, self.path(IoKind::Write, parent));
        or_reply!(reply, fs::remove_file(dir.join(name)));
        reply.ok();
    }

    fn rmdir(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        let dir = or_reply!(reply, self.path(IoKind::Write, parent));
        or_reply!(reply, fs::remove_dir(dir.join(name)));
        reply.ok();
    }

    fn rename(
        &self,
        _: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        let from = or_reply!(reply, self.path(IoKind::Write, parent)).join(name);
        let to = or_reply!(reply, self.inodes.path(new_parent)).join(new_name);
        let flags = fcntl::RenameFlags::from_bits_retain(flags.bits());
        or_reply!(reply, fcntl::renameat2(AT_FDCWD, &from, AT_FDCWD, &to, flags));
        reply.ok();
    }

    fn open(&self, _: &Request, ino: INodeNo, flags: OpenFlags, _: bool, reply: ReplyOpen) {
        let path = or_reply!(reply, self.inodes.path(ino));
        let fh = or_reply!(reply, self.open_file(&path, flags.0, 0));
        reply.opened(fh, FopenFlags::empty());
    }

    fn opendir(&self, request: &Request, ino: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        self.open(request, ino, flags, false, reply);
    }

    fn read(
        &self,
        _: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        let handle = or_reply!(reply, self.handle(IoKind::Read, ino, fh));
        let (mut bytes, mut length) = (vec![0; size as usize], 0);
        // The kernel takes a short reply for the end of the file.
        while let read @ 1.. =
            or_reply!(reply, handle.file.read_at(&mut bytes[length..], offset + length as u64))
        {
            length += read;
        }
        reply.data(&bytes[..length]);
    }

    fn write(
        &self,
        _: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        data: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        let handle = or_reply!(reply, self.handle(IoKind::Write, ino, fh));
        or_reply!(reply, handle.file.write_all_at(data, offset));
        reply.written(data.len() as u32);
    }

    fn fallocate(
        &self,
        _: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let handle = or_reply!(reply, self.handle(IoKind::Write, ino, fh));
        let flags = FallocateFlags::from_bits_retain(mode);
        or_reply!(reply, fcntl::fallocate(&handle.file, flags, offset as i64, length as i64));
        reply.ok();
    }

    fn fsync(&self, _: &Request, ino: INodeNo, fh: FileHandle, data_only: bool, reply: ReplyEmpty) {
        let is_probe = or_reply!(reply, self.inodes.get(ino)).is_probe;
        let handle = or_reply!(reply, self.find_handle(fh));
        let injector = Arc::clone(&self.injector);
        // A delayed sync must not occupy one of the session's threads.
        std::thread::spawn(move || {
            or_reply!(reply, injector.intercept(IoKind::Fsync, is_probe));
            let sync = if data_only { File::sync_data } else { File::sync_all };
            or_reply!(reply, sync(&handle.file));
            reply.ok();
        });
    }

    fn fsyncdir(&self, req: &Request, ino: INodeNo, fh: FileHandle, data: bool, reply: ReplyEmpty) {
        self.fsync(req, ino, fh, data, reply);
    }

    fn readdir(
        &self,
        _: &Request,
        ino: INodeNo,
        fh: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let handle = or_reply!(reply, self.handle(IoKind::Read, ino, fh));
        let mut entries = lock(&handle.entries);
        if offset == 0 {
            *entries = [".", ".."].map(|name| (ino.0, FileType::Directory, name.into())).into();
            for entry in or_reply!(reply, self.inodes.path(ino).and_then(fs::read_dir)) {
                let entry = or_reply!(reply, entry);
                let kind = entry.file_type().ok().and_then(FileType::from_std);
                entries.extend(kind.map(|kind| (entry.ino(), kind, entry.file_name())));
            }
        }
        for ((ino, kind, name), next) in entries.iter().zip(1..).skip(offset as usize) {
            if reply.add(INodeNo(*ino), next, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn release(
        &self,
        request: &Request,
        ino: INodeNo,
        fh: FileHandle,
        flags: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.releasedir(request, ino, fh, flags, reply);
    }

    fn releasedir(&self, _: &Request, _: INodeNo, fh: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        lock(&self.handles).remove(&fh.0);
        reply.ok();
    }

    fn statfs(&self, _: &Request, ino: INodeNo, reply: ReplyStatfs) {
        let path = or_reply!(reply, self.inodes.path(ino));
        let stat = or_reply!(reply, statvfs(&path));
        reply.statfs(
            stat.blocks(),
            stat.blocks_free(),
            stat.blocks_available(),
            stat.files(),
            stat.files_free(),
            stat.block_size() as u32,
            stat.name_max() as u32,
            stat.fragment_size() as u32,
        );
    }
}
