//! Asking the members of a cluster whether a node is one of them.

use std::collections::{BTreeMap, BTreeSet};

use deposed_core::{Command, FaultContext, FaultError, Membership, Node, excerpt, majority};
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::Result;
use crate::evidence::ensure;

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

/// One member's answer to `membership.list`.
#[derive(Debug, Clone)]
pub struct MemberList {
    /// The output of the command.
    pub text: String,
    /// The replicas that it names, sorted.
    pub(super) members: Vec<String>,
    /// The number of names and addresses of nodes in it.
    mentions: usize,
}

impl MemberList {
    /// Returns the list of the first replica that names all.
    ///
    /// # Errors
    /// [`FaultError::Unsupported`] if none does.
    pub async fn of(cx: &FaultContext, membership: &Membership) -> Result<Self> {
        let asking = membership.scripts.keys().map(|node| Self::ask(cx, membership, node));
        let lists = join_all(Vec::from_iter(asking)).await;
        let is_complete = |list: &&Self| list.members.len() == membership.scripts.len();
        if let Some(list) = lists.iter().flatten().find(is_complete) {
            return Ok(list.clone());
        }
        let problem = match lists.iter().flatten().next() {
            Some(list) => format!("it names only {}", list.members.join(" ")),
            None => {
                lists.into_iter().find_map(Result::err).map_or(String::new(), |e| e.to_string())
            }
        };
        Err(FaultError::Unsupported(format!(
            "`membership.list` must print the name or address of every member, but {problem}"
        )))
    }

    /// Asks one replica. Fails if that leaves itself out, as the empty output of a broken pipeline does.
    pub(super) async fn ask(
        cx: &FaultContext,
        membership: &Membership,
        asked: &str,
    ) -> Result<Self> {
        let command = Command::new(&membership.scripts[asked].list).idempotent();
        let text = run(cx, membership, asked, "list", command).await?;
        let mut list = Self::parse(text, cx.cluster.nodes());
        let names = deposed_core::MemberNames::of(&cx.cluster);
        let words = list.text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
        list.members.extend(words.filter_map(|word| names.find(word)));
        list.members.sort();
        list.members.dedup();
        list.members.retain(|node| membership.scripts.contains_key(node));
        let lists_itself = list.members.iter().any(|node| node == asked);
        ensure!(lists_itself, "{asked} does not list itself in `{}`", excerpt(&list.text, 200));
        Ok(list)
    }

    fn parse<'a>(text: String, nodes: impl IntoIterator<Item = &'a Node>) -> Self {
        let mut members = Vec::new();
        let mut total = 0;
        for node in nodes {
            let count = mentions(&text, &node.name) + mentions(&text, &node.addr.to_string());
            members.extend((count > 0).then(|| node.name.to_string()));
            total += count;
        }
        members.sort();
        Self { text, members, mentions: total }
    }

    /// Returns whether it has more entries than an `earlier` list. The text has no known form, and a
    /// member that returns may have a new id, so this compares the lines and the mentions of nodes.
    pub fn is_longer_than(&self, earlier: &Self) -> bool {
        self.mentions > earlier.mentions || self.text.lines().count() > earlier.text.lines().count()
    }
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

/// Counts how often `word` occurs in `text`, other than as a part of a longer name or address.
fn mentions(text: &str, word: &str) -> usize {
    let is_part = |c: char| c.is_alphanumeric() || "-_".contains(c);
    text.match_indices(word)
        .filter(|&(at, _)| {
            !text[..at].ends_with(is_part) && !text[at + word.len()..].starts_with(is_part)
        })
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_recognized_in_the_output_of_a_stores_tools() {
        let text =
            "1f, started, n10, http://10.0.0.12:2380\nserver.3=[fd00::3]:2888 n4.example.org";
        for word in ["n10", "10.0.0.12", "fd00::3", "n4"] {
            assert_eq!(mentions(text, word), 1, "{word}");
        }
        for word in ["n1", "10.0.0.1", "0.0.0.12"] {
            assert_eq!(mentions(text, word), 0, "{word}");
        }
    }

    #[test]
    fn a_member_that_is_left_behind_makes_the_list_longer() {
        let nodes = [1, 2].map(|number| Node::new(format!("n{number}"), [10, 0, 0, number].into()));
        let list = |text: &str| MemberList::parse(text.into(), &nodes);
        for (before, after, expected) in [
            ("a n1\nb n2\nleader n1", "c n2\na n1\nleader n2", false),
            ("a n1\nb n2", "a n1\nb (dead)\nc n2", true),
            ("[10.0.0.1, 10.0.0.2]", "[10.0.0.1, 10.0.0.2, 10.0.0.2]", true),
        ] {
            assert_eq!(list(after).is_longer_than(&list(before)), expected, "{after}");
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
