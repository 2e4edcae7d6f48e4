//! Tests of the lease expiry checker on known cases, and against an oracle on random histories.

use std::collections::BTreeSet;

use deposed_history::{
    Effect, Evidence, FaultAction, FaultEvent, Header, History, Leader, Leadership, Op, OpType,
    Process, Value,
};

use super::{fuzz, names};
use crate::invariants::verify;
use crate::random::Random;
use crate::{Analysis, Anomaly, Budget, Checker, LeaseExpiry, Verdict};

const MS: u64 = 1_000_000;
const LATE_MAX: LeaseExpiry = LeaseExpiry { late_max_ns: 500 * MS };

/// Returns the two events of an operation. Times are in milliseconds.
fn call(from: u64, to: u64, f: &str, key: &str, kind: OpType, answer: Value) -> [Op; 2] {
    let op = |ms: u64, kind, payload| Op {
        time: ms * MS,
        ..Op::new(kind, Process::Client(0), f, Value::pair(key, payload))
    };
    [op(from, OpType::Invoke, Value::Nil), op(to, kind, answer)]
}

fn put(from: u64, to: u64, key: &str, lease_ms: i64) -> [Op; 2] {
    let granted = Value::Map(vec![("lease_ms".into(), Value::Int(lease_ms))]);
    call(from, to, "put-leased", key, OpType::Ok, granted)
}

fn read(from: u64, to: u64, key: &str, present: bool) -> [Op; 2] {
    let seen = if present { Value::Int(1) } else { Value::Nil };
    call(from, to, "read", key, OpType::Ok, seen)
}

/// Returns the events of a fault, with the evidence for its injection and heal.
fn injection(name: &str, from: u64, effect: Effect, healed: Option<(u64, Effect)>) -> Vec<Op> {
    let event = |ms: u64, action, seen: Option<Effect>| {
        let seen =
            seen.map(|effect| Evidence { effect, summary: String::new(), figures: Value::Nil });
        let event = FaultEvent {
            disturbances: Default::default(),
            fault: name.into(),
            id: from + 1,
            spec: name.into(),
            action,
            choice: Value::Nil,
            nodes: vec![],
            evidence: seen,
        };
        Op { time: ms * MS, ..event.to_op() }
    };
    let begin = [None, Some(effect)].map(|seen| event(from, FaultAction::Inject, seen));
    let end = healed
        .map(|(to, effect)| [None, Some(effect)].map(|seen| event(to, FaultAction::Heal, seen)));
    begin.into_iter().chain(end.into_iter().flatten()).collect()
}

fn fault(name: &str, from: u64, to: u64) -> Vec<Op> {
    injection(name, from, Effect::Proven, Some((to, Effect::Proven)))
}

/// Builds a history with one process per operation, so that operations may overlap.
fn history(calls: Vec<Vec<Op>>) -> History {
    let mut ops: Vec<Op> = Vec::new();
    for (process, call) in calls.into_iter().enumerate() {
        ops.extend(call.into_iter().map(|op| match op.process {
            Process::Client(_) => Op { process: Process::Client(process as u32), ..op },
            _ => op,
        }));
    }
    ops.sort_by_key(|op| op.time);
    let header = Header { keyed: true, ..Header::default() };
    History::from_ops(header, &ops)
}

fn analyze(calls: Vec<Vec<Op>>) -> Analysis {
    LATE_MAX.check(&history(calls), &Budget::unlimited())
}

/// Both late and early expiry are reported and explained.
#[test]
fn leases_end_in_time() {
    let lease = || put(0, 100, "a", 1000).to_vec();
    let one = |from, to, present| analyze(vec![lease(), read(from, to, "a", present).to_vec()]);
    // It ends between 1000 and 1100, and may be late by 500.
    assert_eq!(one(1590, 1650, true).verdict, Verdict::Unknown, "it may never expire");
    assert_eq!(one(1110, 1650, false).verdict, Verdict::Valid);
    assert_eq!(one(900, 995, false).verdict, Verdict::Unknown, "nobody looked afterwards");
    let late = one(1610, 1650, true);
    assert_eq!(names(&late), ["lease-outlived"]);
    let reported = &late.anomalies[0];
    assert!(reported.summary.contains("found it 0.5 s after the end"), "{}", reported.summary);
    assert_eq!(reported.witness.len(), 2);
    assert!(reported.sentences[2].contains("expired by 1.1 s"), "{:?}", reported.sentences);
    let early = one(500, 980, false);
    assert_eq!(names(&early), ["lease-cut-short"]);
    assert!(early.anomalies[0].summary.contains("before the end of the lease of 1.0 s"));
    // A read invoked before the put was acknowledged may precede it.
    assert_eq!(one(50, 110, false).verdict, Verdict::Unknown);
}

