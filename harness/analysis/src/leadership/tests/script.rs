//! Small scripted histories of polls, writes and pauses, for tests.

use deposed_history::{
    Effect, Evidence, FaultAction, FaultEvent, Header, History, Leader, Leadership, Op, OpType,
    Process, Server, Value,
};

use crate::SECOND;

/// Builds a keyed history with an event every quarter of a second. Nodes have one letter.
///
/// | word             | meaning                                                          |
/// |------------------|------------------------------------------------------------------|
/// | `lead:a1/x+b`    | a poll in which a leads group x in epoch 1, and b also leads     |
/// | `w:a1@k`         | a write to key k whose reply names a in epoch 1                  |
/// | `via:a`          | a write by a client of a, whose reply names no node              |
/// | `renew:a`        | the same for a renewal, and `delete:a` for a deletion            |
/// | `fail:a@k`       | a write that fails                                               |
/// | `pause:a heal:a` | a proven pause                                                   |
pub(crate) fn history(script: &str) -> History {
    let mut ops = Vec::new();
    let mut id = 0;
    for (word, rest) in script.split_whitespace().map(|word| word.split_once(':').unwrap()) {
        let (rest, key) = rest.split_once('@').unwrap_or((rest, "k"));
        let reports = rest.split_terminator('+').map(|report| {
            let (name, group) = report.split_once('/').unzip();
            let (node, epoch) = name.unwrap_or(report).split_at(1);
            Leader { node: node.into(), epoch: epoch.parse().ok(), group: group.map(Into::into) }
        });
        let leaders: Vec<Leader> = reports.collect();
        if word == "lead" {
            ops.push(
                Leadership { leaders, within_ns: SECOND / 4, ..Leadership::default() }.to_op(),
            );
            continue;
        }
        let Leader { node, epoch, .. } = &leaders[0];
        if let "pause" | "heal" = word {
            id += u64::from(word == "pause");
            let action = if word == "pause" { FaultAction::Inject } else { FaultAction::Heal };
            let proven =
                Evidence { effect: Effect::Proven, summary: String::new(), figures: Value::Nil };
            ops.extend([None, Some(proven)].map(|evidence| {
                let fault = "pause".into();
                let spec = "pause".into();
                let nodes = vec![node.clone()];
                FaultEvent {
                    disturbances: Default::default(),
                    fault,
                    id,
                    spec,
                    action,
                    choice: Value::Nil,
                    nodes,
                    evidence,
                }
                .to_op()
            }));
            continue;
        }
        let end = if word == "fail" { OpType::Fail } else { OpType::Ok };
        let f = if let "renew" | "delete" = word { word } else { "write" };
        let server = (word == "w").then_some(Server { node, epoch: *epoch, leader: true });
        ops.extend([OpType::Invoke, end].map(|kind| Op {
            node: Some(node.as_str().into()),
            server: server.map(Server::to_value).into(),
            ..Op::new(kind, Process::Client(0), f, Value::pair(key, 1))
        }));
    }
    (0..).zip(&mut ops).for_each(|(index, op)| (op.index, op.time) = (index, index * SECOND / 4));
    History::from_ops(Header { keyed: true, ..Header::default() }, &ops)
}
