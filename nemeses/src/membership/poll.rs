//! Asking the members of a cluster whether a node is one of them.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::{Command, FaultContext, FaultError, Membership, Node, excerpt};
use tokio::time::timeout;

use crate::Result;
use crate::evidence::ensure;
use crate::target::majority;

/// The answers of the other members about one node. One that did not answer has `None`.
pub(super) struct Poll(pub(super) BTreeMap<String, Option<bool>>);

impl Poll {
    /// Returns the members that list the node, or those that do not.
    pub(super) fn saying(&self, is_member: bool) -> Vec<&str> {
        let agreeing = self.0.iter().filter(|(_, answer)| **answer == Some(is_member));
        agreeing.map(|(node, _)| node.as_str()).collect()
    }

    /// Returns whether the node is a member, if a majority agrees on that and includes all of
    /// `required` that were asked.
    pub(super) fn decision(&self, required: &BTreeSet<String>) -> Option<bool> {
        [true, false].into_iter().find(|&is_member| {
            let mut answers = required.iter().filter_map(|node| self.0.get(node));
            self.saying(is_member).len() >= majority(self.0.len())
                && answers.all(|answer| *answer == Some(is_member))
        })
    }
}

/// Returns the replicas that `asked` lists as members, sorted by name.
///
/// # Errors
/// If the command fails, or leaves out `asked` itself, as the empty output of a broken pipeline does.
pub(super) async fn members(
    cx: &FaultContext,
    membership: &Membership,
    asked: &str,
) -> Result<Vec<String>> {
    let command = Command::new(&membership.scripts[asked].list).idempotent();
    let text = run(cx, membership, asked, "list", command).await?;
    let is_listed =
        |node: &&Node| mentions(&text, &node.name) || mentions(&text, &node.addr.to_string());
    let listed = BTreeSet::from_iter(cx.cluster.nodes().filter(is_listed).map(|node| &*node.name));
    ensure!(listed.contains(asked), "{asked} does not list itself in `{}`", excerpt(&text, 200));
    Ok(membership.scripts.keys().filter(|node| listed.contains(node.as_str())).cloned().collect())
}

/// Runs one of the system's commands on a node, and returns its output.
pub(super) async fn run(
    cx: &FaultContext,
    membership: &Membership,
    node: &str,
    step: &str,
    command: Command,
) -> Result<String> {
    let failure = |reason: &str| {
        FaultError::Contradicted(format!("`{step}` failed on {node}: {}", excerpt(reason, 200)))
    };
    // A machine that is frozen does not enforce the deadline.
    let running = cx.remote(node)?.exec(command.deadline(membership.timeout));
    let result = timeout(membership.timeout, running).await.map_err(|_| failure("timed out"))?;
    let output = result.map_err(|error| failure(&error.to_string()))?;
    if output.success() {
        return Ok(output.text().to_string());
    }
    let streams = [&output.stdout[..], b"\n", &output.stderr].concat();
    let text = String::from_utf8_lossy(&streams);
    Err(failure(text.trim().lines().last().unwrap_or(&format!("exit status {}", output.status))))
}

/// Returns whether `word` occurs in `text`, other than as a part of a longer name or address.
fn mentions(text: &str, word: &str) -> bool {
    let is_part = |c: char| c.is_alphanumeric() || "-_".contains(c);
    text.match_indices(word).any(|(at, _)| {
        !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_recognized_in_the_output_of_a_stores_tools() {
        let text =
            "1f, started, n10, http://10.0.0.12:2380\nserver.3=[fd00::3]:2888 n4.example.org";
        for word in ["n10", "10.0.0.12", "fd00::3", "n4"] {
            assert!(mentions(text, word), "{word}");
        }
        for word in ["n1", "10.0.0.1", "0.0.0.12"] {
            assert!(!mentions(text, word), "{word}");
        }
    }

    #[test]
    fn a_decision_needs_a_majority_and_every_member_that_may_still_run_a_command() {
        // The answers of n1, n2 and so on: y for a member, n for none, - for silence.
        for (answers, required, expected) in [
            ("nn", "", Some(false)),
            ("n-", "", None),
            ("nnyy", "", None),
            ("nnny", "", Some(false)),
            ("nnny", "n4", None),
            ("nnn-", "n4", None),
            ("yyy-", "n1 n9", Some(true)),
        ] {
            let parse = |(at, c): (u8, char)| (format!("n{at}"), (c != '-').then_some(c == 'y'));
            let poll = Poll((1..).zip(answers.chars()).map(parse).collect());
            let required = required.split_whitespace().map(String::from).collect();
            assert_eq!(poll.decision(&required), expected, "{answers}");
        }
    }
}
