//! Decoding a system call into a file operation or a log line.

use std::borrow::Cow;
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use wildmatch::WildMatch;

use super::{Call, IoKind, TracedService};
use crate::image::Mount;
use crate::member::{Container, real_store_path};
use crate::sys::ptrace::{self, Tid};
use crate::sys::{procfs, rooted};

/// The number of bytes that are read of a log line.
const LINE_LIMIT: usize = 1024;

/// Places that hold nothing a store recovers from, unless its data directory lies there.
pub(crate) const TRANSIENT: [&str; 7] =
    ["/proc", "/sys", "/dev", "/run", "/tmp", "/var/tmp", "/var/log"];

/// The system calls that read from the descriptor in their first argument.
const READS: [libc::c_long; 5] =
    [libc::SYS_read, libc::SYS_pread64, libc::SYS_readv, libc::SYS_preadv, libc::SYS_preadv2];

/// A call that is a crash point.
pub(super) struct Operation {
    pub(super) call: Call,
    /// The log line, or the path, relative to the data directory if it lies there.
    pub(super) text: String,
    /// The absolute path; empty for a log line.
    pub(super) absolute: PathBuf,
    pub(super) renamed_from: Option<String>,
}

impl Operation {
    /// Returns whether it acts on the data directory, which alone has been handed over to faults.
    pub(super) fn is_on_data(&self) -> bool {
        self.call != Call::Log && !self.text.starts_with('/')
    }
}

/// A file name argument: the descriptor of a directory, and the address of a path relative to it.
#[derive(Clone, Copy)]
struct Name(u64, u64);

/// The system calls that can be crash points, with the arguments that matter.
enum Syscall {
    Write { fd: u64, buffer: u64, length: u64 },
    WriteVector { fd: u64, vector: u64 },
    OnDescriptor(Call, u64),
    SyncMapping { address: u64 },
    Open { name: Name, flags: u64 },
    New(Call, Name),
    Truncate(Name),
    Rename { from: Name, to: Name },
    Remove { name: Name, directory: bool },
}

impl Syscall {
    fn new(number: u64, [a, b, c, d, ..]: [u64; 6]) -> Option<Self> {
        let cwd = libc::AT_FDCWD as u64;
        Some(match number as libc::c_long {
            libc::SYS_write | libc::SYS_pwrite64 => Self::Write { fd: a, buffer: b, length: c },
            libc::SYS_writev | libc::SYS_pwritev | libc::SYS_pwritev2 if c > 0 => {
                Self::WriteVector { fd: a, vector: b }
            }
            libc::SYS_copy_file_range => Self::OnDescriptor(Call::Write, c),
            libc::SYS_fsync
            | libc::SYS_fdatasync
            | libc::SYS_syncfs
            | libc::SYS_sync_file_range => Self::OnDescriptor(Call::Sync, a),
            libc::SYS_msync if c & libc::MS_SYNC as u64 != 0 => Self::SyncMapping { address: a },
            libc::SYS_ftruncate | libc::SYS_fallocate => Self::OnDescriptor(Call::Truncate, a),
            libc::SYS_truncate => Self::Truncate(Name(cwd, a)),
            libc::SYS_openat => Self::Open { name: Name(a, b), flags: c },
            libc::SYS_linkat => Self::New(Call::Create, Name(c, d)),
            libc::SYS_mkdirat => Self::New(Call::Mkdir, Name(a, b)),
            libc::SYS_renameat | libc::SYS_renameat2 => {
                Self::Rename { from: Name(a, b), to: Name(c, d) }
            }
            libc::SYS_unlinkat => {
                Self::Remove { name: Name(a, b), directory: c & libc::AT_REMOVEDIR as u64 != 0 }
            }
            libc::SYS_open => Self::Open { name: Name(cwd, a), flags: b },
            libc::SYS_creat => {
                Self::Open { name: Name(cwd, a), flags: (libc::O_CREAT | libc::O_TRUNC) as u64 }
            }
            libc::SYS_link => Self::New(Call::Create, Name(cwd, b)),
            libc::SYS_mkdir => Self::New(Call::Mkdir, Name(cwd, a)),
            libc::SYS_rename => Self::Rename { from: Name(cwd, a), to: Name(cwd, b) },
            libc::SYS_unlink => Self::Remove { name: Name(cwd, a), directory: false },
            libc::SYS_rmdir => Self::Remove { name: Name(cwd, a), directory: true },
            _ => return None,
        })
    }
}

