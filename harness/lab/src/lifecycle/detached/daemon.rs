//! Starting and stopping the background process that owns a detached lab.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::fcntl::{Flock, FlockArg};
use nix::unistd::{dup2_stdout, setsid};

use super::{DIRECTORY, DetachedLab, Health, check_name, find};
use crate::error::{Context, LabError, require_root};
use crate::lifecycle::lab::Lab;
use crate::process::Process;

use crate::network::hub::Hub;
use crate::packages::{self, lab_requirements};
use crate::spec::LabSpec;

/// The first argument that makes the program run as the daemon.
pub(crate) const ARGUMENT: &str = "lab-hub";

/// Starts a lab that outlives this process, and waits until its nodes accept SSH connections.
///
/// # Errors
/// If the name or `spec` is invalid, the process is not root, a package is missing, a lab of that
/// name is already up, or a node does not boot.
pub fn up(name: &str, spec: &LabSpec) -> Result<DetachedLab, LabError> {
    check_name(name)?;
    spec.check()?;
    require_root()?;
    packages::check(&lab_requirements())?;
    let directory = Path::new(DIRECTORY).join(name);
    let lock = lock_labs()?;
    if directory.exists() {
        if find(name).is_ok_and(|lab| lab.health() != Health::Crashed) {
            return Err(LabError::Usage(format!(
                "a lab named {name:?} is already up: `lab down` removes it, another --name makes a \
                 second one"
            )));
        }
        remove(name)?;
    }
    fs::create_dir(&directory).context_at("create", &directory)?;
    let result = launch(name, &directory, spec, lock);
    if result.is_err() {
        let _ = fs::remove_dir_all(&directory);
    }
    result
}

fn launch(
    name: &str,
    directory: &Path,
    spec: &LabSpec,
    lock: Flock<File>,
) -> Result<DetachedLab, LabError> {
    let log_path = directory.join("hub.log");
    let log = File::create(&log_path).context_at("create", &log_path)?;
    let mut hub = Command::new(&spec.program)
        .args([ARGUMENT, name])
        .current_dir("/")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(log)
        .spawn()
        .context_at("start the lab daemon", &spec.program)?;
    // The daemon does nothing until it has read the spec, so saving its pid first ensures that
    // `down` can always find it.
    let (Some(mut input), Some(output), Some(process)) =
        (hub.stdin.take(), hub.stdout.take(), Process::of(hub.id() as i32))
    else {
        return Err(LabError::io("talk to the hub", io::Error::other("it ended at once")));
    };
    let environment = Vec::new();
    DetachedLab { name: name.into(), nodes: spec.nodes, hub: process, sweeper: None, environment }
        .save()?;
    drop(lock);
    let spec = LabSpec { directory: Some(directory.into()), ..spec.clone() };
    let line = serde_json::to_string(&spec).context("describe the lab")?;
    let mut response = String::new();
    input
        .write_all((line + "\n").as_bytes())
        .and_then(|()| BufReader::new(output).read_line(&mut response))
        .context("talk to the hub")?;
    match serde_json::from_str::<Result<DetachedLab, String>>(&response) {
        Ok(Ok(lab)) => Ok(lab),
        Ok(Err(message)) => {
            // Wait until it has cleaned up.
            let _ = hub.wait();
            Err(LabError::Failed(message))
        }
        Err(_) => {
            let _ = hub.kill().and_then(|()| hub.wait());
            let log = fs::read_to_string(&log_path).unwrap_or_default();
            Err(LabError::Failed(format!(
                "the lab's hub exited without a response; its log: {:?}",
                log.trim()
            )))
        }
    }
}

/// Runs the daemon: starts the lab, reports the result on stdout and waits to be killed.
pub(crate) fn main() -> ! {
    let brought_up = serve();
    let response = brought_up.as_ref().map(|(_, state)| state).map_err(LabError::to_string);
    let line = serde_json::to_string(&response).unwrap_or_default() + "\n";
    let reported = io::stdout().write_all(line.as_bytes()).and_then(|()| io::stdout().flush());
    let Ok((lab, state)) = brought_up else { std::process::exit(1) };
    if reported.is_err() {
        // The requester is gone, so nobody knows that this lab exists.
        drop(lab);
        let _ = remove(&state.name);
        std::process::exit(1);
    }
    // Close the pipe, in case its reader waits for end-of-file.
    if let Ok(null) = File::options().write(true).open("/dev/null") {
        let _ = dup2_stdout(null.as_fd());
    }
    loop {
        std::thread::park();
    }
}

fn serve() -> Result<(Lab, DetachedLab), LabError> {
    // Detach from the terminal's signals.
    setsid().context("start a session")?;
    let mut input = String::new();
    io::stdin().lock().read_line(&mut input).context("read the lab's specification")?;
    let spec: LabSpec = serde_json::from_str(&input).context("read the lab's specification")?;
    // The process that started this one has saved the state of a lab that is starting.
    let mut state = find(&std::env::args().nth(2).unwrap_or_default())?;
    let hub = Hub::enter()?;
    let lab = Lab::up(&hub, &spec)?;
    state.sweeper.clone_from(&lab.sweeper);
    state.environment.clone_from(&lab.environment);
    state.save()?;
    Ok((lab, state))
}

/// Removes a running or crashed lab and returns its previous health, or `None` if there is no such lab.
///
/// # Errors
/// Without root, or if its remains cannot be removed.
pub fn down(name: &str) -> Result<Option<Health>, LabError> {
    check_name(name)?;
    require_root()?;
    if !Path::new(DIRECTORY).join(name).exists() {
        return Ok(None);
    }
    let _lock = lock_labs()?;
    let health = find(name).map_or(Health::Crashed, |lab| lab.health());
    remove(name)?;
    Ok(Some(health))
}

/// Kills a lab's processes and removes its directory.
fn remove(name: &str) -> Result<(), LabError> {
    let directory = Path::new(DIRECTORY).join(name);
    if let Ok(lab) = find(name)
        && lab.hub.pid != std::process::id() as i32
    {
        // The nodes die with the daemon, and the sweeper exits after them.
        lab.hub.kill();
        if let Some(left) =
            [lab.hub].into_iter().chain(lab.sweeper).find(|process| !process.ended())
        {
            return Err(LabError::Failed(format!(
                "process {} of lab {name:?} does not end",
                left.pid
            )));
        }
    }
    fs::remove_dir_all(&directory).context_at("remove", &directory)
}

/// Locks the set of labs until the guard is dropped.
fn lock_labs() -> Result<Flock<File>, LabError> {
    fs::create_dir_all(DIRECTORY).context_at("create", DIRECTORY)?;
    let directory = File::open(DIRECTORY).context_at("open", DIRECTORY)?;
    Flock::lock(directory, FlockArg::LockExclusive)
        .map_err(|(_, errno)| LabError::path("lock", DIRECTORY, errno))
}