/// A fault that may change the leader restarts a lease. Clock faults and later faults do not.
#[test]
fn faults_may_extend_leases() {
    let with = |fault: Vec<Op>, at| {
        let read = read(at, at + 10, "a", true).to_vec();
        names(&analyze(vec![put(0, 100, "a", 1000).to_vec(), fault, read])).len()
    };
    assert_eq!(with(fault("partition", 200, 3000), 4400), 0);
    assert_eq!(with(fault("partition", 200, 3000), 4600), 1);
    assert_eq!(with(fault("clock", 200, 3000), 1700), 1);
    assert_eq!(with(fault("partition", 1800, 3000), 3100), 1, "it was too late already");
    assert_eq!(with(fault("partition", 0, 50), 1700), 1, "it was over before");
    assert_eq!(with(injection("kill", 200, Effect::Proven, None), 90_000), 0);
    let in_doubt = Some((300, Effect::Indeterminate));
    assert_eq!(with(injection("kill", 200, Effect::Proven, in_doubt), 90_000), 0);
    assert_eq!(with(injection("kill", 200, Effect::Skipped, None), 1700), 1, "nothing was done");
}

#[test]
fn a_fault_is_a_challenge_only_if_a_key_that_remained_would_have_convicted() {
    let is_challenged = |faults: &[Vec<Op>], present| {
        let reads = [
            read(500, 510, "a", present),
            read(1200, 1210, "a", false),
            read(9000, 9010, "b", false),
        ];
        let calls = [put(0, 100, "a", 1000)].into_iter().chain(reads).map(Vec::from);
        let analysis = analyze(calls.chain(faults.iter().cloned()).collect());
        !analysis.figures.challenges[&crate::Guarantee::LeaseExpiry].injections.is_empty()
    };
    assert!(is_challenged(&[fault("partition", 200, 1000)], true));
    assert!(!is_challenged(&[fault("partition", 200, 1000)], false), "it was never seen");
    assert!(!is_challenged(&[fault("partition", 1800, 1900)], true), "it had ended");
    assert!(!is_challenged(&[fault("partition", 200, 1000), fault("kill", 2000, 3000)], true));
    assert!(is_challenged(&[fault("clock", 200, 1700)], true));
    assert!(!is_challenged(&[fault("clock", 200, 1500)], true), "healing would have ended it");
}

/// Returns whether a key under a lease of 1 s may still be there at a time.
fn may_remain(at: u64, failover_ms: Option<u64>, mut calls: Vec<Vec<Op>>) -> bool {
    calls.extend([put(0, 100, "a", 1000).to_vec(), read(at, at + 10, "a", true).to_vec()]);
    let ops = Vec::from_iter(history(calls).ops().map(|op| op.to_op()));
    let header = Header { keyed: true, failover_ms, ..Header::default() };
    LATE_MAX.check(&History::from_ops(header, &ops), &Budget::unlimited()).anomalies.is_empty()
}

#[test]
fn no_lease_expires_during_an_election_that_keeps_to_the_failover_time() {
    let kill = || fault("kill", 200, 300);
    assert!(may_remain(9700, Some(8000), vec![kill()]));
    assert!(!may_remain(9900, Some(8000), vec![kill()]));
    assert!(!may_remain(9700, None, vec![kill()]));
    let elected = put(2000, 2100, "b", 1000).to_vec();
    assert!(!may_remain(3700, Some(8000), vec![kill(), elected]));
}

fn leads(ms: u64, node: &str) -> Vec<Op> {
    let leaders = vec![Leader { node: node.into(), ..Leader::default() }];
    vec![Op { time: ms * MS, ..Leadership { leaders, ..Leadership::default() }.to_op() }]
}

#[test]
fn an_election_without_a_fault_restarts_a_lease_that_is_not_yet_late() {
    assert!(may_remain(2400, None, vec![leads(0, "n1"), leads(1000, "n2")]));
    assert!(!may_remain(2600, None, vec![leads(0, "n1"), leads(1000, "n2")]));
    assert!(!may_remain(2400, None, vec![leads(0, "n1"), leads(1000, "n1")]));
    assert!(!may_remain(2400, None, vec![leads(0, "n1"), leads(2000, "n2")]));
}

#[test]
fn a_fault_under_which_the_same_leader_takes_writes_extends_no_lease() {
    let on = |node: &str| {
        let ops = History::from_ops(Header::default(), &fault("backup", 200, 9000));
        let moved = |op| FaultEvent { nodes: vec![node.into()], ..FaultEvent::parse(op).unwrap() };
        Vec::from_iter(ops.ops().map(|op| Op { time: op.time(), ..moved(op).to_op() }))
    };
    let write = || put(8000, 8100, "b", 1000).to_vec();
    for (calls, expected) in [
        (vec![leads(0, "n1"), on("n3"), write()], false),
        (vec![leads(0, "n1"), on("n1"), write()], true),
        (vec![leads(0, "n1"), on("n3"), write(), leads(5000, "n2")], true),
        (vec![leads(0, "n1"), on("n3")], true),
        (vec![on("n3"), write()], true),
    ] {
        assert_eq!(may_remain(7000, None, calls), expected);
    }
}