/// Decodes the system calls of one service.
pub(super) struct Decoder {
    data: Option<PathBuf>,
    logs: Vec<WildMatch>,
    mounts: Vec<Mount>,
    /// The only class of calls that is of interest, if there is one.
    wanted: Option<Call>,
}

impl Decoder {
    pub(super) fn new(service: &TracedService, wanted: Option<Call>) -> Self {
        // The kernel resolves the links in the path of a descriptor.
        let real = real_store_path;
        let log = |pattern| WildMatch::new(&real(Path::new(pattern)).to_string_lossy());
        let mut logs = Vec::from_iter(service.logs.iter().map(log));
        // A container's standard output is a pipe to its runtime.
        let main = Container::current().and_then(|container| container.main());
        let output = main.and_then(|main| Thread(main.pid.cast_signed()).descriptor(1));
        logs.extend(output.map(|output| WildMatch::new(&output.to_string_lossy())));
        let mounts = service.mounts.iter().cloned();
        let mounts = mounts.map(|mount| Mount { source: real(&mount.source), ..mount }).collect();
        Self { data: service.data.as_deref().map(real), logs, mounts, wanted }
    }

    /// Returns the operation that a thread, stopped on entry to a system call, is about to perform.
    /// Calls that will change nothing, such as removing a file that does not exist, do not count.
    pub(super) fn decode(&self, tid: Tid, number: u64, arguments: [u64; 6]) -> Option<Operation> {
        let thread = Thread(tid);
        // Most calls are writes to sockets, and finding that out is the costly part.
        let wants_writes = matches!(self.wanted, None | Some(Call::Write | Call::Log));
        let operation = match Syscall::new(number, arguments)? {
            // To a listing, such a call is a write, so that it is one crash point and not two.
            Syscall::Write { fd, .. } | Syscall::WriteVector { fd, .. }
                if self.wanted == Some(Call::Sync) && thread.syncs_on_write(fd) =>
            {
                self.on_file(Call::Sync, thread.descriptor(fd)?)
            }
            Syscall::SyncMapping { address } => self.on_file(Call::Sync, thread.mapping(address)?),
            Syscall::Write { .. } | Syscall::WriteVector { .. } if !wants_writes => None,
            Syscall::Write { fd, buffer, length } => {
                self.write(thread, fd, || Some((buffer, length)))
            }
            Syscall::WriteVector { fd, vector } => self.write(thread, fd, || {
                let iovec = thread.read(vector, 16);
                let word = |at| Some(u64::from_ne_bytes(*iovec.get(at..)?.first_chunk()?));
                word(0).zip(word(8))
            }),
            Syscall::OnDescriptor(call, fd) => self.on_file(call, thread.descriptor(fd)?),
            Syscall::Open { name, flags } => {
                let [creates, truncates] =
                    [libc::O_CREAT, libc::O_TRUNC].map(|flag| flags & flag as u64 != 0);
                let path = (creates || truncates).then(|| thread.path(name))??;
                match thread.metadata(&path) {
                    None if creates => self.on_file(Call::Create, path),
                    Some(_) if truncates => self.on_file(Call::Truncate, path),
                    _ => None,
                }
            }
            Syscall::New(call, name) => {
                self.on_file(call, thread.path(name).filter(|new| thread.metadata(new).is_none())?)
            }
            Syscall::Truncate(name) => self.on_file(Call::Truncate, thread.path(name)?),
            Syscall::Rename { from, to } => {
                let from = thread.path(from).filter(|from| thread.metadata(from).is_some())?;
                let renamed_from =
                    Some(self.shorten(&from).unwrap_or_else(|| from.display().to_string()));
                Some(Operation { renamed_from, ..self.on_file(Call::Rename, thread.path(to)?)? })
            }
            Syscall::Remove { name, directory } => {
                let path = thread.path(name)?;
                // Go's `os.RemoveAll` tries both kinds of removal before it looks into a directory.
                let is_empty =
                    || fs::read_dir(thread.seen(&path)).is_ok_and(|mut list| list.next().is_none());
                let works = thread.metadata(&path)?.is_dir() == directory;
                (works && (!directory || is_empty())).then(|| self.on_file(Call::Unlink, path))?
            }
        };
        operation.filter(|operation| self.wanted.is_none_or(|call| call == operation.call))
    }

