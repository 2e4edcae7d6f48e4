//! Process clock faults through the agent. Needs permission to use ptrace.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use crate::node::{Node, until};
use deposed_agent::clock::{Clock, ClockChange, now_ns};
use deposed_agent::{Process, Spec};

const SECOND: i64 = 1_000_000_000;

/// A Perl program that prints the time for each input line.
const PRINT_TIME: &str = "BEGIN { $| = 1 } printf qq(%d\n), time * 1e9";

/// A process in its own session that reports its wall clock.
struct Store {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Store {
    fn new(program: &[&str]) -> Self {
        let mut session = Command::new("setsid");
        let mut child =
            session.args(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut store = Self { child, lines };
        store.offset_s();
        store
    }

    fn perl() -> Self {
        Self::new(&["perl", "-MTime::HiRes=time", "-ne", PRINT_TIME])
    }

    fn process(&self) -> Process {
        Process::of(self.child.id()).unwrap()
    }

    /// Returns the clock's offset in whole seconds, from a reading that was quick enough to tell.
    fn offset_s(&mut self) -> i64 {
        let mut offset_ns = 0;
        until("a reading is quick", || {
            let before = now_ns();
            writeln!(self.child.stdin.as_ref().unwrap()).unwrap();
            let reported: i64 = self.lines.next().unwrap().unwrap().parse().unwrap();
            let after = now_ns();
            offset_ns = reported - before.midpoint(after);
            after - before < SECOND / 2
        });
        (offset_ns as f64 / SECOND as f64).round() as i64
    }

    fn moved(&self, change: ClockChange) -> Spec {
        Spec::Clock(Clock { processes: vec![self.process()], change })
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn jump_affects_only_the_store_and_is_undone() {
    let (mut node, mut store, mut bystander) = (Node::new(), Store::perl(), Store::perl());
    let seen = node.apply(store.moved(ClockChange::Jump { offset_ms: -600_000 }));
    assert!(seen.summary.contains("jump: clock -"), "{}", seen.summary);
    assert_eq!((store.offset_s(), bystander.offset_s()), (-600, 0));
    let figures = &seen.figures["processes"][0];
    let (offset, error) =
        (figures["offset_ns"].as_i64().unwrap(), figures["error_ns"].as_u64().unwrap());
    assert!(offset.abs_diff(-600 * SECOND) <= error + 2, "{figures}");
    let gone = node.undo();
    assert!(gone.summary.contains("1 process"), "{}", gone.summary);
    assert_eq!((store.offset_s(), bystander.offset_s()), (0, 0));
    assert!(node.is_clean());
}

/// Go is covered by the etcd tests. Needs a JDK
/// and Erlang: `apt-get install default-jdk-headless erlang-base`.
#[test]
#[ignore = "needs java and erl"]
fn java_and_erlang_are_affected() {
    let dir = tempfile::tempdir().unwrap();
    let java = dir.path().join("Tell.java");
    let tell = "public class Tell { public static void main(String[] a) throws Exception {
        while (System.in.read() > 0) System.out.println(System.currentTimeMillis() * 1000000); } }";
    std::fs::write(&java, tell).unwrap();
    let erlang = "F = fun(F) -> io:get_line(\"\"), io:format(\"~p~n\", [os:system_time(nanosecond)]), F(F) end, F(F).";
    let programs: [&[&str]; 2] =
        [&["java", java.to_str().unwrap()], &["erl", "-noshell", "-eval", erlang]];
    for program in programs {
        let (mut node, mut store) = (Node::new(), Store::new(program));
        let seen = node.apply(store.moved(ClockChange::Jump { offset_ms: -600_000 }));
        assert!(seen.holds, "{}", seen.summary);
        assert_eq!(store.offset_s(), -600, "{}", program[0]);
        node.undo();
        assert_eq!(store.offset_s(), 0, "{}", program[0]);
    }
}

#[test]
fn drift_takes_effect() {
    let (mut node, mut store) = (Node::new(), Store::perl());
    let first = node.apply(store.moved(ClockChange::Drift { rate_ppm: 900_000.0 }));
    until("a drift has gained", || store.offset_s() >= 1);
    let offset = |observation: &deposed_agent::Observation| {
        observation.figures["processes"][0]["offset_ns"].as_i64()
    };
    until("the agent sees the gain", || {
        let then = node.prove();
        assert!(then.holds, "{}", then.summary);
        offset(&then) > offset(&first)
    });
    node.undo();
    assert_eq!(store.offset_s(), 0);
}

#[test]
fn new_processes_are_patched() {
    let begins = [
        format!("exec perl -MTime::HiRes=time -ne '{PRINT_TIME}'"),
        format!("setsid perl -MTime::HiRes=time -ne '{PRINT_TIME}' <&0 & wait"),
    ];
    for begin in begins {
        let script = format!("read l; date +%s%N; read l; date +%s%N; {begin}");
        let (mut node, mut store) = (Node::new(), Store::new(&["bash", "-c", &script]));
        node.apply(store.moved(ClockChange::Jump { offset_ms: 50_000 }));
        store.offset_s();
        until("the new program is moved", || store.offset_s() == 50);
        assert!(node.prove().holds);
        node.undo();
        assert_eq!(store.offset_s(), 0);
    }
}

#[test]
fn watchdog_restores_the_clock() {
    let (mut node, mut store) = (Node::new(), Store::perl());
    node.apply(store.moved(ClockChange::Jump { offset_ms: 70_000 }));
    node.renew(Duration::from_secs(1));
    node.kill_agent();
    until("it is undone", || node.is_clean());
    assert_eq!(store.offset_s(), 0);
    let maps = std::fs::read_to_string(format!("/proc/{}/maps", store.child.id())).unwrap();
    assert!(!maps.contains(".cell"));
}

#[test]
fn reset_clock_fails_verification() {
    let (mut node, store) = (Node::new(), Store::perl());
    node.apply(store.moved(ClockChange::Jump { offset_ms: 9_000 }));
    let cell = std::fs::read_dir(node.state().volatile())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .find(|path| path.extension().is_some_and(|extension| extension == "cell"))
        .unwrap();
    deposed_agent::clock::ClockCell::open(&cell).unwrap().set(Default::default()).unwrap();
    let seen = node.prove();
    assert!(!seen.holds && seen.summary.contains("no offset is set"), "{}", seen.summary);
    node.undo();
}

/// Where nothing runs, or everything would be hit, the fault is refused before anything is touched.
#[test]
fn refusals_have_reasons() {
    let (mut node, store) = (Node::new(), Store::perl());
    let jump = ClockChange::Jump { offset_ms: 1 };
    let mut spec = Clock { processes: vec![store.process()], change: jump };
    spec.processes[0].start_ticks += 1;
    let nobody = node.try_apply(Spec::Clock(spec.clone())).unwrap_err();
    assert!(nobody.reason.contains("none of them runs"), "{nobody}");
    spec.processes = vec![Process::of(std::process::id()).unwrap()];
    let everybody = node.try_apply(Spec::Clock(spec)).unwrap_err();
    assert!(everybody.reason.contains("share their session"), "{everybody}");
    assert!(node.is_clean());
}
