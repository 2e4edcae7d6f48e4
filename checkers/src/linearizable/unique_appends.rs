//! Decides a `kv` key as a register, if its gets show which writes they saw.
//!
//! A get splits into the texts of the writes that built its string, and so reveals their order, as a
//! read does in Elle's list-append (Kingsbury and Alvaro, VLDB 2020). Name each string after the
//! last of these writes. The key is then a register whose values are unique:
//!
//! | key | register |
//! |---|---|
//! | `put "a"` | `write a` |
//! | `append "b"`, which the get saw after `a` | `cas a→b` |
//! | `get "ab"` | `read b` |
//! | `append "c"`, which no get saw | `write c`, since no get can follow before the next put |
//!
//! This is exact if no text is empty, repeats or begins with another (`PROOFS.md`, K1). Otherwise
//! it is a guess, which is safe: a linearization of the register is always one of the key, and a
//! violation only names *suspects*, which must be refuted as operations of the key.

use std::collections::{BTreeMap, BTreeSet};

use index_vec::{IndexSlice, IndexVec, index_vec};
use rustc_hash::FxHashMap;

use super::decide::{Decision, Method, certify, refute_part};
use super::models::{Kv, KvOp};
use super::object::Scope;
use super::operation::TimedOp;
use super::reductions::Reductions as _;
use super::register::operation::{Action, OpId, Operation, RegisterHistory, ValueId};
use super::register::precedence::{GraphOutcome, check_precedence};
use super::register::proof::prove;
use super::search::model_automaton::ModelAutomaton;

type Operations = IndexSlice<OpId, [TimedOp<KvOp>]>;

/// Returns a verified order or violation, or `None` if a guess was wrong or the suspects are too
/// hard to refute.
pub(crate) fn decide(model: &Kv, scope: Scope<'_>, ops: &[TimedOp<KvOp>]) -> Option<Decision> {
    let ops = Operations::new(ops);
    let mut translation = Translation::new(ops);
    let involved = match translation.translate_gets() {
        Err(involved) => involved,
        Ok(()) => match check_precedence(&translation.register) {
            GraphOutcome::Linearizable(order) => {
                let order = Vec::from_iter(order.into_iter().map(|op| ops[op].invoked));
                return Some(certify(model, scope, &order, Method::Direct));
            }
            GraphOutcome::Violation(violation) => {
                prove(&translation.register, violation)?.ops.into_keys().collect()
            }
            GraphOutcome::Undecided => return None,
        },
    };
    // An append is a cas only because of the get that saw it.
    let gets = involved.iter().filter_map(|&op| translation.first_seen_by[op]);
    refute(model, scope, ops, &gets.chain(involved.iter().copied()).collect())
}

/// Looks for a violation among `suspects` and the writes that their gets may have seen.
fn refute(
    model: &Kv,
    scope: Scope<'_>,
    ops: &Operations,
    suspects: &BTreeSet<OpId>,
) -> Option<Decision> {
    let kept = Vec::from_iter(suspects.iter().map(|&op| &ops[op].op));
    let is_kept = |op: OpId| suspects.contains(&op) || !model.dispensable(&ops[op].op, &kept);
    let (automaton, entries) = ModelAutomaton::encode(model, &ops.raw, scope.budget).ok()?;
    let encoded = (automaton.with_weakenings(), entries);
    refute_part(model, scope, encoded, |entry| is_kept(OpId::new(entry.index())))
}

/// The register value that stands for the string after `write`.
fn value_after(write: OpId) -> ValueId {
    ValueId::new(write.index() + 1)
}

/// The writes of one text, by invocation time.
#[derive(Default)]
struct Writes {
    puts: Vec<OpId>,
    appends: Vec<OpId>,
}

/// The register that a key's operations are translated to.
struct Translation<'a> {
    ops: &'a Operations,
    /// The writes of each text that is not empty.
    writes: BTreeMap<&'a [u8], Writes>,
    /// The operations under the same ids. Each is a write until a get shows otherwise.
    register: RegisterHistory,
    /// For a value and a text, the append of that text which a get saw after the value.
    appended: FxHashMap<(ValueId, &'a [u8]), OpId>,
    /// For each append, the first get to return that saw it.
    first_seen_by: IndexVec<OpId, Option<OpId>>,
}

