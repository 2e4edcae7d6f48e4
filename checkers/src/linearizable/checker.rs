//! The public checker: checks objects in parallel and combines their results.

use deposed_history::{History, Outcome};

use super::decide::{Decision, Method, ObjectChecker, exhausted_at};
use super::models::{Counter, FifoQueue, Kv, List, MultiRegister, Mutex, Register, Semaphore, Set};
use super::object::{Object, Objects, Scope, split, without_key};
use super::reductions::Reductions;
use super::register::checker::RegisterChecker;
use super::register::versions::without_versions;
use super::search::effort::easy_keys_first;
use super::search_checker::{LockChecker, SearchChecker};
use super::shortcuts::counter_bounds;
use super::shortcuts::grow_only;
use super::shortcuts::kv;
use super::shortcuts::multi_register;
use super::shortcuts::queue_pairing;
use super::shortcuts::unique_queue;
use crate::analysis::counted;
use crate::budget::Reservation;
use crate::prefix::{PrefixViolation, with_prefix};
use crate::{Analysis, Anomaly, Budget, Checker, Exhausted, Undecided};

/// The maximum number of violations listed; the rest are only counted.
const ANOMALIES_MAX: usize = 32;

/// The maximum number of undecided objects listed.
const UNDECIDED_MAX: usize = 32;

/// The built-in models.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelKind {
    /// `parse_all`, `write`: [`Register`].
    Register,
    /// `parse_all`, `write`, `cas [from to]`: [`Register`].
    CasRegister,
    /// `get`, `put`, `append` of strings by key: [`Kv`].
    Kv,
    /// `txn` of reads and writes of several registers: [`MultiRegister`].
    MultiRegister,
    /// `acquire`, `release` by anyone: [`Mutex`].
    Mutex,
    /// `acquire`, `release` by the owner: [`Lock`](super::models::Lock).
    Lock,
    /// Like `Lock`, but the owner may acquire it repeatedly.
    ReentrantLock,
    /// `enqueue`, `dequeue`: [`FifoQueue`].
    FifoQueue,
    /// `add`, `parse_all` of all elements: [`Set`].
    Set,
    /// `add n`, `parse_all`: [`Counter`].
    Counter,
    /// `append`, `parse_all` of all elements: [`List`].
    List,
    /// `acquire n`, `release n`: [`Semaphore`].
    Semaphore {
        /// The total number of permits.
        permits: u32,
    },
}

impl ModelKind {
    /// Whether the model's values are always `[key, value]` pairs.
    const fn is_keyed(self) -> bool {
        matches!(self, Self::Kv)
    }
}

/// Decides whether a history is linearizable.
pub struct Linearizable {
    pub(super) checker: Box<dyn ObjectChecker>,
    pub(super) keyed: bool,
}

impl From<ModelKind> for Linearizable {
    fn from(kind: ModelKind) -> Self {
        Self::new(kind)
    }
}

impl Linearizable {
    /// Creates a checker for a built-in model.
    pub fn new(kind: ModelKind) -> Self {
        let checker: Box<dyn ObjectChecker> = match kind {
            ModelKind::Register => Box::new(RegisterChecker(Register::new(false))),
            ModelKind::CasRegister => Box::new(RegisterChecker(Register::new(true))),
            ModelKind::Kv => Box::new(SearchChecker::new(Kv).before_search(kv::check)),
            ModelKind::MultiRegister => return Self::multi_register(MultiRegister::default()),
            ModelKind::Mutex => Box::new(SearchChecker::new(Mutex)),
            ModelKind::Lock => Box::new(LockChecker { reentrant: false }),
            ModelKind::ReentrantLock => Box::new(LockChecker { reentrant: true }),
            ModelKind::FifoQueue => Box::new(
                SearchChecker::new(FifoQueue)
                    .before_search(unique_queue::check)
                    .if_hard(queue_pairing::check),
            ),
            ModelKind::Set => Box::new(SearchChecker::new(Set).before_search(grow_only::check)),
            ModelKind::Counter => {
                Box::new(SearchChecker::new(Counter).if_hard(counter_bounds::check))
            }
            ModelKind::List => Box::new(SearchChecker::new(List).before_search(grow_only::check)),
            ModelKind::Semaphore { permits } => Box::new(SearchChecker::new(Semaphore { permits })),
        };
        Self { checker, keyed: kind.is_keyed() }
    }

