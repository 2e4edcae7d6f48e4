//! The public checker: checks objects in parallel and combines their results.

use deposed_history::{History, Outcome, Position};

use super::decide::{Decision, Method, ObjectChecker};
use super::models::{Counter, FifoQueue, Kv, MultiRegister, Mutex, Register, Set};
use super::object::{Object, Objects, Scope, split, without_key};
use super::reductions::Reductions;
use super::register::checker::RegisterChecker;
use super::register::versions::without_versions;
use super::search::effort::easy_keys_first;
use super::search_checker::{LockChecker, SearchChecker};
use super::time::Time;
use super::{unique_appends, unique_queue, unique_registers};
use crate::analysis::counted;
use crate::{Analysis, Anomaly, Budget, Checker, Undecided, Waived};

/// The maximum number of violations listed; the rest are only counted.
const ANOMALIES_MAX: usize = 32;

/// The maximum number of undecided objects listed.
const UNDECIDED_MAX: usize = 32;

/// The built-in models.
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
    /// `enqueue`, `dequeue`: [`FifoQueue`].
    FifoQueue,
    /// `add`, `read` of all elements: [`Set`].
    Set,
    /// `add n`, `read`: [`Counter`].
    Counter,
}

/// Decides whether a history is linearizable.
///
/// ```
/// use deposed_checkers::{Budget, Checker, Linearizable, ModelKind, Verdict};
///
/// let history = deposed_history::read_str(
///     "{:process 0, :type :invoke, :f :write, :value 1}
///      {:process 0, :type :ok, :f :write, :value 1}
///      {:process 1, :type :invoke, :f :read, :value nil}
///      {:process 1, :type :ok, :f :read, :value nil}",
/// )?
/// .history;
/// let analysis = Linearizable::new(ModelKind::Register).check(&history, &Budget::unlimited());
/// assert_eq!(analysis.verdict, Verdict::Invalid);
/// assert_eq!(analysis.anomalies[0].kind, "stale-read");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Linearizable {
    checker: Box<dyn ObjectChecker>,
    keyed: bool,
}

impl From<ModelKind> for Linearizable {
    fn from(kind: ModelKind) -> Self {
        Self::new(kind)
    }
}

impl Linearizable {
    /// Creates a checker for a built-in model.
    pub fn new(kind: ModelKind) -> Self {
        match kind {
            ModelKind::Register => Self::register(Register::new(false)),
            ModelKind::CasRegister => Self::register(Register::new(true)),
            ModelKind::Kv => {
                Self::with_checker(SearchChecker::after(unique_appends::decide, Kv)).keyed(true)
            }
            ModelKind::MultiRegister => Self::multi_register(MultiRegister::default()),
            ModelKind::Mutex => Self::with_model(Mutex),
            ModelKind::Lock => Self::with_checker(LockChecker),
            ModelKind::FifoQueue => {
                Self::with_checker(SearchChecker::after(unique_queue::decide, FifoQueue))
            }
            ModelKind::Set => Self::with_model(Set),
            ModelKind::Counter => Self::with_model(Counter),
        }
    }

    /// Creates a checker for a register with a configurable initial value.
    pub fn register(model: Register) -> Self {
        Self::with_checker(RegisterChecker(model))
    }

    /// Creates a checker for several registers with a configurable initial value.
    pub fn multi_register(model: MultiRegister) -> Self {
        Self::with_checker(SearchChecker::after(unique_registers::decide, model))
    }

    /// Creates a checker for a custom model.
    pub fn with_model(model: impl Reductions + 'static) -> Self {
        Self::with_checker(SearchChecker::new(model))
    }

    pub(super) fn with_checker(checker: impl ObjectChecker + 'static) -> Self {
        Self { checker: Box::new(checker), keyed: false }
    }

    /// Treats values as `[key, value]` pairs, with one object per key. A history whose header says
    /// it is keyed is always treated this way.
    #[must_use]
    pub fn keyed(mut self, keyed: bool) -> Self {
        self.keyed |= keyed;
        self
    }

    fn analyze(&self, history: &History, keyed: bool, budget: &Budget) -> Analysis {
        let Objects { objects, keyless } = split(history, keyed);
        let decide = |index: usize, effort| {
            let scope = Scope { history, keyed, calls: &objects[index].calls, budget };
            budget.check().map_or_else(Decision::exhausted, |()| self.checker.decide(scope, effort))
        };
        let is_hard =
            |decision: &Decision| matches!(decision, Decision::Undecided { retry: true, .. });
        let decisions = easy_keys_first(budget.threads, objects.len(), decide, is_hard);
        let mut report = Report { key_count: keyed.then_some(objects.len()), ..Report::default() };
        for (object, decision) in objects.iter().zip(decisions) {
            report.add(history, object, decision);
        }
        report.undecided.extend(without_key(history, &keyless));
        if report.anomalies.is_empty() && report.undecided.is_empty() {
            report.undecided.extend(vacuous(history));
        }
        report.finish(self, history.calls().len())
    }
}

