//! Runs the binary in a temporary directory and makes assertions on its output.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

use deposed_lab::packages::{self, Install, Package};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A temporary working directory.
pub(crate) struct Sandbox {
    pub(crate) dir: TempDir,
}

impl Sandbox {
    pub(crate) fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    pub(crate) fn results(&self) -> PathBuf {
        self.dir.path().join("results")
    }

    /// A command that runs deposed with the given space-separated arguments.
    pub(crate) fn deposed(&self, words: &str) -> Command {
        self.command(env!("CARGO_BIN_EXE_deposed").as_ref(), &with_test_defaults(words))
    }

    /// Spawns a run and waits until it has recorded some operations.
    pub(crate) fn start_recording(&self, mut run: Command) -> Child {
        let child = run.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let history = self.results().join("latest/history.jsonl");
        crate::waiting::until("recording", || {
            history.metadata().is_ok_and(|file| file.len() > 10_000)
        });
        child
    }

    pub(crate) fn command(&self, program: &Path, words: &str) -> Command {
        let mut command = Command::new(program);
        command
            .current_dir(self.dir.path())
            .args(words.split_whitespace())
            .env("DEPOSED_RESULTS", self.results())
            .env_remove("DEPOSED_CLUSTER")
            .stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, words: &str) -> Finished {
        Finished::of(self.deposed(words).output().unwrap())
    }

    /// On a busy machine, compiling would use up the time in which a client must start.
    pub(crate) fn compile_java_client(&self, dir: &str) {
        let jdk = Package::providing("javac", "default-jdk-headless");
        packages::ensure(&[jdk], Install::Yes, &mut |_| {}).unwrap();
        let mut client = self.command("sh".as_ref(), "client.sh");
        Finished::of(client.current_dir(self.dir.path().join(dir)).output().unwrap()).exits(0);
    }

    pub(crate) fn latest(&self) -> PathBuf {
        self.results().join("latest").canonicalize().unwrap()
    }

    /// Returns the text of the latest run's history.
    pub(crate) fn history_text(&self) -> String {
        let file = std::fs::File::open(self.latest().join("history.jsonl.zst")).unwrap();
        String::from_utf8(zstd::decode_all(file).unwrap()).unwrap()
    }

    pub(crate) fn json(&self, name: &str) -> Value {
        serde_json::from_slice(&std::fs::read(self.latest().join(name)).unwrap()).unwrap()
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.dir.path().join(name);
        std::fs::write(&path, text).unwrap();
        path
    }

    /// Asserts that each fault was proven in the latest run and that all injections were healed.
    #[track_caller]
    pub(crate) fn assert_proven_and_healed(&self, faults: &[&str]) {
        let results = self.json("results.json");
        for fault in faults {
            let counts = &results["faults"][fault];
            assert!(counts["proven"].as_u64().unwrap() >= 1, "{fault}: {counts}");
            let number = |of: &str| counts[of].as_u64().unwrap();
            assert_eq!(
                number("injected") - number("skipped"),
                number("healed"),
                "{fault}: {counts}"
            );
        }
    }
}

/// Returns the flags of a run without faults that lasts until `count` writes are acknowledged.
pub(crate) fn until_writes(count: usize) -> String {
    format!("--time 5m --scenario {}", json!({ "steps": [{ "wait": format!("writes:{count}") }] }))
}

/// Gives a new `run` a fixed seed, so that it makes the same choices every time, and a low rate, which
/// leaves the processors to the other tests. Its own flags take precedence.
pub(crate) fn with_test_defaults(words: &str) -> String {
    let Some(flags) = words.strip_prefix("run ").filter(|_| !words.contains("--plan")) else {
        return words.to_owned();
    };
    let seed = if flags.contains("--seed") { "" } else { "--seed 1" };
    let rate = if flags.contains("--rate") { "" } else { "--rate 60" };
    format!("run {seed} {rate} {flags}")
}

pub(crate) struct Finished {
    pub(crate) code: Option<i32>,
    pub(crate) text: String,
}

impl Finished {
    pub(crate) fn of(output: Output) -> Self {
        let text = [output.stdout, output.stderr].concat();
        Self { code: output.status.code(), text: String::from_utf8_lossy(&text).into_owned() }
    }

    #[track_caller]
    pub(crate) fn exits(self, code: u8) -> Self {
        assert_eq!(self.code, Some(i32::from(code)), "{}", self.text);
        self
    }

    #[track_caller]
    pub(crate) fn prints(self, words: &[&str]) -> Self {
        // A phrase may be wrapped.
        let unwrapped = Vec::from_iter(self.text.split_whitespace()).join(" ");
        for word in words {
            let is_printed = self.text.contains(word) || unwrapped.contains(word);
            assert!(is_printed, "{word:?} is missing from:\n{}", self.text);
        }
        self
    }
}
