//! Power control through the commands in `cluster.toml`, as for IPMI, virsh or a cloud CLI.
//!
//! The commands' exit status is not taken as evidence. A node counts as off when its SSH server
//! stops responding, and it must come back with a new boot id. Outages do not expire: if the
//! controller dies, the node stays off until `deposed heal` powers it on.

use std::process::Stdio;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use deposed_agent::host::DescribeHost;
use deposed_core::{Machine, MachineControl, MachineError, Remote, RemoteError};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::cluster::inventory::{NodeSpec, PowerCommands};
use crate::cluster::ssh::{self, SshRemote};

/// The timeout for a power command, and for its effect to show.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct PowerControl {
    spec: NodeSpec,
    commands: PowerCommands,
    /// The node's last boot id, while it is powered off.
    outage: Mutex<Option<String>>,
}

impl PowerControl {
    pub(super) fn new(spec: &NodeSpec, commands: &PowerCommands) -> Self {
        Self { spec: spec.clone(), commands: commands.clone(), outage: Mutex::default() }
    }

    fn error(&self, action: &'static str, reason: impl ToString) -> MachineError {
        MachineError { node: self.spec.node.name.to_string(), action, reason: reason.to_string() }
    }

    /// Runs a power command. Errors omit its text, which may contain credentials.
    async fn run(&self, action: &'static str, script: &str) -> Result<(), MachineError> {
        let run = async {
            // A file, unlike a pipe, cannot be kept open by a daemon that the command starts.
            let log = tempfile::NamedTempFile::new()?;
            let mut command = tokio::process::Command::new("/bin/sh");
            command.args(["-c", script]).env("DEPOSED_NODE", &*self.spec.node.name);
            command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log.reopen()?);
            // A separate process group keeps Ctrl-C from interrupting a power-on.
            let status = command.process_group(0).kill_on_drop(true).status();
            let status = timeout(COMMAND_TIMEOUT, status).await??;
            if status.success() {
                return Ok(());
            }
            let stderr = std::fs::read(log.path())?;
            Err(std::io::Error::other(format!(
                "{status}: {}",
                String::from_utf8_lossy(&stderr).trim()
            )))
        };
        run.await
            .map_err(|error| self.error(action, format!("the [power] command failed: {error}")))
    }

    async fn boot_id(&self) -> Result<String, RemoteError> {
        let remote: &dyn Remote = &SshRemote::new(&self.spec, None);
        Ok(remote.ask(DescribeHost).await?.boot_id)
    }

    pub(super) async fn cycle(&self) -> Result<(), MachineError> {
        // Some tools fail on a machine that is off already.
        let _ = self.run("power off", &self.commands.off).await;
        self.power_on().await.map(drop)
    }

    /// Runs the `on` command and returns the boot id once the node accepts logins.
    async fn power_on(&self) -> Result<String, MachineError> {
        // Tools such as virsh fail if the machine is already booting, so wait a while regardless.
        let switched = self.run("power on", &self.commands.on).await;
        let limit = if switched.is_ok() { self.boot_timeout() } else { COMMAND_TIMEOUT };
        let start = Instant::now();
        loop {
            match self.boot_id().await {
                Ok(boot_id) => return Ok(boot_id),
                Err(error) if start.elapsed() > limit => {
                    switched?;
                    return Err(
                        self.error("power on", format!("no login within {limit:?}: {error}"))
                    );
                }
                Err(_) => sleep(POLL_INTERVAL).await,
            }
        }
    }
}

#[async_trait]
impl MachineControl for PowerControl {
    async fn power_off(&self, _: Duration, _: String) -> Result<(), MachineError> {
        let boot_id = self.boot_id().await.map_err(|error| self.error("power off", error))?;
        *self.outage.lock().await = Some(boot_id);
        self.run("power off", &self.commands.off).await?;
        let start = Instant::now();
        while ssh::responds(&self.spec).await {
            if start.elapsed() > COMMAND_TIMEOUT {
                let reason = "SSH still responds; does `power.off` address the right machine?";
                return Err(self.error("power off", reason));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn boot_timeout(&self) -> Duration {
        // A server's firmware alone can take minutes.
        Duration::from_secs(600)
    }

    async fn renew(&self, _: Duration) -> Result<(), MachineError> {
        Ok(())
    }

    async fn look(&self) -> Result<Machine, MachineError> {
        Ok(Machine { is_off: self.outage.lock().await.is_some(), ..Machine::default() })
    }

    async fn release(&self) -> Result<(), MachineError> {
        let mut outage = self.outage.lock().await;
        if outage.is_none() && ssh::responds(&self.spec).await {
            return Ok(());
        }
        let boot_id = self.power_on().await?;
        if outage.take() == Some(boot_id) {
            return Err(self.error("power-cycle", "its boot id is unchanged, so it was never off"));
        }
        Ok(())
    }
}
