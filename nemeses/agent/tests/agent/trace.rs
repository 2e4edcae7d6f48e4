//! The tracer on a C program and on etcd, checked against the files that they leave.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use deposed_agent::trace::{
    Action, Call, CallFailure, IoKind, Report, Restarts, Trace, TracedService, Trigger, When,
};
use deposed_agent::{Observation, Process, ProcessStatus, Spec, Stop};
use nix::sys::signal::Signal;
use tempfile::TempDir;

use crate::node::{Namespace, Node, steps, until};

/// Traces `processes`, which keep their files in `dir/data` and their log in `dir/log`.
fn trace(dir: &Path, processes: Vec<Process>, action: Action) -> Spec {
    let service = TracedService {
        processes,
        data: Some(dir.join("data")),
        logs: vec![dir.join("log").display().to_string()],
        mounts: Vec::new(),
        restarts: Restarts::Gated(dir.join("run")),
    };
    let name = "test-1".into();
    let services = vec![service];
    Spec::Trace(Trace { name, services, nodes: vec![], ignores_scripts: false, action })
}

fn trigger(when: When, nth: u32, call: Call, pattern: &str) -> Trigger {
    Trigger { when, nth, call, pattern: pattern.into() }
}

/// A kill whose undo creates the file `started`.
fn kill(dir: &Path, trigger: Trigger) -> Action {
    let start = steps(format!("touch {}/started", dir.display()));
    Action::Kill { trigger, tear: None, suppress_restart: None, start }
}

fn report(observation: Observation) -> Report {
    serde_json::from_value(observation.figures).unwrap()
}