    /// Returns the kinds of I/O that such a thread is about to perform on the data directory.
    pub(super) fn io_kinds(&self, tid: Tid, number: u64, arguments: [u64; 6]) -> &[IoKind] {
        let thread = Thread(tid);
        let fd = arguments[0];
        if self.wanted.is_none() && READS.contains(&(number as libc::c_long)) {
            let path = thread.descriptor(fd).and_then(|path| self.shorten(&path));
            let is_on_data = path.is_some_and(|path| !path.starts_with('/'));
            return if is_on_data { &[IoKind::Read] } else { &[] };
        }
        let operation = self.decode(tid, number, arguments).filter(Operation::is_on_data);
        match operation.map(|operation| operation.call) {
            None => &[],
            Some(Call::Sync) => &[IoKind::Fsync],
            Some(Call::Write) if thread.syncs_on_write(fd) => &[IoKind::Write, IoKind::Fsync],
            Some(_) => &[IoKind::Write],
        }
    }

    /// Decodes a write. `buffer` returns the address and length of its first bytes.
    fn write(
        &self,
        thread: Thread,
        fd: u64,
        buffer: impl FnOnce() -> Option<(u64, u64)>,
    ) -> Option<Operation> {
        let path = thread.descriptor(fd)?;
        // Standard error may lead to a log collector, and under systemd standard output does too.
        let is_collected = |kind: &str| path.to_string_lossy().starts_with(kind);
        if !(self.is_log(&path)
            || fd == 2 && is_collected("pipe:")
            || fd <= 2 && is_collected("socket:"))
        {
            return self.on_file(Call::Write, path);
        }
        let (address, length) = buffer()?;
        let bytes = thread.read(address, LINE_LIMIT.min(length as usize));
        let text = String::from_utf8_lossy(&bytes).trim_start().lines().next()?.to_owned();
        Some(Operation { call: Call::Log, text, absolute: PathBuf::new(), renamed_from: None })
    }

    fn on_file(&self, call: Call, absolute: PathBuf) -> Option<Operation> {
        let text = self.shorten(&absolute).filter(|_| !self.is_log(&absolute))?;
        Some(Operation { call, text, absolute, renamed_from: None })
    }

    fn is_log(&self, path: &Path) -> bool {
        let path = self.on_node(path);
        self.logs.iter().any(|pattern| pattern.matches(&path.to_string_lossy()))
    }

    /// Translates a path of the service into the node's, if it lies in a mounted directory.
    fn on_node<'a>(&self, path: &'a Path) -> Cow<'a, Path> {
        let inside =
            self.mounts.iter().filter_map(|m| Some((m, path.strip_prefix(&m.target).ok()?)));
        match inside.max_by_key(|(mount, _)| *mount) {
            Some((mount, rest)) => PathBuf::from_iter(mount.source.iter().chain(rest)).into(),
            None => path.into(),
        }
    }

    /// Returns a path as it is reported, or `None` if it cannot be part of the store's state.
    fn shorten(&self, path: &Path) -> Option<String> {
        let on_node = self.on_node(path);
        match self.data.as_ref().and_then(|data| on_node.strip_prefix(data).ok()) {
            Some(relative) if relative.as_os_str().is_empty() => Some(".".into()),
            Some(relative) => Some(relative.display().to_string()),
            None if TRANSIENT.iter().any(|ignored| path.starts_with(ignored)) => None,
            None => Some(path.display().to_string())
                .filter(|text| text.starts_with('/') && !text.starts_with("/memfd:")),
        }
    }
}

