//! The models available to `deposed check FILE --model MODEL`.

use deposed_history::History;

use crate::UnknownLevel;
use crate::by_key::ByKey;
use crate::linearizable::models::{MultiRegister, Register};
use crate::{
    Analysis, Bank, Budget, Checker, Consistency, CounterBounds, Fencing, Guarantee, Guarantees,
    LeaseExpiry, Linearizable, ListAppend, LogContents, LongFork, ModelKind, RwRegister, SetFull,
    Staleness, Stream, TotalQueue, UniqueIds, Waived,
};

/// The user's options for a model.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ModelOptions {
    /// Values are `[key, value]` pairs, one object for each key.
    pub keyed: bool,
    /// The consistency level, named as in Elle. `None` selects the model's default.
    pub consistency: Option<String>,
    /// The guarantees to check. Their level applies to transactions if `consistency` is `None`.
    pub guarantees: Guarantees,
}

/// The reason why [`checker`] cannot create a checker.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum ModelError {
    /// No model has this name.
    #[error("unknown model")]
    UnknownModel,
    /// The text after the name of this model and a colon is not a number that it accepts.
    #[error("expected an integer, as in {0}:3")]
    InvalidNumber(String),
    /// This level was given to a model that has none.
    #[error("this model has no consistency levels; remove --consistency {0}")]
    NoLevels(String),
    /// This level was given to a model that has only `linearizable`.
    #[error("this model supports only the level linearizable, not {0:?}")]
    OnlyLinearizable(String),
    /// The level is not one of those of transactions.
    #[error(transparent)]
    Level(#[from] UnknownLevel),
    /// [`ModelOptions::keyed`] was given to a model whose operations name their keys.
    #[error("this model finds its keys itself; remove --keyed")]
    Keyed,
}

type Made = Result<Box<dyn Checker>, ModelError>;

/// An entry of [`MODELS`].
pub struct NamedModel {
    /// The name given to `--model`.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    make: fn(&ModelOptions) -> Made,
}

/// Creates the checker for a model.
///
/// Besides the names in [`MODELS`], this accepts `register:N`, `cas-register:N` and `multi-register:N`
/// for an initial value of N.
///
/// # Errors
/// [`ModelError::UnknownModel`] if no model has this name; another [`ModelError`] if its number or
/// the options do not apply to the model.
pub fn checker(name: &str, options: &ModelOptions) -> Result<Box<dyn Checker>, ModelError> {
    if let Some(model) = MODELS.iter().find(|model| model.name == name) {
        return (model.make)(options);
    }
    let Some((model @ ("register" | "cas-register" | "multi-register"), number)) =
        name.split_once(':')
    else {
        return Err(ModelError::UnknownModel);
    };
    let initial = Some(number.parse().map_err(|_| ModelError::InvalidNumber(model.into()))?);
    let checker = match model {
        "multi-register" => Linearizable::multi_register(MultiRegister { initial }),
        _ => Linearizable::register(Register { cas: model == "cas-register", initial }),
    };
    linearizable(options, checker)
}

/// Lists the guarantees that a built-in model checks with these options, so that a request for
/// another can be refused rather than ignored.
pub fn model_guarantees(name: &str, options: &ModelOptions) -> Vec<Guarantee> {
    use Guarantee::{
        CounterBounds, Durability, Fencing, Fifo, Isolation, LeaseExpiry, Linearizability,
        MutualExclusion, WritesOnce, ZombieFencing,
    };
    match name.split(':').next().unwrap_or_default() {
        "register" | "cas-register" | "multi-register" => vec![Linearizability],
        "kv" | "set" | "counter" => vec![Linearizability, WritesOnce],
        "fifo-queue" => vec![Linearizability, WritesOnce, Fifo],
        "mutex" | "lock" => vec![MutualExclusion],
        "set-full" if options.consistency.is_some() => vec![Linearizability, WritesOnce],
        "set-full" | "total-queue" => vec![Durability, WritesOnce],
        "counter-bounds" => vec![CounterBounds],
        "lease-expiry" => vec![LeaseExpiry],
        "list-append" | "rw-register" => vec![Isolation],
        "stream" => vec![Durability, WritesOnce, Isolation, ZombieFencing],
        "fenced-lock" => vec![Linearizability, WritesOnce, MutualExclusion, Fencing],
        _ => Vec::new(),
    }
}

