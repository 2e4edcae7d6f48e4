//! The state of the machine that comes with a finding.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Child;

use crate::processes::{process_tree, signal_all};
use crate::sandbox::{Finished, Sandbox};
use crate::toy;

/// Starts a run of the toy. Returns it, and the process whose last argument is `store`.
fn start(sandbox: &Sandbox) -> (Child, u32) {
    sandbox.write("steps.toml", "steps = [{ wait = 'writes:100' }, { wait = '10s' }]");
    let run = sandbox.start_recording(sandbox.deposed("run toy --scenario steps.toml --time 5m"));
    let is_store = |pid: &u32| {
        fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|words| words.ends_with(b"\0store\0"))
    };
    let store = process_tree(run.id()).into_iter().find(is_store).unwrap();
    (run, store)
}

#[test]
fn a_crash_comes_with_its_core_dump_and_a_plot_of_the_machine() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, "ready; exec perl -e 'sleep 600' store", "");
    let (run, store) = start(&sandbox);
    signal_all(&[store], "ABRT");
    Finished::of(run.wait_with_output().unwrap()).exits(1).prints(&["SIGABRT"]);

    let page = fs::read_to_string(sandbox.latest().join("report.html")).unwrap();
    for label in ["CPU: up to", "Memory of the store", "Free disk space"] {
        assert!(page.contains(label), "{label}");
    }
    let names = fs::read_dir(sandbox.latest().join("evidence/n1")).unwrap().flatten();
    let names = Vec::from_iter(names.map(|entry| entry.file_name().into_string().unwrap()));
    // A machine that collects all dumps itself is left to do so.
    let pattern = fs::read_to_string("/proc/sys/kernel/core_pattern").unwrap();
    let is_collected = pattern.starts_with(['|', '/', '@']);
    assert_eq!(names.iter().any(|name| name.contains("core")), !is_collected, "{names:?}");

    let export = |flags: &str, notice: &str| {
        sandbox.run(&format!("export latest --out out {flags}")).exits(0).prints(&[notice]);
        let mut list = sandbox.command("sh".as_ref(), "-c");
        Finished::of(list.arg("tar -tf out/*.tar.gz").output().unwrap()).exits(0).text
    };
    assert!(!export("", "--with-data packs it").contains(".gz"));
    assert!(export("--with-data", "may hold keys").contains("evidence/n1/toy.tar.gz"));
}

/// A cgroup with 32 MiB of memory, of either version.
struct SmallMemory(PathBuf);

impl SmallMemory {
    fn new() -> Self {
        let is_v1 = Path::new("/sys/fs/cgroup/memory").exists();
        let (parent, limit, swap) = match is_v1 {
            true => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes", "memory.swappiness"),
            false => ("/sys/fs/cgroup", "memory.max", "memory.swap.max"),
        };
        let group = Self(Path::new(parent).join(format!("deposed-test-{}", std::process::id())));
        fs::create_dir(&group.0).unwrap();
        fs::write(group.0.join(limit), "32M").unwrap();
        let _ = fs::write(group.0.join(swap), "0");
        group
    }
}

impl Drop for SmallMemory {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

#[test]
#[ignore = "must run alone: labs share the kernel's count of such kills"]
fn a_kill_for_lack_of_memory_is_named() {
    let sandbox = Sandbox::new();
    let grow = r#"$SIG{USR1} = sub { $text .= "x" x 1e6 for 1..200 }; sleep 1 for 1..600"#;
    toy::write_store(&sandbox, &format!("ready; exec perl -e '{grow}' store"), "");
    let memory = SmallMemory::new();
    let (run, store) = start(&sandbox);
    fs::write(memory.0.join("cgroup.procs"), store.to_string()).unwrap();
    signal_all(&[store], "USR1");
    Finished::of(run.wait_with_output().unwrap()).exits(2).prints(&["killed for lack of memory"]);
}
