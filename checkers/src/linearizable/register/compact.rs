//! The calls on registers as numbers: values are interned, events are times.

use std::sync::Mutex;

use deposed_history::{Call, History, Outcome, PRECONDITION, Symbol, ValueRef, Word};
use rustc_hash::FxHashMap;

use super::call::{Deed, F, RegisterCall};
use super::renumbering::Renumbering;
use crate::linearizable::NEVER;
use crate::linearizable::model::{CallView, Malformed, Model as _};
use crate::linearizable::models::Register;
use crate::parallel::in_parallel;
use crate::reservation::Reservation;
use crate::{Budget, Exhausted};

/// The calls on one register, in the order of their invocations.
#[derive(Debug)]
pub(crate) struct Compact {
    pub(crate) calls: Vec<RegisterCall>,
    /// Values are `0..values`; 0 is the initial one.
    pub(crate) values: u32,
}

/// Reads the calls of one object; `calls` are indices into the history's. Indeterminate reads,
/// failed calls that observed nothing and indeterminate cas to the same value are left out, and
/// a cas to the same value that happened is a read. The inner error is the first call that does not fit.
pub(crate) fn compact(
    history: &History,
    calls: &[u32],
    keyed: bool,
    model: Register,
    budget: &Budget,
) -> Result<Result<Compact, (u32, Malformed)>, Exhausted> {
    let functions = Functions::of(history, model);
    let raw = RawValues::of(model);
    let mut compact = Vec::with_capacity(calls.len());
    for index in budget.pace(calls) {
        let index = *index?;
        let call = history.calls()[index as usize];
        let view = CallView::new(history, call, keyed);
        let symbol = history.op(call.invoke).f_symbol();
        match functions.classify(history, symbol, call, || view.word(history)) {
            Said::Nothing => {}
            Said::This(said) => compact.push(register_call(history, &raw, call, said)),
            Said::Nonsense => {
                // The model itself says best what is wrong with a call.
                let why = model.parse(&view).err();
                let why = why.unwrap_or_else(|| view.bad_value("a register's value"));
                return Ok(Err((index, why)));
            }
        }
    }
    Ok(Ok(Renumbering::new().dense(vec![compact])))
}

/// The calls on one register as they were found, piece by piece, under a numbering of values that is
/// yet to be made [dense](Renumbering::dense).
pub(crate) type Pieces = Vec<Vec<RegisterCall>>;

/// All registers of a history.
pub(crate) struct Registers {
    /// In the order of their first call.
    pub(crate) pieces: Vec<Pieces>,
    /// Of all calls.
    pub(crate) memory: Reservation,
}

/// Calls that are read without a look at the clock.
const CALLS_PER_LOOK: usize = 1 << 16;

/// Registers of fewer calls in a piece take more memory when all are read at once than when one is after the other.
const CALLS_PER_REGISTER: usize = 4;

/// Bytes a register takes in each piece besides its calls, in tables that grow.
const BYTES_PER_REGISTER: usize = 300;

/// Reads all registers of a history at once, on as many threads as the budget allows. One pass:
/// histories of many keys are much larger than caches. `None` if some call does not fit, or there are very many
/// registers.
pub(crate) fn load(
    history: &History,
    keyed: bool,
    model: Register,
    budget: &Budget,
) -> Result<Option<Registers>, Exhausted> {
    let calls = history.calls();
    let mut memory = Reservation::new(budget);
    // One register needs no more pieces than threads; of several, small pieces stay in caches.
    let share = if keyed { 0 } else { calls.len().div_ceil(budget.threads) };
    let share = share.max(CALLS_PER_LOOK);
    // The pieces of one register are copied behind the first.
    let copied = if keyed { 0 } else { calls.len().saturating_sub(share) };
    let mut bytes = (calls.len() + copied) * size_of::<RegisterCall>();
    memory.hold(bytes as u64)?;
    let raw = RawValues::of(model);
    let functions = Functions::of(history, model);
    let loader = Loader { history, keyed, functions: &functions, raw: &raw };
    let starts: Vec<usize> = (0..calls.len()).step_by(share).collect();
    let pieces = in_parallel(budget.threads, starts, |start| {
        let end = (start + share).min(calls.len());
        let room = if start == 0 { calls.len() } else { end - start };
        loader.piece(&calls[start..end], room, budget)
    });
    let mut keys = Keys::default();
    let mut registers: Vec<Pieces> = Vec::new();
    if !keyed {
        registers.push(Vec::with_capacity(pieces.len()));
    }
    for piece in pieces {
        let Some(piece) = piece? else { return Ok(None) };
        bytes += piece.len() * BYTES_PER_REGISTER;
        for (key, calls) in piece {
            let at = key.map_or(0, |key| keys.number(history, key));
            if at == registers.len() {
                registers.push(Vec::new());
            }
            registers[at].push(calls);
        }
        memory.hold(bytes as u64)?;
    }
    Ok(Some(Registers { pieces: registers, memory }))
}

