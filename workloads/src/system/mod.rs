//! Stores described by a `system.toml`, as documented in `harness/docs/system-toml.md`.
//!
//! `source` finds the text, `schema` parses it, `load` renders and validates it for every node,
//! and `described` deploys the result. Only the last step touches a node.

mod audit_log;
mod described;
mod load;
mod node_config;
mod schema;
mod source;
mod spanned;
mod state;
mod store_build;
mod upgrade;

pub use described::{DescribedSystem, SystemSummary};
pub use load::{
    DeclaredImages, SystemOptions, check_takes_image, declared_images, describe_source, load_source,
};
pub use schema::{SystemOption, system_schema};
pub use source::{LoadError, bundled_systems, find_system};
pub use store_build::cache::CachedBuild;
pub use store_build::image::{ImageConfig, ImageReference, pull_image};
pub use store_build::{
    default_version, fetch_conda_package, fetch_store, local_store, share_with_labs,
};
