//! One service: a command and all processes that descend from it, an existing systemd unit, or a member's
//! container.
//!
//! They differ in how their processes are found and started ([`launch`], [`unit`](mod@unit), [`container`]). All
//! else is the same for them.

pub(super) mod container;
pub(super) mod core_dumps;
mod data;
pub(super) mod launch;
mod logs;
mod members;
mod readiness;
mod status;
mod stopping;
pub(super) mod unit;

use std::fs::{self, File};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;

pub use logs::{DumpStacks, ListPreexistingLogs, ReadLogTail};
pub use readiness::{AwaitReady, ReadyCheck, ReadyState};
use serde::{Deserialize, Serialize};
pub use status::{Exit, ExitStatus, ListProcesses, ServiceStatus};
pub use stopping::{Terminate, Termination};

use self::launch::Start;
use super::id::{DeploymentId, ServiceId};
use super::record::Record;
use super::{data_disk, record};
use crate::member::Container;
use crate::session::Session;
use crate::state_dir::own_program;
use crate::sys::files;
use crate::sys::sockets::ServicePort;
use crate::{AgentError, Process, Request, Result};

/// A service as its node knows it. Its commands may contain secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// The systemd unit to attach to, instead of running the commands.
    pub unit: Option<String>,
    /// Whether it is the container of a [member](crate::member). Its data directory and its further logs are
    /// then paths in the container.
    #[serde(default)]
    pub is_container: bool,
    /// The user that runs the service and owns its directories. The default is root.
    pub user: Option<String>,
    /// The capabilities that this user keeps, named as for setpriv(1).
    pub capabilities: Vec<String>,
    /// The data and working directory.
    pub data: Option<PathBuf>,
    /// Whether faults may destroy the data of a unit.
    pub allows_data_loss: bool,
    /// The directory of the image that the service runs in.
    pub image: Option<PathBuf>,
    /// The files outside the data directory that belong to the image's user.
    pub own_files: Vec<PathBuf>,
    /// The file that receives the service's output.
    pub log_file: PathBuf,
    /// Shell patterns of further log files.
    pub log_patterns: Vec<String>,
    /// The ports and IP protocols that it listens on.
    pub ports: Vec<ServicePort>,
    /// The shell command for its first start.
    pub bootstrap: String,
    /// The one for a start on its existing data.
    pub start: String,
    /// The one for a start after its data was wiped.
    pub rejoin: String,
    /// The one for a graceful shutdown.
    pub stop: Option<String>,
    /// The one that makes the process `$MAINPID` show the stacks of its threads.
    pub stacks: Option<String>,
}

/// Records a service, hands its directories to its user, and notes what they hold.
#[derive(Debug, Serialize, Deserialize)]
pub struct RegisterService {
    /// The service.
    pub id: ServiceId,
    /// The service on the first build of the store.
    pub spec: ServiceSpec,
    /// The service on the second build, if the run has one.
    pub upgraded: Option<ServiceSpec>,
}

impl Request for RegisterService {
    type Reply = ();
    const TIME_LIMIT: std::time::Duration = record::TIME_LIMIT;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<()> {
        let deployment = &self.id.deployment;
        let record = Record::of(deployment);
        record::lock().and_then(|_lock| record.open())?;
        let link = deployment.agent_link();
        files::remove(&link)?;
        symlink(own_program()?, &link).map_err(AgentError::at("create", &link))?;
        files::save(&self.id.record_directory().join("spec"), &self)?;
        let mut names = start_order(deployment);
        names.retain(|name| *name != self.id.name);
        names.push(self.id.name.clone());
        files::save(&record.path("start-order"), &names)?;

        let service = Service { id: self.id, spec: self.spec };
        service.note_preexisting_logs()?;
        let log = &service.spec.log_file;
        let created =
            File::options().create(true).append(true).open(log).and_then(|log| log.sync_all());
        created.map_err(AgentError::at("create", log))?;
        if service.is_attached() {
            let protected = fs::set_permissions(log, fs::Permissions::from_mode(0o600));
            protected.map_err(AgentError::at("protect", log))?;
        }
        match service.unit() {
            Some(unit) => unit.prepare(),
            None if service.spec.is_container => service.export_log(),
            None => service.hand_over().and_then(|_| service.save_seed()),
        }
    }
}

fn start_order(deployment: &DeploymentId) -> Vec<String> {
    files::read_json(&Record::of(deployment).path("start-order")).unwrap_or_default()
}

/// A service that has been registered, on the build that the node has selected.
pub(crate) struct Service {
    pub(super) id: ServiceId,
    pub(super) spec: ServiceSpec,
}

impl Service {
    /// Returns `None` before the service's setup and after its teardown.
    pub(crate) fn load(id: &ServiceId) -> Option<Self> {
        let RegisterService { id, spec, upgraded } =
            files::read_json(&id.record_directory().join("spec"))?;
        let upgraded = upgraded.filter(|_| id.deployment.upgrade_marker().exists());
        Some(Self { id, spec: upgraded.unwrap_or(spec) })
    }

