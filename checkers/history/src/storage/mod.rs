//! In-memory representation of a history: events, and an arena for their values.

pub(crate) mod arena;
pub(crate) mod event;
pub(crate) mod strings;
pub(crate) mod view;
pub(crate) mod word;
