//! Tests of anomaly names, witnesses and explanations.

use crate::{Analysis, Budget, Checker, EdgeKind, Linearizable, ModelKind, Verdict};
use deposed_history::{Header, History, Op, OpType, PRECONDITION, Position, Process, Value};

/// Parses an event such as `0 invoke write 1`. Values are numbers, `nil` or `from>to`; a fifth word
/// marks a precondition error.
pub(super) fn event(line: &str) -> Op {
    let words: Vec<&str> = line.split_whitespace().collect();
    let value = |text: &str| match text.split_once('>') {
        Some((from, to)) => Value::List(vec![number(from), number(to)]),
        None => number(text),
    };
    let process = Process::Client(words[0].parse().expect("a process"));
    let value = words.get(3).map_or(Value::Nil, |text| value(text));
    let op = Op::new(words[1].parse::<OpType>().expect("a kind"), process, words[2], value);
    let error = words.get(4).map_or(Value::Nil, |_| PRECONDITION.into());
    Op { error, ..op }
}

fn number(text: &str) -> Value {
    text.parse().map_or(Value::Nil, Value::Int)
}

fn check(kind: ModelKind, text: &str) -> Analysis {
    let ops: Vec<Op> = text
        .lines()
        .filter(|line| !line.trim().is_empty())
        .enumerate()
        .map(|(index, line)| Op { index: index as u64, ..event(line) })
        .collect();
    let history = History::from_ops(Header::default(), &ops);
    Linearizable::new(kind).check(&history, &Budget::unlimited())
}

fn explanation(analysis: &Analysis) -> String {
    let anomaly = &analysis.anomalies[0];
    let mut lines = vec![format!("{}: {}", anomaly.kind, anomaly.summary)];
    lines.extend(anomaly.sentences.clone());
    lines.join("\n")
}

#[test]
fn a_stale_read_has_a_three_operation_witness() {
    let analysis = check(
        ModelKind::CasRegister,
        "0 invoke write 1\n0 ok write 1\n\
         1 invoke write 2\n1 ok write 2\n\
         3 invoke read\n3 ok read 2\n\
         2 invoke read\n2 ok read 1\n\
         0 invoke write 3\n0 ok write 3",
    );
    assert_eq!(
        explanation(&analysis),
        "stale-read: process 2 read 1 after the value had become 2\n\
         Let T1 = process 0 wrote 1 (ops 0 to 1).\n\
         Let T2 = process 1 wrote 2 (ops 2 to 3).\n\
         Let T3 = process 2 read 1 (ops 6 to 7).\n\
         Then T1 comes before T2, because T1 had returned before T2 was invoked.\n\
         Then T2 comes before T3, because T2 had returned before T3 was invoked.\n\
         Then T3 comes before T2, because 1 was written only once, before 2, so T3, which read 1, \
         must precede the write that replaced it.\n\
         Each comes before the other: a contradiction."
    );
    assert_eq!(analysis.anomalies[0].witness, [0, 2, 6].map(Position::new));
}

#[test]
fn a_cas_that_only_a_read_contradicts_is_not_a_lost_update() {
    let analysis = check(
        ModelKind::CasRegister,
        "0 invoke write 1\n1 invoke write 2\n0 ok write 1\n1 ok write 2\n\
         2 invoke read\n2 ok read 1\n\
         0 invoke cas 2>3\n0 ok cas 2>3",
    );
    assert_eq!(analysis.anomalies[0].kind, "not-linearizable");
}

#[test]
fn two_cas_on_one_value_are_a_lost_update() {
    let analysis = check(
        ModelKind::CasRegister,
        "0 invoke write 1\n0 ok write 1\n\
         1 invoke cas 1>2\n2 invoke cas 1>3\n1 ok cas 1>2\n2 ok cas 1>3",
    );
    assert_eq!(analysis.anomalies[0].kind, "lost-update");
    assert_eq!(analysis.anomalies[0].witness, [0, 2, 3].map(Position::new));
}

#[test]
fn a_read_of_a_failed_write_names_that_write() {
    let analysis =
        check(ModelKind::Register, "0 invoke write 7\n0 fail write 7\n1 invoke read\n1 ok read 7");
    assert_eq!(analysis.anomalies[0].kind, "read-of-unwritten-value");
    assert!(
        explanation(&analysis)
            .contains("(the write of process 0 at op 0 failed, so it did not happen)")
    );
}

