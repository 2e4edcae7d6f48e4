//! The recorded runs, the declarations under which they are judged, and ways to alter both.

use std::path::Path;
use std::sync::LazyLock;

use deposed::analysis::{Analyzed, analyze};
use deposed::checkers::Guarantee::{self, *};
use deposed::event::Events;
use deposed::run_dir::{HISTORY, RunDir};
use deposed::{Plan, Registry};
use deposed_analysis::Results;
use serde_json::{Value, json};
use tempfile::TempDir;

/// The guarantees that need durability.
pub(crate) const DURABLE: &[Guarantee] = &[
    Durability,
    LinearizableReads,
    Linearizability,
    Isolation,
    WritesOnce,
    Fifo,
    LogOrder,
    CounterBounds,
    ChangeEvents,
    LeaseExpiry,
];
const FRESH: &[Guarantee] = &[LinearizableReads, Linearizability, CounterBounds, LeaseExpiry];

/// Alternative declarations about one subject, and the guarantees that they may waive.
pub(crate) struct Subject {
    pub(crate) declarations: &'static [&'static str],
    /// `None` for an assumption that also changes what a checker tolerates.
    pub(crate) waives: Option<&'static [Guarantee]>,
}

pub(crate) const SUBJECTS: [Subject; 5] = [
    Subject {
        declarations: &[
            "durability=false",
            "durability=except power-loss",
            "durability=except partition",
            "rests_on_clocks=durability",
        ],
        waives: Some(DURABLE),
    },
    Subject {
        declarations: &["linearizable_reads=false", "linearizable_reads=except partition"],
        waives: Some(FRESH),
    },
    Subject { declarations: &["lease=false"], waives: Some(&[MutualExclusion, OneLeader]) },
    Subject { declarations: &["fencing=except pause"], waives: Some(&[Fencing]) },
    Subject { declarations: &["clock_error=100ms"], waives: None },
];

/// Returns the position of some declarations among the [`COMBINATIONS`].
pub(crate) fn position_of(declared: &Declarations) -> usize {
    COMBINATIONS.iter().position(|other| other == declared).unwrap()
}

/// At most one declaration about each of the [`SUBJECTS`].
pub(crate) type Declarations = [Option<&'static str>; SUBJECTS.len()];

/// Every combination of declarations. The first declares nothing.
pub(crate) static COMBINATIONS: LazyLock<Vec<Declarations>> = LazyLock::new(|| {
    let mut all = vec![Declarations::default()];
    for (index, subject) in SUBJECTS.iter().enumerate() {
        for mut combination in all.clone() {
            for &declaration in subject.declarations {
                combination[index] = Some(declaration);
                all.push(combination);
            }
        }
    }
    all
});

/// Every recorded run, with its results under each of the [`COMBINATIONS`].
pub(crate) static RUNS: LazyLock<Vec<(Recording, Vec<Results>)>> = LazyLock::new(|| {
    let home = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/laws/runs");
    let dirs = Vec::from_iter(home.read_dir().unwrap().map(|entry| entry.unwrap().path()));
    assert!(dirs.len() > 5, "{} has too few runs", home.display());
    let judge = |dir: &Path| {
        let recording = Recording::load(dir);
        let results = COMBINATIONS.iter().map(|declared| recording.results(declared)).collect();
        (recording, results)
    };
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(dirs.iter().map(|dir| scope.spawn(|| judge(dir))));
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    })
});

/// A run directory, and its history as JSON.
pub(crate) struct Recording {
    pub(crate) name: String,
    pub(crate) events: Vec<Value>,
    header: Value,
    record: Value,
    plan: Plan,
    dir: RunDir,
    _scratch: TempDir,
}

impl Recording {
    fn load(dir: &Path) -> Self {
        let read = |name| std::fs::read(dir.join(name)).unwrap();
        let history = zstd::decode_all(&read("history.jsonl.zst")[..]).unwrap();
        let mut events = Vec::from_iter(
            serde_json::Deserializer::from_slice(&history).into_iter().map(Result::unwrap),
        );
        let header = events.remove(0);
        let plan = serde_json::from_slice(&read("plan.json")).unwrap();
        let record = serde_json::from_slice(&read("run.json")).unwrap();
        Self::new(dir.file_name().unwrap().to_str().unwrap(), plan, record, header, events)
    }

    fn new(name: &str, plan: Plan, mut record: Value, header: Value, events: Vec<Value>) -> Self {
        let scratch = tempfile::tempdir().unwrap();
        let dir = RunDir::create(scratch.path(), &plan).unwrap();
        let lines =
            String::from_iter([&header].into_iter().chain(&events).map(|line| format!("{line}\n")));
        std::fs::write(dir.file(HISTORY), lines).unwrap();
        record["events"] = events.len().into();
        std::fs::write(dir.file("run.json"), record.to_string()).unwrap();
        Self { name: name.into(), events, header, record, plan, dir, _scratch: scratch }
    }

    /// Returns whether the store declares that its leaders hold leases.
    pub(crate) fn declares_leases(&self) -> bool {
        self.plan.system.guarantees.lease == Some(true)
    }

    /// Returns the same run with other events.
    pub(crate) fn with_events(&self, events: Vec<Value>) -> Self {
        Self::new(&self.name, self.plan.clone(), self.record.clone(), self.header.clone(), events)
    }

    /// Returns the run as it would be if its controller had been killed after some events.
    pub(crate) fn cut_after(&self, count: usize) -> Self {
        let mut record = self.record.clone();
        record["ending"]["how"] = "unknown".into();
        record["deaths"] = Value::Array(Vec::new());
        Self::new(
            &self.name,
            self.plan.clone(),
            record,
            self.header.clone(),
            self.events[..count].to_vec(),
        )
    }

    /// Returns the run as it would be if its claim had been confirmed until an event, and the store of a
    /// successor had answered the reads from then on.
    pub(crate) fn overruled_at(&self, position: usize) -> Self {
        let mut record = self.record.clone();
        record["ending"] = json!({ "how": "infrastructure", "reason": "n1 has been claimed" });
        record["has_lost_claim"] = true.into();
        record["confirmed_ns"] = self.events[position]["time"].clone();
        let mut events = self.events.clone();
        for event in &mut events[position..] {
            if event["f"] == "read"
                && event["type"] == "ok"
                && let Some(value) = event["value"].get_mut(1)
            {
                *value = json!(-1);
            }
        }
        Self::new(&self.name, self.plan.clone(), record, self.header.clone(), events)
    }

    /// Returns the positions of the events with which faults begin.
    pub(crate) fn fault_positions(&self) -> Vec<usize> {
        let begins =
            |event: &Value| event["type"] == "invoke" && event["value"]["action"] == "inject";
        (0..self.events.len()).filter(|&position| begins(&self.events[position])).collect()
    }

    pub(crate) fn analyze(&self, declared: &Declarations) -> Analyzed {
        static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::builtin);
        let mut plan = self.plan.clone();
        for declaration in declared.iter().flatten() {
            plan.system.guarantees.apply(declaration).unwrap();
        }
        plan.limits.check_threads = Some(1);
        analyze(&self.dir, plan, &REGISTRY, &Events::new(drop)).unwrap()
    }

    pub(crate) fn results(&self, declared: &Declarations) -> Results {
        self.analyze(declared).report().results()
    }
}
