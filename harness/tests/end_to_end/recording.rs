//! The history survives a killed controller and a full disk.
//!
//! Each test executes itself again as a child process, which does the recording.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use deposed::interpreter::{
    Ended, ExecutorEnd, ExecutorResult, Recorder, RunSpec, Task, WorkloadSummary, run,
};
use deposed::interrupt::Interrupt;
use deposed::run_dir::HISTORY;
use deposed_core::generator::from_fn;
use deposed_core::{Client, ClientError, ClientFactory, Invocation, Node};
use deposed_history::{Header, History, OpType, Process, ReadOptions, Value, read};
use tokio::sync::{OwnedRwLockWriteGuard, RwLock};

/// The variable that marks the child process and tells it where to record.
const DIR: &str = "DEPOSED_TEST_DIR";

/// A client that logs each operation to a file before answering, as a store would.
struct LoggingClient(Arc<Mutex<File>>);

#[async_trait]
impl Client for LoggingClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        writeln!(self.0.lock().unwrap(), "{}", op.value).unwrap();
        Ok(op.value.clone())
    }
}

/// The clients start once nobody holds the lock.
struct LoggingClients(Arc<Mutex<File>>, Arc<RwLock<()>>);

#[async_trait]
impl ClientFactory for LoggingClients {
    async fn connect(&self, _node: &Node, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        drop(self.1.read().await);
        Ok(Box::new(LoggingClient(Arc::clone(&self.0))))
    }
}

/// Records unique writes in `dir`, while the clients log them to `seen`. They wait for `start`.
async fn record(
    dir: &Path,
    seen: &Path,
    executor: Option<Task<ExecutorResult>>,
    start: Arc<RwLock<()>>,
) -> WorkloadSummary {
    let seen = OpenOptions::new().create(true).append(true).open(seen).unwrap();
    let mut n = 0;
    let generator = from_fn(move |_, _| {
        n += 1;
        Some(Invocation::new("write", Value::Int(n)))
    });
    let spec = RunSpec {
        generators: deposed_core::Generators::new(generator),
        monitor: None,
        clients: Arc::new(LoggingClients(Arc::new(Mutex::new(seen)), start)),
        nodes: vec![Node::new("n1", [127, 0, 0, 1].into())],
        concurrency: 20,
        rate: None,
        op_timeout: Duration::from_secs(5),
        patience: None,
        start_limit: RunSpec::START_LIMIT,
        start_time: Duration::ZERO,
        time_limit: Duration::from_secs(120),
        heal_limit: RunSpec::HEAL_LIMIT,
        control: Default::default(),
        parts: Vec::new(),
        recovery_time: Duration::from_secs(60),
        convergence_time: Duration::from_secs(60),
        cut_short: Default::default(),
        seed: 1,
    };
    let recorder = Recorder::create(dir, Header::default()).unwrap();
    run(spec, executor, recorder, Box::new(drop), Interrupt::new()).await
}

/// A command that runs one test of this module as the child process.
fn this_test(name: &str, dir: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", &format!("recording::{name}"), "--nocapture"]).env(DIR, dir);
    command
}

/// Reads a history with the validation of `deposed check`.
fn history(dir: &Path) -> History {
    let file = File::open(dir.join(HISTORY)).unwrap();
    read(file, &ReadOptions::default()).unwrap().history
}

fn invoked(history: &History) -> BTreeSet<i64> {
    let writes = history.ops().filter(|op| op.kind() == OpType::Invoke);
    writes.filter_map(|op| op.value().as_int()).collect()
}

fn seen(path: &Path) -> BTreeSet<i64> {
    let lines = BufReader::new(File::open(path).unwrap()).lines();
    lines.filter_map(|line| line.unwrap().parse().ok()).collect()
}

