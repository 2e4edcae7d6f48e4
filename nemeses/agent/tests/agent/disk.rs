//! Disk faults, on a loop device in a private mount namespace. Needs root.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::node::{Node, steps, until};
use deposed_agent::disk::{Corruption, Damage, DiskFull, PowerCut};
use deposed_agent::{FaultRequest, Process, Spec, procfs};
use nix::sys::signal::Signal;
use tempfile::TempDir;

/// A mount namespace with a disk at `data`. Commands run in a PID namespace, so that none can
/// outlive the test and keep the disk attached.
struct Machine {
    dir: TempDir,
    holder: Child,
    /// The first process inside.
    inner: u32,
}

const STORE: &str = "n=0; while :; do n=$((n+1)); echo $n >>unsynced
if [ $n = 3 ]; then echo acknowledged >synced; sync synced .; echo ok >../ready; fi; sleep 0.01; done";

/// Records a shell's host pid, as read from the host's `/proc`.
const RECORD_PID: &str = "read -r pid rest </proc/self/stat; echo $pid >../pid";

impl Machine {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let script = "mount --make-rprivate /; truncate -s 64M img; mkfs.ext4 -q -F img; mkdir data
            mount -o loop,noatime img data && echo up; exec sleep 1000";
        let mut holder = Command::new("setpriv")
            .args(["--pdeathsig", "KILL", "unshare", "--mount", "--pid", "--fork", "--kill-child"])
            .args(["sh", "-c", script])
            .current_dir(dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
        assert_eq!(line, "up\n", "these tests need root, unshare, mkfs.ext4 and loop devices");
        let children = format!("/proc/{0}/task/{0}/children", holder.id());
        let inner = std::fs::read_to_string(children).unwrap().trim().parse().unwrap();
        Self { dir, holder, inner }
    }

    fn path(&self) -> &Path {
        self.dir.path()
    }

    fn enter(&self) -> [String; 4] {
        ["nsenter", "-t", &self.inner.to_string(), "-m"].map(str::to_owned)
    }

