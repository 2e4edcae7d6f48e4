//! Turns a [`Plan`] into a runnable [`Test`], without touching any node.

mod build;
mod design;
mod dry_run;
mod exposure;
mod overrides;
mod packages;
mod resolve;
mod trust;
pub(crate) mod values;
pub(crate) mod variables;

pub(crate) use build::fetch_image;
pub use deposed_core::plan::*;
pub use design::Design;
pub(crate) use design::is_same_store;
pub(crate) use dry_run::{Search, dry_run_of_search};
pub use dry_run::{dry_run, dry_run_for_consent};
pub(crate) use overrides::Overrides;
pub use packages::lab_requirements;
pub(crate) use packages::{fetch_orchestrator, install_for_lab};
pub use resolve::{Consent, Keep, Reports, Test, embedded_lab, random_seed, resolve, validate};
pub(crate) use resolve::{hosts_or_lab, uploads_checksum};
pub use trust::ensure_trusted;
pub(crate) use trust::{remember, remember_files, untrusted};
