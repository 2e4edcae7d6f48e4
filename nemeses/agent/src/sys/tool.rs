//! Running external programs on the node.

use std::io::Write;
use std::process::{Child, Command, Stdio};

use crate::{AgentError, Result};

/// A fixed search path, since a login's `PATH` may lack the system directories.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// A program about to be run.
pub(crate) struct Tool {
    name: String,
    command: Command,
    input: String,
    quiet: bool,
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
        Self { name: name.to_owned(), command, input: String::new(), quiet: false }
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

    /// Discards the output, so that a daemon inheriting it does not block the caller.
    pub(crate) fn quiet(mut self) -> Self {
        self.quiet = true;
        self
    }

    pub(crate) fn start(mut self) -> Result<Running> {
        let failed = |error: std::io::Error| AgentError::new(format!("run {}", self.name), error);
        let output = || if self.quiet { Stdio::null() } else { Stdio::piped() };
        let command = self.command.stdin(Stdio::piped()).stdout(output()).stderr(output());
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

/// Runs one of the store's shell scripts. Daemons that it starts keep running.
pub(crate) fn run_script(script: &str) -> Result<()> {
    // The store must not inherit the watchdog's OOM protection.
    let script = format!("echo 0 >/proc/self/oom_score_adj 2>/dev/null\n{script}");
    Tool::new("/bin/sh").args(["-c", &script]).quiet().run().map(drop)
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
