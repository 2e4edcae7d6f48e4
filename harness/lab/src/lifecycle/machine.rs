//! A node's machine: the disks, cgroup and outage state that persist across reboots.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use deposed_core::{Loss, Machine as MachineStatus};

use crate::error::LabError;
use crate::lifecycle::sweeper::{Resource, Sweeper};
use crate::network::address::node_name;
use crate::network::ip;
use crate::network::veth;
use crate::node::cgroup::{self, Cgroup};
use crate::node::init::Boot;
use crate::node::pid_namespace::PidNamespace;
use crate::node::{BOOT_TIMEOUT, Node, wait_for_sshd};
use crate::process::Process;
use crate::spec::DATA_DIR;
use crate::storage::disks::Disks;
use crate::storage::power_loss::{self, PowerLoss};

/// The timeout for a powered-off node's processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The delay before retrying a failed automatic release.
const RELEASE_RETRY: Duration = Duration::from_secs(2);

/// The machine of one node.
#[derive(Debug)]
pub(crate) struct Machine {
    program: PathBuf,
    boot: Boot,
    disks: Disks,
    /// `None` while powered off.
    pub(crate) node: Option<Node>,
    /// The node's cgroup, if the host provides one.
    group: Option<Cgroup>,
    sweeper: Arc<Sweeper>,
    /// The PID namespace of the latest boot.
    namespace: Option<PidNamespace>,
    /// The expiry of the current outage.
    off_until: Option<Instant>,
    loss: Option<Loss>,
}

impl Machine {
    /// Creates a powered-off machine, with a cgroup if the host provides one.
    pub(crate) fn new(program: &Path, boot: Boot, disks: Disks, sweeper: Arc<Sweeper>) -> Machine {
        let name = sweeper.group_name(&node_name(boot.index));
        let group = cgroup::choose_path(&name).and_then(|dir| {
            // Register the cgroup first, so that a crash cannot leak it.
            sweeper.register(&Resource::Group(dir.clone()));
            Cgroup::make(dir)
        });
        let group = group.ok();
        let boot = Boot { has_cgroup: group.is_some(), ..boot };
        Machine {
            program: program.into(),
            boot,
            disks,
            group,
            sweeper,
            node: None,
            namespace: None,
            off_until: None,
            loss: None,
        }
    }

    /// Returns the 1-based node number.
    pub(crate) const fn index(&self) -> u8 {
        self.boot.index
    }

    /// Returns the host pid of the node's init process, or 0 while powered off.
    pub(crate) fn pid(&self) -> i32 {
        self.node.as_ref().map_or(0, Node::pid)
    }

    /// Starts to boot. Returns at once.
    pub(crate) fn start(&mut self) -> Result<(), LabError> {
        let log = self.boot.base.join(format!("{}.log", node_name(self.boot.index)));
        let group = self.group.as_ref().map(Cgroup::reset).transpose()?;
        self.node = Some(Node::start(&self.program, &self.boot, group, log)?);
        Ok(())
    }

    /// Waits for the node's namespaces and returns the ip(8) commands that link it to the bridge.
    pub(crate) fn wait_isolated(&mut self, deadline: Instant) -> Result<Vec<String>, LabError> {
        let index = self.boot.index;
        let Some(node) = self.node.as_mut() else { return Ok(Vec::new()) };
        node.wait_isolated(deadline)?;
        self.sweeper.register(&Resource::Init(node.pid()));
        self.namespace = Some(PidNamespace::of(node.pid())?);
        Ok(veth::add_commands(index, node.pid()))
    }

    /// Boots the node and waits for its sshd.
    fn boot(&mut self) -> Result<(), LabError> {
        self.power_off();
        self.disks.wait_free()?;
        let deadline = Instant::now() + BOOT_TIMEOUT;
        self.start()?;
        let link = self.wait_isolated(deadline)?;
        ip::batch(&link)?;
        let Some(node) = self.node.as_mut() else { return Ok(()) };
        node.link_ready()?;
        node.wait_ready(deadline)
    }

