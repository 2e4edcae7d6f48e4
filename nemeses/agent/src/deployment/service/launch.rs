//! Starting a service in a session and a cgroup of its own.
//!
//! Two further instances of the agent take part. The *parent* waits for the service and records how it
//! ends, which no other process can learn. It is not a member of the service, so faults do not reach
//! it. Its child registers as the *main* process, waits for any tracer, and then runs the command.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::lchown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::stat::{Mode, umask};
use nix::unistd::{mkfifo, setsid};

use super::members::{Location, SERVICE_MARKER};
use super::status::ExitStatus;
use super::{Service, core_dumps};
use crate::sys::account::Owner;
use crate::sys::machine::cgroup_mount;
use crate::sys::process::{reset_signals, shell_status, wait_until};
use crate::sys::timekeeper::{join_timekeeper, service_timekeeper};
use crate::sys::{files, procfs};
use crate::{AgentError, Process, Result, StateDir};

/// The actions of the subcommand `service` under which the two instances run.
pub(in crate::deployment) const PARENT: &str = "parent";
pub(in crate::deployment) const MAIN: &str = "main";

/// The time in which the main process must register.
const REGISTRATION_TIME: Duration = Duration::from_secs(10);
/// The longest time for which a tracer can hold up a start.
const GATE_TIME: Duration = Duration::from_secs(10);
/// The time that a parent gets to finish once its service has gone. It may have a core dump to move.
const PARENT_TIME: Duration = Duration::from_secs(10);

/// The occasions on which a service starts, each of which has its command.
#[derive(Clone, Copy)]
pub(super) enum Start {
    Bootstrap,
    Restart,
    Rejoin,
}

impl Start {
    const fn word(self) -> &'static str {
        match self {
            Self::Bootstrap => "bootstrap",
            Self::Restart => "restart",
            Self::Rejoin => "rejoin",
        }
    }
}

/// Reads the file `main`, which has `PID START_TICKS CGROUP`.
pub(super) fn locate(service: &Service) -> Location {
    let Ok(line) = fs::read_to_string(service.run_file("main")) else { return Location::default() };
    let cgroup = line.trim_end_matches('\n').splitn(3, ' ').nth(2).filter(|path| !path.is_empty());
    Location {
        main: Process::parse(&line),
        cgroup: cgroup.map(Into::into),
        marker: Some(service.id.run_directory().to_string_lossy().into()),
    }
}

fn agent(service: &Service, role: &str, start: &str) -> Result<Command> {
    let deployment = &service.id.deployment;
    let arguments =
        ["service", deployment.system(), deployment.node(), &service.id.name, role, start];
    let mut command = StateDir::default().agent_command(&arguments)?;
    command.stdin(Stdio::null());
    Ok(command)
}

/// Starts the service, and waits until its main process has registered. Its lock must be held.
pub(super) fn launch(service: &Service, start: Start) -> Result<()> {
    service.hand_over()?;
    // A cgroup that cannot be removed can be used again.
    let _ = locate(service).cgroup.map(|cgroup| remove_tree(&cgroup));
    let main = service.run_file("main");
    files::remove(&main)?;
    service.begin_exits()?;
    let mut command = agent(service, PARENT, start.word())?;
    let spawned = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut parent = spawned.map_err(|error| service.error("start", error))?;
    let reaper = std::thread::spawn(move || parent.wait());
    wait_until(REGISTRATION_TIME, || main.exists() || reaper.is_finished());
    if main.exists() {
        return Ok(());
    }
    Err(service.error("start", format!("it did not start: {}", service.log_tail()?)))
}

