//! One service on one node, and the scripts that start, list and kill its processes.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::error::{SystemError, run_step};
use super::image::ServiceImage;
use super::node_state::NodeState;
use super::port::ServicePort;
use super::status::Process;
use super::termination::Termination;
use super::timekeeper::{join_timekeeper_script, service_timekeeper};
use crate::{Command, Node, ProbeError, Remote, quote};

/// The least and the greatest pause between two readiness checks.
const READY_POLL_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(50), Duration::from_millis(200));
/// The least time between two looks at the processes of a service that is not ready.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(500);
const READY_PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// One service on one node: a command and all processes that descend from it, or a systemd unit.
///
/// The `*_script` methods return idempotent scripts for `/bin/sh` that contain no secrets and need
/// no controller. They work from setup until teardown, across reboots.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Service {
    /// The name, which is unique on the node.
    pub name: String,
    /// The shell command that starts the service on its existing data.
    pub start: String,
    /// The command for the first start of a run, if it differs.
    pub bootstrap: Option<String>,
    /// Whether `bootstrap` may be run again if the service dies before it is first ready.
    pub repeat_bootstrap: bool,
    /// The command for a start after the data directory was wiped, if it differs.
    pub rejoin: Option<String>,
    /// The commands with which this node lets a wiped node return, by that node's name.
    pub rejoin_on_peer: BTreeMap<String, String>,
    /// The command for a graceful shutdown, by a fault or at teardown. Remaining processes are killed.
    pub stop: Option<String>,
    /// The command that makes the process `$MAINPID` show its threads' stacks. It may end the process.
    pub stacks: Option<String>,
    /// The existing systemd unit to attach to, instead of running the commands above.
    pub unit: Option<String>,
    /// The user that runs the service and owns its directories. The default is root.
    pub user: Option<String>,
    /// The capabilities that this user keeps, named as for setpriv(1): `net_admin`.
    pub capabilities: Vec<String>,
    /// The data and working directory. Teardown deletes it, except for a unit.
    pub data: Option<String>,
    /// Patterns of the paths in `data` that the store takes on trust, such as its configuration.
    /// `corrupt` leaves them alone unless it is given a pattern of its own.
    pub unverified: Vec<String>,
    /// Whether the user has handed over the data directory, even if deposed did not create it.
    pub allow_data_loss: bool,
    /// The directory of `NAME.log`, which receives the service's output. Setup empties it.
    pub log_dir: String,
    /// Glob patterns of further log files.
    pub logs: Vec<String>,
    /// The ports and IP protocols that the service listens on.
    pub ports: Vec<ServicePort>,
    /// The readiness check.
    pub ready: Readiness,
    /// The time the service may take to become ready.
    pub ready_timeout: Duration,
    /// The position in the start order. Setup starts a stage when all lower ones are ready.
    pub stage: usize,
    /// Whether setup starts the service on one node at a time, waiting for each to be ready.
    pub sequential: bool,
    /// Whether the main process only supervises the others, which enables supervisor faults.
    pub supervised: bool,
    /// Whether process faults skip this service unless they name it.
    pub auxiliary: bool,
    /// The image that the service runs in. [`Service::user`] is then `None`.
    pub image: Option<ServiceImage>,
    /// The location of deposed's records on the node.
    pub state: NodeState,
    /// The same service on a second build of the store. Its commands apply while the node has
    /// [selected](NodeState::select_build) that build.
    pub upgraded: Option<Box<Self>>,
}

/// The condition under which a running service is ready.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// A socket listens on this port.
    Port(ServicePort),
    /// This shell command succeeds on the node.
    Command(String),
    /// [`crate::System::probe`] succeeds.
    Client,
}