impl Checker for Linearizable {
    fn name(&self) -> &str {
        "linearizable"
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        let keyed = self.keyed || history.header().keyed;
        let analyze = |history: &History| self.analyze(history, keyed, budget);
        if !self.checker.has_versions() {
            return analyze(history);
        }
        without_versions(history, keyed, analyze)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let mut waived = waived.clone();
        let mut undecided = Vec::new();
        if waived.spares_writes() {
            let writes = super::writes::check_writes(self, history, budget);
            if !writes.anomalies.is_empty() {
                return writes;
            }
            undecided = writes.undecided;
            waived.insert(crate::Guarantee::Linearizability, "linearizable_reads");
            // The search also calls a read stale that is regular.
            waived.insert(crate::Guarantee::LinearizableReads, "linearizable_reads");
        }
        let mut analysis = self.check(history, budget).waive(&waived);
        analysis.undecided.extend(undecided);
        // For a model in general, nothing tells a read of an old state from one of a state that never was.
        if analysis.has_waived_anomalies() {
            let reason = "the check stops at the first anomaly, which is waived, so later reads are unchecked";
            analysis.undecided.push(Undecided::whole(history, reason));
        }
        analysis.settled()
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
    /// The number of objects, if the history was split by key.
    key_count: Option<usize>,
    anomalies: Vec<Anomaly>,
    /// At most [`UNDECIDED_MAX`] objects.
    undecided: Vec<Undecided>,
    undecided_count: usize,
    /// The objects found linearizable without a search.
    direct_count: usize,
    /// The objects found linearizable by a search.
    searched_count: usize,
}

impl Report {
    fn add(&mut self, history: &History, object: &Object, decision: Decision) {
        match decision {
            Decision::Linearizable(Method::Direct) => self.direct_count += 1,
            Decision::Linearizable(Method::Search) => self.searched_count += 1,
            Decision::Violation(mut anomaly) => {
                match &object.key {
                    Some(key) => anomaly.set_key(key),
                    None => anomaly.key = None,
                }
                self.anomalies.push(*anomaly);
            }
            Decision::Undecided { reached, reason, .. } => {
                self.undecided_count += 1;
                if self.undecided.len() < UNDECIDED_MAX {
                    self.undecided.push(undecided(history, object, reached, reason));
                }
            }
        }
    }

    fn finish(mut self, checker: &Linearizable, call_count: usize) -> Analysis {
        let model = checker.checker.model_name();
        let keys = |count| counted(count, "key");
        let anomaly_count = self.anomalies.len();
        let is_keyed = self.key_count.is_some();
        let legal_count = self.direct_count + self.searched_count;
        self.anomalies.truncate(ANOMALIES_MAX);
        if is_keyed && legal_count > 0 {
            let known = format!("the operations on {} have a legal order", keys(legal_count));
            for undecided in &mut self.undecided {
                undecided.known.get_or_insert_with(|| known.clone());
            }
        }
        let on_keys =
            self.key_count.map_or_else(String::new, |count| format!(" on {}", keys(count)));
        let found = match (anomaly_count, self.undecided_count) {
            (0, 0) if self.undecided.is_empty() => "a legal order exists".to_owned(),
            (0, open) if open == 0 || !is_keyed => "not decided".to_owned(),
            (_, 0) if !is_keyed => "no legal order".to_owned(),
            (0, open) => format!("{} not decided", keys(open)),
            (illegal, 0) => format!("{} without a legal order", keys(illegal)),
            (illegal, open) => {
                format!("{} without a legal order, {open} not decided", keys(illegal))
            }
        };
        let summary = format!("{}{on_keys} as {model}: {found}", counted(call_count, "operation"));
        let details = serde_json::json!({
            "calls": call_count,
            "linearizable": legal_count,
            "model": model,
            "objects": self.key_count.unwrap_or(1),
            "searched": self.searched_count,
            "undecided": self.undecided_count,
            "without_order": anomaly_count,
            "without_search": self.direct_count,
        });
        Analysis {
            anomaly_count: anomaly_count as u64,
            details,
            figures: crate::Figures { one_per_key: true, ..crate::Figures::default() },
            ..Analysis::from_findings(checker.name(), summary, self.anomalies, self.undecided)
        }
    }
}

/// Reports an object that is only known to be linearizable before the time `reached`.
fn undecided(history: &History, object: &Object, reached: Time, reason: String) -> Undecided {
    let calls = || object.calls.iter().map(|id| id.call(history));
    let first = calls().next().map_or(Position::FIRST, |call| call.invocation());
    let from = reached.position().map_or(first, |position| position.min(object.last));
    let legal = calls().filter(|call| call.completion().is_some_and(|end| end < from)).count();
    let known = (legal > 0).then(|| {
        format!(
            "the {} that returned before op {} {} a legal order",
            counted(legal, "operation"),
            history.op(from).index(),
            if legal == 1 { "has" } else { "have" }
        )
    });
    let key = object.key.as_ref().map(ToString::to_string);
    Undecided { key, known, ..Undecided::new((from, object.last), reason) }
}
