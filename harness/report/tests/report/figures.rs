//! RTO, RPO and availability of generated failovers, against a computation by the millisecond.

use deposed_checkers::Fencing;
use deposed_history::{LogEvent, Op, OpType};
use serde_json::{Value, json};

use crate::samples::{MS, Script};

/// The length of the load in milliseconds, like all times here.
const END: u64 = 8_000;

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Survives,
    Lost,
    Refused,
}

struct Write {
    from: u64,
    to: u64,
    fate: Fate,
}

/// A leader is cut off at `cut` and replaced at `takeover`. Until then it acknowledges writes that
/// are lost, or refuses them. An unrelated outage may precede that.
fn generate(seed: u64) -> (Vec<Write>, u64, u64) {
    let mut rng = fastrand::Rng::with_seed(seed);
    let cut = rng.u64(3_000..4_000);
    let takeover = rng.u64(4_500..7_000);
    let hiccup = 1_000..1_000 + rng.u64(0..900);
    let refuses_from = rng.u64(cut..takeover + 1_000);
    let mut writes = Vec::new();
    let mut from = 0;
    while from < END - 100 {
        let fate = match from {
            _ if hiccup.contains(&from) => Fate::Refused,
            _ if !(cut..takeover).contains(&from) => Fate::Survives,
            _ if from < refuses_from => Fate::Lost,
            _ => Fate::Refused,
        };
        let to = from + rng.u64(1..20);
        writes.push(Write { from, to, fate });
        // Now and then the client is idle for longer than the shortest outage.
        from = to + if rng.u8(..100) == 0 { 400 } else { rng.u64(1..40) };
    }
    writes.push(Write { from: END - 10, to: END, fate: Fate::Survives });
    (writes, cut, takeover)
}

/// Returns the start and length of each run of milliseconds between a first attempt and the next
/// write that survives.
fn waits(writes: &[Write]) -> Vec<(u64, u64)> {
    let mut waits = Vec::new();
    let mut since = None;
    for now in 0..=END {
        if writes.iter().any(|write| write.to == now && write.fate == Fate::Survives) {
            waits.extend(since.take().map(|since| (since, now - since)));
        }
        if writes.iter().any(|write| write.from == now) {
            since.get_or_insert(now);
        }
    }
    waits
}

#[test]
fn figures_match_an_independent_computation() {
    for seed in 0..40 {
        let (writes, cut, takeover) = generate(seed);
        let mut script = Script::default();
        let mut kept = Vec::new();
        script.fault("partition", cut, takeover + 500, "n1", &Value::Null);
        script.leaders(0, &[("n1", 1)]);
        script.leaders(takeover, &[("n2", 2)]);
        for write in &writes {
            let id = format!("a{}", write.from);
            let (node, epoch) = if write.from < takeover { ("n1", 1) } else { ("n2", 2) };
            let request = json!(["log", { "id": id, "value": 1 }]);
            let reply = json!(["log", { "id": id, "node": node, "epoch": epoch }]);
            script.operation(write.from, 0, node, "append", [request, reply]);
            let reply = script.0.last_mut().unwrap();
            reply.time = write.to * MS;
            reply.kind = if write.fate == Fate::Refused { OpType::Fail } else { OpType::Ok };
            kept.extend((write.fate == Fate::Survives).then_some(id));
        }
        script.0.push(Op { time: 9_000 * MS, ..LogEvent::FinalPhase.to_op() });
        script.operation(
            9_001,
            0,
            "n2",
            "read",
            [json!(["log", null]), json!(["log", { "values": kept }])],
        );
        let sample = script.check("failover-log", END / 1_000, &Fencing::default());
        let report = sample.report();

        let waits = waits(&writes);
        let outages =
            Vec::from_iter(waits.iter().map(|wait| wait.1 * MS).filter(|&ns| ns >= 250 * MS));
        let availability = 1.0 - outages.iter().sum::<u64>() as f64 / (END * MS) as f64;
        let during =
            waits.iter().filter(|(from, length)| *from <= takeover && cut <= from + length);
        let rto = during.map(|wait| wait.1 * MS).max();
        let lost = writes.iter().filter(|write| write.fate == Fate::Lost).count();

        let metrics = &report.metrics;
        let failover = &report.timeline.failovers[0];
        assert_eq!(
            (&metrics.outages_ns, &metrics.failover_ns),
            (&outages, &Vec::from_iter(rto)),
            "{seed}"
        );
        assert!((metrics.availability.unwrap() - availability).abs() < 1e-6, "{seed}");
        assert_eq!((metrics.lost_writes, failover.lost.len()), (Some(lost as u64), lost), "{seed}");
        let drawn = sample.file("report-timeline.svg").matches(r#"class="outage""#).count();
        assert!(drawn >= outages.len(), "{seed}");
    }
}