    fn sh(&self, script: &str) -> String {
        let [program, rest @ ..] = self.enter();
        let there = format!("cd {}; {script}", self.path().display());
        let output =
            Command::new(program).args(rest).args(["-p", "sh", "-c", &there]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    fn agent(&self) -> Node {
        let enter = self.enter();
        Node::inside(&enter.each_ref().map(String::as_str))
    }

    /// Starts the store and waits until it has synced something.
    fn store(&self) -> Process {
        let pid = self.sh(&format!(
            "cd data; setsid -f sh -c '{RECORD_PID}; {STORE}' >/dev/null 2>&1 </dev/null
             cd ..; until [ -e ready ]; do sleep 0.01; done; cat pid"
        ));
        Process::of(pid.parse().unwrap()).unwrap()
    }

    fn cut(&self, store: Process) -> Spec {
        Spec::PowerCut(self.power_cut(store))
    }

    fn power_cut(&self, store: Process) -> PowerCut {
        PowerCut {
            partial: None,
            processes: vec![store],
            owned: vec![],
            data: self.path().join("data"),
            stop: Default::default(),
            start: Some(steps(format!("echo started >>{}/log", self.path().display()))),
        }
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

#[test]
fn power_cut_discards_unsynced_writes() {
    let machine = Machine::new();
    let store = machine.store();
    let mut node = machine.agent();
    let seen = node.apply(machine.cut(store));
    assert!(seen.summary.contains("unsynced bytes gone"), "{}", seen.summary);
    assert!(seen.summary.contains(", unsynced lost "), "{}", seen.summary);
    assert!(!store.is_alive());
    assert_eq!(machine.sh("cat data/synced"), "acknowledged");
    assert_eq!(machine.sh("cat data/unsynced 2>/dev/null | wc -c"), "0");
    assert_eq!(machine.sh("cat log 2>/dev/null"), "", "nobody has started it");
    node.undo();
    assert_eq!(machine.sh("cat log"), "started");
    assert_eq!(machine.sh("ls -A data | grep -v lost+found"), "synced\nunsynced");
    assert_eq!(machine.sh("echo x >data/new && sync data/new && cat data/new"), "x");
}

#[test]
fn a_partial_power_cut_keeps_a_prefix_of_each_file() {
    let machine = Machine::new();
    let store = machine.store();
    machine.sh("seq 9000 >whole; for n in $(seq 30); do dd if=whole of=data/f$n bs=1k; done");
    let mut node = machine.agent();
    node.apply(Spec::PowerCut(PowerCut { partial: Some(1), ..machine.power_cut(store) }));
    assert_eq!(machine.sh("cat data/synced"), "acknowledged");
    let whole = machine.sh("cat whole");
    let kept = Vec::from_iter((1..=30).map(|n| machine.sh(&format!("cat data/f{n}"))));
    assert!(kept.iter().all(|kept| whole.starts_with(kept)));
    assert!(kept.iter().any(|kept| (1..whole.len()).contains(&kept.len())));
}

/// PostgreSQL forks for each connection, and the child leaves the session and outlives its parent.
#[test]
fn power_cut_kills_a_process_that_was_forked_after_the_listing() {
    let machine = Machine::new();
    let stop = steps(format!("kill -KILL $(cat {}/pid) || true", machine.path().display()));
    let spec = Spec::PowerCut(PowerCut { stop, ..machine.power_cut(machine.store()) });
    let mut node = machine.agent();
    node.try_request(&FaultRequest::Apply { name: "test-1".into(), spec }).unwrap();
    machine.sh(&format!(
        "rm pid; cd data; setsid -f sh -c '{RECORD_PID}; exec sleep 1000' >/dev/null 2>&1 </dev/null
         cd ..; until [ -s pid ]; do sleep 0.01; done"
    ));
    node.try_request(&FaultRequest::Fire { name: "test-1".into() }).unwrap();
    let seen = node.prove();
    assert!(seen.holds, "{seen:?}");
}

/// The namespace of a containerized store holds the file system a little longer than the store lives.
#[test]
fn power_cut_waits_to_be_fired_and_for_other_mount_namespaces() {
    let machine = Machine::new();
    let store = machine.store();
    let mut node = machine.agent();
    node.try_request(&FaultRequest::Apply { name: "test-1".into(), spec: machine.cut(store) })
        .unwrap();
    assert!(store.is_alive() && !node.prove().holds);
    machine.sh("setsid -f unshare --mount sh -c 'echo >held; sleep 1' >/dev/null 2>&1 </dev/null
        until [ -e held ]; do sleep 0.01; done");
    node.try_request(&FaultRequest::Fire { name: "test-1".into() }).unwrap();
    let seen = node.prove();
    assert!(seen.holds, "{seen:?}");
    assert_eq!(machine.sh("cat data/synced"), "acknowledged");
}

#[test]
fn watchdog_undoes_a_power_cut() {
    let machine = Machine::new();
    let store = machine.store();
    let mut node = machine.agent();
    node.apply(machine.cut(store));
    node.renew(Duration::from_secs(1));
    node.kill_agent();
    until("it is undone", || node.is_clean());
    assert_eq!(machine.sh("cat log"), "started");
    assert_eq!(machine.sh("cat data/synced"), "acknowledged");
    assert_eq!(machine.sh("echo x >data/new && sync data/new && cat data/new"), "x");
}

#[test]
fn shared_file_systems_are_refused() {
    let machine = Machine::new();
    let store = machine.store();
    let mut node = machine.agent();
    machine.sh("cd data; setsid -f sleep 1000 >/dev/null 2>&1 </dev/null");
    let refusal = node.try_apply(machine.cut(store)).unwrap_err();
    assert!(refusal.reason.contains("uses the same disk"), "{refusal}");
    let own = PowerCut { data: "/etc".into(), ..machine.power_cut(store) };
    let refusal = node.try_apply(Spec::PowerCut(own)).unwrap_err();
    assert!(refusal.reason.contains("dedicated file system"), "{refusal}");
    // The store's files are foreign to a data directory beside them.
    let data = machine.path().join("data/not-yet-created");
    let cut = PowerCut { processes: vec![], data: data.clone(), ..machine.power_cut(store) };
    for spec in [Spec::PowerCut(cut), Spec::DiskFull(DiskFull { data, owned: vec![], start: None })]
    {
        let refusal = node.try_apply(spec).unwrap_err();
        assert!(refusal.reason.contains("does not belong to the store"), "{refusal}");
    }
    assert!(store.is_alive());
}

#[test]
fn full_disk_stays_full_until_undone() {
    let machine = Machine::new();
    machine.sh("dd if=/dev/zero of=data/old bs=1M count=8 conv=fsync");
    let mut node = machine.agent();
    let write = "dd if=/dev/zero of=data/new bs=64k count=4 conv=fsync 2>&1; rm -f data/new";
    let data = machine.path().join("data");
    let start = Some(steps(format!("echo started >>{}/log", machine.path().display())));
    let seen = node.apply(Spec::DiskFull(DiskFull { data, owned: vec![], start }));
    assert!(seen.summary.contains("MiB taken, no room"), "{}", seen.summary);
    assert!(machine.sh(write).contains("No space left"));
    machine.sh("rm data/old; sync data");
    until("what was freed is taken", || machine.sh(write).contains("No space left"));
    until("the agent sees that too", || node.prove().holds);
    assert_eq!(machine.sh("cat log 2>/dev/null"), "");
    node.undo();
    assert!(!machine.sh(write).contains("No space left"));
    assert_eq!(machine.sh("cat log; ls -A data | grep -v lost+found"), "started");
}

/// Returns a corruption of a store that runs only while `file` is absent or intact.
fn damage(machine: &Machine, corruption: Corruption, seed: u64) -> Spec {
    let there = |script: &str| steps(format!("cd {}; {script}", machine.path().display()));
    Spec::Damage(Damage {
        data: machine.path().join("data/store"),
        corruption,
        choice: Default::default(),
        seed,
        stop: there("rm -f runs; echo stopped >>log"),
        start: there("echo started >>log; echo >runs"),
        runs: there(
            "f=data/store/file; [ -e runs ] && { [ ! -e $f ] || [ \"$(cat $f)\" = right ]; }",
        ),
    })
}

#[test]
fn the_original_data_comes_back_whether_or_not_the_store_fails() {
    let machine = Machine::new();
    let mut node = machine.agent();
    machine.sh("mkdir data/store; printf right >data/store/file; echo other >data/store/other");
    let start = |machine: &Machine| machine.sh("echo >runs");
    let whole = |machine: &Machine| {
        machine.sh("cd data; cat store/file; echo; cat store/other; ls -A | grep deposed")
    };
    let mut flips = Vec::new();
    let mut ends = Vec::new();
    for seed in 0..4 {
        node.apply(damage(&machine, Corruption::Flip { files: "f*".into() }, seed));
        flips.push(machine.sh("cksum <data/store/file; stat -c %s data/store/file"));
        start(&machine);
        node.undo();
        assert_eq!(whole(&machine), "right\nother", "the backup is restored");
        let seen =
            node.apply(damage(&machine, Corruption::Truncate { files: "file".into() }, seed));
        let length = machine.sh("stat -c %s data/store/file");
        assert!(seen.summary.contains(&format!("has {length} bytes and had 5")), "{seen:?}");
        ends.push(length);
        start(&machine);
        node.undo();
    }
    assert!(flips.iter().all(|flip| flip.ends_with("\n5")), "{flips:?}");
    flips.sort();
    flips.dedup();
    assert!(flips.len() > 1, "{flips:?}");
    let seen = node.apply(damage(&machine, Corruption::Flip { files: "oth*".into() }, 1));
    assert!(seen.summary.contains("/other is 0x"), "{}", seen.summary);
    machine.sh("echo >runs; echo more >>data/store/other");
    node.undo();
    assert_eq!(whole(&machine), "right\nother\nmore", "a store that runs keeps its writes");
    for nothing in ["none", "zeroes"] {
        machine.sh("truncate -s 1M data/store/zeroes");
        let refusal =
            node.try_apply(damage(&machine, Corruption::Flip { files: nothing.into() }, 1));
        assert!(refusal.unwrap_err().reason.contains("no file"));
    }
}

#[test]
fn preallocated_space_is_not_corrupted() {
    let machine = Machine::new();
    let mut node = machine.agent();
    machine.sh("mkdir data/store; truncate -s 40M data/store/file; chown 7:8 data/store/file");
    machine.sh(
        "printf right | dd of=data/store/file conv=notrunc status=none; cp data/store/file copy",
    );
    for seed in 0..3 {
        for corruption in
            [Corruption::Flip { files: "*".into() }, Corruption::Truncate { files: "*".into() }]
        {
            node.apply(damage(&machine, corruption, seed));
            assert_ne!(machine.sh("head -c 5 data/store/file"), "right");
            machine.sh("echo >runs; truncate -s 50M data/store/file; echo >data/store/later");
            node.undo();
            let seen = machine.sh("cmp copy data/store/file && stat -c '%s %u %g' data/store/file");
            assert_eq!(seen, format!("{} 7 8", 40 << 20));
            assert_eq!(machine.sh("ls -A data/store; ls -A data | grep deposed"), "file");
        }
    }
}

#[test]
fn a_file_with_another_hard_link_is_not_corrupted() {
    let machine = Machine::new();
    machine.sh("mkdir data/store; printf right >data/theirs; ln data/theirs data/store/file");
    let refused =
        machine.agent().try_apply(damage(&machine, Corruption::Flip { files: "*".into() }, 1));
    assert!(refused.unwrap_err().to_string().contains("hard link"));
    assert_eq!(machine.sh("cat data/theirs"), "right");
}

#[test]
fn watchdog_restores_data_unless_it_was_overwritten() {
    let machine = Machine::new();
    machine.sh("mkdir data/store; echo other >data/store/other");
    for (corruption, meanwhile, left) in [
        (Corruption::Flip { files: "*".into() }, "true", "other"),
        (Corruption::Flip { files: "*".into() }, "echo mine >data/store/other", "mine"),
        (Corruption::Truncate { files: "*".into() }, "true", "other"),
        (Corruption::Truncate { files: "*".into() }, "printf mine >>data/store/other", "mine"),
        (Corruption::Wipe, "echo mine >data/store/other", "mine"),
        (Corruption::Wipe, "echo mine >data/store/other; rm runs", "other"),
    ] {
        machine.sh("echo other >data/store/other");
        let mut node = machine.agent();
        node.apply(damage(&machine, corruption.clone(), 0));
        machine.sh(&format!("echo >runs; {meanwhile}"));
        node.kill_agent();
        node.end_lease();
        until("it is undone", || node.is_clean());
        let now = machine.sh("cat data/store/other; ls -A data | grep deposed");
        assert!(now.ends_with(left), "{corruption:?}, {meanwhile}: {now}");
        assert_eq!(machine.sh("tail -n 1 log; [ -e runs ] && echo runs"), "started\nruns");
    }
}

#[test]
fn wipe_empties_the_directory_in_place() {
    let machine = Machine::new();
    let mut node = machine.agent();
    machine.sh("mkdir -m 700 data/store; chown 7:8 data/store; echo wrong >data/store/file");
    let inode = machine.sh("stat -c %i data/store");
    node.apply(damage(&machine, Corruption::Wipe, 0));
    assert_eq!(machine.sh("stat -c %i data/store"), inode);
    assert_eq!(machine.sh("ls -A data/store; stat -c '%a %u %g' data/store"), "700 7 8");
    node.kill_agent();
    node.end_lease();
    until("it is undone", || node.is_clean());
    let left = machine.sh("ls -A data | grep -v lost+found; ls -A data/store; tail -n 1 log");
    assert_eq!(left, "store\nfile\nstarted");
}

impl Machine {
    /// Simulates a reboot by removing the agent's processes, mounts and volatile state.
    fn reboot(&self, node: &mut Node) {
        node.kill_agent();
        let state = node.state().volatile().display().to_string();
        for process in procfs::pids().filter_map(Process::of) {
            if procfs::read(process.pid, "cmdline").contains(&state) {
                process.signal(Signal::SIGKILL).unwrap();
                until("it is dead", || !process.is_alive());
            }
        }
        self.sh("rm -f runs log");
        std::fs::remove_dir_all(node.state().volatile()).unwrap();
    }

    /// Heals the node as `deposed heal` does.
    fn heal(&self, node: &Node) {
        let [program, rest @ ..] = self.enter();
        let state = node.state();
        let healed = Command::new(program)
            .args(rest)
            .arg(env!("CARGO_BIN_EXE_deposed-agent"))
            .arg("--home")
            .args([state.volatile(), state.persistent()])
            .arg("heal")
            .status();
        assert!(healed.unwrap().success());
        assert!(node.is_clean());
    }
}

#[test]
fn heal_undoes_persistent_faults_after_a_reboot() {
    let machine = Machine::new();
    machine.sh("mkdir data/store; printf right >data/store/file");
    let mut node = machine.agent();
    node.apply(damage(&machine, Corruption::Flip { files: "file".into() }, 3));
    machine.reboot(&mut node);
    assert_ne!(machine.sh("cat data/store/file"), "right");
    machine.heal(&node);
    assert_eq!(
        machine.sh("cat data/store/file; ls -A data | grep deposed; tail -n 1 log"),
        "rightstarted"
    );
}

/// The writer acknowledges each block before syncing it, and spends nearly all its time in fsync.
/// A cut that lets the sync finish would never lose the acknowledged block. A sync can be
/// interrupted only while it writes data, and not once it commits. So every other page of the first 32 MiB is
/// changed each time, which takes thousands of requests to write even on a fast disk.
#[test]
fn power_cut_interrupts_a_sync_in_progress() {
    const WRITER: &str = r#"open F, ">wal"; open A, ">../acked"; truncate F, 32 << 20;
        for (1..1e4) {
            for $page (0..4095) { sysseek F, $page << 13, 0; syswrite F, "x" }
            sysseek F, 0, 2;
            syswrite F, "x" x 512; syswrite A, "x"; F->sync
        }"#;
    let machine = Machine::new();
    std::fs::write(machine.path().join("writer"), WRITER).unwrap();
    let mut node = machine.agent();
    let size = |file: &str| machine.sh(&format!("stat -c %s {file}")).parse::<u64>().unwrap_or(0);
    let lossy_cuts = (0..200).filter(|_| {
        machine.sh(&format!("rm -f acked; cd data; setsid -f sh -c '{RECORD_PID}; exec perl ../writer' >/dev/null 2>&1"));
        until("the writer is running", || size("acked") > 2);
        let writer = Process::of(machine.sh("cat pid").parse().unwrap()).unwrap();
        let name = String::from("cut");
        node.try_request(&FaultRequest::Apply { name: name.clone(), spec: machine.cut(writer) }).unwrap();
        // The power is cut just after a sync has begun.
        let acknowledgements = || std::fs::metadata(machine.path().join("acked")).unwrap().len();
        let before = acknowledgements();
        let deadline = Instant::now() + Duration::from_secs(60);
        while acknowledgements() == before {
            assert!(Instant::now() < deadline, "the writer has stopped");
            std::thread::yield_now();
        }
        node.try_request(&FaultRequest::Fire { name: name.clone() }).unwrap();
        node.undo_as(&name);
        let acknowledged = size("acked");
        let kept = (size("data/wal") - (32 << 20)) / 512;
        assert!(kept + 1 >= acknowledged, "synced blocks were lost: {kept} of {acknowledged}");
        kept < acknowledged
    });
    assert_eq!(lossy_cuts.take(5).count(), 5);
}
