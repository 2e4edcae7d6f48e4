//! A run in a lab, whose clients reach the simulated store through real nodes. A real fault brings out the defect,
//! and a harmless one comes before and after it.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread::spawn;
use std::time::{Duration, Instant};

use deposed_analysis::validation::{CheckedTrial, Column, EntryResult, Judgement, Scope};
use deposed_analysis::{Results, RunSummary};
use deposed_checkers::{Guarantee, Verdict};
use deposed_core::FaultFamily;
use deposed_core::scenario::{Duty, ReadBackRecord};
use deposed_workloads::workloads;
use serde_json::{Value, json};

use crate::store::{Defect, OPTIONAL_OPERATIONS, Request, Store};

/// The time for which a defect of the whole store shows.
const DEFECT_TIME: Duration = Duration::from_secs(10);

pub(crate) struct LabRun {
    pub(crate) summary: RunSummary,
    pub(crate) output: String,
    pub(crate) failed_duties: Vec<Duty>,
    /// Whether other tests took the processors that a verdict on slowness needs.
    was_too_busy: bool,
    pub(crate) verdict: Verdict,
    family: FaultFamily,
}

impl LabRun {
    pub(crate) fn new(defect: Defect, flags: &str) -> Self {
        Self::with_strike(defect, strike(defect), flags)
    }

    pub(crate) fn with_strike(
        defect: Defect,
        (family, steps): (FaultFamily, Value),
        flags: &str,
    ) -> Self {
        let dir = tempfile::tempdir().unwrap();
        write_system(&dir.path().join("system"), defect);
        serve(UnixListener::bind(dir.path().join("store.sock")).unwrap(), defect);
        let experiment = |steps| json!({ "setup": [{ "wait": "writes:60" }], "strike": steps });
        let harmless = experiment(json!([{ "inject": "kill:n3" }]));
        let scenario = json!({ "experiments": [harmless, experiment(steps), harmless] });
        let words = format!(
            "run system --seed 1 --rate 60 --time 5m --recovery-time 3s --scenario {scenario} {flags}"
        );
        let mut command = Command::new(env!("CARGO_BIN_EXE_deposed"));
        command.current_dir(&dir).env("DEPOSED_RESULTS", "results").env_remove("DEPOSED_CLUSTER");
        let output = command.args(words.split_whitespace()).output().unwrap();
        let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let file = fs::read(dir.path().join("results/latest/results.json")).expect(&output);
        let results: Results = serde_json::from_slice(&file).unwrap();
        let summary = RunSummary::of(&results);
        let file = fs::File::open(dir.path().join("results/latest/history.jsonl.zst")).unwrap();
        let history = deposed_history::read(zstd::Decoder::new(file).unwrap(), &Default::default())
            .unwrap()
            .history;
        let checkpoints = summary.experiments.iter().flat_map(|record| &record.checkpoints);
        let read_backs = ReadBackRecord::all(&history).into_iter().map(|record| record.attempt);
        let attempts =
            checkpoints.flat_map(|checkpoint| checkpoint.attempts.clone()).chain(read_backs);
        let failed_duties =
            attempts.flat_map(|attempt| attempt.shortfalls).map(|failed| failed.duty).collect();
        let was_too_busy = json!(results.recovery).to_string().contains("busy-machine");
        Self { summary, failed_duties, was_too_busy, verdict: results.verdict, family, output }
    }

    /// Returns a guarantee's row in the scorecard of this one trial, in which it must not have held under the fault.
    pub(crate) fn row(&self, guarantee: Guarantee) -> Vec<EntryResult> {
        let trial = CheckedTrial {
            number: 1,
            verdict: self.verdict,
            is_unreplicated: false,
            promises_less: false,
            was_alone: true,
            replay_of: None,
            replayed_experiment: None,
            rounds: 1,
            run: &self.summary,
            finding_ids: vec![String::new(); self.summary.findings.len()],
        };
        let columns = [FaultFamily::Crash, self.family].map(Column::Family).into();
        let table =
            Judgement::new(&Scope { columns, ..Scope::default() }, &[trial], None).guarantees;
        let own = table.entry(guarantee, self.family.title());
        assert!(
            !matches!(own, Some(EntryResult::Held { .. })),
            "{guarantee:?} held:\n{}",
            self.output
        );
        table
            .entries()
            .filter(|(of, ..)| *of == guarantee)
            .map(|(.., entry)| entry.clone())
            .collect()
    }

    /// Returns whether only a busy machine has kept the store from being convicted of not serving.
    pub(crate) fn is_in_doubt_by_load(&self, guarantee: Guarantee) -> bool {
        let needs_time =
            matches!(guarantee, Guarantee::Recovery | Guarantee::Progress | Guarantee::Convergence);
        needs_time && self.was_too_busy && !self.summary.unjudged.is_empty()
    }

