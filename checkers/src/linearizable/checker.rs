//! The checker: objects in parallel, and what is said of all of them together.

use deposed_history::{History, Outcome};

use super::aspects::aspects;
use super::by_zones::ByZones;
use super::effort::hard_ones_last;
use super::growing::growing;
use super::judge::{ByOwner, BySearch, Judge, Judged, Method, Scope, exhausted_at};
use super::matching::matching;
use super::model::Model;
use super::models::{Counter, FifoQueue, Kv, List, MultiRegister, Mutex, Register, Semaphore, Set};
use super::object::{Object, Objects, split, without_key};
use super::strings::strings;
use super::sums::sums;
use super::unwritten::unwritten;
use super::versions::without_versions;
use crate::analysis::counted;
use crate::prefix::{PrefixViolation, with_prefix};
use crate::reservation::Reservation;
use crate::{Analysis, Anomaly, Budget, Checker, Exhausted, Undecided};

/// Violations that are listed; more are counted.
const ANOMALIES_MAX: usize = 32;

/// Undecided objects that are listed.
const UNDECIDED_MAX: usize = 32;

/// The models that come with the product.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ModelKind {
    /// `read`, `write`: [`Register`].
    Register,
    /// `read`, `write`, `cas [from to]`: [`Register`].
    CasRegister,
    /// `get`, `put`, `append` of strings by key: [`Kv`].
    Kv,
    /// `txn` of reads and writes of several registers: [`MultiRegister`].
    MultiRegister,
    /// `acquire`, `release` by anyone: [`Mutex`].
    Mutex,
    /// `acquire`, `release` by the owner: [`Lock`](super::models::Lock).
    Lock,
    /// The same, and the owner may acquire it several times.
    ReentrantLock,
    /// `enqueue`, `dequeue`: [`FifoQueue`].
    FifoQueue,
    /// `add`, `read` of all elements: [`Set`].
    Set,
    /// `add n`, `read`: [`Counter`].
    Counter,
    /// `append`, `read` of all elements: [`List`].
    List,
    /// `acquire n`, `release n` of so many permits: [`Semaphore`].
    Semaphore {
        /// How many there are.
        permits: u32,
    },
}

impl ModelKind {
    /// Whether its histories always consist of `[key, value]` pairs.
    const fn is_keyed(self) -> bool {
        matches!(self, Self::Kv)
    }
}

/// Decides whether a history is linearizable.
pub struct Linearizable {
    judge: Box<dyn Judge>,
    keyed: bool,
}

impl From<ModelKind> for Linearizable {
    fn from(kind: ModelKind) -> Self {
        Self::new(kind)
    }
}

impl Linearizable {
    /// Against one of the product's models.
    pub fn new(kind: ModelKind) -> Self {
        let judge: Box<dyn Judge> = match kind {
            ModelKind::Register => Box::new(ByZones(Register::new(false))),
            ModelKind::CasRegister => Box::new(ByZones(Register::new(true))),
            ModelKind::Kv => Box::new(BySearch::new(Kv).at_first(strings)),
            ModelKind::MultiRegister => return Self::multi_register(MultiRegister::default()),
            ModelKind::Mutex => Box::new(BySearch::new(Mutex)),
            ModelKind::Lock => Box::new(ByOwner { reentrant: false }),
            ModelKind::ReentrantLock => Box::new(ByOwner { reentrant: true }),
            ModelKind::FifoQueue => Box::new(
                BySearch::new(FifoQueue).at_first(|kept, _| aspects(kept)).if_hard(matching),
            ),
            ModelKind::Set => Box::new(BySearch::new(Set).at_first(growing)),
            ModelKind::Counter => Box::new(BySearch::new(Counter).if_hard(|kept, _| sums(kept))),
            ModelKind::List => Box::new(BySearch::new(List).at_first(growing)),
            ModelKind::Semaphore { permits } => Box::new(BySearch::new(Semaphore { permits })),
        };
        Self { judge, keyed: kind.is_keyed() }
    }

    /// Against a register that may begin with something else than nil.
    pub fn register(register: Register) -> Self {
        Self { judge: Box::new(ByZones(register)), keyed: false }
    }

    /// Against several registers that may begin with something else than nil.
    pub fn multi_register(model: MultiRegister) -> Self {
        let judge =
            BySearch::new(model).at_first(move |kept, budget| unwritten(model, kept, budget));
        Self { judge: Box::new(judge), keyed: false }
    }

    /// Against a model of your own.
    pub fn with_model(model: impl Model + 'static) -> Self {
        Self { judge: Box::new(BySearch::new(model)), keyed: false }
    }

    /// With one algorithm alone.
    #[cfg(test)]
    pub(crate) fn judged_by(judge: Box<dyn Judge>) -> Self {
        Self { judge, keyed: false }
    }

    /// Whether values are `[key, value]` pairs, one object for each key. A history whose header
    /// says so is keyed in any case.
    #[must_use]
    pub fn keyed(mut self, keyed: bool) -> Self {
        self.keyed |= keyed;
        self
    }

