//! vDSO patching, checked against the time that the target reports. Needs permission to use ptrace.

use std::io::{BufRead, BufReader, Lines, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use deposed_agent::clock::{ClockCell, Setting, now_ns};
use deposed_agent::vdso;
use nix::time::{ClockId, clock_gettime};

const SECOND: i64 = 1_000_000_000;

/// The resolution of `clock_gettime`, `gettimeofday`, the coarse clock and `time`, in nanoseconds.
const RESOLUTION: [i64; 4] = [0, 1_000, 20_000_000, SECOND + 20_000_000];

/// A process that reports its clocks on request.
struct Watch {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Watch {
    fn run(program: &str, arguments: &[&str]) -> Self {
        let mut child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut watch = Self { child, lines };
        watch.assert_ahead(0);
        watch
    }

    /// Compiles and starts `watch.c` in the given mode.
    fn new(mode: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        let (source, program) = (dir.join("watch.c"), dir.join("watch"));
        std::fs::write(&source, include_str!("watch.c")).unwrap();
        let built = Command::new("cc")
            .arg("-O2")
            .arg("-pthread")
            .arg("-o")
            .args([&program, &source])
            .status();
        assert!(built.unwrap().success(), "these tests need a C compiler");
        Self::run(program.to_str().unwrap(), &[mode])
    }

    /// Returns the reported times, between the true times before and after.
    fn ask(&mut self) -> (i64, Vec<i64>, i64) {
        let before = now_ns();
        writeln!(self.child.stdin.as_ref().unwrap()).unwrap();
        let line = self.lines.next().unwrap().unwrap();
        (before, line.split(' ').map(|word| word.parse().unwrap()).collect(), now_ns())
    }

    /// Asserts that every clock is ahead by `by` nanoseconds.
    #[track_caller]
    fn assert_ahead(&mut self, by: i64) {
        // The last two clocks stand still while the CPU that keeps the time is not scheduled.
        let coarse = clock_gettime(ClockId::CLOCK_REALTIME_COARSE).unwrap();
        let coarse = std::time::Duration::from(coarse).as_nanos() as i64;
        let (before, reported, after) = self.ask();
        let earliest = [before, before, coarse, coarse];
        for ((reported, rounded), earliest) in reported.iter().zip(RESOLUTION).zip(earliest) {
            let possible = earliest + by - rounded..=after + by;
            assert!(possible.contains(reported), "{reported} is not in {possible:?}");
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn cell() -> (tempfile::TempDir, PathBuf, ClockCell) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("cell");
    let cell = ClockCell::create(&path).unwrap();
    (dir, path, cell)
}

#[test]
fn patched_process_sees_the_offset_until_restored() {
    let mut watch = Watch::new("");
    let pid = watch.child.id();
    let (_dir, path, mut cell) = cell();
    assert!(!vdso::is_patched(pid, &path).unwrap());
    vdso::patch(pid, &path).unwrap();
    assert!(vdso::is_patched(pid, &path).unwrap());
    watch.assert_ahead(0);
    for offset_ns in [-600 * SECOND, 7, 3600 * SECOND] {
        cell.set(Setting { offset_ns, ..Setting::default() }).unwrap();
        watch.assert_ahead(offset_ns);
        let reading = vdso::read_clock(pid).unwrap();
        let off = reading.offset_ns.abs_diff(offset_ns);
        assert!(off <= reading.error_ns, "{reading:?}, not {offset_ns}");
    }
    vdso::restore(pid, &path).unwrap();
    assert!(!vdso::is_patched(pid, &path).unwrap());
    watch.assert_ahead(0);
    let reading = vdso::read_clock(pid).unwrap();
    assert!(reading.offset_ns.unsigned_abs() <= reading.error_ns, "{reading:?}");
    assert!(!vdso::has_cell(pid, &path).unwrap());
}

#[test]
fn busy_threads_and_signal_handlers_survive_patching() {
    let (_dir, path, mut cell) = cell();
    let mut watch = Watch::new("spin=3");
    let pid = watch.child.id();
    for round in 1..=40 {
        let offset_ns = (round - 20) * 1000 * SECOND + round;
        cell.set(Setting { offset_ns, ..Setting::default() }).unwrap();
        vdso::patch(pid, &path).unwrap();
        watch.assert_ahead(offset_ns);
        vdso::restore(pid, &path).unwrap();
        watch.assert_ahead(0);
    }
}

#[test]
fn rate_change_accumulates() {
    let mut watch = Watch::new("");
    let (_dir, path, mut cell) = cell();
    vdso::patch(watch.child.id(), &path).unwrap();
    let base_ns = now_ns();
    cell.set(Setting { base_ns, offset_ns: 0, rate: Setting::rate_of_ppm(500_000.0) }).unwrap();
    std::thread::sleep(std::time::Duration::from_millis(100));
    let (before, reported, after) = watch.ask();
    let half_more = |at: i64| base_ns + (at - base_ns) * 3 / 2;
    assert!((half_more(before) - 1..=half_more(after)).contains(&reported[0]));
}

#[test]
fn children_inherit_the_patch() {
    let mut watch = Watch::new("fork");
    let (_dir, path, mut cell) = cell();
    vdso::patch(watch.child.id(), &path).unwrap();
    cell.set(Setting { offset_ns: 90 * SECOND, ..Setting::default() }).unwrap();
    watch.assert_ahead(90 * SECOND);
}

#[test]
fn stopped_process_stays_stopped() {
    let mut watch = Watch::new("");
    let pid = watch.child.id();
    let signal = |name: &str| {
        let sent = Command::new("kill").args([name, &pid.to_string()]).status();
        assert!(sent.unwrap().success());
    };
    let state = || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
        stat.rsplit_once(") ").unwrap().1.chars().next().unwrap()
    };
    let until = |wanted| {
        for _ in 0..2000 {
            if state() == wanted {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
        panic!("its state is {}, not {wanted}", state());
    };
    signal("-STOP");
    until('T');
    let (_dir, path, mut cell) = cell();
    vdso::patch(pid, &path).unwrap();
    cell.set(Setting { offset_ns: SECOND, ..Setting::default() }).unwrap();
    let reading = vdso::read_clock(pid).unwrap();
    assert!(reading.offset_ns.abs_diff(SECOND) <= reading.error_ns, "{reading:?}");
    until('T');
    signal("-CONT");
    watch.assert_ahead(SECOND);
    signal("-STOP");
    until('T');
    vdso::restore(pid, &path).unwrap();
    until('T');
    signal("-CONT");
    watch.assert_ahead(0);
}

#[test]
fn frozen_process_survives_a_call_that_it_cannot_make() {
    let mut watch = Watch::new("");
    let pid = watch.child.id();
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let mount = mounts.lines().find(|line| line.contains(" cgroup2 ")).expect("cgroup v2");
    let mount = PathBuf::from(mount.split(' ').nth(1).unwrap());
    let group = mount.join(format!("deposed-test-{pid}"));
    std::fs::create_dir(&group).unwrap();
    std::fs::write(group.join("cgroup.procs"), pid.to_string()).unwrap();
    std::fs::write(group.join("cgroup.freeze"), "1").unwrap();
    let reading = vdso::read_clock(pid);
    // Leaving the cgroup thaws the process.
    std::fs::write(mount.join("cgroup.procs"), pid.to_string()).unwrap();
    std::fs::remove_dir(&group).unwrap();
    assert!(reading.unwrap_err().to_string().contains("frozen"));
    watch.assert_ahead(0);
}

#[test]
fn failed_patch_leaves_the_process_intact() {
    let mut watch = Watch::new("");
    let pid = watch.child.id();
    let (dir, path, _cell) = cell();
    let missing = vdso::patch(pid, &dir.path().join("none")).unwrap_err();
    assert!(missing.to_string().contains("openat"), "{missing}");
    watch.assert_ahead(0);
    let kernel_thread = vdso::patch(2, &path).unwrap_err();
    assert!(
        kernel_thread.to_string().contains("vDSO") || kernel_thread.to_string().contains("ended")
    );
    let _ = watch.child.kill();
    let _ = watch.child.wait();
    assert!(vdso::patch(pid, &path).unwrap_err().to_string().contains("has ended"));
}