    /// Lists the services of a deployment, in the order of their start.
    pub(super) fn all(deployment: &DeploymentId) -> Vec<Self> {
        start_order(deployment)
            .iter()
            .filter_map(|name| Self::load(&deployment.service(name)))
            .collect()
    }

    fn unit(&self) -> Option<unit::Unit<'_>> {
        Some(unit::Unit { name: self.spec.unit.as_ref()?, service: self })
    }

    /// Returns the container that the service is. The host, which removes leftovers, knows of none.
    fn container(&self) -> Option<Container> {
        Container::current().filter(|_| self.spec.is_container)
    }

    pub(crate) const fn is_attached(&self) -> bool {
        self.spec.unit.is_some() || self.spec.is_container
    }

    pub(crate) const fn data(&self) -> Option<&PathBuf> {
        self.spec.data.as_ref()
    }

    /// Returns a file in the service's part of the record.
    fn record_file(&self, name: &str) -> PathBuf {
        self.id.record_directory().join(name)
    }

    /// Returns a file that a reboot removes.
    fn run_file(&self, name: &str) -> PathBuf {
        self.id.run_directory().join(name)
    }

    /// Returns the files that change at each start and end of a service that deposed starts itself.
    pub(crate) fn event_files(&self) -> [PathBuf; 2] {
        ["main", "exits"].map(|name| self.run_file(name))
    }

    /// Waits until no other process is starting or killing the service.
    fn lock(&self) -> Result<files::Lock> {
        files::lock(&self.run_file("lock"))
    }

    fn error(&self, verb: &str, reason: impl std::fmt::Display) -> AgentError {
        AgentError::new(format!("{verb} {}", self.id.name), reason)
    }

    fn locate(&self) -> Result<members::Location> {
        if let Some(container) = self.container() {
            return Ok(members::Location { main: container.main(), ..Default::default() });
        }
        self.unit().map_or_else(|| Ok(launch::locate(self)), |unit| unit.locate())
    }

    /// Lists the live processes. The main process comes first if it is alive.
    pub(crate) fn processes(&self) -> Result<Vec<Process>> {
        match self.container() {
            Some(container) => Ok(container::processes(&container)),
            None => Ok(self.locate()?.members()),
        }
    }

    pub(super) fn is_running(&self) -> Result<bool> {
        Ok(!self.processes()?.is_empty())
    }

    pub(super) fn bootstrap(&self) -> Result<()> {
        if self.is_attached() {
            return Ok(());
        }
        let _lock = self.lock()?;
        if self.has_been_started() { Ok(()) } else { launch::launch(self, Start::Bootstrap) }
    }

    fn has_been_started(&self) -> bool {
        self.run_file("main").exists()
    }

    pub(super) fn start(&self) -> Result<()> {
        if let Some(unit) = self.unit() {
            return unit.start();
        }
        if self.spec.is_container {
            return self.container().as_ref().map_or(Ok(()), container::start);
        }
        let _lock = self.lock()?;
        if self.has_main_failed() {
            self.kill_members()?;
        }
        if self.is_running()? {
            return Ok(());
        }
        data_disk::mount()?;
        if self.run_file("first").exists() {
            // A fault has interrupted the setup, which itself starts the services that it has not got to.
            return if self.has_been_started() {
                launch::launch(self, Start::Bootstrap)
            } else {
                Ok(())
            };
        }
        if self.has_lost_its_data() {
            self.restore_seed()?;
            return launch::launch(self, Start::Rejoin);
        }
        launch::launch(self, Start::Restart)
    }

    pub(super) fn repeat_first_start(&self, is_first: bool) -> Result<()> {
        let marker = self.run_file("first");
        if is_first { files::save(&marker, &()) } else { files::remove(&marker) }
    }

    pub(super) fn suppress_restart(&self) -> Result<()> {
        if let Some(container) = self.container() {
            return container::hold::begin(&container);
        }
        self.unit().map_or(Ok(()), |unit| unit.suppress_restart())
    }

    /// Leaves the node as it was before the setup: a unit or a container runs, and any other service is gone.
    pub(super) fn release(&self) -> Result<()> {
        if let Some(unit) = self.unit() {
            return unit.release();
        }
        if self.spec.is_container {
            container::log::close(self);
            return self.container().as_ref().map_or(Ok(()), container::hold::release);
        }
        self.shut_down()?;
        launch::await_parents(self);
        launch::remove_cgroup(self)
    }

    /// Opens the log file for appending.
    fn log(&self) -> std::io::Result<File> {
        fs::create_dir_all(files::parent_of(&self.spec.log_file))?;
        File::options().create(true).append(true).open(&self.spec.log_file)
    }
}
