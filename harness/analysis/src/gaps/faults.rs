//! Gaps in the evidence of faults.

use super::Gap;
use crate::Assessment;

pub(super) fn gaps(assessment: &Assessment<'_>) -> Vec<Gap> {
    let unhealed = assessment.faults.iter().filter(|episode| !episode.is_healed());
    unhealed
        .map(|e| {
            Gap::new(format!("{} on {} was not verified as healed", e.fault, e.nodes.join(" ")))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use crate::script::assert_gap;

    #[test]
    fn every_fault_must_be_healed() {
        assert_gap("ok:n1 ok:n2 kill:n1 heal:n1", "");
        assert_gap("ok:n1 ok:n2 kill:n1", "not verified as healed");
    }
}