/// A stopped thread, whose memory and descriptors can be read.
#[derive(Clone, Copy)]
struct Thread(Tid);

impl Thread {
    /// Returns whether a descriptor was opened with `O_DSYNC` or with `O_SYNC`, which includes it.
    fn syncs_on_write(self, fd: u64) -> bool {
        let flags = procfs::descriptor_field(self.0, fd as i32, "flags");
        let flags = flags.and_then(|octal| i32::from_str_radix(&octal, 8).ok());
        flags.is_some_and(|flags| flags & libc::O_DSYNC != 0)
    }

    /// Returns the path of the file that is mapped at an address.
    fn mapping(self, address: u64) -> Option<PathBuf> {
        let mappings = procfs::mappings(self.0, "maps").ok()?;
        mappings.into_iter().find(|mapping| mapping.range.contains(&address))?.file()
    }

    fn read(self, address: u64, length: usize) -> Vec<u8> {
        ptrace::read_memory(self.0, address, length)
    }

    /// Returns the path of a descriptor, or a description such as `socket:[71]`.
    fn descriptor(self, fd: u64) -> Option<PathBuf> {
        let link = match fd as libc::c_int {
            libc::AT_FDCWD => format!("/proc/{}/cwd", self.0),
            fd => format!("/proc/{}/fd/{fd}", self.0),
        };
        // Nothing that happens to a deleted file is seen after a crash.
        fs::read_link(link)
            .ok()
            .filter(|path| !path.as_os_str().as_bytes().ends_with(b" (deleted)"))
    }

    fn path(self, Name(directory, address): Name) -> Option<PathBuf> {
        let bytes = self.read(address, libc::PATH_MAX as usize);
        let name = Path::new(OsStr::from_bytes(bytes.split(|&byte| byte == 0).next()?));
        let path =
            if name.is_absolute() { name.into() } else { self.descriptor(directory)?.join(name) };
        let root = self.seen("/".as_ref());
        Some(rooted::resolve(&root, path.parent()?).ok()?.join(path.file_name()?))
    }

    /// Returns a way to reach a path as the thread sees it, perhaps in a mount namespace of its own.
    fn seen(self, path: &Path) -> PathBuf {
        // With the final dot, the root is a directory rather than a link.
        rooted::below(format!("/proc/{}/root/.", self.0).as_ref(), path)
    }

    fn metadata(self, path: &Path) -> Option<Metadata> {
        fs::symlink_metadata(self.seen(path)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Restarts;

    #[test]
    fn paths_in_an_image_are_reported_like_those_on_the_node() {
        let mounts = [("/node/data", "/db"), ("/node/log/image/db/log", "/db/log")];
        let service = TracedService {
            processes: Vec::new(),
            data: Some("/node/data".into()),
            logs: vec!["/node/log/image/db/log/*.txt".into()],
            mounts: mounts.map(|(s, t)| Mount { source: s.into(), target: t.into() }).into(),
            restarts: Restarts::Gated("/run".into()),
        };
        let decoder = Decoder::new(&service, None);
        for (path, reported) in [("/db/wal/1", "wal/1"), ("/db", "."), ("/etc/db", "/etc/db")] {
            assert_eq!(decoder.shorten(path.as_ref()).as_deref(), Some(reported));
        }
        assert!(decoder.is_log("/db/log/a.txt".as_ref()) && !decoder.is_log("/db/a.txt".as_ref()));
    }
}
