//! In-memory representation of a history: events in columns, values in an arena.

pub(crate) mod arena;
pub(crate) mod columns;
pub(crate) mod strings;
pub(crate) mod view;
pub(crate) mod word;