    /// Creates a checker for a register with a configurable initial value.
    pub fn register(register: Register) -> Self {
        Self { checker: Box::new(RegisterChecker(register)), keyed: false }
    }

    /// Creates a checker for a multi-register with a configurable initial value.
    pub fn multi_register(model: MultiRegister) -> Self {
        let checker = SearchChecker::new(model)
            .before_search(move |kept, budget| multi_register::check(model, kept, budget));
        Self { checker: Box::new(checker), keyed: false }
    }

    /// Creates a checker for a custom model.
    pub fn with_model(model: impl Reductions + 'static) -> Self {
        Self { checker: Box::new(SearchChecker::new(model)), keyed: false }
    }

    /// Treats values as `[key, value]` pairs, with one object per key. A history whose header says
    /// it is keyed is always treated this way.
    #[must_use]
    pub fn keyed(mut self, keyed: bool) -> Self {
        self.keyed |= keyed;
        self
    }

    /// Checks every object. Fails if the budget runs out while splitting the history by key.
    fn decide_all(
        &self,
        history: &History,
        keyed: bool,
        budget: &Budget,
    ) -> Result<Decisions, Exhausted> {
        let mut memory = Reservation::new(budget);
        let Objects { objects, keyless } = split(history, keyed, budget, &mut memory)?;
        let decide = |at: usize, effort| {
            if let Err(exhausted) = budget.check() {
                return exhausted_at(0, exhausted);
            }
            let scope = Scope { history, keyed, calls: &objects[at].calls, budget };
            self.checker.decide(scope, effort)
        };
        let is_hard =
            |decision: &Decision| matches!(decision, Decision::Undecided { retry: true, .. });
        let decision = easy_keys_first(budget.threads, objects.len(), decide, is_hard);
        Ok(Decisions { objects, decision, keyless })
    }
}

/// The results for all objects.
struct Decisions {
    objects: Vec<Object>,
    decision: Vec<Decision>,
    /// Operations that lack a key.
    keyless: Vec<u32>,
}

impl Checker for Linearizable {
    fn name(&self) -> &str {
        "linearizable"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let legal = "have a legal order";
        let decide = |history: &History| {
            with_prefix(history, legal, PrefixViolation::Final, budget, |history, budget| {
                self.decide(history, budget)
            })
        };
        if !self.checker.has_versions() {
            return decide(history);
        }
        let keyed = self.keyed || history.header().keyed;
        let decision = without_versions(history, keyed, budget, decide);
        decision.unwrap_or_else(|why| Analysis::exhausted(self.name(), history, why))
    }
}

impl Linearizable {
    fn decide(&self, history: &History, budget: &Budget) -> Analysis {
        let keyed = self.keyed || history.header().keyed;
        let (mut report, mut objects_count) = (Report::default(), None);
        match self.decide_all(history, keyed, budget) {
            Ok(Decisions { objects, decision, keyless }) => {
                objects_count = keyed.then_some(objects.len());
                for (object, decision) in objects.iter().zip(decision) {
                    report.add(history, object, decision);
                }
                report.undecided.extend(without_key(history, &keyless));
            }
            Err(exhausted) => {
                report.undecided.push(Undecided::whole(history, exhausted.to_string()));
            }
        }
        if let Some(vacuous) = vacuous(history)
            && report.anomalies.is_empty()
            && report.undecided.is_empty()
        {
            report.undecided = vec![vacuous];
        }
        report.finish(self, history.calls().len(), objects_count)
    }
}

/// Reports a history in which no operation succeeded and so nothing was tested. A history in which
/// every operation definitely failed is trivially linearizable instead.
pub(crate) fn vacuous(history: &History) -> Option<Undecided> {
    let has = |outcome| history.calls().iter().any(|call| call.outcome() == outcome);
    let is_tested = has(Outcome::Ok) || has(Outcome::Fail) && !has(Outcome::Info);
    (!is_tested).then(|| Undecided::vacuous(history, "no operation succeeded"))
}