#[test]
fn an_unwritten_value_has_a_single_operation_witness() {
    let repeated = "0 invoke write 1\n0 ok write 1\n0 invoke write 1\n0 ok write 1\n";
    let unwritten = check(ModelKind::CasRegister, &format!("{repeated}1 invoke read\n1 ok read 7"));
    assert_eq!(
        explanation(&unwritten),
        "read-of-unwritten-value: process 1 read 7, which nobody wrote\n\
         Let T1 = process 1 read 7 (ops 4 to 5).\n\
         No operation that may have taken effect wrote 7, and the initial value was nil: a contradiction."
    );
    let early = format!(
        "{repeated}1 invoke cas 7>1\n1 ok cas 7>1\n0 invoke write 7\n0 ok write 7\n\
         0 invoke write 7\n0 ok write 7"
    );
    assert_eq!(
        explanation(&check(ModelKind::CasRegister, &early)),
        "future-read: process 1 changed 7 to 1 before anybody wrote 7\n\
         Let T1 = process 1 changed 7 to 1 (ops 4 to 5).\n\
         Nobody had begun to write 7 when T1 returned, and the initial value was nil: a contradiction."
    );
}

#[test]
fn the_first_operation_can_be_the_whole_witness() {
    let analysis = check(ModelKind::Register, "0 invoke read\n0 ok read 7");
    assert_eq!(analysis.verdict, Verdict::Invalid);
    assert_eq!(analysis.anomalies[0].witness, [0].map(Position::new));
}

#[test]
fn a_long_history_is_reduced_to_a_window() {
    let mut text = String::new();
    for round in 0..200 {
        let v = round % 3;
        text += &format!("0 invoke write {v}\n0 ok write {v}\n1 invoke read\n1 ok read {v}\n");
    }
    text += "0 invoke write 1\n0 ok write 1\n1 invoke read\n1 ok read 2\n";
    for _ in 0..200 {
        text += "0 invoke write 0\n0 ok write 0\n1 invoke read\n1 ok read 0\n";
    }
    let analysis = check(ModelKind::CasRegister, &text);
    assert_eq!(analysis.anomalies[0].witness, [800, 802].map(Position::new));
    assert_eq!(
        explanation(&analysis),
        "stale-read: process 1 read 2, which no order of 2 operations allows\n\
         Let T1 = process 0 wrote 1 (ops 800 to 801).\n\
         Let T2 = process 1 read 2 (ops 802 to 803).\n\
         Starting from any state:\n\
         Then T1 comes before T2, because T1 had returned before T2 was invoked.\n\
         After T1, the value is 1, so T2 cannot happen.\n\
         So there is no legal order, and yet process 1 read 2: a contradiction."
    );
}

#[test]
fn search_violations_get_standard_names() {
    let name = |kind, text: &str| check(kind, text).anomalies[0].kind.to_string();
    let cas = |text: &str| name(ModelKind::CasRegister, text);
    // Repeated values leave no precedence graph.
    let twice = "0 invoke write 1\n0 ok write 1\n0 invoke write 2\n0 ok write 2\n\
                 0 invoke write 1\n0 ok write 1\n0 invoke write 2\n0 ok write 2\n";
    assert_eq!(cas(&format!("{twice}1 invoke read\n1 ok read 1")), "stale-read");
    assert_eq!(cas(&format!("{twice}1 invoke read\n1 ok read 3")), "read-of-unwritten-value");
    assert_eq!(
        cas(&format!("{twice}1 invoke read\n1 ok read 3\n0 invoke write 3\n0 ok write 3")),
        "future-read"
    );
    assert_eq!(cas(&format!("{twice}1 invoke read\n1 ok read nil")), "stale-read");
    // An open write of the value may yet have come in between.
    let open = format!("2 invoke write 1\n{twice}1 invoke read\n1 ok read 1\n");
    assert_eq!(
        cas(&format!("{open}1 invoke read\n1 ok read 2\n1 invoke read\n1 ok read 1")),
        "not-linearizable"
    );
    assert_eq!(
        cas(&format!(
            "{twice}0 invoke write 5\n0 ok write 5\n1 invoke cas 5>6\n2 invoke cas 5>7\n\
             1 ok cas 5>6\n2 ok cas 5>7"
        )),
        "lost-update"
    );
    let held = "0 invoke acquire\n0 ok acquire\n1 invoke acquire\n1 ok acquire\n";
    assert_eq!(name(ModelKind::Mutex, held), "held-twice");
    let missing = "0 invoke add 1\n0 ok add 1\n1 invoke read\n1 ok read nil";
    assert_eq!(name(ModelKind::Set, missing), "stale-read");
}