/// A running `saver.c`.
struct Saver {
    dir: TempDir,
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Saver {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("saver.c");
        let program = dir.path().join("saver");
        fs::write(&source, include_str!("saver.c")).unwrap();
        let built = Command::new("cc").args(["-pthread", "-o"]).args([&program, &source]).status();
        assert!(built.unwrap().success(), "these tests need a C compiler");
        fs::create_dir(dir.path().join("data")).unwrap();
        let mut child = Command::new(program)
            .current_dir(dir.path().join("data"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(dir.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { dir, child, answers }
    }

    fn process(&self) -> Process {
        Process::of(self.child.id()).unwrap()
    }

    fn traced(&self, action: Action) -> Node {
        let mut node = Node::new();
        node.apply(trace(self.dir.path(), vec![self.process()], action));
        node
    }

    fn send(&self, request: char) {
        write!(self.child.stdin.as_ref().unwrap(), "{request}").unwrap();
    }

    /// Returns the next answer, or `None` if the program and its children have died.
    fn answer(&mut self) -> Option<String> {
        self.answers.next().map(Result::unwrap)
    }

    fn ask(&mut self, request: char) -> Option<String> {
        self.send(request);
        self.answer()
    }

    fn read(&self, file: &str) -> Option<String> {
        fs::read_to_string(self.dir.path().join(file)).ok()
    }
}

impl Drop for Saver {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn points_of_new_threads_and_children_are_listed_in_order() {
    let mut saver = Saver::start();
    let mut node = saver.traced(Action::List);
    for request in ['t', 'c', 't'] {
        assert_eq!(saver.ask(request).unwrap(), "saved");
    }
    let seen = report(node.undo()).crash_points;
    assert_eq!(
        Vec::from_iter(seen.iter().map(|seen| (seen.point.call, &*seen.point.subject, seen.count))),
        [
            (Call::Create, "state.#.tmp", 3),
            (Call::Write, "state.#.tmp", 3),
            (Call::Sync, "state.#.tmp", 3),
            (Call::Rename, "backup/state", 3),
            (Call::Rename, "state", 3),
            (Call::Log, "saved version", 3),
        ]
    );
    assert_eq!(saver.ask('t').unwrap(), "saved");
}

#[test]
fn only_the_selected_io_fails_and_only_until_the_undo() {
    let calls =
        [(IoKind::Read, 'r', "1 0"), (IoKind::Write, 'a', "10 0"), (IoKind::Fsync, 's', "0 0")];
    for (failing, ..) in calls {
        let mut saver = Saver::start();
        assert_eq!(saver.ask('a').unwrap(), "10 0");
        let note = |word| steps(format!("echo {word} >>{}/undo", saver.dir.path().display()));
        let stop = note("stopped");
        let start = note("started");
        let mut node = saver.traced(Action::FailAll { kinds: vec![failing], stop, start });
        for (kind, request, success) in [calls, calls].concat() {
            let expected = if kind == failing { "-1 5" } else { success };
            assert_eq!(saver.ask(request).unwrap(), expected, "{kind:?} while {failing:?} fails");
        }
        assert_eq!(report(node.undo()).affected, 2);
        assert_eq!(saver.read("undo").unwrap(), "stopped\nstarted\n");
        for (_, request, success) in calls {
            assert_eq!(saver.ask(request).unwrap(), success);
        }
    }
}

#[test]
fn every_sync_is_delayed() {
    let mut saver = Saver::start();
    let mut node = saver.traced(Action::DelaySyncs { delay_ms: 300 });
    for request in ['t', 'c'] {
        let start = Instant::now();
        assert_eq!(saver.ask(request).unwrap(), "saved");
        assert!(start.elapsed() >= Duration::from_millis(300));
    }
    assert_eq!(report(node.undo()).affected, 2);
}

#[test]
fn a_delayed_sync_holds_up_no_other_thread_and_ends_with_the_undo() {
    let mut saver = Saver::start();
    let mut node = saver.traced(Action::DelaySyncs { delay_ms: 30_000 });
    let start = Instant::now();
    saver.send('t');
    until("the sync is delayed", || report(node.prove()).affected == 1);
    assert_eq!(saver.ask('?').unwrap(), "alive");
    node.undo();
    assert_eq!(saver.answer().unwrap(), "saved");
    assert!(start.elapsed() < Duration::from_secs(30));
}

#[test]
fn a_kill_strikes_exactly_at_the_nth_call() {
    // The second save comes from a child process. `state` and the log tell how far it got.
    for (when, call, pattern, state, logged) in [
        (When::Before, Call::Rename, "state", "1", 1),
        (When::After, Call::Rename, "*/data/state", "2", 1),
        (When::After, Call::Create, "state.#.tmp", "1", 1),
        (When::Before, Call::Log, "saved version", "2", 1),
        (When::After, Call::Log, "*INFO saved*", "2", 2),
    ] {
        let mut saver = Saver::start();
        let mut node = saver.traced(kill(saver.dir.path(), trigger(when, 2, call, pattern)));
        assert_eq!(saver.ask('t').unwrap(), "saved");
        assert_eq!(saver.ask('c'), None, "{pattern}");
        assert_eq!(saver.child.wait().unwrap().signal(), Some(libc::SIGKILL));
        assert_eq!(saver.read("data/state").unwrap(), state, "{pattern}");
        assert_eq!(saver.read("log").unwrap().lines().count(), logged, "{pattern}");
        let hit = report(node.prove()).hit.unwrap();
        assert_eq!(hit.renamed_from.as_deref(), (call == Call::Rename).then_some("state.2.tmp"));
        node.undo();
        assert!(saver.read("started").is_some());
    }
}

#[test]
fn a_torn_write_leaves_a_part_of_its_data() {
    let mut saver = Saver::start();
    let trigger = trigger(When::Before, 2, Call::Write, "*");
    let tear = Some(1);
    let start = steps("true");
    let mut node = saver.traced(Action::Kill { trigger, tear, suppress_restart: None, start });
    assert_eq!(saver.ask('a').unwrap(), "10 0");
    assert_eq!(saver.ask('a'), None);
    let journal = saver.read("data/journal").unwrap();
    assert!(journal.len() > 10 && "0123456789012345678".starts_with(&journal), "{journal}");
    let expected = format!("only the first {} of 10 bytes at offset 10", journal.len() - 10);
    assert!(report(node.undo()).interference.unwrap().starts_with(&expected));
}

#[test]
fn one_call_fails_and_the_next_works() {
    use CallFailure::{Eio, Enospc, Short};
    for (failure, errno) in [(Eio, libc::EIO), (Enospc, libc::ENOSPC), (Short, 0)] {
        let mut saver = Saver::start();
        let [stop, start] = ["stop", "start"]
            .map(|word| steps(format!("echo {word} >>{}/undone", saver.dir.path().display())));
        let trigger = trigger(When::After, 1, Call::Write, "*");
        let failures = vec![failure];
        let mut node = saver.traced(Action::Fail { trigger, failures, seed: 1, stop, start });
        let answer = saver.ask('a').unwrap();
        let part = saver.read("data/journal").unwrap();
        assert!(part.len() < 10 && part.is_empty() == (failure != Short), "{part}");
        let count = if failure == Short { part.len() as i32 } else { -1 };
        assert_eq!(answer, format!("{count} {errno}"));
        assert_eq!(saver.ask('a').unwrap(), "10 0");
        assert_eq!(saver.read("data/journal").unwrap(), part + "0123456789");
        node.undo();
        assert_eq!(saver.read("undone").unwrap(), "stop\nstart\n");
    }
}

#[test]
fn a_call_that_fails_does_not_fire_and_a_pause_passes_through() {
    let mut saver = Saver::start();
    let after_failure = trigger(When::After, 1, Call::Rename, "backup/*");
    let mut node = saver.traced(kill(saver.dir.path(), after_failure));
    saver.process().signal(Signal::SIGSTOP).unwrap();
    saver.send('t');
    std::thread::sleep(std::time::Duration::from_millis(200));
    assert_eq!(saver.read("data/state"), None);
    saver.process().signal(Signal::SIGCONT).unwrap();
    assert_eq!(saver.answer().unwrap(), "saved");
    let report = report(node.undo());
    assert!(report.finished && report.hit.is_none(), "{report:?}");
    assert_eq!(saver.read("started"), None, "a service that was not killed is left alone");
}

#[test]
fn a_held_thread_waits_alone_until_the_tracer_ends_in_any_way() {
    let ends: [fn(&mut Node, Process); 3] = [
        |node, _| drop(node.undo()),
        |node, _| {
            node.kill_agent();
            node.end_lease();
        },
        |_, tracer| tracer.signal(Signal::SIGKILL).unwrap(),
    ];
    let mut saver = Saver::start();
    for end in ends {
        let before = saver.read("data/state");
        let mut node = saver.traced(Action::Hold(trigger(When::Before, 1, Call::Rename, "state")));
        saver.send('t');
        until("the thread is held", || report(node.prove()).hit.is_some());
        assert_eq!(saver.ask('?').unwrap(), "alive");
        assert_eq!(saver.read("data/state"), before);
        let tracer = report(node.prove()).tracer.unwrap();
        end(&mut node, tracer);
        assert_eq!(saver.answer().unwrap(), "saved");
        assert_ne!(saver.read("data/state"), before);
    }
}

#[test]
fn a_pause_of_a_process_whose_only_thread_is_held_is_undone() {
    let mut saver = Saver::start();
    let mut hold = saver.traced(Action::Hold(trigger(When::Before, 1, Call::Write, "journal")));
    saver.send('a');
    until("the thread is held", || report(hold.prove()).hit.is_some());
    assert_eq!(saver.process().status(), ProcessStatus::Stopped);
    let mut pause = Node::new();
    let stop = Stop { processes: vec![saver.process()], services: vec![] };
    // One pause ends before the hold, and one after it.
    pause.apply(Spec::Stop(stop.clone()));
    pause.undo();
    pause.apply(Spec::Stop(stop));
    hold.undo();
    until("the signal stops it", || saver.process().status() == ProcessStatus::Stopped);
    pause.undo();
    until("it runs again", || saver.process().status() == ProcessStatus::Running);
    assert_eq!(saver.answer().unwrap(), "10 0");
}

#[test]
fn a_second_tracer_and_a_missing_capability_are_explained() {
    let saver = Saver::start();
    let list = || trace(saver.dir.path(), vec![saver.process()], Action::List);
    let mut confined = Node::inside(&["setpriv", "--bounding-set", "-sys_ptrace"]);
    assert!(confined.try_apply(list()).unwrap_err().reason.contains("CAP_SYS_PTRACE"));
    let _first = saver.traced(Action::List);
    assert!(Node::new().try_apply(list()).unwrap_err().reason.contains("already traces it"));
}

/// Go moves goroutines between threads and preempts them with signals.
#[test]
fn etcd_is_killed_in_its_first_start_before_its_wal_is_in_place() {
    let dir = tempfile::tempdir().unwrap();
    let network = Namespace::new();
    // Installing the package would also start a server.
    let fetch =
        "command -v etcd || { apt-get download etcd-server && dpkg -x etcd-server*.deb .; }";
    let fetched = Command::new("sh").args(["-c", fetch]).current_dir(&dir).output().unwrap();
    assert!(fetched.status.success(), "{fetched:?}");
    let mut node = Node::new();
    let publishing = trigger(When::Before, 1, Call::Rename, "member/wal");
    node.apply(trace(dir.path(), vec![], kill(dir.path(), publishing)));
    network.sh(&format!(
        "cd {}; exec 9<run/gate; echo $$ $(cut -d ' ' -f 22 /proc/$$/stat) >run/main; flock 9
         PATH=$PATH:usr/bin exec timeout -s KILL 60 etcd --data-dir data >log 2>&1",
        dir.path().display()
    ));
    let hit = report(node.undo()).hit.unwrap();
    assert_eq!(hit.renamed_from.unwrap(), "member/wal.tmp");
    let member = dir.path().join("data/member");
    assert!(member.join("wal.tmp").exists() && !member.join("wal").exists());
}
