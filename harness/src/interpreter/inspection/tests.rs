//! Tests of the inspections against a store that is a function, in simulated time.

use std::cell::Cell;

use deposed_core::Next;
use deposed_core::generator::from_iter;
use deposed_core::scenario::Duty;
use deposed_history::Process;
use rand::SeedableRng;
use serde_json::json;

use super::*;

const RECOVERY: Duration = Duration::from_secs(5);
const TICK_NS: u64 = 20_000_000;
const SERVICE: InspectionKind = InspectionKind::Service { lock_grace: Duration::ZERO };

type Reply = Result<Value, &'static str>;

const fn context(time: u64) -> Context<'static> {
    const THREADS: &[Thread] = &[0, 1, 2, 3, 4, 5];
    Context { time, free: THREADS, threads: THREADS, processes: &[0, 1, 2, 3, 4, 5] }
}

/// Reads a hundred keys, one a second, and never gives up on one.
#[derive(Default)]
struct ReadEachKey {
    read: u64,
    not_before: u64,
}

impl Generator for ReadEachKey {
    fn next(&mut self, cx: &Context<'_>, _: &mut ChaCha8Rng) -> Next {
        let op = Invocation::new("read", Value::pair(format!("k{}", self.read), Value::Nil));
        match self.read {
            100 => Next::Done,
            _ if cx.time < self.not_before => Next::Pending { until: Some(self.not_before) },
            _ => Next::Op { op, thread: 0 },
        }
    }

    fn update(&mut self, cx: &Context<'_>, _: Thread, event: &Op) {
        self.read += u64::from(event.kind == OpType::Ok);
        self.not_before = cx.time + 1_000_000_000;
    }
}

/// Three nodes with two clients each. Only the reads of an inspection may take time.
struct Clients {
    inspector: Inspector,
    order: LoadOrder,
    now: u64,
    /// The functions that the workload invokes in turn.
    functions: &'static [&'static str],
    /// The functions of the operations so far.
    invoked: Vec<String>,
    read_time: Duration,
    timeouts: usize,
}

impl Clients {
    fn new() -> Self {
        let seat = |thread| Seat {
            node: format!("n{}", thread % 3 + 1).into(),
            workload: None,
            is_timed: false,
        };
        let times = Times {
            op_timeout: Duration::from_secs(1),
            recovery: RECOVERY,
            convergence: RECOVERY * 2,
        };
        let read_back = Box::new(|| ReadEachKey::default().boxed());
        let inspector =
            Inspector::new((0..6).map(seat).collect(), times, from_iter([]).boxed(), read_back);
        Self {
            inspector,
            order: LoadOrder::default(),
            now: 0,
            functions: &["read", "write"],
            invoked: Vec::new(),
            read_time: Duration::ZERO,
            timeouts: 0,
        }
    }

    fn perform(&mut self, thread: Thread, request: &Invocation, mut reply: Reply) {
        let process = Process::Client(thread as u32);
        let invocation = Op {
            time: self.now,
            ..Op::new(OpType::Invoke, process, &request.f, request.value.clone())
        };
        let cx = &context(self.now);
        self.inspector.observe(cx, thread, &invocation);
        if self.inspector.owns(thread) && &*request.f == "read" {
            let limit = request.patience.unwrap_or(self.inspector.times.op_timeout);
            self.now += nanos(self.read_time.min(limit));
            if self.read_time > limit {
                self.timeouts += 1;
                reply = Err("timed out");
            }
        }
        let invocation = Op { time: self.now, ..invocation };
        let completion = match reply {
            Ok(value) => Op { kind: OpType::Ok, value, ..invocation },
            Err(error) => Op { kind: OpType::Fail, error: error.into(), ..invocation },
        };
        self.inspector.observe(cx, thread, &completion);
        self.invoked.push(request.f.to_string());
    }