#[test]
fn vacuous_and_malformed_histories_are_explained() {
    let analysis = check(ModelKind::Register, "");
    assert_eq!(analysis.undecided[0].reason, "vacuous: no operation succeeded");
    let analysis = check(ModelKind::Register, "0 invoke cas 1>2\n0 ok cas 1>2");
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert_eq!(
        analysis.undecided[0].reason,
        "op 0: the model register has no operation cas (it has read, write)"
    );
}

#[test]
fn queue_anomalies_are_classified() {
    let name = |text: &str| {
        let analysis = check(ModelKind::FifoQueue, text);
        let anomaly = &analysis.anomalies[0];
        (anomaly.kind.to_string(), Vec::from_iter(anomaly.witness.iter().map(|at| at.index())))
    };
    let two = "0 invoke enqueue 1\n0 ok enqueue 1\n0 invoke enqueue 2\n0 ok enqueue 2\n";
    let got = |v| format!("1 invoke dequeue\n1 ok dequeue {v}\n");
    assert_eq!(name(&got("7")), ("dequeue-of-unknown-value".into(), vec![0]));
    let twice = format!("{two}{}{}", got("1"), got("1"));
    assert_eq!(name(&twice), ("duplicate-dequeue".into(), vec![0, 4, 6]));
    let overtaken = format!("{two}{}", got("2"));
    assert_eq!(name(&overtaken), ("out-of-order".into(), vec![0, 2, 4]));
    let empty = format!("{two}{}{}", got("1"), got("nil"));
    assert_eq!(name(&empty), ("false-empty".into(), vec![2, 6]));
}

#[test]
fn explanations_name_the_read_that_consumed_a_pending_write() {
    let analysis = check(
        ModelKind::Register,
        "10 invoke write 1\n11 invoke write 1\n12 invoke write 4\n\
         0 invoke write 2\n0 ok write 2\n1 invoke read\n1 ok read 4\n\
         2 invoke read\n2 ok read 1\n3 invoke read\n3 ok read 4",
    );
    let text = explanation(&analysis);
    assert!(text.contains("Let T3 = process 12 wrote 4"), "{text}");
    assert!(
        text.contains("Then T3 comes before T5, because T5 is possible only after T3."),
        "{text}"
    );
    // It comes before T6 too, but only because T5 does.
    assert_eq!(text.matches("is possible only after").count(), 1, "{text}");
}

#[test]
fn search_witnesses_have_dependency_edges() {
    let analysis = check(
        ModelKind::FifoQueue,
        "0 invoke enqueue 1\n0 ok enqueue 1\n\
         1 invoke enqueue 2\n1 ok enqueue 2\n\
         2 invoke dequeue\n2 ok dequeue 2\n\
         3 invoke dequeue\n3 ok dequeue 1",
    );
    let edges = analysis.anomalies[0]
        .edges
        .iter()
        .map(|edge| (edge.from.index(), edge.to.index(), edge.kind));
    assert_eq!(
        edges.collect::<Vec<(usize, usize, EdgeKind)>>(),
        [
            (0, 2, EdgeKind::RealTime),
            (2, 4, EdgeKind::WriteRead),
            (0, 6, EdgeKind::WriteRead),
            (4, 6, EdgeKind::RealTime),
            (2, 4, EdgeKind::DeadEnd),
        ]
    );
    let text = explanation(&analysis);
    assert!(
        text.contains("Then T2 comes before T3, because T3 is possible only after T2."),
        "{text}"
    );
    assert!(text.contains("After T1, T2, the queue holds 1, 2, so T3 cannot happen."), "{text}");
}
