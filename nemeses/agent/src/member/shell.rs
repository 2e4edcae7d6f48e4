//! Running a script inside a container, without its orchestrator, which a fault may have cut off.
//!
//! The shell gets the namespaces, cgroups, security label, user and environment of the container's main process,
//! and at most its capabilities. It does not get its seccomp filter, which only a tracer could read.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, SealFlag, fcntl, openat};
use nix::sched::{CloneFlags, setns};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::prctl;
use nix::sys::stat::Mode;
use nix::unistd::{Gid, Uid, fchdir, setgid, setgroups, setuid};
use serde_json::Value;

use super::container::{Container, not_running};
use super::search::bundle;
use crate::Process;
use crate::sys::files;
use crate::sys::process::shell_status;
use crate::sys::procfs::{self, namespace, read};

/// The user namespace comes last, since there the agent has no rights over the others.
const NAMESPACES: [&str; 7] = ["cgroup", "ipc", "uts", "net", "pid", "mnt", "user"];

impl Container {
    /// Prepares an instance of the agent that runs a script in the container, and exits with its status.
    pub(crate) fn shell(&self, script: &str) -> io::Result<Command> {
        let Process { pid, start_ticks } = self.main().ok_or_else(not_running)?;
        let mut command = Command::new(sealed_program()?);
        command.args(["enter", &format!("{pid} {start_ticks}"), script]);
        Ok(command)
    }
}

/// Returns the path of a copy of this program that cannot be changed. A container can get at the file of a
/// process that enters it (CVE-2019-5736).
fn sealed_program() -> io::Result<String> {
    static COPY: OnceLock<File> = OnceLock::new();
    let path = |file: &File| format!("/proc/{}/fd/{}", std::process::id(), file.as_raw_fd());
    if let Some(copy) = COPY.get() {
        return Ok(path(copy));
    }
    let flags = MFdFlags::MFD_CLOEXEC | MFdFlags::MFD_ALLOW_SEALING;
    let mut copy = File::from(memfd_create("deposed-agent", flags)?);
    copy.write_all(&fs::read("/proc/self/exe")?)?;
    let seals = SealFlag::F_SEAL_WRITE | SealFlag::F_SEAL_GROW | SealFlag::F_SEAL_SHRINK;
    fcntl(&copy, FcntlArg::F_ADD_SEALS(seals))?;
    Ok(path(COPY.get_or_init(|| copy)))
}

/// Runs the subcommand `enter "PID START_TICKS" SCRIPT`. The status is 126 if the script could not be started.
pub fn run_inside(main: &str, script: &str) -> ExitCode {
    let run = || {
        let main = Process::parse(main).ok_or_else(not_running)?;
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script]).env_clear();
        for entry in environment(main).split(|&byte| byte == 0) {
            if let Some(at @ 1..) = entry.iter().position(|&byte| byte == b'=') {
                shell.env(OsStr::from_bytes(&entry[..at]), OsStr::from_bytes(&entry[at + 1..]));
            }
        }
        enter(main)?;
        shell.status()
    };
    ExitCode::from(run().map(shell_status).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "run /bin/sh in the container: {error}");
        126
    }))
}

/// Returns entries `NAME=value`, separated by zero bytes. A process that sets its title, as PostgreSQL and Redis
/// do, overwrites those in `/proc`. So those of the runtime's configuration follow.
fn environment(main: Process) -> Vec<u8> {
    let mut entries = main.environment();
    let config = bundle(main).and_then(|bundle| files::read_json(&bundle.join("config.json")));
    let config: Value = config.unwrap_or_default();
    for entry in config["process"]["env"].as_array().into_iter().flatten() {
        entries.push(0);
        entries.extend(entry.as_str().unwrap_or_default().bytes());
    }
    entries
}

