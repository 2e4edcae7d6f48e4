//! The request loop on the agent's stdin and stdout.

use std::io::{BufRead, Write};

use crate::sys::pid_file::PidFile;
use crate::{Agent, AgentError, Journal, Reply, Request, Result, StateDir};

/// Serves requests until end-of-file. Active faults then remain until the lease expires.
///
/// # Errors
/// If the connection breaks.
pub fn serve(
    state: &StateDir,
    requests: impl BufRead,
    mut replies: impl Write,
) -> std::io::Result<()> {
    take_over(state).map_err(std::io::Error::other)?;
    let agent = Agent::new(state.clone());
    for line in requests.lines() {
        let reply = match serde_json::from_str::<Request>(&line?) {
            Ok(request) => agent.handle(&request),
            Err(error) => Reply::Failed(AgentError::new("read a request", error)),
        };
        let mut line = serde_json::to_vec(&reply)?;
        line.push(b'\n');
        replies.write_all(&line)?;
        replies.flush()?;
    }
    Ok(())
}

/// Kills the previous agent. The controller has abandoned its connection, but a stale request may
/// still be buffered there, for example after the node was frozen.
fn take_over(state: &StateDir) -> Result<()> {
    // The lock ensures that it is not in the middle of a request.
    let _journal = Journal::lock(state)?;
    let pid_file = PidFile(state.volatile().join("server"));
    pid_file.kill()?;
    pid_file.register()
}
