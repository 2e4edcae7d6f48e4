//! The guarantees that a run leaves in doubt.

use deposed_checkers::Guarantee;
use serde::{Deserialize, Serialize};

use crate::Impact;

/// Something that a run could not judge, through no failure of deposed's. No other run takes it back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unjudged {
    /// The reason for the doubt, as one line with no full stop.
    pub reason: String,
    /// The guarantee that is in doubt. `None` means all of them.
    pub guarantee: Option<Guarantee>,
    /// The worst harm that may be hidden.
    pub impact: Impact,
}
