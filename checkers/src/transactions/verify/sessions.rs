//! Verifies that a cycle, whose steps all hold, contradicts a level of sessions.

use deposed_history::Position;

use super::raw::{Pair, Raw, Result, ensure};
use crate::transactions::witness::certificate::{EdgeReason, Step};

impl<'h> Raw<'h> {
    /// Verifies that the level behind `anomaly` demands every step of `cycle`.
    pub(super) fn verify_sessions(
        &self,
        anomaly: &str,
        cycle: &[Step<'h>],
        causes: &[Vec<Step<'h>>],
    ) -> Result<()> {
        // A read may miss a write unless the rest of the cycle obliges it to see that.
        if let Some((last, path)) = cycle.split_last()
            && let EdgeReason::Missed { key, after, .. } = last.because
        {
            return verify_obligation(anomaly, path, last.to, last.from, (key, after));
        }
        let mut causes = causes.iter();
        for step in cycle {
            match step.because {
                EdgeReason::ReadFrom { .. } | EdgeReason::Overwrote { .. } => {}
                EdgeReason::Process if anomaly == "causality-violation" => {}
                EdgeReason::Process if anomaly == "missed-session-write" => {
                    ensure(
                        self.write_one_key(step.from, step.to)?,
                        "the two transactions of the process write different keys",
                    )?;
                }
                EdgeReason::Outdated { key, before, reader, .. } => {
                    let path = causes.next().ok_or("an inferred edge has no cause")?;
                    verify_obligation(anomaly, path, step.from, reader, (key, before))?;
                }
                _ => return Err("the level does not demand one of the steps".into()),
            }
        }
        Ok(())
    }

    /// Whether there is a key that both transactions write.
    fn write_one_key(&self, one: Position, other: Position) -> Result<bool> {
        let keys_written = |txn| -> Result<Vec<_>> {
            let mops = self.mops(&self.call(txn)?);
            Ok(mops.into_iter().filter(|&(f, ..)| f != "r").map(|(_, key, _)| key).collect())
        };
        let others = keys_written(other)?;
        Ok(keys_written(one)?.iter().any(|key| others.contains(key)))
    }
}

/// Verifies that `path` leads from `writer` to `reader`, and obliges that to see `write`.
fn verify_obligation<'h>(
    anomaly: &str,
    path: &[Step<'h>],
    writer: Position,
    reader: Position,
    write: Pair<'h>,
) -> Result<()> {
    let mut end = writer;
    for step in path {
        ensure(step.from == end, "the steps of a cause do not form a path")?;
        end = step.to;
    }
    ensure(end == reader && !path.is_empty(), "a cause does not lead to the reader")?;
    let reasons = Vec::from_iter(path.iter().map(|step| step.because));
    let obliges = match (anomaly, &reasons[..]) {
        ("missed-session-write", [EdgeReason::Process]) => true,
        ("non-monotonic-read", &[EdgeReason::ReadFrom { key, value }, EdgeReason::Process]) => {
            (key, value) == write
        }
        ("causality-violation", _) => reasons
            .iter()
            .all(|reason| matches!(reason, EdgeReason::ReadFrom { .. } | EdgeReason::Process)),
        _ => false,
    };
    ensure(obliges, "the level does not oblige the reader to see the write")
}
