//! The node's end of the power switch, by which a store fences its peers.
//!
//! The store runs [`PROGRAM`] with the name of a node. That hands the request to the agent, from which the
//! controller [fetches](ExchangeWithSwitch) it over SSH. So the switch works in any partition, as the separate
//! network of a real one does.

use std::fs::{self, Permissions};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, sockopt};
use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::state_dir::own_program;
use crate::{AgentError, Request, Result, StateDir};

/// The path of the command, a link to the agent.
pub const PROGRAM: &str = "/var/lib/deposed-agent/power-switch";

/// The longest time for which [`ExchangeWithSwitch`] waits for a request before it replies that there is none.
const POLL_MS: u16 = 1000;
/// The time for which the command waits for the controller to connect, as it must after a boot.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const NAME_BYTES_MAX: u64 = 256;

/// A request to power a node off.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PowerOff {
    /// The process that asks, as the kernel names it. Any user of the node can ask.
    pub pid: u32,
    /// The name of the node.
    pub node: String,
}

/// The answer to a [`PowerOff`]: that the node is off, or why it may not be.
pub type Answer = std::result::Result<(), String>;

fn socket(state: &StateDir) -> PathBuf {
    state.volatile().join("power-switch")
}

/// Answers the last [`PowerOff`], and waits a moment for the next. The first exchange installs the command.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExchangeWithSwitch {
    /// The answer. Without one, a request that is still open is returned again.
    pub answer: Option<Answer>,
}

/// The switch of this process.
struct Switch {
    listener: UnixListener,
    /// The caller who waits for an answer.
    open: Option<(UnixStream, PowerOff)>,
}

static SWITCH: Mutex<Option<Switch>> = Mutex::new(None);

impl Request for ExchangeWithSwitch {
    type Reply = Option<PowerOff>;
    const TIME_LIMIT: Duration = Duration::from_secs(5);

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<Option<PowerOff>> {
        let mut slot = SWITCH.lock().unwrap_or_else(PoisonError::into_inner);
        let switch = match &mut *slot {
            Some(switch) => switch,
            None => slot.insert(Switch { listener: install(session.state())?, open: None }),
        };
        if let Some(answer) = self.answer
            && let Some((mut caller, _)) = switch.open.take()
        {
            // The caller may have given up.
            let _ = writeln!(caller, "{}", serde_json::json!(answer));
        }
        if switch.open.is_none() {
            switch.open = next_request(&switch.listener);
        }
        Ok(switch.open.as_ref().map(|(_, request)| request.clone()))
    }
}

/// Creates the command and its socket.
fn install(state: &StateDir) -> Result<UnixListener> {
    let path = socket(state);
    let program = own_program()?;
    let create = || {
        if fs::read_link(PROGRAM).ok().as_ref() != Some(&program) {
            let _ = fs::remove_file(PROGRAM);
            symlink(&program, PROGRAM)?;
        }
        fs::create_dir_all(state.volatile())?;
        let _ = fs::remove_file(&path);
        let listener = UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o666)).map(|()| listener)
    };
    create().map_err(|error: io::Error| AgentError::new("install the power switch", error))
}

fn next_request(listener: &UnixListener) -> Option<(UnixStream, PowerOff)> {
    let mut wanted = [PollFd::new(listener.as_fd(), PollFlags::POLLIN)];
    if poll(&mut wanted, PollTimeout::from(POLL_MS)).ok()? == 0 {
        return None;
    }
    let (stream, _) = listener.accept().ok()?;
    let pid = getsockopt(&stream, sockopt::PeerCredentials).ok()?.pid().cast_unsigned();
    stream.set_read_timeout(Some(Duration::from_millis(POLL_MS.into()))).ok()?;
    let node = BufReader::new((&stream).take(NAME_BYTES_MAX)).lines().next()?.ok()?;
    Some((stream, PowerOff { pid, node }))
}

/// Runs the command, which returns once `node` is off.
///
/// # Errors
/// If the controller cannot be reached, refuses, or fails to cut the power.
pub fn power_off(state: &StateDir, node: &str) -> Result<()> {
    let failed = |reason: String| AgentError::new(format!("power off {node}"), reason);
    let ask = || -> io::Result<Answer> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let mut stream = loop {
            match UnixStream::connect(socket(state)) {
                Err(_) if Instant::now() < deadline => {
                    std::thread::sleep(Duration::from_millis(100))
                }
                connected => break connected?,
            }
        };
        writeln!(stream, "{node}")?;
        Ok(serde_json::from_reader(stream)?)
    };
    ask()
        .map_err(|error| failed(format!("the controller does not answer: {error}")))?
        .map_err(failed)
}
