//! Campaigns: validations, comparisons, suites, reductions and repetitions, which all consist of many runs.
//!
//! They differ only in their *strategy*, a pure function that chooses the next trial from the records of the
//! earlier ones. Each worker repeats four steps: read the records, let the strategy choose, have a child process
//! run that trial in a lab or on a free cluster, and record its end. There is no other state. So workers can be
//! threads or Slurm jobs, any of them can die, and to resume a campaign is to start workers again.
//!
//! Each `run` blocks until its campaign is over, and must not be called within an async runtime.
//!
//! ```no_run
//! use deposed::campaign::Validation;
//! use deposed::{Design, Registry};
//!
//! fn main() -> Result<(), deposed::Failure> {
//!     let campaigns = deposed::campaigns(Registry::builtin());
//!     let validation = Validation { design: Design::new("etcd"), ..Validation::default() };
//!     let (dir, scorecard) = validation.run(&campaigns)?;
//!     println!("{}: see {}", scorecard.title(), dir.display());
//!     Ok(())
//! }
//! ```

mod admission;
pub(crate) mod child;
mod config;
mod context;
pub(crate) mod dir;
mod played;
mod pool;
mod request;
mod slurm;
pub(crate) mod strategy;
pub(crate) mod supervision;
mod tally;
pub(crate) mod task;
pub(crate) mod trial;
mod worker;

pub(crate) use config::TrialConfig;
pub use context::{CampaignEvent, Campaigns, Executor, HostArgs, Places};
pub(crate) use played::Played;
pub use request::{
    Budget, CellSelection, Comparison, Notifications, Suite, SuiteReport, Validation, Variations,
};
pub(crate) use worker::{Engine, Jobs};