/// Makes the children of this process, which must have one thread, like those of `main`.
fn enter(main: Process) -> io::Result<()> {
    let own = std::process::id();
    let open = |name: &str| File::open(format!("/proc/{}/{name}", main.pid));
    let (directory, root, working) = (open("")?, open("root")?, open("cwd")?);
    let mut namespaces = Vec::new();
    for kind in NAMESPACES {
        if namespace(main.pid, kind) != namespace(own, kind) {
            namespaces.push(open(&format!("ns/{kind}"))?);
        }
    }
    if !main.is_alive() {
        return Err(not_running());
    }
    join_cgroups(main.pid);
    take_label(main.pid)?;
    set_groups(&[])?;
    for namespace in namespaces {
        setns(namespace, CloneFlags::empty())?;
    }
    fchdir(root)?;
    std::os::unix::fs::chroot(".")?;
    fchdir(working)?;
    // The file shows ids as the user namespace of its reader has them.
    let mut status = Vec::new();
    File::from(openat(directory, "status", OFlag::O_CLOEXEC, Mode::empty())?)
        .read_to_end(&mut status)?;
    take_credentials(&String::from_utf8_lossy(&status))?;
    Ok(prctl::set_dumpable(false)?)
}

/// Joins those cgroups of a process that the host has mounted.
fn join_cgroups(pid: u32) {
    for line in read(pid, "cgroup").lines().filter(|line| !line.contains("/..")) {
        if let [_, controllers, path] = Vec::from_iter(line.splitn(3, ':'))[..] {
            let hierarchy = controllers.trim_start_matches("name=");
            let list = format!("/sys/fs/cgroup/{hierarchy}{path}/cgroup.procs");
            let _ =
                File::options().write(true).open(list).and_then(|mut list| list.write_all(b"0"));
        }
    }
}

/// Gives the next program the AppArmor profile or the SELinux context of a process.
fn take_label(pid: u32) -> io::Result<()> {
    let label = read(pid, "attr/current");
    if label == read(std::process::id(), "attr/current") {
        return Ok(());
    }
    if Path::new("/sys/fs/selinux/enforce").exists() {
        return fs::write("/proc/self/attr/exec", label);
    }
    let profile = label.rsplit_once(" (").map_or(label.trim(), |(profile, _mode)| profile);
    fs::write("/proc/self/attr/exec", format!("exec {profile}"))
}

/// A user namespace may forbid this to all its processes.
fn set_groups(groups: &[Gid]) -> io::Result<()> {
    match setgroups(groups) {
        Ok(()) | Err(Errno::EPERM) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Takes the user, groups and limits on privileges from the text of a file `/proc/PID/status`.
#[expect(unsafe_code, reason = "the calls for capabilities have no wrappers")]
fn take_credentials(status: &str) -> io::Result<()> {
    /// `_LINUX_CAPABILITY_VERSION_3`.
    const VERSION: u32 = 0x2008_0522;
    let numbers = |name: &str, radix| {
        let line = procfs::field(status, name).unwrap_or_default();
        line.split_whitespace().flat_map(move |word| u64::from_str_radix(word, radix))
    };
    let effective = |name| numbers(name, 10).nth(1).map(|id| id as u32).ok_or_else(not_running);
    let mask = |name| numbers(name, 16).next().unwrap_or(0);
    let uid = Uid::from_raw(effective("Uid")?);
    // Root regains the whole bounding set with each program.
    let permitted = if uid.is_root() { mask("CapPrm") & mask("CapBnd") } else { 0 };
    let bounding = if uid.is_root() { permitted } else { mask("CapBnd") };
    for capability in (0..64_u64).filter(|bit| bounding >> bit & 1 == 0) {
        // SAFETY: the call takes only numbers.
        match Errno::result(unsafe { libc::prctl(libc::PR_CAPBSET_DROP, capability, 0, 0, 0) }) {
            Ok(_) | Err(Errno::EINVAL) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    set_groups(&Vec::from_iter(numbers("Groups", 10).map(|id| Gid::from_raw(id as u32))))?;
    setgid(Gid::from_raw(effective("Gid")?))?;
    setuid(uid)?;
    let mut header = [VERSION, 0];
    // For each half of the bits: the effective, the permitted and the inheritable set.
    let sets = [permitted as u32, (permitted >> 32) as u32].map(|half| [half, half, 0]);
    // SAFETY: both arrays have the layout of this version, and outlive the call.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), sets.as_ptr()) })?;
    if mask("NoNewPrivs") == 1 {
        prctl::set_no_new_privs()?;
    }
    Ok(())
}
