//! Running kubectl, an engine's program and the description's commands on the controller.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use deposed_core::{OrchestratorAccess, OrchestratorError, excerpt};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// The time limit of a command that only reads.
pub(super) const QUERY_TIME: Duration = Duration::from_secs(30);

/// An orchestrator's program, with the arguments and the environment that confine it.
#[derive(Clone)]
pub(super) struct Tool {
    name: String,
    program: PathBuf,
    args: Vec<OsString>,
    /// A variable without a value is removed.
    environment: Vec<(OsString, Option<OsString>)>,
    dir: Option<PathBuf>,
}

impl Tool {
    pub(super) fn new(name: &str, access: &OrchestratorAccess, dir: Option<&Path>) -> Self {
        let tool = Self {
            name: name.into(),
            program: access.program.clone().unwrap_or_else(|| name.into()),
            args: Vec::new(),
            environment: Vec::new(),
            dir: dir.filter(|dir| !dir.as_os_str().is_empty()).map(Into::into),
        };
        let Some(directory) = access.program.as_deref().and_then(Path::parent) else { return tool };
        let mut path = OsString::from(directory);
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_else(|| "/usr/bin:/bin".into()));
        tool.env("PATH", path)
    }

    /// Adds an argument that precedes those of each call.
    pub(super) fn arg(mut self, arg: impl Into<OsString>) -> Self {
        self.args.push(arg.into());
        self
    }

    /// Sets a variable, also for scripts.
    pub(super) fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.environment.push((name.into(), Some(value.into())));
        self
    }

    pub(super) fn env_remove(mut self, name: impl Into<OsString>) -> Self {
        self.environment.push((name.into(), None));
        self
    }

    /// Runs the program, and returns its standard output.
    pub(super) async fn run(
        &self,
        args: &[&str],
        within: Duration,
    ) -> Result<String, OrchestratorError> {
        let output = output_of(self.call(args), within).await;
        output.map_err(|error| OrchestratorError::new(self.label(args), error))
    }

    /// Runs a query that prints one JSON value.
    pub(super) async fn json<T: DeserializeOwned>(
        &self,
        args: &[&str],
    ) -> Result<T, OrchestratorError> {
        let text = self.run(args, QUERY_TIME).await?;
        serde_json::from_str(&text).map_err(|error| OrchestratorError::new(self.label(args), error))
    }

    /// Starts a query that goes on printing a JSON value on each line.
    pub(super) fn stream(&self, args: &[&str]) -> Result<JsonStream, OrchestratorError> {
        let label = self.label(args);
        let mut job = Job::start(self.call(args), Stdio::piped())
            .map_err(|error| OrchestratorError::new(&label, error))?;
        let lines = BufReader::new(job.child.stdout.take().expect("it is piped")).lines();
        Ok(JsonStream { label, lines, job })
    }

    /// Runs a shell command, which errors call `key` since its text may hold secrets.
    pub(super) async fn script(
        &self,
        key: &str,
        script: &str,
        within: Duration,
    ) -> Result<String, OrchestratorError> {
        // Unlike a command line, the environment is hidden from other users.
        let mut shell = self.command("/bin/sh".as_ref());
        shell.args(["-ec", r#"eval "unset DEPOSED_SCRIPT; $DEPOSED_SCRIPT""#]);
        shell.env("DEPOSED_SCRIPT", script);
        let output = output_of(shell, within).await;
        output.map_err(|error| OrchestratorError::new(format!("`{key}`"), error))
    }

    pub(super) fn call(&self, args: &[&str]) -> Command {
        let mut command = self.command(&self.program);
        command.args(&self.args).args(args);
        command
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        for (name, value) in &self.environment {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        if let Some(dir) = &self.dir {
            command.current_dir(dir);
        }
        command
    }

    fn label(&self, args: &[&str]) -> String {
        format!("`{} {}`", self.name, excerpt(&args.join(" "), 100))
    }
}

/// The output of a running query. Dropping it kills the query.
pub(super) struct JsonStream {
    label: String,
    lines: Lines<BufReader<ChildStdout>>,
    job: Job,
}

impl JsonStream {
    /// Waits for the next value, and fails at the end. No value is lost if the wait is cancelled.
    pub(super) async fn next(&mut self) -> Result<Value, OrchestratorError> {
        let value = match self.lines.next_line().await {
            Ok(Some(line)) => serde_json::from_str(&line).map_err(Into::into),
            Ok(None) => Err(self.job.failure("it has ended")),
            Err(error) => Err(error),
        };
        value.map_err(|error| OrchestratorError::new(&self.label, error))
    }
}

/// A command in a process group of its own, which Ctrl-C does not reach. The group is killed when this is
/// dropped, or when the controller dies.
struct Job {
    child: Child,
    stderr: File,
    group: Pid,
    /// The group's leader, which kills it when its input ends.
    _guard: Child,
}

impl Job {
    fn start(mut command: Command, stdout: Stdio) -> io::Result<Self> {
        let mut guard = Command::new("/bin/sh");
        guard.args(["-c", "read -r line; kill -KILL 0"]).process_group(0);
        let guard =
            guard.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let group = guard.id().expect("it has not been awaited").cast_signed();
        let stderr = tempfile::tempfile()?;
        command.stdin(Stdio::null()).stdout(stdout).stderr(stderr.try_clone()?);
        let child = command.process_group(group).spawn().map_err(|error| {
            io::Error::other(format!(
                "it cannot start: {error}; check the description's directory, and install the program or \
                 set `program` in [orchestrator]"
            ))
        })?;
        Ok(Self { child, stderr, group: Pid::from_raw(group), _guard: guard })
    }

    fn failure(&self, how: &str) -> io::Error {
        match last_lines(&contents(&self.stderr).unwrap_or_default()) {
            stderr if stderr.is_empty() => io::Error::other(how),
            stderr => io::Error::other(format!("{how}: {stderr}")),
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let _ = killpg(self.group, Signal::SIGKILL);
    }
}

async fn output_of(command: Command, within: Duration) -> io::Result<String> {
    // A file, unlike a pipe, cannot be kept open by a daemon that the command starts.
    let stdout = tempfile::tempfile()?;
    let mut job = Job::start(command, stdout.try_clone()?.into())?;
    let Ok(status) = timeout(within, job.child.wait()).await else {
        return Err(job.failure(&format!("it did not end within {within:?}")));
    };
    match status? {
        status if status.success() => contents(&stdout),
        status => Err(job.failure(&format!("it failed ({status})"))),
    }
}

fn contents(mut file: &File) -> io::Result<String> {
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into())
}

/// Keeps the end of a program's output. Lines stay whole, since a part of a secret would not be redacted.
pub(super) fn last_lines(text: &str) -> String {
    const LINES_MAX: usize = 12;
    let lines = Vec::from_iter(text.trim().lines());
    lines[lines.len().saturating_sub(LINES_MAX)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell() -> Tool {
        Tool::new("sh", &OrchestratorAccess::default(), None).arg("-c")
    }

    #[tokio::test]
    async fn a_script_stops_at_its_first_failure_and_is_named_by_its_key() {
        let script = "echo $PLACE >&2\nfalse hunter2\ntrue";
        let error = shell().env("PLACE", "pg").script("up", script, QUERY_TIME).await.unwrap_err();
        assert_eq!(error.to_string(), "`up`: it failed (exit status: 1): pg");
    }

    #[tokio::test]
    async fn a_command_dies_with_its_children_when_the_controller_lets_go_of_it() {
        let mut stream = shell().stream(&["sleep infinity & echo 1; wait"]).unwrap();
        assert_eq!(stream.next().await.unwrap(), 1);
        // This is all that the guard sees of the controller's death.
        stream.job._guard.stdin = None;
        stream.next().await.unwrap_err();
    }
}
