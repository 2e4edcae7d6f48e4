//! Support for `[version value]` register values, as used by Jepsen's etcd tests.

use deposed_history::{History, HistoryBuilder, Op, Value};

use crate::Analysis;

/// Calls `decide` on the history with versions stripped; the versions themselves are not checked. A
/// versioned history is recognized by its first read being invoked with `[nil nil]`.
pub(crate) fn without_versions(
    history: &History,
    keyed: bool,
    decide: impl FnOnce(&History) -> Analysis,
) -> Analysis {
    let mut invocations = history.calls().iter().map(|call| history.op(call.invocation()));
    let first = invocations.find(|op| op.f() == "read").map(|op| op.value());
    let first = if keyed { first.and_then(|pair| Some(pair.as_pair()?.1)) } else { first };
    let versioned = first.and_then(|value| value.as_pair());
    if !versioned.is_some_and(|(version, value)| version.is_nil() && value.is_nil()) {
        return decide(history);
    }
    let mut builder = HistoryBuilder::new(history.header().clone());
    for op in history.ops() {
        let mut op: Op = op.to_op();
        let value = match &mut op.value {
            Value::List(pair) if keyed && pair.len() == 2 => &mut pair[1],
            value => value,
        };
        if let Value::List(pair) = value
            && pair.len() == 2
        {
            *value = pair.swap_remove(1);
        }
        builder.push(&op);
    }
    decide(&builder.finish())
}
