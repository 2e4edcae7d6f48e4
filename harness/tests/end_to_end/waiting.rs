//! Polling for a condition.

use std::time::{Duration, Instant};

/// Waits for a condition, for long enough that a busy machine can install and start a store.
#[track_caller]
pub(crate) fn until(what: &str, happens: impl FnMut() -> bool) {
    within(Duration::from_secs(600), what, happens);
}

#[track_caller]
pub(crate) fn within(limit: Duration, what: &str, mut happens: impl FnMut() -> bool) {
    let end = Instant::now() + limit;
    while !happens() {
        assert!(Instant::now() < end, "{what} did not happen within {limit:?}");
        std::thread::sleep(Duration::from_millis(50));
    }
}
