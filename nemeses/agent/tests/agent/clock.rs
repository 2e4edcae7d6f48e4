//! Process clock faults, checked against the times that programs report. Needs permission to use ptrace.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use deposed_agent::clock::{Clock, ClockChange, Timekeeper, now_ns};
use deposed_agent::{Observation, Process, ProcessStatus, Spec, Stop};
use nix::time::{ClockId, clock_gettime};
use tempfile::TempDir;

use crate::node::{Node, until};

const SECOND: i64 = 1_000_000_000;
const TIMEKEEPER: &str = "timekeeper-main";
/// The resolution of `clock_gettime`, `gettimeofday`, the coarse clock and `time`, in nanoseconds.
const RESOLUTION: [i64; 4] = [0, 1_000, 20_000_000, SECOND + 20_000_000];
/// The length of each wait of the `waits` programs, in nanoseconds.
const WAIT_NS: i64 = 50_000_000;
const STANDSTILL: ClockChange = ClockChange::Standstill { stops_boot_clock: false };

/// A program that prints times.
struct Store {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    _dir: TempDir,
}

impl Store {
    /// Runs a script in an empty directory. `$programs` is the directory of the sources.
    fn new(script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut child = Command::new("setsid")
            .args(["sh", "-ec", script])
            .env("programs", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/agent/programs"))
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines, _dir: dir }
    }

    /// Starts `wall.c` in the given mode.
    fn wall(mode: &str) -> Self {
        let mut store =
            Self::new(&format!("cc -O2 -pthread $programs/wall.c; exec ./a.out {mode}"));
        store.assert_ahead(0);
        store
    }

    /// Starts `calls.c` in the given mode, and has it answer once.
    fn calls(mode: &str) -> Self {
        let mut store = Self::new(&format!("cc -O2 $programs/calls.c; exec ./a.out {mode}"));
        store.ask();
        store
    }

    fn process(&self) -> Process {
        Process::of(self.child.id()).unwrap()
    }

    fn times(&mut self) -> Vec<i64> {
        let line = self.lines.next().expect("the program is running").unwrap();
        line.split(' ').map(|word| word.parse().unwrap()).collect()
    }

    fn ask(&mut self) -> Vec<i64> {
        writeln!(self.child.stdin.as_ref().unwrap()).unwrap();
        self.times()
    }

    /// Asserts that every wall clock is ahead by `by` nanoseconds.
    #[track_caller]
    fn assert_ahead(&mut self, by: i64) {
        // The last two clocks stand still while the CPU that keeps the time is not scheduled.
        let coarse = kernel_ns(ClockId::CLOCK_REALTIME_COARSE);
        let before = now_ns();
        let reported = self.ask();
        let after = now_ns();
        let earliest = [before, before, coarse, coarse];
        for ((reported, rounded), earliest) in reported.iter().zip(RESOLUTION).zip(earliest) {
            let possible = earliest + by - rounded..=after + by;
            assert!(possible.contains(reported), "{reported} is not in {possible:?}");
        }
    }

    fn keep_time(&self, node: &mut Node) {
        let timekeeper =
            Timekeeper { name: TIMEKEEPER.into(), processes: vec![self.process()], marker: None };
        node.try_apply_as(TIMEKEEPER, Spec::Timekeeper(timekeeper)).unwrap();
    }

    fn pause(&self, node: &mut Node) {
        let stop = Stop { processes: vec![self.process()], services: Vec::new() };
        node.try_apply_as("pause", Spec::Stop(stop)).unwrap();
    }