/// Reads pieces of a history.
struct Loader<'a> {
    history: &'a History,
    keyed: bool,
    functions: &'a Functions,
    raw: &'a RawValues<'a>,
}

impl Loader<'_> {
    /// Calls by their key, in the order of the keys' first call. Without keys there is room for
    /// so many. `None` if some call does not fit, or there are very many registers.
    fn piece(
        &self,
        calls: &[Call],
        room: usize,
        budget: &Budget,
    ) -> Result<Option<Vec<Keyed>>, Exhausted> {
        let mut keys = Keys::default();
        let mut registers: Vec<Keyed> = Vec::new();
        if !self.keyed {
            registers.push((None, Vec::with_capacity(room)));
        }
        for calls in calls.chunks(CALLS_PER_LOOK) {
            budget.check()?;
            let fits = self.append(calls, &mut keys, &mut registers);
            if !fits || registers.len() > CALLS_PER_LOOK / CALLS_PER_REGISTER {
                return Ok(None);
            }
        }
        Ok(Some(registers))
    }

    /// Appends calls to their registers. False if one does not fit.
    fn append<'h>(
        &'h self,
        calls: &[Call],
        keys: &mut Keys<'h>,
        registers: &mut Vec<Keyed>,
    ) -> bool {
        let Self { history, keyed, functions, raw } = *self;
        for &call in calls {
            let invoke = history.op(call.invoke);
            let (at, argument) = if keyed {
                let Some((key, argument)) = history.word_pair(invoke.word()) else {
                    // Without a key it must at least say nothing.
                    let silent = call.complete().is_none_or(|at| history.op(at).pair().is_none());
                    if call.outcome() == Outcome::Fail && silent {
                        continue;
                    }
                    return false;
                };
                let at = keys.number(history, key);
                if at == registers.len() {
                    registers.push((Some(key), Vec::new()));
                }
                (at, argument)
            } else {
                (0, invoke.word())
            };
            let value = || {
                let answer = call.complete().filter(|_| call.outcome() == Outcome::Ok);
                let result = answer.and_then(|at| {
                    let result = history.op(at).word();
                    if keyed { history.word_pair(result).map(|pair| pair.1) } else { Some(result) }
                });
                result.filter(|value| !value.is_nil()).unwrap_or(argument)
            };
            match functions.classify(history, invoke.f_symbol(), call, value) {
                Said::Nothing => {}
                Said::This(said) => {
                    registers[at].1.push(register_call(history, raw, call, said));
                }
                Said::Nonsense => return false,
            }
        }
        true
    }
}

/// Calls on one register, with its key if there are several.
type Keyed = (Option<Word>, Vec<RegisterCall>);

#[inline(always)]
fn register_call<'h>(
    history: &'h History,
    raw: &RawValues<'h>,
    call: Call,
    (f, a, b): (F, Word, Word),
) -> RegisterCall {
    let ret = match (call.outcome(), call.complete()) {
        (Outcome::Ok | Outcome::Fail, Some(position)) => position + 1,
        _ => NEVER,
    };
    let (a, b) = (raw.number(history, a), raw.number(history, b));
    // A cas to the same value, if it happened, only looked.
    let (f, b) = if f == F::Cas && a == b { (F::Read, 0) } else { (f, b) };
    RegisterCall::new(call.invoke + 1, ret, Deed::new(f, a, b))
}

/// What a call says.
enum Said {
    Nothing,
    /// Nil stands for a value that there is none of.
    This((F, Word, Word)),
    Nonsense,
}