/// A key that may have been put twice, or not at all, is skipped.
#[test]
fn uncertain_leases_are_skipped() {
    let late = || read(5000, 5010, "a", true).to_vec();
    let again = call(300, 400, "put-leased", "a", OpType::Info, Value::Nil).to_vec();
    let twice = analyze(vec![put(0, 100, "a", 1000).to_vec(), again, late()]);
    assert_eq!(twice.verdict, Verdict::Unknown);
    let unknown = call(0, 100, "put-leased", "a", OpType::Info, Value::Nil).to_vec();
    assert_eq!(analyze(vec![unknown, late()]).verdict, Verdict::Unknown);
    let failed = call(300, 400, "put-leased", "a", OpType::Fail, Value::Nil).to_vec();
    let once = analyze(vec![put(0, 100, "a", 1000).to_vec(), failed, late()]);
    assert_eq!(names(&once), ["lease-outlived"]);
    assert!(analyze(vec![]).undecided[0].reason.starts_with("vacuous"));
}

/// A put or a read of a key, in milliseconds.
#[derive(Debug, Clone, Copy)]
struct Call {
    key: &'static str,
    from: u64,
    to: u64,
    kind: OpType,
    /// The requested and granted lease of a put; whether a read found the key.
    lease: Option<(u64, u64)>,
    present: bool,
}

/// A fault, in milliseconds: when it began, and when it was certainly over.
#[derive(Debug, Clone, Copy)]
struct Fault {
    harmless: bool,
    from: u64,
    to: Option<u64>,
}

