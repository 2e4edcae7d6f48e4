//! Validation of a store without knowledge of its bugs.

pub mod episodes;
