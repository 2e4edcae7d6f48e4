//! The classification of etcd's errors as definite or indefinite.
//!
//! A request that changes nothing always fails definitely. For the others:
//!
//! | Error | Outcome |
//! |---|---|
//! | failure to connect or to log in | fail |
//! | `InvalidArgument`, `PermissionDenied`, `Unauthenticated`, `Unimplemented` | fail |
//! | `too many requests`, which is raised before the Raft proposal | fail |
//! | `database space exceeded`, because the put that crosses the quota is applied | **info** |
//! | a timeout, a lost connection, `leader changed`, `no leader`, anything else | **info** |
//!
//! See `processInternalRaftRequestOnce` and `quotaApplierV3` in `server/etcdserver` of
//! <https://github.com/etcd-io/etcd>.

use std::error::Error;
use std::iter::successors;

use deposed_core::ClientError;
use tonic::{Code, ConnectError, Status};

/// Classifies the failure of a request that may change data.
pub(super) fn classify(status: &Status) -> ClientError {
    let definite = match status.code() {
        Code::InvalidArgument
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::Unimplemented => true,
        Code::ResourceExhausted => status.message() == "etcdserver: too many requests",
        _ => successors(status.source(), |&e| e.source()).any(|cause| cause.is::<ConnectError>()),
    };
    let message = status.source().map_or_else(|| status.message().to_owned(), root_cause);
    if definite { ClientError::Definite(message) } else { ClientError::Indefinite(message) }
}

/// Describes the innermost cause of an error. The outer ones say only "transport error".
pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    successors(Some(error), |&e| e.source()).last().unwrap_or(error).to_string()
}

/// Marks a failure as definite, for a request that cannot have changed the data under test.
pub(super) fn definite(error: impl ToString) -> ClientError {
    ClientError::Definite(error.to_string())
}