/// Boxes a single-object checker without levels, applying it to each key of a keyed history.
fn by_key(options: &ModelOptions, checker: impl Checker + 'static) -> Made {
    let keyed = options.keyed;
    plain(&ModelOptions { keyed: false, ..options.clone() }, ByKey { checker, keyed })
}

/// Boxes a checker that takes neither a level nor `--keyed`.
fn plain(options: &ModelOptions, checker: impl Checker + 'static) -> Made {
    if let Some(level) = &options.consistency {
        return Err(ModelError::NoLevels(level.clone()));
    }
    if options.keyed {
        return Err(ModelError::Keyed);
    }
    Ok(Box::new(checker))
}

/// Boxes a linearizability checker.
fn linearizable(options: &ModelOptions, model: impl Into<Linearizable>) -> Made {
    match options.consistency.as_deref() {
        None | Some("linearizable") => Ok(Box::new(model.into().keyed(options.keyed))),
        Some(level) => Err(ModelError::OnlyLinearizable(level.into())),
    }
}

/// Boxes a transaction checker at the requested level.
fn transactional<C: Checker + 'static>(
    options: &ModelOptions,
    checker: impl FnOnce(Consistency) -> C,
) -> Made {
    if options.keyed {
        return Err(ModelError::Keyed);
    }
    let level = options.consistency.as_deref().map(Consistency::parse).transpose()?;
    Ok(Box::new(checker(level.unwrap_or(options.guarantees.level()))))
}

/// The two checkers of the workloads with logs, as one model.
struct FencedLock(Fencing);

impl Checker for FencedLock {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn check(&self, history: &History, budget: &Budget) -> Analysis {
        self.check_without(&Waived::default(), history, budget)
    }

    fn check_without(&self, waived: &Waived, history: &History, budget: &Budget) -> Analysis {
        let mut analysis = self.0.check_without(waived, history, budget);
        let contents = LogContents.check_without(waived, history, budget);
        analysis.anomalies.extend(contents.anomalies);
        analysis.anomaly_count += contents.anomaly_count;
        analysis.undecided.extend(contents.undecided);
        analysis.figures.violations.extend(contents.figures.violations);
        analysis.figures.permitted.extend(contents.figures.permitted);
        analysis.settled()
    }
}

