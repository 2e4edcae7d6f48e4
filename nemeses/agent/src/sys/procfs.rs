//! Reading processes, threads, mounts and the machine's counters from `/proc`, on a node or on the controller.
//!
//! A process can exit at any moment, so a file that cannot be read is no error. The name of a process is cut at
//! 15 bytes, and so need not be UTF-8. A `pid` of any type is a directory in `/proc`: a pid, a thread id or `self`.

use std::fmt::Display;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::{AgentError, Process, Result};

/// The fields that deposed uses of the `stat` file of a process or thread. See `proc_pid_stat(5)`.
#[derive(Debug, Clone, Copy)]
pub struct Stat {
    /// The identity of the process or thread.
    pub process: Process,
    /// The letter of the scheduling state, such as `S`. For a process, it is that of its first thread.
    pub state: char,
    /// The pid of the parent.
    pub parent: u32,
    pub(crate) group: u32,
    pub(crate) session: u32,
    threads: u64,
    /// Whether it has executed a program since it was forked.
    pub(crate) has_own_program: bool,
    /// Whether it has an environment, or is loading a program that may get one.
    pub(crate) may_have_environment: bool,
}

impl Stat {
    /// Reads a process, which may be a zombie.
    pub fn of(pid: u32) -> Option<Self> {
        Self::parse(&read(pid, "stat"))
    }

    /// Reads a process, unless it is a zombie.
    pub fn of_live(pid: u32) -> Option<Self> {
        Self::of(pid).filter(|stat| !stat.is_zombie())
    }

    /// Reads a live process, or a zombie that still has other threads, and so holds its files and ports.
    pub(crate) fn with_resources(pid: u32) -> Option<Self> {
        Self::of(pid).filter(|stat| !stat.is_zombie() || stat.threads > 1)
    }

    /// Reads the threads of a process. One that has just gone is left out.
    pub fn of_threads(pid: u32) -> impl Iterator<Item = Self> {
        threads(pid).filter_map(move |tid| Self::parse(&read(pid, &format!("task/{tid}/stat"))))
    }

    /// Returns whether the thread, or the first thread of the process, has exited.
    pub const fn is_zombie(&self) -> bool {
        matches!(self.state, 'Z' | 'X')
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let pid = text.split(' ').next()?.parse().ok()?;
        // The second field is the name in parentheses, which may contain anything.
        let fields = Vec::from_iter(text.rsplit_once(") ")?.1.split_whitespace());
        // The positions are those of the manual.
        let number = |position: usize| fields.get(position - 3)?.parse::<u64>().ok();
        let [vsize, start_code, env_start, env_end] =
            [23, 26, 50, 51].map(|position| number(position).unwrap_or(0));
        let is_loading_program = vsize != 0 && start_code == 0;
        Some(Self {
            process: Process { pid, start_ticks: number(22)? },
            state: fields.first()?.chars().next()?,
            parent: number(4)? as u32,
            group: number(5)? as u32,
            session: number(6)? as u32,
            threads: number(20)?,
            has_own_program: number(9)? & libc::PF_FORKNOEXEC as u64 == 0,
            may_have_environment: is_loading_program || env_start != env_end,
        })
    }
}

/// Lists the processes, zombies included. The list is lazy, so it may have some that are forked meanwhile.
pub fn pids() -> impl Iterator<Item = u32> {
    ids_in("/proc".into())
}

/// Lists the threads of a process.
pub(crate) fn threads(pid: u32) -> impl Iterator<Item = u32> {
    ids_in(format!("/proc/{pid}/task"))
}

fn ids_in(directory: String) -> impl Iterator<Item = u32> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Lists the children of all threads of a process.
pub fn children(pid: u32) -> Vec<u32> {
    let lists =
        String::from_iter(threads(pid).map(|tid| read(pid, &format!("task/{tid}/children"))));
    lists.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

/// Returns the text of a file of a process, such as `cmdline`. It is empty if the file cannot be read.
pub fn read(pid: impl Display, file: &str) -> String {
    try_read(pid, file).unwrap_or_default()
}

fn try_read(pid: impl Display, file: &str) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/{file}"))?).into())
}

/// Returns the path of the program that a process runs.
pub(crate) fn program(pid: impl Display) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/exe")).ok()
}

/// Lists the links to the files that a process has open. Each is named after its descriptor.
pub(crate) fn descriptors(pid: impl Display) -> Vec<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).collect()
}

