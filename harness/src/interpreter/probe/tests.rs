//! Tests of the probes against a store that is a function, in simulated time.

use std::cell::Cell;

use deposed_core::scenario::Duty;
use deposed_history::{Process, Value};
use serde_json::json;

use super::*;

const RECOVERY: Duration = Duration::from_secs(5);
const TICK_NS: u64 = 20_000_000;
const SERVICE: ServiceProbe = ServiceProbe::Service { lock_grace: Duration::ZERO };

type Reply = Result<Value, &'static str>;

/// Three nodes with two clients each, whose operations take no time.
struct Clients {
    prober: Prober,
    order: LoadOrder,
    now: u64,
    /// The functions of the operations so far.
    invoked: Vec<String>,
}

impl Clients {
    fn new() -> Self {
        let seat = |thread| Seat {
            node: format!("n{}", thread % 3 + 1).into(),
            workload: None,
            is_timed: false,
        };
        let prober = Prober::new((0..6).map(seat).collect(), RECOVERY, RECOVERY * 2);
        Self { prober, order: LoadOrder::default(), now: 0, invoked: Vec::new() }
    }

    fn perform(&mut self, thread: Thread, request: &Invocation, reply: Reply) {
        let process = Process::Client(thread as u32);
        let invocation = Op {
            time: self.now,
            ..Op::new(OpType::Invoke, process, &request.f, request.value.clone())
        };
        self.prober.observe(thread, &invocation);
        let completion = match reply {
            Ok(value) => Op { kind: OpType::Ok, value, ..invocation },
            Err(error) => Op { kind: OpType::Fail, error: error.into(), ..invocation },
        };
        self.prober.observe(thread, &completion);
        self.invoked.push(request.f.to_string());
    }

    /// Lets the probe, or else the workload, make one operation. The store gets it with the node's number.
    fn tick(&mut self, store: &impl Fn(usize, &Invocation) -> Reply) -> Option<ProbeReport> {
        self.now += TICK_NS;
        let report = self.prober.follow(&self.order, self.now);
        let threads = [0, 1, 2, 3, 4, 5];
        let cx = Context {
            time: self.now,
            free: &threads,
            threads: &threads,
            processes: &[0, 1, 2, 3, 4, 5],
        };
        if let Some((thread, request)) = self.prober.next(&cx) {
            self.perform(thread, &request, store(thread % 3 + 1, &request));
        } else if self.prober.allowed(self.now) == Allowed::Everything {
            let tick = (self.now / TICK_NS) as usize;
            let key = Value::Int((self.now / nanos(RECOVERY)) as i64);
            let request =
                Invocation::new(["read", "write"][tick / 3 % 2], Value::pair(key, Value::Nil));
            self.prober.workload_invokes(tick % 3, &request);
            self.perform(tick % 3, &request, store(tick % 3 + 1, &request));
        }
        report
    }

    /// Works for a while without a fault, and then through one.
    fn meet_fault(&mut self, store: impl Fn(usize, &Invocation) -> Reply) {
        (0..100).for_each(|_| _ = self.tick(&store));
        self.order.is_disturbed = true;
        (0..300).for_each(|_| _ = self.tick(&store));
    }

    fn probe(
        &mut self,
        probe: ServiceProbe,
        store: impl Fn(usize, &Invocation) -> Reply,
    ) -> ProbeReport {
        self.invoked.clear();
        self.order =
            LoadOrder { number: self.order.number + 1, probe: Some(probe), ..self.order.clone() };
        let end = self.now + nanos(RECOVERY) * 3;
        loop {
            self.order.is_probe_due = self.now >= end;
            if let Some(report) = self.tick(&store) {
                return report;
            }
        }
    }
}

fn healthy(_: usize, request: &Invocation) -> Reply {
    Ok(request.value.clone())
}

fn refusing(refuses: impl Fn(usize, &Invocation) -> bool) -> impl Fn(usize, &Invocation) -> Reply {
    move |node, request| {
        if refuses(node, request) { Err("unavailable") } else { healthy(node, request) }
    }
}

/// Returns what a store fails to do after a fault, as clauses.
fn failures(
    before: impl Fn(usize, &Invocation) -> bool,
    after: impl Fn(usize, &Invocation) -> bool,
) -> Vec<String> {
    let mut clients = Clients::new();
    clients.meet_fault(refusing(before));
    let report = clients.probe(SERVICE, refusing(after));
    report.shortfalls.iter().map(|shortfall| shortfall.duty.to_string()).collect()
}