    /// Kills all of the node's processes and removes its link.
    pub(crate) fn power_off(&mut self) {
        if let Some(mut node) = self.node.take() {
            node.kill();
            drop(node);
            // It may have gone with the node's network already.
            let _ = ip::batch(&[veth::delete_command(self.boot.index)]);
        }
    }

    /// Stops the node permanently.
    pub(crate) fn end(&mut self) {
        self.off_until = None;
        self.node = None;
    }

    /// Powers the node off for `ttl`, or renews its outage. The next boot runs `start`.
    pub(crate) fn begin_outage(&mut self, ttl: Duration, start: String) -> Result<(), LabError> {
        if self.off_until.is_some() {
            return self.renew(ttl);
        }
        if self.processes().is_empty() {
            return Err(LabError::Failed(format!("{} does not run", node_name(self.boot.index))));
        }
        // Recorded first, so that even a partial outage expires.
        self.off_until = Some(Instant::now() + ttl);
        self.boot.start = Some(start);
        let done = self.lose_power();
        if done.is_err() {
            self.release()?;
        }
        done
    }

    /// Extends the outage to `ttl` from now.
    pub(crate) fn renew(&mut self, ttl: Duration) -> Result<(), LabError> {
        let Some(until) = &mut self.off_until else {
            let name = node_name(self.boot.index);
            return Err(LabError::Failed(format!("{name} is not off any more")));
        };
        *until = Instant::now() + ttl;
        Ok(())
    }

    /// Powers the node off abruptly, discarding unsynced writes to its data disk.
    fn lose_power(&mut self) -> Result<(), LabError> {
        let name = node_name(self.boot.index);
        self.loss = None;
        let data = format!("/proc/{}/root{DATA_DIR}", self.pid());
        let power = PowerLoss::prepare(Path::new(&data))?;
        // No process may return to user space and see its disk fail. Do not wait for them, though:
        // a thread inside fsync stops only when the sync is complete, which would hide lost writes.
        match &self.group {
            Some(group) => group.request_freeze(true)?,
            None => self
                .processes()
                .into_iter()
                .filter_map(|pid| Process::of(pid as i32))
                .for_each(|process| process.kill()),
        }
        power.cut()?;
        self.power_off();
        let end = Instant::now() + EXIT_TIMEOUT;
        while !self.processes().is_empty() {
            if Instant::now() > end {
                let left = self.processes();
                return Err(LabError::Failed(format!("processes of {name} do not end: {left:?}")));
            }
            thread::sleep(POLL_INTERVAL);
        }

        self.disks.wait_free()?;
        let point = self.boot.base.join(format!("disk-{name}"));
        self.loss = Some(power_loss::measure(&self.disks.data.path, &point)?);
        self.disks.wait_free()
    }

    pub(crate) fn status(&self) -> MachineStatus {
        MachineStatus {
            is_off: self.off_until.is_some(),
            processes: self.processes(),
            loss: self.loss,
        }
    }

    fn processes(&self) -> Vec<u32> {
        self.namespace.as_ref().map_or_else(Vec::new, PidNamespace::processes)
    }

    /// Boots the node if it is off or dead, and waits for its sshd.
    pub(crate) fn release(&mut self) -> Result<(), LabError> {
        // An outage that failed halfway may have left it frozen.
        if let Some(group) = &self.group {
            group.request_freeze(false)?;
        }
        if self.processes().is_empty() {
            self.boot()?;
        } else {
            wait_for_sshd(self.boot.index, Instant::now() + BOOT_TIMEOUT)?;
        }
        self.boot.start = None;
        self.off_until = None;
        Ok(())
    }

    /// Returns whether the outage has expired.
    pub(crate) fn is_expired(&self) -> bool {
        self.off_until.is_some_and(|until| until <= Instant::now())
    }

    /// Ends an expired outage. If that fails, the status keeps showing it until a retry succeeds.
    pub(crate) fn release_if_expired(&mut self) {
        if self.is_expired() && self.release().is_err() {
            self.off_until = Some(Instant::now() + RELEASE_RETRY);
        }
    }
}