    /// Judges every object of a history.
    ///
    /// # Errors
    /// If the budget runs out before the objects are told apart.
    fn judge_all(
        &self,
        history: &History,
        keyed: bool,
        budget: &Budget,
    ) -> Result<Judgements, Exhausted> {
        if let Some(fine) = self.judge.screen(history, keyed, budget)? {
            return Ok(Judgements { fine, ..Judgements::default() });
        }
        let mut memory = Reservation::new(budget);
        let Objects { objects, keyless } = split(history, keyed, budget, &mut memory)?;
        let judge = |at: usize, effort| {
            if let Err(exhausted) = budget.check() {
                return exhausted_at(0, exhausted);
            }
            let scope = Scope { history, keyed, calls: &objects[at].calls, budget };
            self.judge.judge(scope, effort)
        };
        let is_hard = |judged: &Judged| matches!(judged, Judged::Undecided { again: true, .. });
        let judged = hard_ones_last(budget.threads, objects.len(), judge, is_hard);
        Ok(Judgements { fine: 0, objects, judged, keyless })
    }
}

/// The answers for all objects.
#[derive(Default)]
struct Judgements {
    /// Objects that were found to be fine at first sight, and are not listed.
    fine: usize,
    objects: Vec<Object>,
    judged: Vec<Judged>,
    /// Calls that belong to no object.
    keyless: Vec<u32>,
}

impl Checker for Linearizable {
    fn name(&self) -> &str {
        "linearizable"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let fine = "have a legal order";
        let judge = |history: &History| {
            with_prefix(history, fine, PrefixViolation::Final, budget, |history, budget| {
                self.judge(history, budget)
            })
        };
        if !self.judge.has_versions() {
            return judge(history);
        }
        let keyed = self.keyed || history.header().keyed;
        let judged = without_versions(history, keyed, budget, judge);
        judged.unwrap_or_else(|why| Analysis::exhausted(self.name(), history, why))
    }
}

impl Linearizable {
    fn judge(&self, history: &History, budget: &Budget) -> Analysis {
        let keyed = self.keyed || history.header().keyed;
        let (mut report, mut objects_count) = (Report::default(), None);
        match self.judge_all(history, keyed, budget) {
            Ok(Judgements { fine, objects, judged, keyless }) => {
                (report.linearizable, report.direct) = (fine as u64, fine as u64);
                objects_count = keyed.then_some(fine + objects.len());
                for (object, judged) in objects.iter().zip(judged) {
                    report.add(history, object, judged);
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

/// Nothing was put to the test: no call succeeded. (If all of them certainly failed, that is an answer:
/// nothing happened, and that is legal.)
pub(crate) fn vacuous(history: &History) -> Option<Undecided> {
    let has = |outcome| history.calls().iter().any(|call| call.outcome() == outcome);
    let is_tested = has(Outcome::Ok) || has(Outcome::Fail) && !has(Outcome::Info);
    (!is_tested).then(|| Undecided::vacuous(history, "no operation succeeded"))
}

/// What was found of all objects.
#[derive(Default)]
struct Report {
    anomalies: Vec<Anomaly>,
    /// As many as are listed.
    undecided: Vec<Undecided>,
    undecided_count: usize,
    linearizable: u64,
    direct: u64,
    searched: u64,
}

impl Report {
    fn add(&mut self, history: &History, object: &Object, judged: Judged) {
        let key = || object.key.as_ref().map(ToString::to_string);
        match judged {
            Judged::Linearizable(method) => {
                self.linearizable += 1;
                match method {
                    Method::Direct => self.direct += 1,
                    Method::Search => self.searched += 1,
                }
            }
            Judged::Violation(anomaly) => {
                let key = key();
                let summary = match &key {
                    Some(key) => format!("key {key}: {}", anomaly.summary),
                    None => anomaly.summary,
                };
                self.anomalies.push(Anomaly { key, summary, ..*anomaly });
            }
            Judged::Undecided { reached, why, .. } => {
                self.undecided_count += 1;
                if self.undecided.len() < UNDECIDED_MAX {
                    let reason = why.to_string();
                    self.undecided.push(undecided(history, object, key(), reached, reason));
                }
            }
        }
    }

    fn finish(mut self, checker: &Linearizable, calls: usize, objects: Option<usize>) -> Analysis {
        let count = self.anomalies.len();
        self.anomalies.truncate(ANOMALIES_MAX);
        let undecided = self.undecided_count;
        if objects.is_some() && self.linearizable > 0 {
            let fine = counted(self.linearizable as usize, "key");
            for open in self.undecided.iter_mut().filter(|open| open.known.is_none()) {
                open.known = Some(format!("the calls on {fine} have a legal order"));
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
        let calls_made = counted(calls, "call");
        let summary = format!("{calls_made}{on} as {}: {found}", checker.judge.model_name());
        let details = serde_json::json!({
            "calls": calls,
            "linearizable": self.linearizable,
            "model": checker.judge.model_name(),
            "objects": objects.unwrap_or(1),
            "searched": self.searched,
            "undecided": undecided,
            "without_order": count,
            "without_search": self.direct,
        });
        Analysis {
            anomaly_count: count as u64,
            details,
            ..Analysis::from_findings(checker.name(), summary, self.anomalies, self.undecided)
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
    let fine = begun.filter(|call| call.complete().is_some_and(|position| position < from)).count();
    let known = (fine > 0).then(|| {
        format!(
            "the {} that returned before op {} {} a legal order",
            counted(fine, "call"),
            history.op(from).index(),
            if fine == 1 { "has" } else { "have" }
        )
    });
    Undecided { key, window: (from, last), reason, known }
}