impl<'a> Translation<'a> {
    fn new(ops: &'a Operations) -> Self {
        let mut writes: BTreeMap<&[u8], Writes> = BTreeMap::new();
        let mut register = RegisterHistory { ops: IndexVec::new(), value_count: ops.len() + 1 };
        for (id, &TimedOp { ref op, invoked, returned, .. }) in ops.iter_enumerated() {
            match op {
                KvOp::Put(text) => writes.entry(text.as_bytes()).or_default().puts.push(id),
                KvOp::Append(text) => writes.entry(text.as_bytes()).or_default().appends.push(id),
                KvOp::Get(_) => {}
            }
            let action = Action::Write(value_after(id));
            register.ops.push(Operation { action, invoked, returned });
        }
        writes.remove("".as_bytes());
        let first_seen_by = index_vec![None; ops.len()];
        Self { ops, writes, register, appended: FxHashMap::default(), first_seen_by }
    }

    /// Turns the gets into reads. Fails with the first that cannot be explained, and with the
    /// append that it conflicts with, if any.
    fn translate_gets(&mut self) -> Result<(), Vec<OpId>> {
        let mut by_return = Vec::from_iter(self.ops.indices());
        by_return.sort_unstable_by_key(|&op| self.ops[op].returned);
        for op in by_return {
            if let KvOp::Get(string) = &self.ops[op].op {
                self.register.ops[op].action = Action::Read(self.split(op, string.as_bytes())?);
            }
        }
        Ok(())
    }

    /// Splits the string of `get` into a put, if there is one, and appends. Returns its value.
    fn split(&mut self, get: OpId, string: &'a [u8]) -> Result<ValueId, Vec<OpId>> {
        let mut value = ValueId::INITIAL;
        let mut rest = string;
        if let Some(text) = self.longest_text(string)
            && let Some(put) = self.latest(&self.writes[text].puts, get)
        {
            (value, rest) = (value_after(put), &string[text.len()..]);
        }
        while !rest.is_empty() {
            let text = self.longest_text(rest).ok_or_else(|| vec![get])?;
            (value, rest) =
                (value_after(self.append_after(value, text, get)?), &rest[text.len()..]);
        }
        Ok(value)
    }

    /// Finds the append of `text` that `get` saw after the value `from`, and makes it a cas.
    fn append_after(
        &mut self,
        from: ValueId,
        text: &'a [u8],
        get: OpId,
    ) -> Result<OpId, Vec<OpId>> {
        if let Some(&append) = self.appended.get(&(from, text)) {
            return Ok(append);
        }
        let append = self.latest(&self.writes[text].appends, get).ok_or_else(|| vec![get])?;
        if self.first_seen_by[append].is_some() {
            return Err(vec![get, append]);
        }
        self.first_seen_by[append] = Some(get);
        self.appended.insert((from, text), append);
        self.register.ops[append].action = Action::Cas { from, to: value_after(append) };
        Ok(append)
    }

    /// The last of `writes` to be invoked before `get` returned. If there are several, it is a guess.
    fn latest(&self, writes: &[OpId], get: OpId) -> Option<OpId> {
        let is_begun = |&write: &OpId| self.ops[write].invoked < self.ops[get].returned;
        writes[..writes.partition_point(is_begun)].last().copied()
    }

    /// The longest text that `string` begins with. If there are several, it is a guess.
    fn longest_text(&self, mut string: &'a [u8]) -> Option<&'a [u8]> {
        loop {
            let (&text, _) = self.writes.range(..=string).next_back()?;
            if string.starts_with(text) {
                return Some(text);
            }
            // A prefix of the string that sorts before `text` is a prefix of that too.
            let common = string.iter().zip(text).take_while(|(one, other)| one == other).count();
            string = &string[..common];
        }
    }
}
