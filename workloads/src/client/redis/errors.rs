//! The classification of Redis errors as definite or indefinite.
//!
//! A read always fails definitely. For a write:
//!
//! | Error | Outcome |
//! |---|---|
//! | failure to find the master or to connect | fail |
//! | a code in [`REJECTIONS`] | fail |
//! | a timeout, a lost connection, an unexpected reply, any other code | **info** |

use deposed_core::ClientError;
use redis::RedisError;

/// The error codes that Redis returns instead of executing a command. See `processCommand` in
/// `src/server.c` of <https://github.com/redis/redis>.
const REJECTIONS: [&str; 8] =
    ["READONLY", "NOREPLICAS", "LOADING", "MISCONF", "OOM", "WRONGTYPE", "NOAUTH", "NOPERM"];

/// Classifies the failure of a write that was sent.
pub(super) fn classify(error: &RedisError) -> ClientError {
    if error.code().is_some_and(|code| REJECTIONS.contains(&code)) {
        ClientError::Definite(error.to_string())
    } else {
        ClientError::Indefinite(error.to_string())
    }
}