impl Service {
    /// Describes a service of `system` that runs `start` as root in `/var/lib/deposed/SYSTEM` and
    /// is ready as soon as it has a process.
    pub fn new(system: &str, node: &Node, name: &str, start: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            start: start.into(),
            bootstrap: None,
            repeat_bootstrap: false,
            rejoin: None,
            rejoin_on_peer: BTreeMap::new(),
            stop: None,
            stacks: None,
            unit: None,
            user: None,
            capabilities: Vec::new(),
            data: Some(format!("/var/lib/deposed/{system}")),
            unverified: Vec::new(),
            allow_data_loss: false,
            log_dir: format!("/var/log/deposed/{system}"),
            logs: Vec::new(),
            ports: Vec::new(),
            ready: Readiness::Command("true".into()),
            ready_timeout: Duration::from_secs(30),
            stage: 0,
            sequential: false,
            supervised: false,
            auxiliary: false,
            image: None,
            state: NodeState::new(system, node),
            upgraded: None,
        }
    }

    /// The script that starts the service unless it is running. If the data directory is empty, it
    /// restores the files that setup put there and uses [`Service::rejoin`].
    pub fn start_script(&self) -> String {
        self.control("start")
    }

    /// The script that sends SIGKILL to all processes and waits until they are gone.
    pub fn stop_script(&self) -> String {
        self.control("stop")
    }

    /// The script that succeeds if the service has a process.
    pub fn running_script(&self) -> String {
        format!("sh {} running", quote(&self.control_path()))
    }

    /// The script that prints `PID START_TICKS` on one line per process, the main process first.
    pub fn list_script(&self) -> String {
        self.control("list")
    }

    /// The script that prints a [`crate::ServiceStatus`] and brings [`Service::log_file`] up to date.
    pub fn status_script(&self) -> String {
        self.control("status")
    }

    /// The script that keeps systemd from restarting a unit, until [`Service::start_script`] runs.
    pub fn suppress_restart_script(&self) -> Option<String> {
        self.unit.is_some().then(|| self.control("suppress_restart"))
    }

    /// The directory in which the service's main process registers, and waits for a tracer, before
    /// it runs its command. A systemd unit has none.
    pub fn run_directory(&self) -> Option<String> {
        self.unit
            .is_none()
            .then(|| format!("/run/deposed/services/{}/{}", self.state.id, self.name))
    }

    /// The file that makes [`Service::start_script`] repeat the first start, for as long as it exists.
    /// `None` if that start cannot be repeated.
    pub fn first_start_marker(&self) -> Option<String> {
        let is_repeatable = self.bootstrap.is_none() || self.repeat_bootstrap;
        self.run_directory().filter(|_| is_repeatable).map(|directory| directory + "/first")
    }

    /// Lists the live processes. The main process comes first if it is alive.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable. A service that is not running is no
    /// error.
    pub async fn processes(&self, remote: &dyn Remote) -> Result<Vec<Process>, SystemError> {
        let output = self.run(remote, "list").await?;
        let parse = |line: &str| {
            let (pid, ticks) = line.split_once(' ')?;
            Some(Process { pid: pid.parse().ok()?, start_ticks: ticks.parse().ok()? })
        };
        Ok(output.lines().filter_map(parse).collect())
    }

    /// Returns the real path of the data directory after setup, if faults may destroy its contents.
    ///
    /// # Errors
    /// Unless deposed created this very directory or the user handed it over.
    pub async fn owned_data(&self, remote: &dyn Remote) -> Result<String, SystemError> {
        let script = format!("sh {} owned_data", quote(&self.control_path()));
        run_step(remote, "check the data directory", Command::new(script).idempotent()).await
    }

    /// Empties the data directory, durably.
    ///
    /// # Errors
    /// If the service is running, or the directory is not [ours](Self::owned_data).
    pub async fn wipe(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        self.run(remote, "wipe").await.map(drop)
    }

    /// Describes what a run does for this service besides running its commands, one step per entry.
    pub fn dry_run(&self) -> Vec<String> {
        let name = &self.name;
        let mut steps = vec![format!("create or empty the log directory {}", self.log_dir)];
        steps.extend(self.data.iter().filter_map(|data| {
            match (&self.unit, self.allow_data_loss) {
                (None, false) => Some(format!("create {data}, and delete it at teardown")),
                (None, true) => {
                    Some(format!("DELETE everything in {data}, at setup and at teardown"))
                }
                (Some(_), true) => Some(format!("allow faults to DESTROY the data in {data}")),
                (Some(_), false) => None,
            }
        }));
        steps.push(format!("write {}, and delete it at teardown", self.control_path()));
        steps.push(match &self.unit {
            Some(unit) => format!("attach to {unit}; set Restart=no while a fault keeps it down"),
            None => format!("start {name} as {}", self.user.as_deref().unwrap_or("root")),
        });
        steps
    }

    /// Lists the files of [`Service::logs`] that existed before setup, each with its length then.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable or the service's control script fails.
    pub async fn preexisting_logs(
        &self,
        remote: &dyn Remote,
    ) -> Result<Vec<(String, u64)>, SystemError> {
        if self.logs.is_empty() {
            return Ok(Vec::new());
        }
        let output = self.run(remote, "preexisting_logs").await?;
        let fields = output.lines().filter_map(|line| line.split_once(' '));
        Ok(fields.filter_map(|(length, path)| Some((path.into(), length.parse().ok()?))).collect())
    }

    /// Runs [`Service::stop`] and kills the remaining processes. A unit is left running.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable or the service cannot be stopped.
    pub async fn shut_down(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        self.run(remote, "shut_down").await.map(drop)
    }

    /// Runs [`Service::stacks`], and returns what it and the service have printed in response. The
    /// service may be dead afterwards. Returns `None` if it has no such command, is a systemd unit or
    /// is not running.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable.
    pub async fn dump_stacks(&self, remote: &dyn Remote) -> Result<Option<String>, SystemError> {
        if self.stacks.is_none() || self.unit.is_some() {
            return Ok(None);
        }
        let command = Command::new(self.control("dump_stacks")).deadline(Duration::from_secs(45));
        let output =
            run_step(remote, &format!("dump the stacks of {}", self.name), command).await?;
        Ok(Some(output).filter(|output| !output.is_empty()))
    }

    /// Asks the service to stop, with [`Service::stop`] or else SIGTERM, and waits until it has.
    /// Whatever is left after `grace`, in whole seconds, is killed.
    ///
    /// # Errors
    /// If the node is unreachable, or a process survives SIGKILL.
    pub async fn terminate(
        &self,
        remote: &dyn Remote,
        grace: Duration,
    ) -> Result<Termination, SystemError> {
        let limit = grace + Termination::GRACE_PERIOD * 2;
        let script = self.control(&format!("terminate {}", grace.as_secs()));
        let step = format!("stop {}", self.name);
        let output = run_step(remote, &step, Command::new(script).deadline(limit)).await?;
        Ok(Termination::parse(&output, grace))
    }

    /// Selects the services that have ports, or all if none has. Only these can show which build of
    /// the store is running: a helper may come from one build and the server from another.
    pub fn servers(services: &[Self]) -> Vec<&Self> {
        let any_has_ports = services.iter().any(|service| !service.ports.is_empty());
        services.iter().filter(|service| !any_has_ports || !service.ports.is_empty()).collect()
    }

    /// Lists the pids of the service that execute, map or hold open a file below `directory`, or
    /// that run in the image there.
    ///
    /// # Errors
    /// If the node is unreachable, or the parent of `directory` does not exist.
    pub async fn processes_using(
        &self,
        remote: &dyn Remote,
        directory: &str,
    ) -> Result<Vec<u32>, SystemError> {
        let output = self.run(remote, &format!("using {}", quote(directory))).await?;
        Ok(output.lines().filter_map(|pid| pid.parse().ok()).collect())
    }

    /// Makes the present contents of a file those that return after a wipe, if setup put it into the
    /// data directory.
    ///
    /// # Errors
    /// If the node is unreachable, or the file cannot be copied.
    pub async fn update_seed(&self, remote: &dyn Remote, path: &str) -> Result<(), SystemError> {
        self.run(remote, &format!("update_seed {}", quote(path))).await.map(drop)
    }

    /// The file on the node that receives the service's output.
    pub fn log_file(&self) -> String {
        format!("{}/{}.log", self.log_dir, self.name)
    }

    /// The files that may be the service's standard output: [`Service::log_file`], and the FIFO
    /// through which a service in an image writes to it.
    pub fn outputs(&self) -> Vec<String> {
        let fifo = self.run_directory().map(|directory| format!("{directory}/output"));
        [self.log_file()].into_iter().chain(fifo).collect()
    }

    /// The directory on the node that replaces the log directory `dir` of the service's image.
    pub fn image_log_dir(&self, dir: &str) -> String {
        format!("{}/image{dir}", self.log_dir)
    }

    /// The file on the node that is mounted at the absolute `path` in the service's image. Outside the
    /// image only root can reach it, and teardown deletes it.
    pub fn staged_file(&self, path: &str) -> String {
        self.state.path(&format!("staged/{}{path}", self.name))
    }

    /// Iterates over the service on each build of the store: itself, and [`Service::upgraded`].
    pub fn builds(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.upgraded.as_deref())
    }

    /// The assignments at the top of the control script.
    fn variables(&self) -> String {
        let optional = |value: &Option<String>| value.clone().unwrap_or_default();
        let or_start = |value: &Option<String>| value.as_ref().unwrap_or(&self.start).clone();
        let variables = [
            ("name", self.name.clone()),
            ("unit", optional(&self.unit)),
            ("user", optional(&self.user)),
            ("capabilities", self.capabilities.iter().map(|name| format!(",+{name}")).collect()),
            ("data", optional(&self.data)),
            ("allow_data_loss", self.allow_data_loss.to_string()),
            ("image", self.image.iter().map(|image| &*image.dir).collect()),
            ("own_files", self.image.iter().map(|image| image.own_files.join("\n")).collect()),
            ("log_file", self.log_file()),
            ("log_patterns", self.logs.join("\n")),
            ("ports", self.ports.iter().map(|port| format!("{port} ")).collect()),
            ("start_command", self.start.clone()),
            ("bootstrap_command", or_start(&self.bootstrap)),
            ("rejoin_command", or_start(&self.rejoin)),
            ("stop_command", optional(&self.stop)),
            ("stacks_command", optional(&self.stacks)),
            ("join_timekeeper", join_timekeeper_script(&service_timekeeper(&self.name))),
        ];
        variables.map(|(name, value)| format!("{name}={}\n", quote(&value))).concat()
    }

    /// Writes the control script, and hands the directories to the service's user.
    pub(super) async fn register(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let upgraded = self.upgraded.as_deref().unwrap_or(self);
        let variables = self.state.by_build(&self.variables(), &upgraded.variables());
        let backend = match self.unit {
            Some(_) => include_str!("scripts/systemd.sh"),
            None => include_str!("scripts/managed.sh"),
        };
        let body = [&variables, include_str!("scripts/service.sh"), backend, "\"$@\""];
        let script = self.state.script(&body.join("\n"));
        remote.upload(script.as_bytes(), &self.control_path(), 0o600).await?;
        self.run(remote, "prepare").await.map(drop)
    }

    pub(crate) async fn bootstrap(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        self.run(remote, "bootstrap").await.map(drop)
    }

    /// Waits until the service passes its readiness check. `probe` is the check of `ready.client`.
    ///
    /// # Errors
    /// [`SystemError::NotReady`] if it does not pass in time, or if the service exits.
    pub async fn wait_ready<F: Future<Output = Result<(), ProbeError>>>(
        &self,
        remote: &dyn Remote,
        probe: impl Fn() -> F,
    ) -> Result<(), SystemError> {
        let deadline = Instant::now() + self.ready_timeout;
        let check = |script: String| async {
            let command = Command::new(script).idempotent().deadline(READY_PROBE_TIMEOUT);
            run_step(remote, "readiness check", command).await.map(drop).map_err(ProbeError::failed)
        };
        let has_image = self.builds().any(|service| service.image.is_some());
        let mut looked_at = Instant::now();
        let reason = loop {
            let began = Instant::now();
            let result = match &self.ready {
                Readiness::Port(port) => check(self.control(&format!("listening {port}"))).await,
                Readiness::Command(script) => check(script.clone()).await,
                Readiness::Client => timeout(READY_PROBE_TIMEOUT, probe())
                    .await
                    .unwrap_or_else(|_| Err(ProbeError::failed("the client got no reply"))),
            };
            // A description could name an image and yet start the node's own copy of the store.
            let result = match result {
                Ok(()) if has_image => check(self.control("check_image")).await,
                result => result,
            };
            // A check can pass without the service, for example by reaching another node.
            let mut running = true;
            if result.is_ok()
                || looked_at.elapsed() > EXIT_POLL_INTERVAL
                || Instant::now() > deadline
            {
                running = !self.processes(remote).await?.is_empty();
                looked_at = Instant::now();
            }
            match result.and(running.then_some(()).ok_or_else(|| ProbeError::failed("no process")))
            {
                Ok(()) => return Ok(()),
                // systemd may be about to restart a unit.
                Err(_) if !running && self.unit.is_none() => break "it exited".to_owned(),
                Err(last) if Instant::now() > deadline => {
                    break format!("gave up after {:?}: {last}", self.ready_timeout);
                }
                // A check that starts programs must leave the CPU to the service.
                Err(_) => {
                    let (least, greatest) = READY_POLL_INTERVAL;
                    sleep((began.elapsed() * 8).clamp(least, greatest)).await;
                }
            }
        };
        let reason = match self.run(remote, "log_tail").await {
            Ok(tail) if tail.is_empty() => format!("{reason}; its log is empty"),
            Ok(tail) => format!("{reason}; the end of {}:\n{tail}", self.log_file()),
            Err(error) => format!("{reason}; its log cannot be read: {error}"),
        };
        let node = remote.node().name.to_string();
        Err(SystemError::NotReady { service: self.name.clone(), node, reason })
    }

    pub(super) async fn run(
        &self,
        remote: &dyn Remote,
        action: &str,
    ) -> Result<String, SystemError> {
        let command = Command::new(self.control(action)).idempotent();
        run_step(remote, &format!("{action} {}", self.name), command).await
    }

    /// Calls the control script. Before setup and after teardown there is nothing to control, and
    /// a late undo must succeed without bringing the service back.
    fn control(&self, action: &str) -> String {
        let path = quote(&self.control_path());
        format!("if [ -e {path} ]; then sh {path} {action}; fi")
    }

    fn control_path(&self) -> String {
        self.state.path(&format!("services/{}.sh", self.name))
    }
}