/// Runs the service, and records how it ends.
pub(in crate::deployment) fn act_as_parent(service: &Service, start: &str) -> Result<()> {
    // Fails only for the leader of a group, which a spawned process is not.
    let _ = setsid();
    // The store must not inherit the watchdog's protection from the OOM killer.
    let _ = fs::write("/proc/self/oom_score_adj", "0");
    let failed = |error: io::Error| service.error("start", error);
    // `await_parents` waits for this lock, which ends with the process.
    let presence = File::create(service.run_file("parents")).map_err(failed)?;
    presence.lock_shared().map_err(failed)?;
    let mut command = agent(service, MAIN, start)?;
    let (output, copier) = open_output(service).map_err(failed)?;
    command.stdout(output.try_clone().map_err(failed)?).stderr(output);
    let mut main = command.spawn().map_err(failed)?;
    // The copier ends only when no process has the pipe open.
    drop(command);
    let status = ExitStatus::from_shell(shell_status(main.wait().map_err(failed)?));
    // A command that starts a daemon has merely finished.
    if status != ExitStatus::Code(0) || !service.is_running()? {
        service.record_exit(main.id(), status)?;
    }
    let moved =
        if status.is_program_error() { core_dumps::move_out_of_data(service) } else { Ok(()) };
    let _ = copier.map(std::thread::JoinHandle::join);
    moved
}

/// Waits until the parents of a service that has gone have ended. They write into its directories until then.
pub(super) fn await_parents(service: &Service) {
    if let Ok(presence) = File::open(service.run_file("parents")) {
        wait_until(PARENT_TIME, || presence.try_lock().is_ok());
    }
}

/// Opens the service's standard output. Images are written for a pipe: on a file, `echo >/dev/stderr`
/// would truncate the log. So they get one, and a thread that copies from it.
fn open_output(service: &Service) -> io::Result<(File, Option<std::thread::JoinHandle<()>>)> {
    let mut log = service.log()?;
    if service.spec.image.is_none() {
        return Ok((log, None));
    }
    let fifo = service.run_file("output");
    fs::remove_file(&fifo).or_else(files::ignore_absence)?;
    mkfifo(&fifo, Mode::S_IRUSR | Mode::S_IWUSR)?;
    if let Some(Owner { uid, gid }) = service.owner() {
        lchown(&fifo, Some(uid), Some(gid))?;
    }
    let path = fifo.clone();
    let copier = std::thread::spawn(move || {
        let _ = File::open(path).and_then(|mut pipe| io::copy(&mut pipe, &mut log));
    });
    Ok((File::options().append(true).open(fifo)?, Some(copier)))
}

/// Replaces this process with the service's command. Returns only the reason why it could not.
pub(in crate::deployment) fn become_main(
    state: &StateDir,
    service: &Service,
    start: &str,
) -> AgentError {
    let spec = &service.spec;
    let scripts = [
        (Start::Bootstrap, &spec.bootstrap),
        (Start::Restart, &spec.start),
        (Start::Rejoin, &spec.rejoin),
    ];
    let Some((_, script)) = scripts.into_iter().find(|(one, _)| one.word() == start) else {
        return service.error("start", format!("`{start}` is no kind of start"));
    };
    let home = spec.data.as_deref().unwrap_or(Path::new("/"));
    if let Err(error) = register(service).and_then(|()| std::env::set_current_dir(home)) {
        return service.error("start", error);
    }
    join_timekeeper(state.volatile(), &service_timekeeper(&service.id.name));
    core_dumps::allow(service);
    // Signals that sshd or a shell ignores would stay ignored, and a shell cannot reset them.
    reset_signals();
    umask(Mode::from_bits_truncate(0o022));

    let mut command = match (&spec.user, service.owner()) {
        (Some(user), Some(owner)) => as_user(user, owner, &spec.capabilities, home),
        (Some(user), None) => return service.error("start", format!("there is no user `{user}`")),
        (None, _) => {
            let mut shell = Command::new("sh");
            shell.env("HOME", std::env::var_os("HOME").unwrap_or_else(|| "/root".into()));
            shell
        }
    };
    let path = std::env::var("PATH").unwrap_or_else(|_| "/usr/local/bin:/usr/bin:/bin".into());
    command.env("PATH", path + ":/usr/local/sbin:/usr/sbin:/sbin");
    command.args(["-c", script]).env(SERVICE_MARKER, service.id.run_directory());
    service.error("start", command.exec())
}