    /// Lets the inspection, or else the workload, make one operation. The store gets it with the node's number.
    fn tick(&mut self, store: &impl Fn(usize, &Invocation) -> Reply) -> Option<InspectionReport> {
        self.now += TICK_NS;
        let report = self.inspector.follow(&self.order, self.now);
        let rng = &mut ChaCha8Rng::seed_from_u64(1);
        if let Some((thread, request)) = self.inspector.next(&context(self.now), rng) {
            self.perform(thread, &request, store(thread % 3 + 1, &request));
        } else if self.inspector.allowed(self.now) == Allowed::Everything {
            let tick = (self.now / TICK_NS) as usize;
            let key = Value::Int((self.now / nanos(RECOVERY)) as i64);
            let function = self.functions[tick / 3 % self.functions.len()];
            let value = match function {
                "poll" => json!([["poll", "events"]]).into(),
                _ => Value::pair(key, Value::Nil),
            };
            let request = Invocation::new(function, value);
            self.inspector.workload_invokes(tick % 3, &request);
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

    fn inspect(
        &mut self,
        inspection: InspectionKind,
        store: impl Fn(usize, &Invocation) -> Reply,
    ) -> InspectionReport {
        self.invoked.clear();
        self.order = LoadOrder {
            number: self.order.number + 1,
            inspection: Some(inspection),
            ..self.order.clone()
        };
        let end = self.now + nanos(RECOVERY) * 3;
        loop {
            self.order.is_inspection_due = self.now >= end;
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
    let report = clients.inspect(SERVICE, refusing(after));
    report.shortfalls.iter().map(|shortfall| shortfall.duty.to_string()).collect()
}

#[test]
fn a_healthy_store_passes_within_moments_and_is_read_before_it_is_written() {
    let mut clients = Clients::new();
    clients.meet_fault(healthy);
    let began = clients.now;
    assert_eq!(
        clients.inspect(SERVICE, healthy),
        InspectionReport { has_evidence: true, ..InspectionReport::default() }
    );
    assert!(clients.now - began < 2_000_000_000);
    assert_eq!(clients.invoked[..3], ["read"; 3]);
}

#[test]
fn each_kind_of_operation_that_was_served_is_owed_again() {
    let is_poll = |_, request: &Invocation| &*request.f == "poll";
    for (has_worked, expected) in [(true, &["every poll failed"][..]), (false, &[])] {
        let mut clients = Clients { functions: &["read", "write", "poll"], ..Clients::new() };
        clients.meet_fault(refusing(|node, request| !has_worked && is_poll(node, request)));
        let shortfalls = clients.inspect(SERVICE, refusing(is_poll)).shortfalls;
        assert_eq!(
            Vec::from_iter(shortfalls.iter().map(|shortfall| shortfall.duty.to_string())),
            expected
        );
    }
}

#[test]
fn a_kind_of_operation_that_nobody_asks_for_is_reported_as_such() {
    let mut clients = Clients { functions: &["read", "write", "poll"], ..Clients::new() };
    clients.meet_fault(healthy);
    clients.functions = &["read", "write"];
    let poll = Duty::Perform { function: "poll".into(), workload: None };
    assert_eq!(clients.inspect(SERVICE, healthy).unasked, [poll]);
}

#[test]
fn a_group_that_gets_nothing_any_more_has_not_recovered() {
    let delivering = |records: serde_json::Value| {
        move |node, request: &Invocation| match &*request.f {
            "poll" => Ok(json!([["poll", records, []]]).into()),
            _ => healthy(node, request),
        }
    };
    let stuck = || Some(Duty::Deliver { workload: None });
    for (later, expected) in [
        (json!({ "events-0": [[1, 3]], "events-1": [[1, 4]] }), None),
        (json!({ "events-0": [[1, 3]], "events-1": [[0, 2]] }), stuck()),
        (json!({}), stuck()),
    ] {
        let mut clients = Clients { functions: &["read", "write", "poll"], ..Clients::new() };
        clients.meet_fault(delivering(json!({ "events-0": [[0, 1]], "events-1": [[0, 2]] })));
        let shortfall = clients.inspect(SERVICE, delivering(later)).shortfalls.pop();
        assert_eq!(shortfall.map(|shortfall| shortfall.duty), expected);
    }
}

#[test]
fn consumers_get_the_time_to_work_off_a_backlog_but_have_to_get_through_it() {
    const PUBLISHED: i64 = 1000;
    for (last, failures) in [(i64::MAX, 0), (PUBLISHED, 1)] {
        let mut clients = Clients { functions: &["read", "write", "poll"], ..Clients::new() };
        let write = Invocation::new("write", json!(["k", PUBLISHED]).into());
        clients.inspector.workload_invokes(0, &write);
        clients.perform(0, &write, healthy(1, &write));
        let polled = Cell::new(0);
        let one_record_a_poll = |node, request: &Invocation| {
            if &*request.f != "poll" {
                return healthy(node, request);
            }
            polled.set(last.min(polled.get() + 1));
            Ok(json!([["poll", { "events-0": [[polled.get(), polled.get()]] }, []]]).into())
        };
        clients.meet_fault(one_record_a_poll);
        let began_at = clients.now;
        assert_eq!(clients.inspect(SERVICE, one_record_a_poll).shortfalls.len(), failures);
        assert!(clients.now - began_at > 2 * nanos(RECOVERY));
    }
}

#[test]
fn a_node_whose_watchers_get_nothing_new_has_not_recovered() {
    let delivering = |values: [i64; 3]| {
        move |node: usize, request: &Invocation| match &*request.f {
            "watch" => Ok(json!(["k", { "events": [[1, values[node - 1]]] }]).into()),
            _ => healthy(node, request),
        }
    };
    for (later, failures) in [([3, 3, 3], 0), ([3, 2, 3], 1)] {
        let mut clients = Clients { functions: &["read", "write", "watch"], ..Clients::new() };
        clients.meet_fault(delivering([2, 1, 2]));
        assert_eq!(clients.inspect(SERVICE, delivering(later)).shortfalls.len(), failures);
    }
}

#[test]
fn neither_a_refusal_nor_an_event_from_before_the_strike_passes_for_a_delivery() {
    let primary = |primary: usize, value: i64| {
        move |node, request: &Invocation| match &*request.f {
            _ if node != primary => Err("standby"),
            "watch" => Ok(json!(["k", { "events": [[1, value]] }]).into()),
            _ => healthy(node, request),
        }
    };
    for (value, failures) in [(1, 1), (5, 1), (6, 0)] {
        let mut clients = Clients { functions: &["read", "write", "watch"], ..Clients::new() };
        let write = Invocation::new("write", json!(["k", 5]).into());
        clients.inspector.workload_invokes(0, &write);
        clients.perform(0, &write, healthy(1, &write));
        clients.meet_fault(primary(1, 1));
        assert_eq!(clients.inspect(SERVICE, primary(2, value)).shortfalls.len(), failures);
    }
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
fn an_inspection_goes_on_after_its_usual_time_and_is_no_evidence_if_it_is_cut_short() {
    let mut clients = Clients::new();
    clients.meet_fault(healthy);
    clients.order = LoadOrder { number: 1, inspection: Some(SERVICE), ..clients.order.clone() };
    clients.order.is_inspection_due = true;
    (0..2).for_each(|_| assert_eq!(clients.tick(&healthy), None));
    let report =
        clients.inspector.follow(&clients.order, clients.now + nanos(RunSpec::INSPECTION_LIMIT));
    assert!(report.is_some_and(|report| report.shortfalls.is_empty() && !report.has_evidence));
}

#[test]
fn a_refusal_is_undecided_if_too_little_was_seen_before_the_first_fault() {
    let n2 = Some("n2".to_owned());
    for (function, node, duty) in [
        ("read", Some(2), Duty::Read { node: n2.clone() }),
        ("write", Some(2), Duty::Write { node: n2, workload: None }),
        ("poll", None, Duty::Perform { function: "poll".into(), workload: None }),
    ] {
        let mut clients = Clients { functions: &["read", "write", "poll"], ..Clients::new() };
        clients.order.is_disturbed = true;
        clients.meet_fault(healthy);
        assert_eq!(clients.inspect(SERVICE, healthy).unasked, []);
        let broken = refusing(|own, op| *op.f == *function && node.is_none_or(|node| node == own));
        // The calm time after a fault does not make a standby of the node that it has broken.
        for _ in 0..2 {
            let report = clients.inspect(SERVICE, &broken);
            assert_eq!((report.unasked, report.shortfalls), (vec![duty.clone()], Vec::new()));
            clients.order.is_disturbed = false;
            clients.meet_fault(&broken);
        }
    }
}

#[test]
fn a_slow_write_through_a_node_that_may_be_a_standby_is_awaited() {
    let mut clients = Clients::new();
    clients.order.is_disturbed = true;
    clients.meet_fault(healthy);
    clients.order = LoadOrder { number: 1, inspection: Some(SERVICE), ..clients.order.clone() };
    clients.functions = &["read"];
    (0..50).for_each(|_| assert_eq!(clients.tick(&healthy), None));

    let write = &Invocation::new("write", Value::pair(Value::Int(0), Value::Nil));
    let invocation = Op::new(OpType::Invoke, Process::Client(4), &write.f, write.value.clone());
    let invocation = Op { time: clients.now, ..invocation };
    clients.inspector.workload_invokes(4, write);
    clients.inspector.observe(&context(clients.now), 4, &invocation);
    for thread in [0, 2] {
        clients.inspector.workload_invokes(thread, write);
        clients.perform(thread, write, healthy(0, write));
    }
    let eight_seconds = 8_000_000_000 / TICK_NS;
    (0..eight_seconds).for_each(|_| assert_eq!(clients.tick(&healthy), None));

    let completion = Op { kind: OpType::Ok, time: clients.now, ..invocation };
    clients.inspector.observe(&context(clients.now), 4, &completion);
    assert_eq!(clients.tick(&healthy).map(|report| report.unasked), Some(Vec::new()));
}

#[test]
fn a_new_primary_owes_each_kind_of_operation_that_the_old_one_served() {
    let mut clients = Clients { functions: &["read", "write", "poll"], ..Clients::new() };
    clients.meet_fault(refusing(|node, _| node != 1));
    assert_eq!(clients.inspect(SERVICE, refusing(|node, _| node != 2)).unasked, []);
    let report = clients.inspect(SERVICE, refusing(|node, op| node != 2 || &*op.f == "poll"));
    assert_eq!(report.shortfalls[0].duty.to_string(), "every poll failed");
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
    let [late] = &clients.inspect(SERVICE, slow).shortfalls[..] else { panic!("expected one") };
    assert!(late.has_ended && late.lasted_ns > nanos(RECOVERY) && !late.needs_repair());
}

#[test]
fn a_read_gets_the_time_that_it_took_in_the_last_inspection() {
    let mut clients = Clients::new();
    let timeouts = [1100, 2000, 100, 1100].map(|millis| {
        clients.meet_fault(healthy);
        (clients.read_time, clients.timeouts) = (Duration::from_millis(millis), 0);
        clients.inspect(InspectionKind::Agreement, healthy);
        clients.timeouts
    });
    assert_eq!(timeouts, [3, 0, 0, 3]);
}

#[test]
fn an_expired_lock_is_owed_only_once_its_holder_is_known_not_to_have_it() {
    let lock = |argument: serde_json::Value| Value::pair(Value::str("lock"), argument);
    let grant = || Ok(lock(json!({ "token": 7, "lease_ms": RECOVERY.as_millis() as u64 })));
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
        clients.inspector.workload_invokes(4, &request);
        clients.perform(4, &request, grant());
        clients.meet_fault(healthy);
        let report = clients.inspect(SERVICE, |node, request| match &*request.f {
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
        let report = clients.inspect(InspectionKind::Agreement, store);
        assert_eq!(
            (report.shortfalls.len(), report.has_evidence),
            (has_diverged.into(), !has_diverged)
        );
        assert!(!clients.invoked[..clients.invoked.len() - 1].contains(&"write".into()));
    }
}

#[test]
fn answers_of_one_server_do_not_show_that_nodes_agree() {
    for servers in [1, 3] {
        let mut clients = Clients::new();
        clients.meet_fault(healthy);
        let store = |node: usize, _: &Invocation| {
            Ok(json!(["log-0", { "values": [], "node": format!("n{}", node.min(servers)) }]).into())
        };
        assert_eq!(clients.inspect(InspectionKind::Agreement, store).has_evidence, servers > 1);
    }
}

#[test]
fn a_read_back_goes_on_for_as_long_as_it_makes_progress() {
    let mut clients = Clients::new();
    let report = clients.inspect(InspectionKind::ReadBack, healthy);
    assert_eq!(report, InspectionReport { has_evidence: true, ..InspectionReport::default() });
    assert_eq!(clients.invoked[..100], ["read"; 100]);
}

#[test]
fn a_read_back_that_is_stuck_ends_and_names_the_key() {
    let mut clients = Clients::new();
    clients.meet_fault(healthy);
    let report = clients.inspect(
        InspectionKind::ReadBack,
        refusing(|_, read| read.value == Value::pair("k7", Value::Nil)),
    );
    let [shortfall] = &report.shortfalls[..] else { panic!("{report:?}") };
    assert_eq!(shortfall.duty, Duty::ReadBack { node: None, keys: vec!["k7".into()] });
    assert!(
        shortfall.has_worked && shortfall.lasted_ns >= nanos(RECOVERY) * 2 && !report.has_evidence
    );
}

#[test]
fn aborts_that_the_store_asks_to_retry_are_no_failure_to_recover() {
    for (error, shortfalls) in [("conflict: 40001", 0), ("read-only", 1)] {
        let mut clients = Clients::new();
        clients.meet_fault(healthy);
        let writes = Cell::new(0);
        let aborting = |node, request: &Invocation| {
            writes.set(writes.get() + usize::from(&*request.f == "write"));
            if &*request.f == "write" && writes.get().is_multiple_of(4) {
                Err(error)
            } else {
                healthy(node, request)
            }
        };
        assert_eq!(clients.inspect(SERVICE, aborting).shortfalls.len(), shortfalls, "{error}");
    }
}

#[test]
fn a_node_that_stops_serving_without_a_fault_does_not_pass_for_a_standby() {
    let mut clients = Clients::new();
    let without_n2 = refusing(|node, _| node == 2);
    (0..100).for_each(|_| _ = clients.tick(&healthy));
    (0..1000).for_each(|_| _ = clients.tick(&without_n2));
    clients.order.is_disturbed = true;
    let report = clients.inspect(SERVICE, without_n2);
    assert!(
        report.shortfalls.iter().any(|shortfall| shortfall.duty.node() == Some("n2")),
        "{report:?}"
    );
}
