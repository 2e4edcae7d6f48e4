//! The linearizability checker: does each object's history have a legal sequential order that
//! respects real time?
//!
//! An `ok` operation is *definite*: it took effect between its invocation and its return. An `info`
//! or uncompleted operation is *optional*: it took effect at most once, at any time after its
//! invocation. A `fail` had no effect, but a cas that failed with
//! [`PRECONDITION`](deposed_history::PRECONDITION) observed a value other than the expected one.
//!
//! The history is split by key, and each object goes through these steps until one decides it:
//!
//! 1. a model-specific algorithm (`register`, `shortcuts`);
//! 2. a search of bounded size (`search`);
//! 3. local refutation by projections and windows (`witness`);
//! 4. a search for the rest of the budget.
//!
//! A violation is minimized (`witness`) and checked against the raw history (`verify`) before it is
//! reported. To check an object of your own, implement [`Model`] and [`Reductions`].

mod checker;
mod decide;
mod model;
pub mod models;
mod object;
mod reductions;
mod register;
mod search;
mod search_checker;
mod shortcuts;
mod subhistory;
#[cfg(test)]
mod tests;
mod verify;
mod witness;

pub(crate) use checker::vacuous;
pub(crate) use object::{Object, Objects, split, without_key};
pub(crate) use register::read_lag::{LagBounds, LagSearch, MinimumLag};
pub(crate) use register::versions::without_versions;
pub(crate) use search::effort::{Effort, easy_keys_first};
pub(crate) use search::limits::GaveUp;

pub use checker::{Linearizable, ModelKind};
pub use model::{CallView, Malformed, Model};
pub use reductions::{Effect, Reductions};
pub use register::diagnosis::Registers;

/// The return time of an optional operation, later than every other time.
const NEVER: u32 = u32::MAX;