/// A controller that is killed at any moment leaves a history that can be read, with the
/// invocation of every operation that any client saw.
#[test]
fn a_killed_controller_leaves_the_invocation_of_all_that_happened() {
    if let Some(dir) = std::env::var_os(DIR) {
        return record_until_killed(Path::new(&dir));
    }
    for after_ms in [30, 50, 80, 130, 210] {
        let dir = tempfile::tempdir().unwrap();
        let seen_path = dir.path().join("seen");
        let mut child =
            this_test("a_killed_controller_leaves_the_invocation_of_all_that_happened", dir.path())
                .stdout(Stdio::null())
                .spawn()
                .unwrap();
        while fs::metadata(&seen_path).map_or(0, |file| file.len()) < 1000 {
            std::thread::sleep(Duration::from_millis(1));
            assert_eq!(child.try_wait().unwrap(), None, "the recording ended by itself");
        }
        std::thread::sleep(Duration::from_millis(after_ms));
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(9));

        let history = history(dir.path());
        let invoked = invoked(&history);
        let seen = seen(&seen_path);
        let missing: Vec<&i64> = seen.difference(&invoked).collect();
        assert!(missing.is_empty(), "{missing:?} happened and were never invoked");
        assert!(seen.len() > 100, "only {} operations", seen.len());
    }
}

fn record_until_killed(dir: &Path) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(record(dir, &dir.join("seen"), None, Arc::default()));
}

/// An executor with one active fault. It holds the clients back until that is recorded.
fn one_fault(healed: Arc<Mutex<bool>>, start: OwnedRwLockWriteGuard<()>) -> Task<ExecutorResult> {
    Box::new(move |events, mut stop| {
        Box::pin(async move {
            events.record_nemesis("fault", OpType::Invoke, Value::Nil).await.unwrap();
            drop(start);
            stop.wait().await;
            *healed.lock().unwrap() = true;
            let refused =
                events.record_nemesis("fault", OpType::Info, Value::Nil).await.unwrap_err();
            assert!(refused.reason.contains("the disk is full"), "{refused}");
            Ok(Vec::new())
        })
    })
}

/// When the disk is full the run stops, heals, says so, and keeps what was recorded: whole lines,
/// with the invocation of every operation that any client saw.
#[test]
fn a_full_disk_ends_the_run_and_keeps_what_was_recorded() {
    if let Some(dir) = std::env::var_os(DIR) {
        return record_on_a_full_disk(Path::new(&dir));
    }
    let dir = tempfile::tempdir().unwrap();
    // The small file system disappears with its mount namespace.
    let on_a_small_disk = "mount -t tmpfs -o size=512k none \"$DEPOSED_TEST_DIR\" && exec \"$@\"";
    let recording = this_test("a_full_disk_ends_the_run_and_keeps_what_was_recorded", dir.path());
    let status = Command::new("unshare")
        .args(["--mount", "sh", "-c", on_a_small_disk, "sh"])
        .arg(recording.get_program())
        .args(recording.get_args())
        .env(DIR, dir.path())
        .stdout(Stdio::null())
        .status()
        .unwrap();
    assert!(status.success(), "{status}");
}

fn record_on_a_full_disk(dir: &Path) {
    let elsewhere = tempfile::tempdir().unwrap();
    let seen_path = elsewhere.path().join("seen");
    let healed = Arc::new(Mutex::new(false));
    let start = Arc::new(RwLock::new(()));
    let held = Arc::clone(&start).try_write_owned().unwrap();
    let executor = one_fault(Arc::clone(&healed), held);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let outcome = runtime.block_on(record(dir, &seen_path, Some(executor), start));

    let Ended::NotRecorded { reason } = outcome.ended else { panic!("{:?}", outcome.ended) };
    assert!(reason.contains("history.jsonl") && reason.contains("the disk is full"), "{reason}");
    assert_eq!(outcome.record_error, Some(reason));
    assert_eq!(outcome.executor, ExecutorEnd::Healed { unfinished: Vec::new() });
    assert!(*healed.lock().unwrap());

    let bytes = fs::read(dir.join(HISTORY)).unwrap();
    assert_eq!(bytes.last(), Some(&b'\n'), "whole lines only");
    let history = history(dir);
    assert!(history.len() > 1000, "{} events", history.len());
    assert!(history.ops().any(|op| op.process() == Process::Nemesis));
    let missing: Vec<i64> = seen(&seen_path).difference(&invoked(&history)).copied().collect();
    assert!(missing.is_empty(), "{missing:?} happened and were never invoked");
}
