//! The controller's side of the agent's [watcher](deposed_agent::watch), which reads the state of a
//! node's services and their logs.

use std::sync::Arc;
use std::time::Duration;

use deposed_agent::AgentError;
pub use deposed_agent::watch::{
    CpuWaits, FileQuery, FileRead, FileReport, Query, Report, Stamp, StatusQuery, ThreadTimes,
    cpu_waits,
};
use deposed_core::{FaultError, LineChannel, Remote, RemoteError};

use crate::Result;
use crate::agents::{PATH, install};

/// The time limit of one query.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number of connections that one query may lose.
const ATTEMPTS: u32 = 3;

/// The connection to the watcher of one node, which is opened when it is needed.
pub struct Watcher {
    remote: Arc<dyn Remote>,
    channel: Option<Box<dyn LineChannel>>,
}

impl Watcher {
    /// Installs the agent, which a watcher needs on its node.
    ///
    /// # Errors
    /// If the node is unreachable, has another architecture or may not execute the agent.
    pub async fn install(remote: &dyn Remote) -> Result<()> {
        install(remote).await
    }

    /// Refers to the watcher of a node without connecting to it.
    pub fn new(remote: Arc<dyn Remote>) -> Self {
        Self { remote, channel: None }
    }

    /// Asks one round of questions. After an error or a cancellation, the next call connects anew.
    ///
    /// # Errors
    /// If the node is unreachable, or the status script of a service fails.
    pub async fn ask(&mut self, query: &Query) -> Result<Report> {
        let line = serde_json::to_string(query)?;
        let mut attempts = 1;
        loop {
            let channel = match self.channel.take() {
                Some(channel) => channel,
                None => self.remote.open_channel(&format!("exec {PATH} watch")).await?,
            };
            match channel.ask(&line, TIMEOUT).await {
                Ok(reply) => {
                    let report: Result<Report, AgentError> =
                        serde_json::from_str(&reply).map_err(|error| {
                            FaultError::Unsupported(format!("malformed agent reply: {error}"))
                        })?;
                    self.channel = Some(channel);
                    return report.map_err(|error| FaultError::Unsupported(error.to_string()));
                }
                Err(RemoteError::Lost { .. }) if attempts < ATTEMPTS => attempts += 1,
                Err(error) => return Err(error.in_step("read the logs").into()),
            }
        }
    }
}