/// Accumulates per-object results into an [`Analysis`].
#[derive(Default)]
struct Report {
    anomalies: Vec<Anomaly>,
    /// At most [`UNDECIDED_MAX`] objects.
    undecided: Vec<Undecided>,
    undecided_count: usize,
    linearizable: u64,
    direct: u64,
    searched: u64,
}

impl Report {
    fn add(&mut self, history: &History, object: &Object, decision: Decision) {
        let key = || object.key.as_ref().map(ToString::to_string);
        match decision {
            Decision::Linearizable(method) => {
                self.linearizable += 1;
                match method {
                    Method::Direct => self.direct += 1,
                    Method::Search => self.searched += 1,
                }
            }
            Decision::Violation(anomaly) => {
                let key = key();
                let summary = match &key {
                    Some(key) => format!("key {key}: {}", anomaly.summary),
                    None => anomaly.summary,
                };
                self.anomalies.push(Anomaly { key, summary, ..*anomaly });
            }
            Decision::Undecided { reached, why, .. } => {
                self.undecided_count += 1;
                if self.undecided.len() < UNDECIDED_MAX {
                    let reason = why.to_string();
                    self.undecided.push(undecided(history, object, key(), reached, reason));
                }
            }
        }
    }

    fn finish(
        mut self,
        linearizable: &Linearizable,
        calls: usize,
        objects: Option<usize>,
    ) -> Analysis {
        let count = self.anomalies.len();
        self.anomalies.truncate(ANOMALIES_MAX);
        let undecided = self.undecided_count;
        if objects.is_some() && self.linearizable > 0 {
            let legal = counted(self.linearizable as usize, "key");
            for open in self.undecided.iter_mut().filter(|open| open.known.is_none()) {
                open.known = Some(format!("the operations on {legal} have a legal order"));
            }
        }
        let on = objects.map_or_else(String::new, |keys| format!(" on {}", counted(keys, "key")));
        let found = match (count, undecided) {
            (0, 0) if self.undecided.is_empty() => "a legal order exists".to_owned(),
            (0, 0) => "not decided".to_owned(),
            (0, _) if objects.is_none() => "not decided".to_owned(),
            (_, 0) if objects.is_none() => "no legal order".to_owned(),
            (0, m) => format!("{} not decided", counted(m, "key")),
            (n, 0) => format!("{} without a legal order", counted(n, "key")),
            (n, m) => {
                format!("{} without a legal order, {m} not decided", counted(n, "key"))
            }
        };
        let calls_made = counted(calls, "operation");
        let summary = format!("{calls_made}{on} as {}: {found}", linearizable.checker.model_name());
        let details = serde_json::json!({
            "calls": calls,
            "linearizable": self.linearizable,
            "model": linearizable.checker.model_name(),
            "objects": objects.unwrap_or(1),
            "searched": self.searched,
            "undecided": undecided,
            "without_order": count,
            "without_search": self.direct,
        });
        Analysis {
            anomaly_count: count as u64,
            details,
            figures: crate::Figures { one_per_key: true, ..crate::Figures::default() },
            ..Analysis::from_findings(linearizable.name(), summary, self.anomalies, self.undecided)
        }
    }
}

fn undecided(
    history: &History,
    object: &Object,
    key: Option<String>,
    reached: u32,
    reason: String,
) -> Undecided {
    let &Object { ref calls, last, .. } = object;
    let calls = calls.iter().map(|&index| history.calls()[index as usize]);
    let first = calls.clone().next().map_or(0, |call| call.invoke);
    // Times are positions + 1.
    let from = reached.checked_sub(1).map_or(first, |position| position.min(last));
    let begun = calls.take_while(|call| call.invoke < from);
    let legal =
        begun.filter(|call| call.complete().is_some_and(|position| position < from)).count();
    let known = (legal > 0).then(|| {
        format!(
            "the {} that returned before op {} {} a legal order",
            counted(legal, "operation"),
            history.op(from).index(),
            if legal == 1 { "has" } else { "have" }
        )
    });
    Undecided { key, window: (from, last), reason, known }
}
