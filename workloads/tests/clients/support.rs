//! Helpers that start clients and drive workloads through them.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_checkers::{Analysis, Budget, Guarantees};
use deposed_core::{Client, ClientError, Generator, Invocation, Node, WorkloadOptions, text_value};
use deposed_history::fencing::LogEvent;
use deposed_history::{Header, History, Op, OpType, Value};
use deposed_workloads::client::{ClientSource, ClientSpec};
use deposed_workloads::workload;

use crate::simulator::{Reply, Simulation, simulate};

pub(crate) fn spec(source: ClientSource) -> ClientSpec {
    let node = Node::new("n1", [127, 0, 0, 1].into());
    let settings = BTreeMap::new();
    let supports = ["read".into(), "write".into()].into();
    let op_timeout = Duration::from_secs(10);
    ClientSpec {
        source,
        nodes: vec![node.clone()],
        node,
        settings,
        supports,
        op_timeout,
        member_names: None,
    }
}

pub(crate) async fn connect(spec: &ClientSpec) -> Result<Box<dyn Client>, ClientError> {
    spec.endpoint().unwrap().connect(3).await
}

pub(crate) fn op(name: &str, value: serde_json::Value) -> Invocation {
    Invocation::new(name, value.into())
}

/// Invokes an operation from synchronous code within a multi-threaded runtime.
pub(crate) fn invoke(client: &mut dyn Client, op: &Invocation) -> Result<Value, ClientError> {
    let invocation = text_value::invoke(client, op);
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(invocation))
}

/// Simulates both phases of a workload with six threads on three nodes.
pub(crate) fn run(
    name: &str,
    ops_max: usize,
    mut store: impl FnMut(&Invocation) -> Result<Value, ClientError>,
) -> Vec<Op> {
    run_on_nodes(name, ops_max, |op, _| store(op))
}

/// The circumstances of a simulated request.
#[derive(Clone, Copy)]
pub(crate) struct Request {
    /// The node, from 0 to 2.
    pub(crate) node: usize,
    /// The seconds since the final phase began, if it has.
    pub(crate) final_s: Option<f64>,
}

/// Like [`run`], for a store whose behaviour depends on the node or the time.
pub(crate) fn run_on_nodes(
    name: &str,
    ops_max: usize,
    mut store: impl FnMut(&Invocation, Request) -> Result<Value, ClientError>,
) -> Vec<Op> {
    let supports =
        ["cas", "delete", "read-text", "write-text", "fenced-write"].map(Into::into).into();
    let options =
        WorkloadOptions { concurrency: 6, nodes: 3, supports, ..WorkloadOptions::default() };
    let generators = workload(name).unwrap().generators(&options);
    let mut phase = |mut generator: Box<dyn Generator>, ops_max, is_final: bool| {
        simulate(
            &mut generator,
            Simulation { threads: 6, seed: 1, ops_max },
            |op, (thread, time), _| {
                let request =
                    Request { node: thread % 3, final_s: is_final.then(|| time as f64 / 1e9) };
                let (kind, value) = match store(op, request) {
                    Ok(value) => (OpType::Ok, value),
                    Err(ClientError::Definite(_) | ClientError::Precondition) => {
                        (OpType::Fail, op.value.clone())
                    }
                    Err(error) => panic!("{op:?}: {error}"),
                };
                Reply { after: Duration::from_millis(5), kind, value }
            },
        )
    };
    let mut ops = phase(generators.main.stagger(300.0).boxed(), ops_max, false);
    let end = ops.last().unwrap().time + 1;
    let final_reads =
        phase(generators.final_phase.then((generators.read_back)()).boxed(), 10_000, true);
    let final_phase = [LogEvent::FinalPhase.to_op()].into_iter().chain(final_reads);
    ops.extend(final_phase.map(|op| Op { time: op.time + end, ..op }));
    (0..).zip(&mut ops).for_each(|(index, op)| op.index = index);
    ops
}

/// Checks a history with a workload's checkers, and returns the first of the worst results.
pub(crate) fn check(name: &str, ops: &[Op], overrides: &[&str]) -> Analysis {
    let workload = workload(name).unwrap();
    let mut guarantees = Guarantees::default();
    overrides.iter().for_each(|assignment| guarantees.apply(assignment).unwrap());
    let history = History::from_ops(Header { keyed: workload.keyed(), ..Header::default() }, ops);
    let waivers = deposed_core::Waivers::with_unknown_faults(&guarantees);
    let checkers = waivers.checkers_of(&*workload);
    let results = checkers.iter().map(|checker| checker.check(&history, &Budget::unlimited()));
    results.rev().max_by_key(|analysis| analysis.verdict).unwrap()
}
