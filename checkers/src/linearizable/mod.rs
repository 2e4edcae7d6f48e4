//! The linearizability checker: does each object's history have a legal sequential order that
//! respects real time?
//!
//! Such an order is a *linearization*. This history of a register has one: write 1, read 1,
//! write 2, read 2.
//!
//! ```text
//! A: |- write 1 -|  |------- write 2 -------|
//! B:                  |- read 1 -|  |- read 2 -|
//! ```
//!
//! With B's results swapped it has none: nothing writes 1 again after 2 was seen.
//!
//! An `ok` operation is *definite*: it took effect between its invocation and its return. An `info`
//! or uncompleted operation is *optional*: it took effect at most once, at any time after its
//! invocation. A `fail` had no effect, but a cas that failed with
//! [`PRECONDITION`](deposed_history::PRECONDITION) observed a value other than the expected one.
//!
//! The history is split by key, and each object goes through these steps until one decides it:
//!
//! 1. for registers, queues and strings whose values are unique, as the workloads make them, a graph
//!    of the order that operations must have, in O(n log n) time (`register`, `unique_queue`,
//!    `unique_appends`), or for several registers the graph of transactions (`unique_registers`);
//! 2. a search of bounded size (`search`);
//! 3. a look for a violation within a short window (`witness::window`);
//! 4. a search for the rest of the budget.
//!
//! A violation is reduced to a few operations (`witness`). Both that and a linearization are checked
//! against the raw history (`verify`) before they count. To check an object of your own, implement
//! [`Model`] and [`Reductions`].

mod checker;
mod decide;
mod model;
pub mod models;
mod object;
mod operation;
mod reductions;
mod register;
mod search;
mod search_checker;
#[cfg(test)]
mod tests;
mod time;
mod unique_appends;
mod unique_queue;
mod unique_registers;
mod verify;
mod witness;
mod writes;

pub(crate) use checker::vacuous;
pub(crate) use object::{CallId, Object, Objects, Scope, split, without_key};
pub(crate) use register::read_lag::{Lag, LagSearch};
pub(crate) use register::versions::without_versions;
pub(crate) use search::effort::{Effort, GaveUp, easy_keys_first};
pub(crate) use writes::changes_nothing;

pub use checker::{Linearizable, ModelKind};
pub use model::{CallView, Malformed, Model};
pub use reductions::{Effect, Reductions};
pub use register::diagnosis::Registers;
