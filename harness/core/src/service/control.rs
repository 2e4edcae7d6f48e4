//! One service on one node, and the requests that start, list and stop its processes.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_agent::deployment::{
    AwaitReady, DumpStacks, FindOwnedData, ListPreexistingLogs, ListProcesses, ListProcessesUsing,
    ReadLogTail, ReadyCheck, ReadyState, RegisterService, ServiceAction, ServiceId, ServiceSpec,
    Steps, Terminate, Termination,
};
use deposed_agent::{Process, ServicePort};
use tokio::time::{Instant, sleep, timeout};

use super::back_off::{BACK_OFF_MAX, BackOff};
use super::error::SystemError;
use super::image::ServiceImage;
use super::node_state::NodeState;
use crate::{Node, Remote, RemoteError, StatusError, excerpt, quote};

/// The time for which the agent repeats a readiness check. It goes on for no longer if nobody waits any more.
const READY_WAIT: Duration = Duration::from_secs(1);
/// The least and the greatest pause between two readiness checks by a client.
const READY_POLL_INTERVAL: (Duration, Duration) =
    (Duration::from_millis(50), Duration::from_millis(200));
const READY_CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The most characters that an error shows of a line of the log, and of the output of a check.
const LINE_CHARS_MAX: usize = 500;

/// One service on one node: a command and all processes that descend from it, a systemd unit, or a container.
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
    /// Whether the service is the container of a member, which its orchestrator starts.
    pub is_container: bool,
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
    /// The check that the service is up. Without [`Self::joined`], it also means that it has joined.
    pub ready: Readiness,
    /// The time the service may take to become ready.
    pub ready_timeout: Duration,
    /// The check that it has joined the cluster with its data, and the time that this may take once it is up.
    pub joined: Option<(Readiness, Duration)>,
    /// The position in the start order. Setup starts a stage when all lower ones are ready.
    pub stage: usize,
    /// Whether setup starts the service on one node at a time, waiting for each to join.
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