#[test]
fn a_healthy_store_passes_within_moments_and_is_read_before_it_is_written() {
    let mut clients = Clients::new();
    clients.meet_fault(healthy);
    let began = clients.now;
    assert_eq!(
        clients.probe(SERVICE, healthy),
        ProbeReport { shortfalls: Vec::new(), has_evidence: true }
    );
    assert!(clients.now - began < 2_000_000_000);
    assert_eq!(clients.invoked[..3], ["read"; 3]);
}

#[test]
fn each_node_owes_what_all_nodes_did_before() {
    let is_write = |request: &Invocation| &*request.f == "write";
    let is_old = |request: &Invocation| request.value.as_list().unwrap()[0] == Value::Int(0);
    let never = |_, _: &Invocation| false;
    assert_eq!(failures(never, |_, op| is_write(op)), ["no write was accepted"]);
    assert_eq!(failures(never, |node, op| node == 2 && is_write(op)), ["n2 accepted no write"]);
    assert_eq!(
        failures(never, |node, op| node == 3 && is_old(op)),
        ["n3 did not serve reads of existing keys"]
    );
    let writes = Cell::new(0);
    let one_shard = |_, op: &Invocation| is_write(op) && writes.replace(writes.get() + 1) % 4 == 0;
    assert_eq!(failures(never, one_shard), ["some writes kept failing"]);
}

#[test]
fn a_probe_that_is_cut_short_is_no_evidence() {
    let mut clients = Clients::new();
    clients.meet_fault(healthy);
    clients.order = LoadOrder { number: 1, probe: Some(SERVICE), ..clients.order.clone() };
    (0..4).for_each(|_| assert_eq!(clients.tick(&healthy), None));
    clients.order.is_probe_due = true;
    assert_eq!(
        clients.tick(&healthy),
        Some(ProbeReport { shortfalls: Vec::new(), has_evidence: false })
    );
}

#[test]
fn a_primary_and_its_standbys_may_trade_places() {
    assert_eq!(failures(|node, _| node != 1, |node, _| node != 2), [""; 0]);
    assert_eq!(failures(|node, _| node != 1, |_, _| true).len(), 2);
}

#[test]
fn a_store_that_serves_only_after_the_recovery_time_has_still_failed() {
    let mut clients = Clients::new();
    clients.meet_fault(healthy);
    let attempts = Cell::new(0);
    let slow = refusing(|_, op| &*op.f == "write" && attempts.replace(attempts.get() + 1) < 200);
    let [late] = &clients.probe(SERVICE, slow).shortfalls[..] else { panic!("expected one") };
    assert!(late.has_ended && late.lasted_ns > nanos(RECOVERY) && !late.needs_repair());
}

#[test]
fn an_expired_lock_is_owed_only_once_its_holder_is_known_not_to_have_it() {
    let lock = |argument: serde_json::Value| Value::pair(Value::str("lock"), argument);
    let grant = || Ok(lock(json!({ "token": 7, "lease_ms": 1000 })));
    for (acquire, release, is_owed) in [
        (grant(), Ok(Value::Nil), false),
        // The holder's library has kept the lease alive.
        (Err("locked"), Ok(Value::Nil), false),
        (Err("locked"), Err("stale-token"), true),
    ] {
        let mut clients = Clients::new();
        let request = Invocation::new("acquire", lock(json!(null)));
        clients.order.is_disturbed = true;
        clients.tick(&healthy);
        clients.prober.workload_invokes(4, &request);
        clients.perform(4, &request, grant());
        clients.meet_fault(healthy);
        let report = clients.probe(SERVICE, |node, request| match &*request.f {
            "acquire" => acquire.clone(),
            "release" => release.clone(),
            _ => healthy(node, request),
        });
        assert!(clients.invoked.contains(&"release".into()));
        let duties = Vec::from_iter(report.shortfalls.into_iter().map(|shortfall| shortfall.duty));
        assert_eq!(duties, Vec::from_iter(is_owed.then(|| Duty::Grant { lock: "lock".into() })));
    }
}

#[test]
fn nodes_have_diverged_only_if_their_different_answers_last() {
    for (stale_answers, has_diverged) in [(0, false), (20, false), (u32::MAX, true)] {
        let mut clients = Clients::new();
        clients.meet_fault(healthy);
        let answers = Cell::new(0);
        let store = |node, _: &Invocation| {
            Ok(Value::Int((node == 3 && answers.replace(answers.get() + 1) < stale_answers).into()))
        };
        let report = clients.probe(ServiceProbe::Agreement, store);
        assert_eq!(
            (report.shortfalls.len(), report.has_evidence),
            (has_diverged.into(), !has_diverged)
        );
        assert!(!clients.invoked[..clients.invoked.len() - 1].contains(&"write".into()));
    }
}
