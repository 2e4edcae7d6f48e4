//! Faults of time: `clock`, which makes a node's clocks jump or drift, and `suspend`.

mod skew;
mod suspend;

use crate::kind::NemesisKind;

pub(crate) fn kinds() -> Vec<NemesisKind> {
    vec![skew::kind(), suspend::kind()]
}