/// The oracle: tries every possible start and restart of each lease. Returns the anomalies by key,
/// and the number of keys read after expiry.
fn definition(calls: &[Call], faults: &[Fault]) -> (BTreeSet<(String, &'static str)>, u64) {
    let late_max = LATE_MAX.late_max_ns / MS;
    let mut wrong = BTreeSet::new();
    let mut looked_at = 0;
    for key in KEYS {
        let of_key = || calls.iter().filter(|call| call.key == key);
        let puts: Vec<&Call> =
            of_key().filter(|call| call.lease.is_some() && call.kind != OpType::Fail).collect();
        let [put] = puts[..] else { continue };
        let Some((_, length)) = put.lease.filter(|_| put.kind == OpType::Ok) else { continue };
        // The possible expiry times, which may be unbounded.
        let mut ends: BTreeSet<Option<u64>> =
            (put.from..=put.to).map(|at| Some(at + length)).collect();
        loop {
            let again = |fault: &&Fault| {
                let reaches =
                    |end: &Option<u64>| end.is_none_or(|end| fault.from <= end + late_max);
                !fault.harmless
                    && fault.to.is_none_or(|to| to >= put.to)
                    && ends.iter().any(reaches)
            };
            let more: Vec<Option<u64>> =
                faults.iter().filter(again).map(|fault| Some(fault.to? + length)).collect();
            let before = ends.len();
            ends.extend(more);
            if ends.len() == before {
                break;
            }
        }
        let ends = || ends.iter().copied();
        for read in of_key().filter(|call| call.lease.is_none() && call.kind == OpType::Ok) {
            let tolerance = if read.present { late_max } else { 0 };
            looked_at +=
                u64::from(ends().all(|end| end.is_some_and(|end| read.from > end + tolerance)));
        }
        let explains = |read: &&Call, end: Option<u64>| match read.present {
            true => end.is_none_or(|end| read.from <= end + late_max),
            false => read.from < put.to || end.is_some_and(|end| read.to >= end - length / 100),
        };
        for read in of_key().filter(|call| call.lease.is_none() && call.kind == OpType::Ok) {
            if !ends().any(|end| explains(&read, end)) {
                let name = if read.present { "lease-outlived" } else { "lease-cut-short" };
                wrong.insert((format!("{key:?}"), name));
            }
        }
    }
    (wrong, looked_at)
}

const KEYS: [&str; 2] = ["a", "b"];

/// Searches all possible witnesses for one that the verifier wrongly accepts.
fn false_witness(history: &History, wrong: &BTreeSet<(String, &'static str)>) -> Option<Anomaly> {
    let calls = || history.calls().iter().map(|call| call.invocation());
    let pairs = calls().flat_map(|a| calls().map(move |b| [a, b]));
    let all = pairs.flat_map(|pair| ["lease-outlived", "lease-cut-short"].map(|name| (pair, name)));
    let mut lies = all.filter_map(|(witness, name)| {
        let (key, _) = history.op(witness[0]).pair()?;
        let anomaly = Anomaly {
            kind: name.into(),
            key: Some(key.to_string()),
            summary: String::new(),
            sentences: Vec::new(),
            witness: witness.to_vec(),
            edges: Vec::new(),
        };
        let lie = !wrong.contains(&(key.to_string(), name))
            && verify::lease_expiry(history, &anomaly, LATE_MAX.late_max_ns);
        lie.then_some(anomaly)
    });
    lies.next()
}

/// Compares the checker with the oracle on a random history, and returns the number of anomalies.
fn differs(random: &mut Random) -> Result<usize, String> {
    let mut calls = Vec::new();
    let mut faults = Vec::new();
    let mut ops = Vec::new();
    for key in KEYS {
        let from = random.below(50) * 10;
        for number in 0..1 + random.below(4) / 3 {
            let kind = [OpType::Ok, OpType::Ok, OpType::Ok, OpType::Fail, OpType::Info]
                [random.below(if number == 0 { 4 } else { 5 }) as usize];
            let from = from + number * 200;
            let asked = (1 + random.below(3)) * 100;
            let to = from + 10 + random.below(5) * 10;
            let given = if random.below(3) == 0 { (1 + random.below(3)) * 100 } else { asked };
            calls.push(Call { key, from, to, kind, lease: Some((asked, given)), present: false });
        }
        for _ in 0..random.below(5) {
            let begin = from + random.below(30) * 5 + random.below(2) * random.below(150) * 10;
            let end = begin + 1 + random.below(30);
            let present = random.below(2) == 0;
            let kind = [OpType::Ok, OpType::Ok, OpType::Ok, OpType::Info][random.below(4) as usize];
            calls.push(Call { key, from: begin, to: end, kind, lease: None, present });
        }
    }
    for number in 0..random.below(3) {
        // Faults are identified by their start times, so these must differ.
        let from = random.below(150) * 10 + 1 + number;
        let to = from + random.below(60) * 10;
        let effect =
            [Effect::Proven, Effect::Indeterminate, Effect::Skipped][random.below(3) as usize];
        let healing = match random.below(6) {
            0 => None,
            1 => Some((to, Effect::Indeterminate)),
            _ => Some((to, Effect::Proven)),
        };
        let name = if random.below(4) == 0 { "clock" } else { "kill" };
        let harmless = name == "clock" || effect == Effect::Skipped;
        let to = healing.filter(|healing| healing.1 == Effect::Proven).map(|(to, _)| to);
        faults.push(Fault { harmless, from, to });
        ops.push(injection(name, from, effect, healing));
    }
    for Call { key, from, to, kind, lease, present } in calls.iter().copied() {
        let of = |ms: u64| Value::Map(vec![("lease_ms".into(), Value::Int(ms as i64))]);
        let (f, asked, answer) = match lease {
            Some((asked, given)) => ("put-leased", of(asked), of(given)),
            None if present => ("read", Value::Nil, Value::Int(1)),
            None => ("read", Value::Nil, Value::Nil),
        };
        let [begin, end] = call(from, to, f, key, kind, answer);
        ops.push(vec![Op { value: Value::pair(key, asked), ..begin }, end]);
    }
    let history = history(ops);
    let analysis = LATE_MAX.check(&history, &Budget::unlimited());
    let (wrong, looked_at) = definition(&calls, &faults);
    let found: BTreeSet<(String, &str)> = analysis
        .anomalies
        .iter()
        .map(|found| (found.key.clone().unwrap_or_default(), found.kind.as_str()))
        .collect();
    let vacuous = looked_at == 0 && wrong.is_empty();
    let verdict = match (wrong.is_empty(), vacuous) {
        (false, _) => Verdict::Invalid,
        (true, true) => Verdict::Unknown,
        (true, false) => Verdict::Valid,
    };
    if let Some(lie) = false_witness(&history, &wrong) {
        return Err(format!("{lie:?} is confirmed: {calls:?} {faults:?}"));
    }
    if found == wrong && analysis.verdict == verdict {
        return Ok(wrong.len());
    }
    Err(format!("{found:?}, {:?}; not {wrong:?}: {calls:?} {faults:?}", analysis.verdict))
}

/// Random histories of two keys, with puts and faults of every outcome.
#[test]
fn leases_agree_with_their_definition() {
    let mut random = Random::new(0x5eed_1234_5678_9abc);
    let mut violated = 0;
    let mut valid = 0;
    for round in 0..fuzz() {
        match differs(&mut random) {
            Ok(0) => valid += 1,
            Ok(_) => violated += 1,
            Err(differs) => panic!("round {round}: {differs}"),
        }
    }
    assert!(violated > 300 && valid > 300, "{violated} {valid}");
}
