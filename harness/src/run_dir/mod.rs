//! The run directory, which holds everything needed to check, report on and repeat a run.
//!
//! Its files are listed in `results/README.md`.

mod atomic_write;
mod compress;
mod confine;
mod layout;
mod ownership;
mod read;
mod system_files;
mod user_owned;

pub(crate) use atomic_write::{write, write_json};
pub(crate) use confine::{ensure_self_contained, files_below, resolve_inside};
pub use deposed_analysis::RunRecord;
pub use layout::{HISTORY, RESULTS, RESULTS_VARIABLE, RunDir, RunStatus};
pub(crate) use layout::{advice, io_failure, link_latest};
pub(crate) use ownership::{foreign_files, note_own_file};
pub(crate) use read::{passed_over, read_json, read_record};
pub use read::{read_plan, read_scenario};
pub(crate) use system_files::{SYSTEM_DIR, SystemFiles, used_files};
pub(crate) use user_owned::UserOwned;