/// Returns the command that runs a shell as a user.
fn as_user(user: &str, owner: Owner, capabilities: &[String], home: &Path) -> Command {
    let mut command = Command::new("setpriv");
    command.args([
        "--reuid",
        &owner.uid.to_string(),
        "--regid",
        &owner.gid.to_string(),
        "--init-groups",
    ]);
    if !capabilities.is_empty() {
        let list = String::from_iter(capabilities.iter().map(|name| format!(",+{name}")));
        command.args([format!("--inh-caps=-all{list}"), format!("--ambient-caps=-all{list}")]);
    }
    command.arg("sh").env("HOME", home).env("USER", user).env("LOGNAME", user);
    command
}

/// Makes this process the main one of the service, and waits for a tracer that expects this start.
fn register(service: &Service) -> io::Result<()> {
    setsid()?;
    let pid = std::process::id();
    let cgroup = cgroup_directory(service);
    if let Some(cgroup) = &cgroup {
        let joined = fs::create_dir_all(cgroup)
            .and_then(|()| fs::write(cgroup.join("cgroup.procs"), pid.to_string()));
        joined.map_err(|error| {
            io::Error::other(format!("join the cgroup {}: {error}", cgroup.display()))
        })?;
    }
    // The tracer keeps the gate locked until it has found `main` and attached.
    let gate = File::open(service.run_file("gate")).ok();
    let start_ticks = Process::of(pid).map_or(0, |process| process.start_ticks);
    let unfinished = service.run_file("main.new");
    fs::write(
        &unfinished,
        format!("{pid} {start_ticks} {}\n", cgroup.unwrap_or_default().display()),
    )?;
    fs::rename(unfinished, service.run_file("main"))?;
    if let Some(gate) = gate {
        wait_until(GATE_TIME, || gate.try_lock().is_ok());
    }
    Ok(())
}

/// Returns the place of the service's cgroup. It lies below that of init, so that it stays within a
/// container's limits and outlives the SSH session.
fn cgroup_directory(service: &Service) -> Option<PathBuf> {
    let mount = cgroup_mount("pids")?;
    let controller = if mount.join("cgroup.controllers").exists() { "" } else { "pids" };
    let memberships = procfs::read(1, "cgroup");
    let of_init =
        memberships.lines().find_map(|line| match Vec::from_iter(line.splitn(3, ':'))[..] {
            [_, controllers, path] if controllers == controller => Some(path),
            _ => None,
        });
    let below = of_init.unwrap_or_default().trim_end_matches("/init.scope").trim_start_matches('/');
    let parent = Some(mount.join(below)).filter(|parent| parent.join("cgroup.procs").exists());
    // Containers may share a hierarchy, hence the pid namespace in the name.
    let namespace = procfs::namespace("self", "pid")?;
    let deployment = &service.id.deployment;
    let name = format!(
        "deposed-{namespace}-{}-{}-{}",
        deployment.system(),
        deployment.node(),
        service.id.name
    );
    Some(parent.unwrap_or(mount).join(name))
}

/// Removes the cgroup of a service whose processes have been killed.
pub(super) fn remove_cgroup(service: &Service) -> Result<()> {
    let Some(cgroup) = locate(service).cgroup else { return Ok(()) };
    // A process leaves its cgroup a moment after it has stopped being listed.
    wait_until(Duration::from_secs(2), || remove_tree(&cgroup).is_ok());
    remove_tree(&cgroup).map_err(AgentError::at("remove the cgroup", &cgroup))
}

fn remove_tree(cgroup: &Path) -> io::Result<()> {
    files::subdirectories(cgroup).iter().try_for_each(|child| remove_tree(child))?;
    fs::remove_dir(cgroup).or_else(files::ignore_absence)
}
