//! The clients for the protocols of PostgreSQL and MySQL.
//!
//! The two differ only in how they connect, in their default [statements](dialect) and in their error codes.
//! Neither needs anything that only the original server has, so they suit any store that speaks the protocol.
//!
//! | Error | Outcome |
//! |---|---|
//! | any error before `COMMIT` is sent | fail |
//! | `COMMIT` returns a serialization failure, a deadlock, or a code under `certain_errors` | fail |
//! | `COMMIT` times out, loses its connection or returns anything else | **info** |

mod dialect;
#[cfg(feature = "mysql")]
pub(super) mod mysql;
#[cfg(feature = "postgres")]
pub(super) mod postgres;
mod servers;
mod tables;