/// The condition under which a running service is up, or has joined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    /// A socket listens on this port.
    Port(ServicePort),
    /// This shell command succeeds on the node.
    Command(String),
    /// [`crate::System::check_ready`] succeeds.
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
            is_container: false,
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
            joined: None,
            stage: 0,
            sequential: false,
            supervised: false,
            auxiliary: false,
            image: None,
            state: NodeState::new(system, node),
            upgraded: None,
        }
    }

    /// Returns the name by which the node's agent knows the service.
    pub fn id(&self) -> ServiceId {
        self.state.id.service(&self.name)
    }

    /// Returns whether somebody else runs the service, which is a systemd unit or a container.
    pub const fn is_attached(&self) -> bool {
        self.unit.is_some() || self.is_container
    }

    /// Returns the one step of doing something to the service, for example as the undo of a fault.
    pub fn steps(&self, action: &ServiceAction) -> Steps {
        Steps::for_each([self.id()], action)
    }

    /// Does something to the service.
    ///
    /// # Errors
    /// If the node is unreachable, or the action fails.
    pub async fn control(
        &self,
        remote: &dyn Remote,
        action: ServiceAction,
    ) -> Result<(), SystemError> {
        Ok(remote.ask(self.steps(&action)).await?)
    }

    /// Returns a shell command that acts on the service without the controller, for a fault of the user's.
    /// `action` is one of those of [`NodeState::service_command`].
    pub fn shell_command(&self, action: &str) -> String {
        format!("{} {} {action}", self.state.service_command(), quote(&self.name))
    }

    /// The directory in which the service's main process registers, and waits for a tracer, before
    /// it runs its command. A systemd unit or a container has none.
    pub fn run_directory(&self) -> Option<String> {
        (!self.is_attached()).then(|| self.id().run_directory().to_string_lossy().into())
    }

    /// Returns whether a start can [repeat the first one](ServiceAction::RepeatFirstStart).
    pub const fn can_repeat_first_start(&self) -> bool {
        !self.is_attached() && (self.bootstrap.is_none() || self.repeat_bootstrap)
    }

    /// Lists the live processes. The main process comes first if it is alive.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable. A service that is not running is no
    /// error.
    pub async fn processes(&self, remote: &dyn Remote) -> Result<Vec<Process>, SystemError> {
        Ok(remote.ask(ListProcesses(self.id())).await?)
    }

    /// Returns the real path of the data directory after setup, if faults may destroy its contents.
    ///
    /// # Errors
    /// Unless deposed created this very directory or the user handed it over.
    pub async fn owned_data(&self, remote: &dyn Remote) -> Result<String, SystemError> {
        Ok(remote.ask(FindOwnedData(self.id())).await?)
    }

    /// Describes what a run does for this service besides running its commands, one step per entry.
    pub fn dry_run(&self) -> Vec<String> {
        let name = &self.name;
        let mut steps = vec![format!("create or empty the log directory {}", self.log_dir)];
        steps.extend(self.data.iter().filter_map(|data| {
            match (self.is_attached(), self.allow_data_loss) {
                (false, false) => Some(format!("create {data}, and delete it at teardown")),
                (false, true) => {
                    Some(format!("DELETE everything in {data}, at setup and at teardown"))
                }
                (true, true) => Some(format!("allow faults to DESTROY the data in {data}")),
                (true, false) => None,
            }
        }));
        let record = self.state.path(&format!("services/{name}"));
        steps.push(format!("write {record}, and delete it at teardown"));
        steps.push(match &self.unit {
            Some(unit) => format!("attach to {unit}; set Restart=no while a fault keeps it down"),
            None if self.is_container => {
                "attach to the container; hold its next process while a fault keeps it down".into()
            }
            None => format!("start {name} as {}", self.user.as_deref().unwrap_or("root")),
        });
        steps
    }

    /// Lists the files of [`Service::logs`] that existed before setup, each with its length then.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable.
    pub async fn preexisting_logs(
        &self,
        remote: &dyn Remote,
    ) -> Result<Vec<(String, u64)>, SystemError> {
        if self.logs.is_empty() {
            return Ok(Vec::new());
        }
        Ok(remote.ask(ListPreexistingLogs(self.id())).await?)
    }

    /// Runs [`Service::stacks`], and returns what it and the service have printed in response. The
    /// service may be dead afterwards. Returns `None` if it has no such command, is attached or
    /// is not running.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable.
    pub async fn dump_stacks(&self, remote: &dyn Remote) -> Result<Option<String>, SystemError> {
        if self.stacks.is_none() || self.is_attached() {
            return Ok(None);
        }
        Ok(remote.ask(DumpStacks(self.id())).await?)
    }

    /// Asks the service to stop, with [`Service::stop`] or else SIGTERM, and waits until it has.
    /// Whatever is left after `grace` is killed.
    ///
    /// # Errors
    /// If the node is unreachable, or a process survives SIGKILL.
    pub async fn terminate(
        &self,
        remote: &dyn Remote,
        grace: Duration,
    ) -> Result<Termination, SystemError> {
        Ok(remote.ask(Terminate { service: self.id(), grace }).await?)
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
    /// If the node is unreachable.
    pub async fn processes_using(
        &self,
        remote: &dyn Remote,
        directory: &str,
    ) -> Result<Vec<u32>, SystemError> {
        Ok(remote
            .ask(ListProcessesUsing { service: self.id(), directory: directory.into() })
            .await?)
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

    fn spec(&self) -> ServiceSpec {
        let or_start = |command: &Option<String>| command.as_ref().unwrap_or(&self.start).clone();
        ServiceSpec {
            unit: self.unit.clone(),
            is_container: self.is_container,
            user: self.user.clone(),
            capabilities: self.capabilities.clone(),
            data: self.data.as_ref().map(Into::into),
            allows_data_loss: self.allow_data_loss,
            image: self.image.as_ref().map(|image| image.dir.clone().into()),
            own_files: self
                .image
                .iter()
                .flat_map(|image| &image.own_files)
                .map(Into::into)
                .collect(),
            log_file: self.log_file().into(),
            log_patterns: self.logs.clone(),
            ports: self.ports.clone(),
            bootstrap: or_start(&self.bootstrap),
            start: self.start.clone(),
            rejoin: or_start(&self.rejoin),
            stop: self.stop.clone(),
            stacks: self.stacks.clone(),
        }
    }

    /// Tells the agent of the service, and hands the directories to the service's user.
    pub(super) async fn register(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let upgraded = self.upgraded.as_deref().map(Self::spec);
        Ok(remote.ask(RegisterService { id: self.id(), spec: self.spec(), upgraded }).await?)
    }

    /// Returns the time that the service may take to come up and to join.
    pub fn start_timeout(&self) -> Duration {
        self.ready_timeout + self.joined.as_ref().map_or(Duration::ZERO, |(_, limit)| *limit)
    }

    /// Returns the time that an orchestrator may add to that, before a container is seen to keep dying.
    pub fn back_off_allowance(&self) -> Duration {
        if self.is_container { 3 * BACK_OFF_MAX } else { Duration::ZERO }
    }

    /// Iterates over the shell commands of [`Self::ready`] and [`Self::joined`].
    pub fn check_commands(&mut self) -> impl Iterator<Item = &mut String> {
        let joined = self.joined.as_mut().map(|(check, _)| check);
        [&mut self.ready].into_iter().chain(joined).filter_map(|check| match check {
            Readiness::Command(script) => Some(script),
            Readiness::Port(_) | Readiness::Client => None,
        })
    }

    /// Returns whether the service has a process, other than those that a failed main process has left behind.
    ///
    /// # Errors
    /// [`SystemError::Remote`] if the node is unreachable.
    pub async fn is_alive(&self, remote: &dyn Remote) -> Result<bool, SystemError> {
        Ok(!self.processes(remote).await?.is_empty()
            && !matches!(self.look(remote).await?, ReadyState::Exited(_)))
    }

    async fn look(&self, remote: &dyn Remote) -> Result<ReadyState, RemoteError> {
        remote
            .ask(AwaitReady {
                service: self.id(),
                check: ReadyCheck::Running,
                within: Duration::ZERO,
            })
            .await
    }

    /// Waits until the orchestrator has started the service, if that is a container which it has yet to restart.
    ///
    /// # Errors
    /// If the node is unreachable, or that takes longer than any back-off.
    pub async fn await_orchestrator(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let mut back_off = BackOff::default();
        while self.is_container
            && !back_off.has_seen_start()
            && let ReadyState::AwaitsOrchestrator { starts } = self.look(remote).await?
        {
            back_off.wait(remote, starts).await?;
        }
        Ok(())
    }

    /// Waits until the service is up. `ask_client` is the check of [`Readiness::Client`].
    ///
    /// # Errors
    /// [`SystemError::NotReady`] if it is not in time, or as soon as it has died. The time for which a
    /// container waits for its orchestrator does not count, and it may die once, or more often within its time.
    pub async fn wait_ready<F: Future<Output = Result<(), StatusError>>>(
        &self,
        remote: &dyn Remote,
        ask_client: impl Fn() -> F,
    ) -> Result<(), SystemError> {
        self.wait_for(&self.ready, self.ready_timeout, "gave up", remote, ask_client).await
    }

    /// Waits until a check passes. `timed_out` begins the error if it does not within `limit`.
    pub(crate) async fn wait_for<F: Future<Output = Result<(), StatusError>>>(
        &self,
        check: &Readiness,
        limit: Duration,
        timed_out: &str,
        remote: &dyn Remote,
        ask_client: impl Fn() -> F,
    ) -> Result<(), SystemError> {
        let start = Instant::now();
        let mut deadline = start + limit;
        let mut back_off = BackOff::default();
        let reason = loop {
            let began = Instant::now();
            let within = READY_WAIT.min(deadline.saturating_duration_since(Instant::now()));
            let wait = |check| remote.ask(AwaitReady { service: self.id(), check, within });
            let state = match check {
                Readiness::Port(port) => wait(ReadyCheck::Port(*port)).await?,
                Readiness::Command(script) => wait(ReadyCheck::Command(script.clone())).await?,
                Readiness::Client => self.check_with_client(remote, ask_client()).await?,
            };
            match state {
                ReadyState::Ready => return Ok(()),
                ReadyState::Exited(None) => break "it exited".to_owned(),
                ReadyState::Exited(Some(status)) => break format!("it exited with {status}"),
                ReadyState::NotYet(last) if Instant::now() >= deadline => {
                    break format!("{timed_out} after {limit:?}: {}", shorten_lines(&last));
                }
                ReadyState::NotYet(_) => back_off.end(),
                ReadyState::AwaitsOrchestrator { starts } => {
                    back_off.wait(remote, starts).await?;
                    // Many a container exits until its peers have their addresses.
                    if back_off.is_crash_loop() && start.elapsed() >= limit {
                        break "its container keeps exiting".to_owned();
                    }
                    deadline += began.elapsed();
                }
            }
        };
        let reason = match remote.ask(ReadLogTail(self.id())).await {
            Ok(tail) if tail.is_empty() => format!("{reason}; its log is empty"),
            Ok(tail) => {
                format!("{reason}; the end of {}:\n{}", self.log_file(), shorten_lines(&tail))
            }
            Err(error) => format!("{reason}; its log cannot be read: {error}"),
        };
        let node = remote.node().name.to_string();
        Err(SystemError::NotReady { service: self.name.clone(), node, reason })
    }

    /// Makes one check with a client, and pauses if it fails.
    async fn check_with_client(
        &self,
        remote: &dyn Remote,
        ask_client: impl Future<Output = Result<(), StatusError>>,
    ) -> Result<ReadyState, RemoteError> {
        let began = Instant::now();
        let answer = timeout(READY_CHECK_TIMEOUT, ask_client).await;
        let answer = answer.unwrap_or_else(|_| Err(StatusError::failed("the client got no reply")));
        let state = match (self.look(remote).await?, answer) {
            (down @ (ReadyState::Exited(_) | ReadyState::AwaitsOrchestrator { .. }), _) => {
                return Ok(down);
            }
            (ReadyState::Ready, Ok(())) => return Ok(ReadyState::Ready),
            (_, Err(error)) => ReadyState::NotYet(error.to_string()),
            (state, Ok(())) => state,
        };
        // A check that starts programs must leave the CPU to the service.
        let (least, greatest) = READY_POLL_INTERVAL;
        sleep((began.elapsed() * 8).clamp(least, greatest)).await;
        Ok(state)
    }
}

/// Keeps the last lines of a text, and the beginning of each.
fn shorten_lines(text: &str) -> String {
    const LINES_MAX: usize = 8;
    let lines = Vec::from_iter(text.lines().map(|line| excerpt(line, LINE_CHARS_MAX)));
    lines[lines.len().saturating_sub(LINES_MAX)..].join("\n")
}
