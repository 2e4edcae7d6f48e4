//! Running external programs on the node.

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::{AgentError, Result};

/// A fixed search path, since a login's `PATH` may lack the system directories.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A program about to be run.
pub(crate) struct Tool {
    name: String,
    command: Command,
    input: String,
}

/// A program that runs.
pub(crate) struct Running {
    name: String,
    child: Child,
}

impl Tool {
    pub(crate) fn new(name: &str) -> Self {
        let mut command = Command::new(name);
        command.env("PATH", PATH).env("LC_ALL", "C").current_dir("/");
        Self { name: name.to_owned(), command, input: String::new() }
    }

    pub(crate) fn args(mut self, args: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.command.args(args.into_iter().map(|arg| arg.as_ref().to_owned()));
        self
    }

    /// Sets stdin. It is written before output is read, so the two must not both exceed a pipe's
    /// capacity.
    pub(crate) fn input(mut self, text: String) -> Self {
        self.input = text;
        self
    }

    pub(crate) fn env(mut self, name: &str, value: &Path) -> Self {
        self.command.env(name, value);
        self
    }

    pub(crate) fn start(mut self) -> Result<Running> {
        let failed = |error: std::io::Error| AgentError::new(format!("run {}", self.name), error);
        let command =
            self.command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().map_err(failed)?;
        if let Some(mut stdin) = child.stdin.take() {
            // If the program exits early, its stderr explains why.
            let _ = stdin.write_all(self.input.as_bytes());
        }
        Ok(Running { name: self.name, child })
    }

    /// Runs the program and returns its stdout. Fails on a non-zero exit status.
    pub(crate) fn run(self) -> Result<String> {
        self.start()?.end()
    }

    pub(crate) fn succeeds(self) -> bool {
        self.run().is_ok()
    }
}

/// Finds a program as a shell would.
pub(crate) fn find_program(name: &str) -> Option<PathBuf> {
    let path = format!("{}:{PATH}", std::env::var("PATH").unwrap_or_default());
    let is_executable = |file: &PathBuf| {
        file.metadata().is_ok_and(|found| found.is_file() && found.mode() & 0o111 != 0)
    };
    path.split(':').map(|directory| Path::new(directory).join(name)).find(is_executable)
}

/// Copies a file, a link or a directory with its owners, modes, times and holes. A file at `to` is replaced.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    let mut cp = Tool::new("cp").args(["-aT", "--sparse=always", "--remove-destination", "--"]);
    cp.command.args([from, to]);
    cp.run().map(drop)
}

impl Running {
    /// Waits for the program and returns its stdout. Fails on a non-zero exit status.
    pub(crate) fn end(self) -> Result<String> {
        let attempted = format!("run {}", self.name);
        let output = self.child.wait_with_output().map_err(|e| AgentError::new(&attempted, e))?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        let stderr = String::from_utf8_lossy(&output.stderr);
        Err(AgentError::new(attempted, format!("{}: {}", output.status, stderr.trim())))
    }
}
