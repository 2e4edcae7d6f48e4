//! A session: the process that serves one connection, and the commands and clients that it runs.
//!
//! A session that changes the node records these processes in `sessions/PID`, so that its successor
//! can end them. Otherwise a command of a controller that has lost its connection or its claim could
//! strike much later.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::ChildStdin;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use crate::sys::pid_file::PidFile;
use crate::sys::procfs::{program, status_field};
use crate::sys::{files, process_tree};
use crate::{AgentError, Process, Result, StateDir};

/// The environment variable that marks every process of a client program.
pub const CLIENT_MARKER: &str = "DEPOSED_CLIENT";

/// The state of one connection.
pub struct Session {
    state: StateDir,
    process: Process,
    /// The token under which the session is registered. 0 stands for none.
    registered: Mutex<Option<u64>>,
    clients: Mutex<BTreeMap<String, Arc<Mutex<ClientPipes>>>>,
    relayed: Mutex<BTreeMap<u64, Arc<TcpStream>>>,
}

/// The standard input of a client program, and the lines of its standard output.
pub(crate) struct ClientPipes {
    pub(crate) input: ChildStdin,
    pub(crate) lines: Receiver<String>,
}

/// A process that a session has started, and which leads a process group.
#[derive(Serialize, Deserialize)]
struct Started {
    process: Option<Process>,
    /// The value of [`CLIENT_MARKER`], if it is a client.
    marker: Option<String>,
}

impl Session {
    pub(crate) fn new(state: StateDir) -> Self {
        let pid = std::process::id();
        let process = Process::of(pid).unwrap_or(Process { pid, start_ticks: 0 });
        Self {
            state,
            process,
            registered: Mutex::default(),
            clients: Mutex::default(),
            relayed: Mutex::default(),
        }
    }

    pub(crate) const fn state(&self) -> &StateDir {
        &self.state
    }

    pub(crate) const fn process(&self) -> Process {
        self.process
    }

    fn directory(&self) -> PathBuf {
        directory_of(&self.state, self.process)
    }

    /// Records that the session changes the node under a token.
    pub(crate) fn register(&self, token: Option<u64>) -> Result<()> {
        let token = token.unwrap_or(0);
        let mut registered = self.registered.lock().unwrap_or_else(PoisonError::into_inner);
        if *registered < Some(token) {
            PidFile(self.directory().join("server")).register()?;
            files::save(&self.directory().join("token"), &token)?;
            *registered = Some(token);
        }
        Ok(())
    }

    pub(crate) fn unregister(&self) {
        let _ = fs::remove_dir_all(self.directory());
    }

    /// Records a process that the session has started, until [`Self::forget`] is called with its marker,
    /// or else its pid.
    pub(crate) fn remember(&self, pid: u32, marker: Option<&str>) {
        let name = marker.map_or_else(|| pid.to_string(), Into::into);
        let started = Started { process: Process::of(pid), marker: marker.map(Into::into) };
        // A full /run must not keep a command from making room there.
        let _ = files::save(&self.record_of(&name), &started);
    }

    pub(crate) fn forget(&self, name: &str) {
        let _ = fs::remove_file(self.record_of(name));
    }

    fn record_of(&self, name: &str) -> PathBuf {
        self.directory().join(format!("started/{name}"))
    }

    /// Returns the client programs that can be asked, by their markers.
    pub(crate) fn clients(&self) -> MutexGuard<'_, BTreeMap<String, Arc<Mutex<ClientPipes>>>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the connections of the relay, by their ids.
    pub(crate) fn relayed(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<TcpStream>>> {
        self.relayed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Kills the client programs, which nobody can ask any more.
    pub(crate) fn end_clients(&self) {
        let directory = self.directory();
        let markers = started_in(&directory).filter_map(|started| started.marker);
        markers.for_each(|marker| signal_client(&marker, Signal::SIGKILL));
    }

    /// Ends the session that `server` serves.
    pub(crate) fn end_other(&self, server: Process) -> Result<()> {
        // After a reboot, the same pid and start time may be this very process.
        if server == self.process {
            return Ok(());
        }
        let directory = directory_of(&self.state, server);
        // A session registers only with its first change, which may be a request that is still buffered.
        if !directory.exists() && program(server.pid) == program(self.process.pid) {
            server.signal_alone(Signal::SIGKILL)?;
        }
        end(&self.state, &directory)
    }

    /// Ends all other sessions that have changed the node under a token before `token`.
    pub(crate) fn end_older_than(&self, token: u64) -> Result<()> {
        for directory in files::entries(&self.state.volatile().join("sessions")) {
            let is_older =
                files::read_json(&directory.join("token")).is_some_and(|own: u64| own < token);
            if is_older && directory != self.directory() {
                end(&self.state, &directory)?;
            }
        }
        Ok(())
    }
}

/// Sends a signal to every process of a client program, and to the process groups that they lead.
pub(crate) fn signal_client(marker: &str, signal: Signal) {
    // The second pass catches processes that were forked during the first.
    for _ in 0..2 {
        for process in process_tree::with_setting(CLIENT_MARKER, marker) {
            let _ = process.signal(signal);
        }
    }
}

fn directory_of(state: &StateDir, process: Process) -> PathBuf {
    state.volatile().join(format!("sessions/{}-{}", process.pid, process.start_ticks))
}

fn started_in(directory: &Path) -> impl Iterator<Item = Started> {
    files::entries(&directory.join("started"))
        .into_iter()
        .filter_map(|path| files::read_json(&path))
}

/// Lists the programs that a session's server is waiting for, such as a stop command. Its other children are
/// agents that are meant to outlive it: the watchdog, and the parents of services and faults.
fn tools_of(server: Process) -> Vec<Process> {
    let is_child =
        |process: &Process| status_field(process.pid, "PPid") == Some(server.pid.to_string());
    let mut children = process_tree::with_descendants(&[server]);
    children.retain(|child| is_child(child) && program(child.pid) != program(server.pid));
    children
}

/// Kills the processes of the session in `directory`.
fn end(state: &StateDir, directory: &Path) -> Result<()> {
    // With the journal's lock, the session is not in the middle of a fault.
    let _journal = state.lock_journal()?;
    let _of_members =
        state.members().iter().map(StateDir::lock_journal).collect::<Result<Vec<_>>>()?;
    let server = PidFile(directory.join("server"));
    let tools = server.process().map(tools_of).unwrap_or_default();
    server.kill()?;
    tools.into_iter().try_for_each(|tool| tool.signal(Signal::SIGKILL))?;
    for Started { process, marker } in started_in(directory) {
        process.map_or(Ok(()), |process| process.signal(Signal::SIGKILL))?;
        marker.inspect(|marker| signal_client(marker, Signal::SIGKILL));
    }
    match fs::remove_dir_all(directory) {
        Err(error) if directory.exists() => Err(AgentError::at("remove", directory)(error)),
        _ => Ok(()),
    }
}