/// Returns a field of the `fdinfo` of a descriptor, such as `flags`.
pub(crate) fn descriptor_field(pid: impl Display, descriptor: i32, name: &str) -> Option<String> {
    field(&read(pid, &format!("fdinfo/{descriptor}")), name).map(Into::into)
}

/// A range of a process's memory. See `proc_pid_maps(5)`.
pub(crate) struct Mapping {
    pub(crate) range: Range<u64>,
    pub(crate) permissions: String,
    /// The mapped file, a label such as `[heap]`, or empty.
    pub(crate) path: String,
    /// Whether the process has written to it. Only `smaps` tells.
    pub(crate) is_modified: bool,
}

impl Mapping {
    /// Returns the mapped file, if there is one.
    pub(crate) fn file(self) -> Option<PathBuf> {
        self.path.starts_with('/').then(|| self.path.into())
    }
}

/// Lists the mappings of a process from its `file`, which is `maps`, or `smaps` with its far higher cost.
pub(crate) fn mappings(pid: impl Display, file: &str) -> io::Result<Vec<Mapping>> {
    let parse_range = |text: &str| {
        let (from, to) = text.split_once('-')?;
        Some(u64::from_str_radix(from, 16).ok()?..u64::from_str_radix(to, 16).ok()?)
    };
    let mut all = Vec::<Mapping>::new();
    for line in try_read(pid, file)?.lines() {
        // FROM-TO PERMISSIONS OFFSET DEVICE INODE PATH, the last padded and perhaps with blanks.
        let words = Vec::from_iter(line.splitn(6, ' '));
        if let Some(range) = parse_range(words[0]) {
            let [permissions, path] =
                [1, 5].map(|at| words.get(at).map_or("", |word| word.trim()).into());
            all.push(Mapping { range, permissions, path, is_modified: false });
        } else if let (Some(size), Some(last)) = (field(line, "Anonymous"), all.last_mut()) {
            last.is_modified = size != "0 kB";
        }
    }
    Ok(all)
}

/// A mounted file system. See `proc_pid_mountinfo(5)`.
#[derive(Debug)]
pub struct Mount {
    /// The major and the minor number of its device.
    pub(crate) device: (u64, u64),
    /// The directory of the file system that is mounted.
    pub(crate) root: String,
    /// The mount point.
    pub point: PathBuf,
    /// The type of the file system, such as `ext4`.
    pub kind: String,
    pub(crate) source: String,
    /// The options of the mount, separated by commas.
    pub(crate) options: String,
    /// The same for the file system, which all its mounts share.
    pub(crate) super_options: String,
}

impl Mount {
    /// Returns whether the mount or its file system has an option, such as `ro`.
    pub fn has_option(&self, wanted: &str) -> bool {
        self.options.split(',').chain(self.super_options.split(',')).any(|option| option == wanted)
    }

    fn parse(line: &str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let [_, _, device, root, point, options] =
            *Vec::from_iter(mount.split(' ')).first_chunk()?;
        let [kind, source, super_options] =
            *Vec::from_iter(file_system.split(' ')).first_chunk()?;
        let (major, minor) = device.split_once(':')?;
        let escapes = [(r"\040", " "), (r"\011", "\t"), (r"\012", "\n"), (r"\134", r"\")];
        let point =
            escapes.iter().fold(point.to_owned(), |point, (from, to)| point.replace(from, to));
        Some(Self {
            device: (major.parse().ok()?, minor.parse().ok()?),
            root: root.into(),
            point: point.into(),
            kind: kind.into(),
            source: source.into(),
            options: options.into(),
            super_options: super_options.into(),
        })
    }
}

/// Lists the mounts that a process sees. Of several at one point, the last is visible.
///
/// # Errors
/// If they cannot be read, which must not pass for a directory without mounts.
pub fn mounts(pid: impl Display) -> io::Result<Vec<Mount>> {
    Ok(try_read(pid, "mountinfo")?.lines().filter_map(Mount::parse).collect())
}

/// Returns a value below `/proc/sys/kernel`, such as `hostname`. It is empty if the kernel lacks it.
pub fn kernel_setting(name: &str) -> String {
    fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default().trim().into()
}

/// Returns the name of a process, or an empty one if it has gone.
pub fn name(pid: u32) -> String {
    read(pid, "comm").trim().into()
}

/// Returns the number of one of a process's namespaces, such as `net`.
pub fn namespace(pid: impl Display, kind: &str) -> Option<u64> {
    Some(fs::metadata(format!("/proc/{pid}/ns/{kind}")).ok()?.ino())
}

/// Returns the value of the line `NAME: value` in a text such as that of a `status` file.
pub(crate) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(':')?.trim()))
}

