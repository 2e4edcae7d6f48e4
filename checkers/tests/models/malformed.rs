//! Malformed operations: the prefix before one is still checked, and anything that it could explain
//! is undecided.

use deposed_checkers::{
    Analysis, Budget, Checker, Consistency, Linearizable, ListAppend, ModelKind, RwRegister,
    Undecided, Verdict,
};
use deposed_history::{Header, History, Op, OpType, Position, Process, Value};

/// Events: process, kind, function, value.
type Events<'a> = &'a [(u32, OpType, &'a str, Value)];

fn history(events: Events<'_>) -> History {
    let ops: Vec<Op> = (0..)
        .zip(events)
        .map(|(index, (process, kind, f, value))| Op {
            index,
            ..Op::new(*kind, Process::Client(*process), f, value.clone())
        })
        .collect();
    History::from_ops(Header::default(), &ops)
}

/// Returns the events of a successful operation by process 0.
fn call(f: &str, value: Value) -> [(u32, OpType, &str, Value); 2] {
    [(0, OpType::Invoke, f, value.clone()), (0, OpType::Ok, f, value)]
}

fn linearizable(events: Events<'_>) -> Analysis {
    Linearizable::new(ModelKind::CasRegister).check(&history(events), &Budget::unlimited())
}

fn undecided(analysis: &Analysis) -> &Undecided {
    assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
    &analysis.undecided[0]
}

/// The undecided window starts at the malformed operation.
#[test]
fn a_register_is_checked_up_to_the_malformed_op() {
    let one = Value::Int(1);
    let two = Value::Int(2);
    let before = [call("write", one.clone()), call("read", one.clone())].concat();
    let malformed = [call("frobnicate", Value::Nil), call("read", two.clone())].concat();
    let analysis = linearizable(&[before.clone(), malformed.clone()].concat());
    let open = undecided(&analysis);
    assert_eq!(open.window, (Position::new(4), Position::new(7)));
    assert!(open.reason.starts_with("op 4: "), "{open:?}");
    let known = "the 2 operations that returned before op 4 have a legal order";
    assert_eq!(open.known.as_deref(), Some(known));
    // A violation before the malformed operation is still reported.
    let stale = [call("write", two.clone()), call("read", one)].concat();
    let analysis = linearizable(&[before, stale, malformed.clone()].concat());
    assert_eq!(analysis.verdict, Verdict::Invalid, "{analysis:#?}");
    // A concurrent operation may have observed its effect.
    let open = [(1, OpType::Invoke, "read", Value::Nil)];
    let end = [(1, OpType::Ok, "read", Value::Int(9))];
    let analysis = linearizable(&[&open[..], &malformed, &end].concat());
    assert_eq!(undecided(&analysis).window.0.index(), 1);
}

#[test]
fn transactions_are_checked_up_to_the_malformed_op() {
    let consistency = Consistency::default();
    let list = |values: &[i64]| Value::List(values.iter().map(|&v| Value::Int(v)).collect());
    for append in [true, false] {
        let checker: Box<dyn Checker> = match append {
            true => Box::new(ListAppend { consistency }),
            false => Box::new(RwRegister { consistency }),
        };
        let word = if append { "append" } else { "w" };
        let seen = |values: &[i64]| match values.last() {
            Some(&last) if !append => Value::Int(last),
            _ => list(values),
        };
        let mop = |f: &str, value| {
            call("txn", Value::List(vec![Value::List(vec![f.into(), "x".into(), value])]))
        };
        let before = [mop(word, Value::Int(1)), mop("r", seen(&[1]))].concat();
        let after = [mop("pop", Value::Nil), mop("r", seen(&[1, 2]))].concat();
        let events = [before, after].concat();
        let analysis = checker.check(&history(&events), &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Unknown, "{analysis:#?}");
        for open in &analysis.undecided {
            assert_eq!(open.window, (Position::new(4), Position::new(7)), "{open:?}");
        }
        // The history is undecided from the second write of a value.
        let twice = [mop(word, Value::Int(1)), mop("r", seen(&[1])), mop(word, Value::Int(1))];
        let analysis = checker.check(&history(&twice.concat()), &Budget::unlimited());
        assert!(analysis.summary.ends_with("strict-serializable not decided"), "{analysis:#?}");
        assert_eq!(undecided(&analysis).window.0.index(), 4, "{analysis:#?}");
        // A stale read before the second write stands, although that makes the value ambiguous.
        let nothing = if append { list(&[]) } else { Value::Nil };
        let stale = [mop(word, Value::Int(1)), mop("r", nothing), mop(word, Value::Int(1))];
        let analysis = checker.check(&history(&stale.concat()), &Budget::unlimited());
        assert_eq!(analysis.verdict, Verdict::Invalid, "{analysis:#?}");
    }
}