/// All built-in models.
pub static MODELS: &[NamedModel] = &[
    NamedModel {
        name: "register",
        about: "a register: read, write; initially nil, or 0 with register:0; linearizable",
        make: |options| linearizable(options, ModelKind::Register),
    },
    NamedModel {
        name: "cas-register",
        about: "a register with compare-and-set; linearizable",
        make: |options| linearizable(options, ModelKind::CasRegister),
    },
    NamedModel {
        name: "kv",
        about: "strings by key: get, put, append; linearizable",
        make: |options| linearizable(options, ModelKind::Kv),
    },
    NamedModel {
        name: "multi-register",
        about: "registers read and written together by txn; initially nil, or 0 with multi-register:0; linearizable",
        make: |options| linearizable(options, ModelKind::MultiRegister),
    },
    NamedModel {
        name: "mutex",
        about: "acquire, release by anyone; linearizable",
        make: |options| linearizable(options, ModelKind::Mutex),
    },
    NamedModel {
        name: "lock",
        about: "acquire, release by the owner alone (its process, or a client name); linearizable",
        make: |options| linearizable(options, ModelKind::Lock),
    },
    NamedModel {
        name: "fifo-queue",
        about: "enqueue, dequeue in order; linearizable",
        make: |options| linearizable(options, ModelKind::FifoQueue),
    },
    NamedModel {
        name: "set",
        about: "add, read of all elements; linearizable",
        make: |options| linearizable(options, ModelKind::Set),
    },
    NamedModel {
        name: "counter",
        about: "add, read; linearizable",
        make: |options| linearizable(options, ModelKind::Counter),
    },
    NamedModel {
        name: "staleness",
        about: "how far reads of a register lag; a metric, not a correctness check",
        make: |options| {
            let keyed = options.keyed;
            plain(&ModelOptions { keyed: false, ..options.clone() }, Staleness { keyed })
        },
    },
    NamedModel {
        name: "set-full",
        about: "a grow-only set: no acknowledged element is lost",
        make: |options| {
            let linearizable = match options.consistency.as_deref() {
                None => false,
                Some("linearizable") => true,
                Some(level) => return Err(ModelError::OnlyLinearizable(level.into())),
            };
            let set = SetFull { linearizable };
            by_key(&ModelOptions { consistency: None, ..options.clone() }, set)
        },
    },
    NamedModel {
        name: "total-queue",
        about: "an unordered queue: no element is lost or invented",
        make: |options| by_key(options, TotalQueue::new(&options.guarantees)),
    },
    NamedModel {
        name: "counter-bounds",
        about: "each read of a counter lies between the acknowledged and the attempted sum",
        make: |options| by_key(options, CounterBounds),
    },
    NamedModel {
        name: "unique-ids",
        about: "ids: none is handed out twice",
        make: |options| by_key(options, UniqueIds),
    },
    NamedModel {
        name: "lease-expiry",
        about: "leased keys expire with their lease, at most 5 s late",
        make: |options| plain(options, LeaseExpiry { late_max_ns: 5_000_000_000 }),
    },
    NamedModel {
        name: "list-append",
        about: "transactions of appends to lists and reads of them, at a consistency level",
        make: |options| transactional(options, |consistency| ListAppend { consistency }),
    },
    NamedModel {
        name: "fenced-lock",
        about: "locks, leases, fencing tokens and failover",
        make: |options| plain(options, FencedLock(Fencing::new(&options.guarantees))),
    },
    NamedModel {
        name: "rw-register",
        about: "transactions of writes to registers and reads of them, at a consistency level",
        make: |options| transactional(options, |consistency| RwRegister { consistency }),
    },
    NamedModel {
        name: "bank",
        about: "transfers between accounts: every read of all balances has the same total",
        make: |options| by_key(options, Bank::default()),
    },
    NamedModel {
        name: "bank:overdraft",
        about: "like bank, but balances may be negative",
        make: |options| by_key(options, Bank { negative_balances: true, ..Bank::default() }),
    },
    NamedModel {
        name: "stream",
        about: "partitions with offsets, as in Jepsen's kafka: send, poll, txn; read-committed by default",
        make: |options| match options.consistency {
            Some(_) => transactional(options, |consistency| Stream { consistency }),
            None => plain(options, Stream::new(&options.guarantees)),
        },
    },
    NamedModel {
        name: "long-fork",
        about: "single writes: all reads see them in one order",
        make: |options| plain(options, LongFork),
    },
];

#[cfg(test)]
mod tests {
    use deposed_history::{Header, History, Op, OpType, Process, Value};

    use super::*;
    use crate::{Budget, Verdict};

    #[test]
    fn every_model_has_a_checker() {
        for model in MODELS {
            assert!(checker(model.name, &ModelOptions::default()).is_ok());
        }
        for name in ["", "registr", "register:-1", "register:", "mutex:2"] {
            assert!(checker(name, &ModelOptions::default()).is_err(), "{name}");
        }
    }

    #[test]
    fn a_bank_may_allow_overdrafts() {
        let balances = Value::Map(vec![(0.into(), (-5).into()), (1.into(), 15.into())]);
        let read = |kind, value| Op::new(kind, Process::Client(0), "read", value);
        let ops = [read(OpType::Invoke, Value::Nil), read(OpType::Ok, balances)];
        let history = History::from_ops(Header::default(), &ops);
        let verdict = |name| {
            let checker = checker(name, &ModelOptions::default()).expect("a model");
            checker.check(&history, &Budget::unlimited()).verdict
        };
        assert_eq!(verdict("bank"), Verdict::Invalid);
        assert_eq!(verdict("bank:overdraft"), Verdict::Valid);
    }
}
