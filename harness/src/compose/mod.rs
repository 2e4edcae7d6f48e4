//! Translation of a Compose file into a `system.toml`, for `deposed new --from`.
//!
//! `syntax` parses the file, `container` resolves its services against the files around it, `layout`
//! finds the tiers of the store and `jobs` its jobs, `ports` picks the clients' port, and
//! `describe` writes the description. The files that it names are read only
//! through `project`.

mod addresses;
mod container;
mod describe;
mod jobs;
mod layout;
mod ports;
mod project;
mod syntax;
#[cfg(test)]
mod tests;
mod words;

pub(crate) use container::{Container, read};
pub(crate) use describe::{Image, Translated, describe};
pub(crate) use layout::Layout;