    /// Suspends the program for half a second. Returns the time that it has lost, in nanoseconds.
    fn suspend(&self, node: &mut Node, change: ClockChange) -> i64 {
        self.pause(node);
        change_clocks(node, change);
        std::thread::sleep(Duration::from_millis(500));
        let lost_ns = -node.undo().figures["kept_ns"].as_i64().unwrap();
        node.undo_as("pause");
        lost_ns
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn kernel_ns(clock: ClockId) -> i64 {
    Duration::from(clock_gettime(clock).unwrap()).as_nanos() as i64
}

fn change_clocks(node: &mut Node, change: ClockChange) -> Observation {
    node.apply(Spec::Clock(Clock { timekeeper: TIMEKEEPER.into(), change }))
}

const fn jump(seconds: i64) -> ClockChange {
    ClockChange::Jump { offset_ms: seconds * 1000 }
}

#[test]
fn a_jump_affects_only_the_store_and_is_undone() {
    let mut node = Node::new();
    let mut store = Store::wall("");
    let mut bystander = Store::wall("");
    store.keep_time(&mut node);
    let unread = change_clocks(&mut node, jump(-600)).summary;
    assert_eq!(unread, "jump in 1 process: wall clock -600.000 s (read by 0)");
    store.assert_ahead(-600 * SECOND);
    bystander.assert_ahead(0);
    assert_eq!(node.prove().figures["wall"]["readers"], 1);
    assert_eq!(node.undo().summary, "the clocks are true");
    store.assert_ahead(0);
    node.undo_as(TIMEKEEPER);
    store.assert_ahead(0);
    assert!(node.is_clean());
}

#[test]
fn busy_threads_and_signal_handlers_survive_patching() {
    let mut node = Node::new();
    let mut store = Store::wall("spin=3");
    for round in 1..=10 {
        let seconds = (2 * round - 11) * 1000;
        store.keep_time(&mut node);
        change_clocks(&mut node, jump(seconds));
        store.assert_ahead(seconds * SECOND);
        node.undo();
        node.undo_as(TIMEKEEPER);
        store.assert_ahead(0);
    }
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", store.child.id())).unwrap();
    assert_eq!(maps.matches(".cell").count(), 1, "each patch uses the same pages");
}

#[test]
fn a_thread_runs_while_newer_ones_keep_the_tracer_busy() {
    let mut node = Node::new();
    let mut store = Store::wall("calls=16");
    store.keep_time(&mut node);
    change_clocks(&mut node, jump(600));
    for _ in 0..200 {
        store.assert_ahead(600 * SECOND);
    }
    drop(store);
    node.undo();
    node.undo_as(TIMEKEEPER);
}

#[test]
fn children_and_new_programs_have_the_same_clock_from_their_start() {
    let date = Store::new("while read -r _; do date +%s%N; done");
    for mut store in [Store::wall("fork"), date] {
        let mut node = Node::new();
        store.assert_ahead(0);
        store.keep_time(&mut node);
        change_clocks(&mut node, jump(90));
        (0..20).for_each(|_| store.assert_ahead(90 * SECOND));
    }
}

#[test]
fn a_newcomer_is_taken_on_and_does_not_run_while_its_clock_stands_still() {
    let mut node = Node::new();
    let first = Store::wall("");
    let mut newcomer = Store::wall("");
    first.keep_time(&mut node);
    change_clocks(&mut node, STANDSTILL);
    drop(first);
    let queue = node.state().volatile().join(format!("{TIMEKEEPER}.queue"));
    std::fs::write(queue, format!("{}\n", newcomer.child.id())).unwrap();
    let status = format!("/proc/{}/status", newcomer.child.id());
    until("it is held", || {
        node.prove().holds && std::fs::read_to_string(&status).unwrap().contains("tracing stop")
    });
    writeln!(newcomer.child.stdin.as_ref().unwrap()).unwrap();
    std::thread::sleep(Duration::from_millis(100));
    let healed_ns = now_ns();
    node.undo();
    assert!(newcomer.times()[0] >= healed_ns);
}

#[test]
fn a_paused_process_stays_paused() {
    let mut node = Node::new();
    let mut store = Store::wall("");
    store.pause(&mut node);
    store.keep_time(&mut node);
    change_clocks(&mut node, jump(1));
    node.undo();
    node.undo_as(TIMEKEEPER);
    until("it is stopped", || store.process().status() == ProcessStatus::Stopped);
    node.undo_as("pause");
    store.assert_ahead(0);
}

#[test]
fn a_suspend_stops_the_monotonic_clock_and_perhaps_the_boot_clock() {
    const CLOCKS: [ClockId; 3] =
        [ClockId::CLOCK_REALTIME, ClockId::CLOCK_MONOTONIC, ClockId::CLOCK_BOOTTIME];
    let program =
        "import sys, time\nfor _ in sys.stdin: print(*map(time.clock_gettime_ns, (0, 1, 7)))";
    for stops_boot_clock in [false, true] {
        let mut node = Node::new();
        let mut store = Store::new(&format!("exec python3 -uc '{program}'"));
        store.ask();
        store.keep_time(&mut node);
        let lost_ns = store.suspend(&mut node, ClockChange::Standstill { stops_boot_clock });
        assert!(lost_ns >= SECOND / 2);
        let before = CLOCKS.map(kernel_ns);
        let reported = store.ask();
        let after = CLOCKS.map(kernel_ns);
        for (clock, has_stopped) in [false, true, stops_boot_clock].into_iter().enumerate() {
            assert!(reported[clock] <= after[clock] - if has_stopped { SECOND / 2 } else { 0 });
            assert!(has_stopped || reported[clock] >= before[clock]);
        }
    }
}

/// Takes one of the `waits` programs through each kind of fault. By its own clock, no wait may end early.
fn assert_waits_follow_the_clock(script: &str) {
    let mut node = Node::new();
    let mut store = Store::new(script);
    let mut latest_ns = store.times()[1];
    let mut count_early = |store: &mut Store, waits| {
        let is_early = |_: &usize| {
            let [before, after] = store.times()[..] else { panic!("expected two times") };
            assert!(before >= latest_ns, "the clock went back by {} ns", latest_ns - before);
            latest_ns = after;
            after - before < WAIT_NS
        };
        (0..waits).filter(is_early).count()
    };
    store.keep_time(&mut node);
    for _ in 0..3 {
        store.suspend(&mut node, STANDSTILL);
        assert_eq!(count_early(&mut store, 7), 0);
    }
    let mut early = 0;
    for rate_ppm in [-6e5, 9e5] {
        change_clocks(&mut node, ClockChange::Drift { rate_ppm });
        early += count_early(&mut store, 10);
        until("it reads its clock", || node.prove().figures["monotonic"]["readers"] == 1);
        node.undo();
        early += count_early(&mut store, 5);
    }
    // The clock slows down twice. A wait may end in the moment before the tracer has noticed.
    assert!(early <= 2, "{early} waits ended early");
    node.undo_as(TIMEKEEPER);
    store.times();
}

#[test]
fn waits_follow_the_clock_in_c() {
    assert_waits_follow_the_clock("cc -O2 -pthread $programs/waits.c; exec ./a.out");
}

#[test]
fn waits_follow_the_clock_in_static_c() {
    assert_waits_follow_the_clock("cc -O2 -static -pthread $programs/waits.c; exec ./a.out");
}

#[test]
fn waits_follow_the_clock_in_python() {
    assert_waits_follow_the_clock("exec python3 $programs/waits.py");
}

#[test]
fn waits_follow_the_clock_in_rust() {
    assert_waits_follow_the_clock("rustc $programs/waits.rs; exec ./waits");
}

#[test]
#[ignore = "needs the packages golang-go and default-jdk-headless"]
fn waits_follow_the_clock_in_go_and_java() {
    assert_waits_follow_the_clock("go build $programs/waits.go; exec ./waits");
    assert_waits_follow_the_clock("exec java $programs/Waits.java");
}

#[test]
fn a_wait_on_the_wall_clock_ends_when_that_clock_says_so() {
    let program = "use threads; use threads::shared; use Time::HiRes qw(time); $| = 1; my $lock :shared; lock $lock; \
        while (<STDIN>) { my $end = time + 0.05; cond_timedwait $lock, $end; printf qq(%d\\n), (time - $end) * 1e6 + 1 }";
    let mut node = Node::new();
    let mut store = Store::new(&format!("exec perl -e '{program}'"));
    store.ask();
    store.keep_time(&mut node);
    for seconds in [-86_400, 86_400] {
        change_clocks(&mut node, jump(seconds));
        assert!(store.ask()[0] >= 0);
        node.undo();
    }
}

#[test]
fn system_calls_that_read_the_wall_clock_agree_with_it() {
    let mut node = Node::new();
    let mut store = Store::calls("readings");
    store.keep_time(&mut node);
    change_clocks(&mut node, jump(600));
    let before = now_ns();
    let readings = store.ask();
    let after = now_ns();
    for reading in readings {
        assert!((before - 1000..=after).contains(&(reading - 600 * SECOND)), "{reading}");
    }
}

#[test]
fn a_file_keeps_the_time_that_the_clock_showed_when_it_was_written() {
    let mut node = Node::new();
    let mut store = Store::calls("files");
    store.keep_time(&mut node);
    let mut known = store.ask().split_off(2);
    let mut write_file = |store: &mut Store, offset_ns: i64| {
        let before = kernel_ns(ClockId::CLOCK_REALTIME_COARSE);
        let times = store.ask();
        let [now, given, ref earlier @ .., new] = times[..] else { panic!("{times:?}") };
        assert_eq!(given, now, "a time that the program has set is not moved again");
        assert_eq!(earlier, known, "no time changes without a write");
        assert!((before + offset_ns..=now).contains(&new), "{times:?}");
        known.push(new);
    };
    for seconds in [600, -600] {
        change_clocks(&mut node, jump(seconds));
        write_file(&mut store, seconds * SECOND);
        assert_eq!(node.undo().figures["needs_timekeeper"], true);
        write_file(&mut store, 0);
    }
}

#[test]
fn what_is_left_of_a_wait_counts_down_by_the_own_clock() {
    let mut node = Node::new();
    let mut store = Store::calls("remainders");
    store.keep_time(&mut node);
    for rate_ppm in [-5e5, 100.0, 5e5] {
        change_clocks(&mut node, ClockChange::Drift { rate_ppm });
        let times = store.ask();
        let possible = 100 * SECOND - times[0]..100 * SECOND;
        assert!(times[1..].iter().all(|left| possible.contains(left)), "{rate_ppm}: {times:?}");
        node.undo();
    }
}

#[test]
fn the_watchdog_restores_the_clock() {
    let mut node = Node::new();
    let mut store = Store::wall("");
    store.keep_time(&mut node);
    change_clocks(&mut node, jump(70));
    node.renew(Duration::from_secs(1));
    node.kill_agent();
    until("it is undone", || node.is_clean());
    store.assert_ahead(0);
    let status = std::fs::read_to_string(format!("/proc/{}/status", store.child.id())).unwrap();
    assert!(status.contains("TracerPid:\t0\n"), "{status}");
}

#[test]
fn a_frozen_process_survives_a_patch_that_it_cannot_take() {
    let mut node = Node::new();
    let mut store = Store::wall("");
    let pid = store.child.id().to_string();
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let mount = mounts.lines().find(|line| line.contains(" cgroup2 ")).expect("cgroup v2");
    let mount = std::path::Path::new(mount.split(' ').nth(1).unwrap());
    let group = mount.join(format!("deposed-test-{pid}"));
    std::fs::create_dir(&group).unwrap();
    std::fs::write(group.join("cgroup.procs"), &pid).unwrap();
    std::fs::write(group.join("cgroup.freeze"), "1").unwrap();
    let timekeeper =
        Timekeeper { name: TIMEKEEPER.into(), processes: vec![store.process()], marker: None };
    let applied = node.try_apply_as(TIMEKEEPER, Spec::Timekeeper(timekeeper));
    // Leaving the cgroup thaws the process.
    std::fs::write(mount.join("cgroup.procs"), &pid).unwrap();
    std::fs::remove_dir(&group).unwrap();
    assert!(applied.unwrap_err().reason.contains("frozen"));
    store.assert_ahead(0);
    assert!(node.is_clean());
}
