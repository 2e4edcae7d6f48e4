//! Parses a register history into operations over interned values.

use deposed_history::{History, Outcome, Word};

use super::{CompactOp, F};
use crate::budget::Reservation;
use crate::interner::Interner;
use crate::linearizable::model::{CallView, Malformed, Model as _};
use crate::linearizable::models::Register;
use crate::linearizable::subhistory::interval;
use crate::{Budget, Exhausted};

/// The operations on one register, sorted by invocation time.
#[derive(Debug)]
pub(crate) struct Compact {
    pub(crate) calls: Vec<CompactOp>,
    /// Values are numbered `0..values`, and 0 is the initial value.
    pub(crate) values: u32,
}

/// Parses the operations at the indices `calls`, dropping those that constrain nothing. The inner
/// error is the first malformed operation.
pub(crate) fn compact(
    history: &History,
    calls: &[u32],
    keyed: bool,
    model: Register,
    budget: &Budget,
) -> Result<Result<Compact, (u32, Malformed)>, Exhausted> {
    let mut register = Compact { calls: Vec::with_capacity(calls.len()), values: 1 };
    let (mut numbers, mut memory) = (Interner::default(), Reservation::new(budget));
    let is_initial = |word: Word| match model.initial {
        Some(initial) => history.view(word).as_int() == Some(initial.into()),
        None => word.is_nil(),
    };
    for index in budget.pace(calls) {
        let index = *index?;
        let call = history.calls()[index as usize];
        let view = CallView::new(history, call, keyed);
        let mut number = |word| match numbers.find(history, word) {
            Some(number) => number,
            None if is_initial(word) => 0,
            None => {
                numbers.insert(history, word, register.values);
                register.values += 1;
                register.values - 1
            }
        };
        let word = view.word(history);
        let (f, value, new) = match (view.f(), call.outcome(), history.word_pair(word)) {
            ("read", Outcome::Ok, _) => (F::Read, number(word), 0),
            ("read", ..) | ("write", Outcome::Fail, _) => continue,
            ("write", ..) => (F::Write, number(word), 0),
            (_, Outcome::Fail, _) if !view.is_precondition() => continue,
            ("cas", outcome, Some((from, to))) if model.cas => {
                match (outcome, number(from), number(to)) {
                    (Outcome::Fail, from, _) => (F::FailedCas, from, 0),
                    (_, from, to) if from != to => (F::Cas, from, to),
                    // A cas that leaves the value unchanged is a read.
                    (Outcome::Ok, from, _) => (F::Read, from, 0),
                    (Outcome::Info, ..) => continue,
                }
            }
            _ => {
                let error = model.parse(&view).err();
                return Ok(Err((index, error.unwrap_or_else(|| view.bad_value("[expected new]")))));
            }
        };
        let (inv, ret) = interval(call);
        register.calls.push(CompactOp { inv, ret, f, value, new });
        memory.hold(2 * numbers.bytes() as u64)?;
    }
    Ok(Ok(register))
}