/// Returns a field of the `status` file of a process or thread.
pub(crate) fn status_field(pid: impl Display, name: &str) -> Option<String> {
    field(&read(pid, "status"), name).map(Into::into)
}

/// Returns a field of that file which is a set of bits, such as `CapEff`.
pub(crate) fn status_mask(pid: impl Display, name: &str) -> Option<u64> {
    u64::from_str_radix(&status_field(pid, name)?, 16).ok()
}

/// Returns the resident memory of a process, in bytes.
pub fn resident_bytes(pid: u32) -> Option<u64> {
    bytes(&status_field(pid, "VmRSS")?)
}

/// Returns the memory that the machine can give out without swapping, in bytes.
pub fn available_memory_bytes() -> Option<u64> {
    bytes(field(&fs::read_to_string("/proc/meminfo").ok()?, "MemAvailable")?)
}

fn bytes(size: &str) -> Option<u64> {
    Some(size.strip_suffix(" kB")?.parse::<u64>().ok()? << 10)
}

/// The time that all processors of the machine have spent since it booted, in ticks of 10 ms.
#[derive(Debug, Clone, Copy, Default)]
pub struct CpuTicks {
    /// Running processes or the kernel.
    pub busy: u64,
    /// Idle, or waiting for I/O.
    pub idle: u64,
    /// Waiting for a hypervisor.
    pub stolen: u64,
}

impl CpuTicks {
    /// Reads `/proc/stat`.
    pub fn now() -> Option<Self> {
        let text = fs::read_to_string("/proc/stat").ok()?;
        let words = text.lines().next()?.split_whitespace();
        let ticks = Vec::from_iter(words.filter_map(|word| word.parse::<u64>().ok()));
        let [user, nice, system, idle, iowait, irq, softirq, stolen] = *ticks.first_chunk()?;
        Some(Self { busy: user + nice + system + irq + softirq, idle: idle + iowait, stolen })
    }
}

/// Returns the kernel's boot id, which is the same in all of its containers.
///
/// # Errors
/// If it cannot be read.
pub fn boot_id() -> Result<String> {
    let path = Path::new("/proc/sys/kernel/random/boot_id");
    Ok(fs::read_to_string(path).map_err(AgentError::at("read", path))?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};
    use std::time::Duration;

    use super::*;
    use crate::sys::process::wait_until;

    #[test]
    fn a_process_with_any_name_is_read_until_it_is_reaped() {
        let script = r"printf 'a) Z 1\n\377' >/proc/self/comm; read -r line";
        let mut child =
            Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
        let (own, pid) = (std::process::id(), child.id());
        assert!(wait_until(Duration::from_secs(60), || name(pid) == "a) Z 1\n\u{fffd}"));
        let stat = Stat::of_live(pid).unwrap();
        let Stat { group, session, .. } = Stat::of(own).unwrap();
        assert_eq!((stat.parent, stat.group, stat.session), (own, group, session));
        assert!(stat.has_own_program && stat.may_have_environment);
        assert!(Stat::of_threads(pid).map(|thread| thread.process).eq([stat.process]));
        assert!(pids().any(|listed| listed == pid) && resident_bytes(pid).is_some());

        child.kill().unwrap();
        assert!(wait_until(Duration::from_secs(60), || Stat::of(pid).unwrap().is_zombie()));
        assert!(Stat::of_live(pid).is_none() && Stat::with_resources(pid).is_none());
        child.wait().unwrap();
        assert!(Stat::of(pid).is_none());
    }

    #[test]
    fn parses_mountinfo_lines() {
        let line = "36 35 7:12 / /var/lib/my\\040data rw,noatime shared:1 - ext4 /dev/loop12 ro,x";
        let read = Mount::parse(line).unwrap();
        assert_eq!((read.device, &*read.root), ((7, 12), "/"));
        assert_eq!(read.point, Path::new("/var/lib/my data"));
        assert_eq!((&*read.kind, &*read.source), ("ext4", "/dev/loop12"));
        assert_eq!((&*read.options, &*read.super_options), ("rw,noatime", "ro,x"));
        assert!(read.has_option("ro") && read.has_option("noatime") && !read.has_option("no"));
        assert!(Mount::parse("36 35 7:12 / /x rw").is_none());
    }
}
