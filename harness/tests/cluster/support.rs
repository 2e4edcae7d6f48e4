//! Helpers for running `deposed lab` and waiting for conditions.

use std::process::{Command, Output};
use std::time::{Duration, Instant};

/// The program under test.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_deposed");

/// The time limit for something that must happen, generous enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Runs `deposed lab …`.
pub(crate) fn program(arguments: &[&str]) -> Output {
    Command::new(PROGRAM).arg("lab").args(arguments).output().unwrap()
}

/// Standard output of a command that must succeed.
pub(crate) fn succeeded(output: Output) -> String {
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{:?}: {error}", output.status);
    String::from_utf8(output.stdout).unwrap()
}

/// Standard error of a command that must fail with this code.
pub(crate) fn failed(output: Output, code: i32) -> String {
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// A detached lab that is removed on drop.
pub(crate) struct TestLab {
    pub(crate) name: String,
}

impl TestLab {
    /// Starts a lab with a unique name.
    pub(crate) fn up(purpose: &str, nodes: u8) -> TestLab {
        let name = format!("test-{purpose}-{}", std::process::id());
        let lab = TestLab { name };
        let start = Instant::now();
        succeeded(program(&[
            "up",
            "--name",
            &lab.name,
            "--nodes",
            &nodes.to_string(),
            "--for",
            "etcd",
        ]));
        println!("{nodes} nodes up in {:?}", start.elapsed());

        lab
    }

    /// Runs a command on a node.
    pub(crate) fn ssh(&self, node: &str, command: &str) -> Output {
        program(&["ssh", "--name", &self.name, node, command])
    }

    /// Runs a command in the lab's network.
    pub(crate) fn exec(&self, command: &[&str]) -> Output {
        program(&[&["exec", "--name", &self.name, "--"], command].concat())
    }

    /// Returns this lab's line of the output of `lab status`.
    pub(crate) fn status(&self) -> String {
        let all = succeeded(program(&["status"]));
        all.lines().filter(|line| line.starts_with(&format!("{}  ", self.name))).collect()
    }
}

impl Drop for TestLab {
    fn drop(&mut self) {
        // A test may have taken its lab down already.
        program(&["down", "--name", &self.name]);
    }
}

/// Waits until something holds; returns how long it took.
pub(crate) fn eventually(what: &str, mut holds: impl FnMut() -> bool) -> Duration {
    let start = Instant::now();
    while !holds() {
        assert!(start.elapsed() < TIMEOUT, "{what}: not within {TIMEOUT:?}");
        std::thread::sleep(Duration::from_millis(5));
    }
    start.elapsed()
}

/// Whether a process runs (a zombie does not).
pub(crate) fn runs(pid: i32) -> bool {
    deposed_agent::Process::of(pid.cast_unsigned()).is_some()
}

/// Kills one process of ours.
pub(crate) fn kill_9(pid: i32) {
    use nix::sys::signal::{Signal, kill};
    kill(nix::unistd::Pid::from_raw(pid), Signal::SIGKILL).unwrap();
}

/// Returns stdout and stderr of a command that must exit with `code`.
#[track_caller]
pub(crate) fn exited(output: Output, code: i32) -> String {
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

/// Asserts that each fault was proven and healed in the run stored in `dir`.
pub(crate) fn assert_proven(dir: &std::path::Path, faults: &[&str]) {
    let results = deposed::run_dir::RunDir::open(dir).unwrap().results().unwrap();
    for fault in faults {
        let counts = &results.faults[*fault];
        assert!(
            counts.proven > 0 && counts.healed + counts.skipped == counts.injected,
            "{fault}: {counts:?}"
        );
    }
}
