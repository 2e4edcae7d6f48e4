//! Turns a [`Plan`] into a runnable [`Test`], without touching any node.

mod build;
mod dry_run;
mod exposure;
mod packages;
mod resolve;
mod trust;

pub(crate) use build::fetch_image;
pub use deposed_core::plan::*;
pub(crate) use dry_run::{Search, dry_run_of_search};
pub use dry_run::{dry_run, dry_run_for_consent};
pub use packages::lab_requirements;
pub(crate) use resolve::uploads_checksum;
pub use resolve::{Consent, Keep, Reports, Test, embedded_lab, random_seed, resolve, validate};
pub use trust::ensure_trusted;
pub(crate) use trust::{remember, remember_files, untrusted};