/// The functions of a register as a history numbers them.
struct Functions {
    read: Option<Symbol>,
    write: Option<Symbol>,
    cas: Option<Symbol>,
}

impl Functions {
    fn of(history: &History, model: Register) -> Self {
        Self {
            read: history.symbol("read"),
            write: history.symbol("write"),
            cas: history.symbol("cas").filter(|_| model.cas),
        }
    }

    #[inline(always)]
    fn classify(
        &self,
        history: &History,
        f: Symbol,
        call: Call,
        value: impl FnOnce() -> Word,
    ) -> Said {
        let f = Some(f);
        if f == self.read {
            return match call.outcome() {
                Outcome::Ok => Said::This((F::Read, value(), Word::NIL)),
                _ => Said::Nothing,
            };
        }
        if f == self.write {
            return match call.outcome() {
                Outcome::Fail => Said::Nothing,
                _ => Said::This((F::Write, value(), Word::NIL)),
            };
        }
        let observed = || {
            let error = |at| history.op(at).error();
            call.complete().is_some_and(|at| error(at).as_str() == Some(PRECONDITION))
        };
        if call.outcome() == Outcome::Fail && !observed() {
            return Said::Nothing;
        }
        if f != self.cas {
            return Said::Nonsense;
        }
        let Some((from, to)) = history.word_pair(value()) else { return Said::Nonsense };
        match call.outcome() {
            Outcome::Fail => Said::This((F::Miss, from, Word::NIL)),
            Outcome::Info if history.view(from) == history.view(to) => Said::Nothing,
            _ => Said::This((F::Cas, from, to)),
        }
    }
}

/// Keys as numbers from 0, in the order of their first call.
#[derive(Default)]
struct Keys<'h> {
    /// Of small whole numbers, the number of the key + 1.
    small: Vec<u32>,
    others: FxHashMap<ValueRef<'h>, u32>,
    count: u32,
}

/// Keys below this need no hashing.
const SMALL_KEYS: i64 = 1 << 16;

impl<'h> Keys<'h> {
    #[inline]
    fn number(&mut self, history: &'h History, key: Word) -> usize {
        let at = match key.small_int() {
            Some(n) if (0..SMALL_KEYS).contains(&n) => {
                let n = n as usize;
                if n >= self.small.len() {
                    self.small.resize((n + 1).next_power_of_two(), 0);
                }
                &mut self.small[n]
            }
            _ => self.others.entry(history.view(key)).or_insert(0),
        };
        if *at == 0 {
            self.count += 1;
            *at = self.count;
        }
        *at as usize - 1
    }
}

/// Values as sparse numbers: nil is 0, small whole numbers are themselves and one more, texts go by
/// their symbols from [`TEXTS`] on, and the others are counted from [`OTHERS`] on. The initial value changes places
/// with nil. Threads share it.
struct RawValues<'h> {
    initial: u32,
    others: Mutex<FxHashMap<ValueRef<'h>, u32>>,
}

const TEXTS: u32 = 1 << 31;
const OTHERS: u32 = TEXTS + (1 << 30);

impl<'h> RawValues<'h> {
    fn of(model: Register) -> Self {
        // No number as great as the greatest is the beginning of anything.
        let initial = model.initial.map_or(0, |initial| initial.saturating_add(1).min(TEXTS - 1));
        Self { initial, others: Mutex::default() }
    }

    #[inline(always)]
    fn number(&self, history: &'h History, value: Word) -> u32 {
        let number = match value.small_int() {
            Some(n) if (0..i64::from(TEXTS) - 1).contains(&n) => n as u32 + 1,
            _ if value.is_nil() => 0,
            _ => return self.other(history, value),
        };
        match number {
            0 => self.initial,
            _ if number == self.initial => 0,
            _ => number,
        }
    }

    #[inline(never)]
    fn other(&self, history: &'h History, value: Word) -> u32 {
        if let Some(symbol) = value.symbol()
            && symbol.index() < 1 << 29
        {
            return TEXTS + 2 * symbol.index() as u32 + u32::from(value.is_keyword());
        }
        // Which number a value gets depends on the threads; what it is made dense to does not.
        let mut others = self.others.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let next = OTHERS + others.len() as u32;
        *others.entry(history.view(value)).or_insert(next)
    }
}
