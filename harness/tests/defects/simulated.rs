//! A run of one workload on the simulated store. Its leader is cut off once, and a follower before and after that.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use deposed_analysis::{Assessment, Check, Crashes, GuaranteeStatus, Run, RunRecord, SECOND};
use deposed_checkers::{AnomalyKind, Budget, Guarantee, Guarantees};
use deposed_core::plan::Plan;
use deposed_core::{Generator, Node, Waivers, Workload, WorkloadOptions};
use deposed_history::disturbance::Links;
use deposed_history::fencing::LogEvent;
use deposed_history::{
    Effect, Evidence, FaultAction, FaultEvent, Header, History, Op, OpType, Value,
};
use serde_json::json;

use super::simulator::{Reply, Simulation, simulate};
use super::store::{Defect, OPTIONAL_OPERATIONS, Request, SPREAD_MS, Store};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const THREADS: usize = 9;
/// Operations per second, as in the slower trials of a validation.
const RATE: f64 = 60.0;
const LOAD_TIME: Duration = Duration::from_secs(25);
/// The seconds in which the defect shows.
const LEADER_CUT_OFF: Range<u64> = 8..18;
const PARTITIONS: [(&str, Range<u64>); 3] = [("n3", 3..5), ("n1", LEADER_CUT_OFF), ("n3", 21..23)];

pub(super) struct SimulatedRun {
    pub(super) workload: Box<dyn Workload>,
    history: History,
}

impl SimulatedRun {
    pub(super) fn new(workload: Box<dyn Workload>, defect: Option<Defect>, seed: u64) -> Self {
        let supports = OPTIONAL_OPERATIONS.map(Into::into).into();
        let options = WorkloadOptions {
            concurrency: THREADS,
            nodes: NODES.len(),
            supports,
            ..WorkloadOptions::default()
        };
        let generators = workload.generators(&options);
        let mut clients = Clients { store: Store::default(), defect, seed, ops: Vec::new() };
        clients.run(&mut generators.main.stagger(RATE).time_limit(LOAD_TIME));
        clients.ops.push(Op { time: clients.now(), ..LogEvent::FinalPhase.to_op() });
        clients.run(&mut generators.final_phase.then((generators.read_back)()));

        let mut ops = clients.ops;
        ops.extend(partitions());
        ops.sort_by_key(|op| op.time);
        (0..).zip(&mut ops).for_each(|(index, op)| op.index = index);
        let history =
            History::from_ops(Header { keyed: workload.keyed(), ..Header::default() }, &ops);
        Self { workload, history }
    }

    /// Returns the guarantees that the run's report calls violated.
    pub(super) fn broken(&self, declared: &Guarantees) -> BTreeMap<Guarantee, Vec<AnomalyKind>> {
        let mut plan = Plan::default();
        plan.cluster.nodes = NODES.map(|name| Node::new(name, [10, 0, 0, 1].into())).into();
        plan.cluster.client_nodes = NODES.map(Into::into).into();
        plan.workload.guarantees = self.workload.guarantees(declared);
        plan.system.guarantees = declared.clone();
        let (plan, history) = (&plan, &self.history);
        let (record, crashes) = (&RunRecord::default(), &Crashes::default());
        let waivers = &Waivers::new(declared, history);
        let mut checkers = waivers.checkers_of(&*self.workload);
        checkers.extend(deposed_analysis::checkers(plan, record, history, crashes, waivers));
        let analyses = checkers.iter().map(|checker| checker.check(history, &Budget::unlimited()));
        let checks = &Vec::from_iter(analyses.map(|analysis| Check { analysis, elapsed_ms: 0 }));
        let mut broken = BTreeMap::new();
        for row in Assessment::new(Run { plan, record, history, crashes, checks }).guarantees {
            if let GuaranteeStatus::Violated { anomalies } = row.status {
                broken.insert(row.guarantee, anomalies);
            }
        }
        broken
    }
}

struct Clients {
    store: Store,
    defect: Option<Defect>,
    seed: u64,
    ops: Vec<Op>,
}

impl Clients {
    fn now(&self) -> u64 {
        self.ops.last().map_or(0, |last| last.time + 1)
    }

    fn run(&mut self, generator: &mut dyn Generator) {
        let start = self.now();
        // The error and the server of each reply, by thread.
        let mut details = vec![VecDeque::new(); THREADS];
        let simulation = Simulation { threads: THREADS, seed: self.seed, ops_max: 100_000 };
        let ops = simulate(generator, simulation, |op, (thread, time), _| {
            let now = start + time;
            let defect = self.defect.filter(|_| LEADER_CUT_OFF.contains(&(now / SECOND)));
            let request = Request { name: &op.name, value: &json!(op.value), thread, now, defect };
            let result = self.store.serve(request);
            let error = result.as_ref().err().map(|&error| Value::from(error)).unwrap_or_default();
            let server =
                request.server(NODES[thread % NODES.len()], now / SECOND >= LEADER_CUT_OFF.start);
            details[thread].push_back((error, server.to_value()));
            let kind = if result.is_ok() { OpType::Ok } else { OpType::Fail };
            let spreads = request.has(Defect::SpreadsWritesSlowly) && !op.name.ends_with("read");
            Reply {
                after: Duration::from_millis(if spreads { SPREAD_MS + 5 } else { 5 }),
                kind,
                value: result.map_or(op.value.clone(), Into::into),
            }
        });
        for mut op in ops {
            let thread = op.process.client_id().unwrap().0 as usize % THREADS;
            if op.kind != OpType::Invoke {
                (op.error, op.server) = details[thread].pop_front().unwrap();
            }
            self.ops.push(Op {
                time: start + op.time,
                node: Some(NODES[thread % NODES.len()].into()),
                ..op
            });
        }
    }
}

fn partitions() -> Vec<Op> {
    let mut ops = Vec::new();
    for (id, (node, seconds)) in (0..).zip(PARTITIONS) {
        for (action, second) in
            [(FaultAction::Inject, seconds.start), (FaultAction::Heal, seconds.end)]
        {
            let proven =
                Evidence { effect: Effect::Proven, summary: String::new(), figures: Value::Nil };
            for evidence in [None, Some(proven)] {
                let event = FaultEvent {
                    fault: "partition".into(),
                    id,
                    spec: format!("partition:{node}"),
                    action,
                    choice: Value::Nil,
                    nodes: vec![node.into()],
                    disturbances: [(node.into(), Links::CutOff.into())].into(),
                    evidence,
                };
                ops.push(Op { time: second * SECOND, ..event.to_op() });
            }
        }
    }
    ops
}
