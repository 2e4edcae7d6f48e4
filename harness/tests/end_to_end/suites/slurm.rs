//! The Slurm executor, on a real controller with two workers.

use std::process::Stdio;

use super::{CANARY, install};
use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::waiting::until;

#[test]
fn cells_run_as_array_tasks_and_an_interrupt_cancels_them() {
    install(&[
        ("slurmctld", "slurmctld"),
        ("slurmd", "slurmd"),
        ("sbatch", "slurm-client"),
        ("munged", "munge"),
    ]);
    let sandbox = Sandbox::new();
    let file = |name| sandbox.dir.path().join(name);
    sandbox.write("slurm.sh", include_str!("slurm.sh"));
    let mut unshare =
        sandbox.command("unshare".as_ref(), "--net --pid --fork --mount-proc sh slurm.sh");
    let mut slurm = unshare.stdin(Stdio::piped()).spawn().unwrap();
    until("the start of Slurm", || file("ready").exists());
    let inside = |words: &str| {
        let mut command =
            sandbox.command("nsenter".as_ref(), &format!("--net --target {} {words}", slurm.id()));
        command.env("SLURM_CONF", file("slurm.conf"));
        command
    };
    let run = |words: &str| Finished::of(inside(words).output().unwrap());
    let suite = format!("{} suite run s.toml --executor slurm", env!("CARGO_BIN_EXE_deposed"));

    sandbox.write_suite(&format!("cells = [{{ seeds = 2 }}, {CANARY}]"));
    run(&format!("{suite} --sbatch-arg=--partition=nowhere"))
        .exits(3)
        .prints(&["invalid partition"]);
    run(&suite).exits(0).prints(&["with 3 tasks", "3 passed"]);
    let jobs = std::fs::read_to_string(file("jobs.txt")).unwrap();
    assert!(jobs.contains("NodeList=w1") && jobs.contains("NodeList=w2"), "{jobs}");

    sandbox.write_suite("cells = [{ name = 'long', time = '5m' }, { name = 'queued' }]");
    let coordinator = sandbox.start_until(inside(&format!("{suite} --jobs 1")), "001-long");
    signal(&coordinator, "INT");
    Finished::of(coordinator.wait_with_output().unwrap()).exits(130).prints(&["--resume"]);
    assert_eq!(sandbox.cells(), ["long not-run 1", "queued not-run 0"]);
    assert!(sandbox.night("cells/001-long/1/report.html").exists());
    assert_eq!(run("squeue --noheader").exits(0).text, "");
    // Waiting closes the script's input, which ends its PID namespace.
    slurm.wait().unwrap();
}
