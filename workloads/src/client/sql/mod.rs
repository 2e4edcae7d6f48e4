//! The clients for PostgreSQL and MySQL, which share their table layout and transactions.

pub(super) mod mysql;
pub(super) mod postgres;
mod table;
