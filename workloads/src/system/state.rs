//! The `[state]` query of a `system.toml`: commands that print a node's position and digest.

use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Command, Remote, StateDetail, StateSource, excerpt};
use tokio::time::timeout;

use super::described::DescribedSystem;

const POSITION_TIMEOUT: Duration = Duration::from_secs(2);
/// A digest may have to read all data.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(15);

#[async_trait]
impl StateSource for DescribedSystem {
    fn is_linearizable(&self) -> bool {
        self.nodes.iter().flat_map(|config| &config.state).any(|state| state.linearizable)
    }

    fn covers(&self, remote: &dyn Remote) -> bool {
        self.config(remote.node()).is_ok_and(|config| config.state.is_some())
    }

    async fn try_state(
        &self,
        remote: &dyn Remote,
        detail: StateDetail,
    ) -> Result<(u64, Option<String>), String> {
        let node = &remote.node().name;
        let commands = self.config(remote.node()).ok().and_then(|config| config.state.as_ref());
        let commands = commands.ok_or_else(|| format!("[state] does not apply to {node}"))?;
        let digest = commands.digest.as_ref().filter(|_| detail == StateDetail::Digest);
        let (script, limit) = digest
            .map_or((&commands.position, POSITION_TIMEOUT), |script| (script, DIGEST_TIMEOUT));
        let output = timeout(limit, remote.run(Command::new(script).deadline(limit))).await;
        let output = output.map_err(|_| format!("{node}: no answer within {limit:?}"))?;
        let output = output.map_err(|error| error.to_string())?;
        parse(&output, digest.is_some()).ok_or_else(|| {
            let expected = if digest.is_some() { "POSITION DIGEST" } else { "POSITION" };
            format!("{node}: expected {expected}, but got {:?}", excerpt(&output, 100))
        })
    }
}

/// Parses `POSITION`, or `POSITION DIGEST`. The position is decimal, or hexadecimal after `0x`.
fn parse(output: &str, has_digest: bool) -> Option<(u64, Option<String>)> {
    let (position, digest) = match output.split_whitespace().collect::<Vec<_>>()[..] {
        [position] if !has_digest => (position, None),
        [position, digest] if has_digest => (position, Some(digest.to_owned())),
        _ => return None,
    };
    // Histories hold signed integers.
    let position = match position.strip_prefix("0x") {
        Some(digits) => i64::from_str_radix(digits, 16),
        None => position.parse(),
    };
    Some((position.ok()?.try_into().ok()?, digest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_answer_is_a_sample() {
        assert_eq!(parse("42\n", false), Some((42, None)));
        assert_eq!(parse("0x1f ab\n", true), Some((31, Some("ab".into()))));
        for (output, has_digest) in [("", false), ("-1", false), ("7 8", false), ("7", true)] {
            assert_eq!(parse(output, has_digest), None, "{output}");
        }
    }
}
