//! The Slurm executor, on a real controller with two workers.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use serde_json::Value;

use super::{CANARY, ENDLESS, install};
use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::toy::write_store;
use crate::waiting::until;

/// The daemons of `slurm.sh`, which end when this is dropped.
struct Slurm<'a> {
    sandbox: &'a Sandbox,
    script: Child,
}

impl<'a> Slurm<'a> {
    fn start(sandbox: &'a Sandbox) -> Self {
        install(&[
            ("slurmctld", "slurmctld"),
            ("slurmd", "slurmd"),
            ("sbatch", "slurm-client"),
            ("munged", "munge"),
        ]);
        sandbox.write("slurm.sh", include_str!("slurm.sh"));
        let mut unshare =
            sandbox.command("unshare".as_ref(), "--net --pid --fork --mount-proc sh slurm.sh");
        let slurm = Self { sandbox, script: unshare.stdin(Stdio::piped()).spawn().unwrap() };
        until("the start of Slurm", || sandbox.dir.path().join("ready").exists());
        slurm
    }

    fn command(&self, words: &str) -> Command {
        let words = format!("--net --target {} {words}", self.script.id());
        let mut command = self.sandbox.command("nsenter".as_ref(), &words);
        command.env("SLURM_CONF", self.sandbox.dir.path().join("slurm.conf"));
        command
    }

    fn run(&self, words: &str) -> Finished {
        Finished::of(self.command(words).output().unwrap())
    }
}

impl Drop for Slurm<'_> {
    fn drop(&mut self) {
        // Waiting closes the script's input, which ends its PID namespace.
        let _ = self.script.wait();
    }
}

/// Returns the name of the Slurm node on which a process has `file` open.
fn node_that_has_open(file: &Path) -> String {
    let entries = |dir: &Path| {
        Vec::from_iter(dir.read_dir().into_iter().flatten().flatten().map(|entry| entry.path()))
    };
    let has_open = |process: &Path| {
        entries(&process.join("fd")).iter().any(|fd| fd.read_link().is_ok_and(|to| to == file))
    };
    let node = |process: &Path| {
        let environment = std::fs::read(process.join("environ")).ok()?;
        let environment = String::from_utf8_lossy(&environment);
        environment
            .split('\0')
            .find_map(|variable| variable.strip_prefix("SLURMD_NODENAME="))
            .map(String::from)
    };
    let processes = entries(Path::new("/proc"));
    processes.iter().filter(|process| has_open(process)).find_map(|process| node(process)).unwrap()
}

#[test]
fn a_validation_goes_on_when_one_of_its_two_workers_is_lost() {
    let sandbox = Sandbox::new();
    let slurm = Slurm::start(&sandbox);
    write_store(&sandbox, ":", "");
    let words = "validate toy --executor slurm --jobs 2 --seed 1 --run-dir v";
    let mut validate = slurm.command(&format!("{} {words}", env!("CARGO_BIN_EXE_deposed")));
    let child = validate.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let file = |name: &str| sandbox.dir.path().join(name);
    // Each worker begins with one long fault, which lasts long enough for its worker to be found.
    let history = file("v/trials/0002/history.jsonl");
    until("the second trial", || history.exists());
    let node = node_that_has_open(&history.canonicalize().unwrap());
    slurm.run(&format!("scontrol update nodename={node} state=down reason=lost")).exits(0);

    let json = |name: &str| {
        let text = std::fs::read(file(name)).unwrap_or_default();
        serde_json::from_slice::<Value>(&text).unwrap_or_default()
    };
    let end = |trial: u32| json(&format!("v/trials/{trial:04}.json"))["outcome"]["end"].clone();
    until("the other worker's next trial", || file("v/trials/0003").exists());
    signal(&child, "INT");
    Finished::of(child.wait_with_output().unwrap()).exits(130);
    assert_eq!([end(1), end(2)].map(|end| end["how"].clone()), ["checked", "cut-off"]);
    assert_eq!(json("v/scorecard.json")["trials"], 1);
    assert_eq!(slurm.run("squeue --noheader").exits(0).text, "");
}

#[test]
fn cells_run_as_array_tasks_and_an_interrupt_cancels_them() {
    let sandbox = Sandbox::new();
    let slurm = Slurm::start(&sandbox);
    let file = |name| sandbox.dir.path().join(name);
    let run = |words: &str| slurm.run(words);
    let suite = format!("{} suite run s.toml --executor slurm", env!("CARGO_BIN_EXE_deposed"));

    sandbox.write_suite(&format!("cells = [{{ seeds = 2 }}, {CANARY}]"));
    run(&format!("{suite} --sbatch-arg=--partition=nowhere"))
        .exits(3)
        .prints(&["invalid partition"]);
    run(&suite).exits(0).prints(&["with 3 tasks", "3 passed"]);
    let jobs = std::fs::read_to_string(file("jobs.txt")).unwrap();
    assert!(jobs.contains("NodeList=w1") && jobs.contains("NodeList=w2"), "{jobs}");

    sandbox
        .write_suite(&format!("cells = [{{ name = 'long', {ENDLESS} }}, {{ name = 'queued' }}]"));
    let coordinator = sandbox.start_until(slurm.command(&format!("{suite} --jobs 1")), "001-long");
    signal(&coordinator, "INT");
    Finished::of(coordinator.wait_with_output().unwrap()).exits(130).prints(&["--resume"]);
    assert_eq!(sandbox.cells(), ["long not-run 1", "queued not-run 0"]);
    assert!(sandbox.night("cells/001-long/1/report.html").exists());
    assert_eq!(run("squeue --noheader").exits(0).text, "");
}

#[test]
#[ignore = "takes about five minutes"]
fn a_night_holds_a_comparison_and_reduces_its_new_finding() {
    let sandbox = crate::comparisons::switchable_store();
    let slurm = Slurm::start(&sandbox);
    sandbox.write(
        "s.toml",
        "budget = '1h'
        defaults = { system = 'toy/', set.password = '${PASSWORD}' }
        cells = [
            { name = 'designs', compare = '2m', vary.keep = ['yes', 'no'], faults = 'pause' },
            { name = 'lossy', set.keep = 'no', faults = 'pause', fault-duration = '1s', time = '3s', rate = 60 },
        ]",
    );
    let deposed = env!("CARGO_BIN_EXE_deposed");
    let night = slurm.run(&format!(
        "env PASSWORD=greenheron {deposed} suite run s.toml --executor slurm --jobs 2"
    ));
    night.exits(1).prints(&["keep=no", "reducing the new finding", "needs no fault"]);
    assert_eq!(sandbox.cells(), ["designs passed 1", "lossy failed 1"]);
    assert!(sandbox.night("cells/001-designs/1/comparison.html").exists());
    let mut files = sandbox.night("cells/002-lossy/1/shrink/latest").read_dir().unwrap().flatten();
    assert!(files.any(|file| file.file_name().to_string_lossy().starts_with("slurm-")));
    slurm.run("grep -rl greenheron results").exits(1);
}
