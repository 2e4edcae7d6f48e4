//! Checks a custom model, a stack, that implements only the required methods.

use deposed_checkers::linearizable::{CallView, Malformed, Model, Reductions};
use deposed_checkers::{Budget, Checker, Linearizable, Verdict};
use deposed_history::{Outcome, Value, read_str};

/// A stack with `push` and `pop`.
struct Stack;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum StackOp {
    Push(Value),
    /// The popped value, or `None` if the pop is indeterminate.
    Pop(Option<Value>),
}

impl Model for Stack {
    type State = Vec<Value>;
    type Op = StackOp;

    fn name(&self) -> &str {
        "stack"
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<StackOp>, Malformed> {
        match (call.f(), call.outcome()) {
            (_, Outcome::Fail) => Ok(None),
            ("push", _) => Ok(Some(StackOp::Push(call.owned()))),
            ("pop", Outcome::Ok) => Ok(Some(StackOp::Pop(Some(call.owned())))),
            ("pop", Outcome::Info) => Ok(Some(StackOp::Pop(None))),
            _ => Err(call.unknown_function(self.name(), "push, pop")),
        }
    }

    fn init(&self) -> Vec<Value> {
        Vec::new()
    }

    fn step(&self, stack: &Vec<Value>, op: &StackOp) -> Option<Vec<Value>> {
        let mut stack = stack.clone();
        match op {
            StackOp::Push(value) => stack.push(value.clone()),
            StackOp::Pop(popped) => {
                let top = stack.pop()?;
                if popped.as_ref().is_some_and(|popped| *popped != top) {
                    return None;
                }
            }
        }
        Some(stack)
    }

    fn describe(&self, op: &StackOp) -> String {
        match op {
            StackOp::Push(value) => format!("pushed {value}"),
            StackOp::Pop(Some(value)) => format!("popped {value}"),
            StackOp::Pop(None) => "popped something".into(),
        }
    }
}

impl Reductions for Stack {}

/// Pushes 1 and 2 concurrently, then 3; times out one pop; then pops `popped`.
fn verdict(popped: &[i64]) -> Verdict {
    let mut text = String::from(
        "{:process 0, :type :invoke, :f :push, :value 1}\n\
         {:process 1, :type :invoke, :f :push, :value 2}\n\
         {:process 0, :type :ok, :f :push, :value 1}\n\
         {:process 1, :type :ok, :f :push, :value 2}\n\
         {:process 0, :type :invoke, :f :push, :value 3}\n\
         {:process 0, :type :ok, :f :push, :value 3}\n\
         {:process 2, :type :invoke, :f :pop, :value nil}\n\
         {:process 2, :type :info, :f :pop, :value nil}\n",
    );
    for value in popped {
        text += "{:process 0, :type :invoke, :f :pop, :value nil}\n";
        text += &format!("{{:process 0, :type :ok, :f :pop, :value {value}}}\n");
    }
    let history = read_str(&text).expect("a history").history;
    let analysis = Linearizable::with_model(Stack).check(&history, &Budget::unlimited());
    assert_eq!(analysis.anomalies.is_empty(), analysis.verdict == Verdict::Valid, "{analysis:#?}");
    analysis.verdict
}

#[test]
fn a_custom_model_is_checked() {
    for possible in [&[3, 2, 1][..], &[3, 1, 2], &[2, 1], &[1, 2], &[3, 1], &[]] {
        assert_eq!(verdict(possible), Verdict::Valid, "{possible:?}");
    }
    for impossible in [&[1, 3][..], &[2, 3], &[3, 3], &[1, 1], &[4], &[3, 2, 1, 1]] {
        assert_eq!(verdict(impossible), Verdict::Invalid, "{impossible:?}");
    }
}