    pub(crate) fn violates(&self, guarantee: Guarantee) -> bool {
        self.row(guarantee).iter().any(|entry| matches!(entry, EntryResult::Violated { .. }))
    }
}

/// Returns the fault that brings a defect out.
fn strike(defect: Defect) -> (FaultFamily, Value) {
    let pause = |time, after| {
        let steps = json!([{ "inject": "pause:n1" }, { "wait": time }, { "heal": "pause:n1" }, { "wait": after }]);
        steps.as_array().unwrap().clone()
    };
    let steps = match defect {
        Defect::ServesDamage => {
            let flip = json!({ "inject": "corrupt:flip=data:n1", "name": "flip" });
            return (
                FaultFamily::Damage,
                json!([flip, { "wait": "fired:flip" }, { "wait": "writes:100" }]),
            );
        }
        // A stall must outlast the default recovery time, and a single one may be bad luck.
        Defect::NeedsEveryNode => [pause("28s", "writes:60"), pause("28s", "writes:60")].concat(),
        _ if defect.is_of_one_node() => pause("200ms", "2s"),
        _ => pause("200ms", "10s"),
    };
    (FaultFamily::Pause, steps.into())
}

fn supports() -> Value {
    let required = workloads().into_iter().flat_map(|workload| workload.requires());
    required.map(|name| name.to_string()).chain(OPTIONAL_OPERATIONS.map(Into::into)).collect()
}

fn write_system(dir: &Path, defect: Defect) {
    let state = match defect {
        Defect::HidesPosition => "state.position = 'test ! -e /run/struck && date +%s'",
        Defect::StaysBehind => "state.position = 'cat /run/struck || date +%s'",
        _ => "",
    };
    let description =
        format!("{}supports = {}\n{state}", include_str!("system/system.toml"), supports());
    fs::create_dir(dir).unwrap();
    for (name, text) in [
        ("system.toml", &*description),
        ("node.pl", include_str!("system/node.pl")),
        ("client.pl", include_str!("system/client.pl")),
    ] {
        fs::write(dir.join(name), text.replace("DEFECT", defect.into())).unwrap();
    }
}

/// The store behind all nodes.
struct Backend {
    store: Store,
    defect: Defect,
    start: Instant,
    struck_at: Option<Instant>,
}

fn serve(listener: UnixListener, defect: Defect) {
    let backend =
        Backend { store: Store::default(), defect, start: Instant::now(), struck_at: None };
    let backend = Arc::new(Mutex::new(backend));
    spawn(move || {
        for (session, link) in listener.incoming().flatten().enumerate() {
            let backend = Arc::clone(&backend);
            spawn(move || converse(&link, session, &backend));
        }
    });
}

/// Answers one client until it goes away.
fn converse(mut link: &UnixStream, session: usize, backend: &Mutex<Backend>) -> Option<()> {
    let mut lines = BufReader::new(link).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next()?.ok()?).ok();
    let hello = next()?;
    let mut reply = json!({ "hello": 1, "supports": supports() });
    loop {
        link.write_all(format!("{reply}\n").as_bytes()).ok()?;
        let line = next()?;
        reply = match line[1].as_bool() {
            Some(is_struck) => backend.lock().unwrap().answer(
                &line[0],
                session,
                hello["node"]["name"].as_str()?,
                is_struck,
            ),
            None => json!({ "type": "fail", "error": "no answer" }),
        };
        reply["id"] = line[0]["id"].clone();
    }
}

impl Backend {
    fn answer(&mut self, op: &Value, thread: usize, node: &str, is_struck: bool) -> Value {
        if is_struck {
            self.struck_at.get_or_insert_with(Instant::now);
        }
        let shows = match self.defect {
            defect if defect.is_of_one_node() => is_struck,
            defect => self
                .struck_at
                .is_some_and(|time| defect.is_lasting() || time.elapsed() < DEFECT_TIME),
        };
        let request = Request {
            name: op["f"].as_str().unwrap(),
            value: &op["value"],
            thread,
            now: self.start.elapsed().as_nanos() as u64,
            defect: shows.then_some(self.defect),
        };
        let server = request.server(node, self.struck_at.is_some());
        match self.store.serve(request) {
            Ok(value) if self.defect == Defect::KeepsLeading => {
                json!({ "type": "ok", "value": value, "node": server.node, "epoch": server.epoch })
            }
            Ok(value) => json!({ "type": "ok", "value": value }),
            Err(error) => json!({ "type": "fail", "error": error }),
        }
    }
}
