//! Leader discovery: asking the nodes who leads, and merging their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use deposed_history::Leader;
use futures_util::future::join_all;

use crate::{Cluster, Node, Remote, SystemError};

/// The time between the starts of two polls for the primaries.
pub const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(400);

/// How often a silent node is asked for its groups.
const GROUP_QUERIES_MAX: usize = 5;

/// Leader discovery.
#[async_trait]
pub trait Primaries: Send + Sync {
    /// Asks one node for the primaries that it knows of. Must return within two seconds.
    ///
    /// # Errors
    /// [`NoAnswer::Silent`] if the node does not reply in time, and [`NoAnswer::Broken`] if the
    /// query itself cannot work.
    async fn ask(&self, cluster: &Cluster, remote: &dyn Remote) -> PrimariesAnswer;

    /// Asks all nodes, and [merges](Primary::merge) their answers.
    ///
    /// # Errors
    /// If no primary was found and the query is [broken](NoAnswer::Broken) on some node.
    async fn primaries(&self, cluster: &Cluster) -> Result<Vec<Primary>, SystemError> {
        let remotes = cluster.remotes().iter();
        let answers = join_all(remotes.map(|remote| self.ask(cluster, &**remote))).await;
        merge_or_refuse(cluster, answers)
    }

    /// Counts the shards or replication groups that the nodes of a healthy store name. A silent node
    /// is asked again, because a query can be slow at first, and a group that is missed goes untested.
    ///
    /// # Errors
    /// As for [`Primaries::primaries`].
    async fn count_groups(&self, cluster: &Cluster) -> Result<usize, SystemError> {
        let answers = join_all(cluster.remotes().iter().map(|remote| async move {
            for _ in 1..GROUP_QUERIES_MAX {
                match self.ask(cluster, &**remote).await {
                    Err(NoAnswer::Silent) => {}
                    answer => return answer,
                }
            }
            self.ask(cluster, &**remote).await
        }));
        let primaries = merge_or_refuse(cluster, answers.await)?;
        Ok(BTreeSet::from_iter(primaries.into_iter().filter_map(|primary| primary.group)).len())
    }

    /// Waits, without a time limit, until another node leads the group of one of `former`. The
    /// nodes of `former` do not count as successors in their own groups.
    async fn await_successor(&self, cluster: &Cluster, former: &[Primary]) -> Primary {
        let succeeds = |new: &Primary| {
            let same_group = || former.iter().filter(|old| old.group == new.group);
            same_group().next().is_some()
                && same_group().all(|old| {
                    old.node != new.node && old.epoch.zip(new.epoch).is_none_or(|(a, b)| a <= b)
                })
        };
        loop {
            let primaries = self.primaries(cluster).await.unwrap_or_default();
            if let Some(successor) = primaries.into_iter().find(succeeds) {
                return successor;
            }
            tokio::time::sleep(LEADER_POLL_INTERVAL).await;
        }
    }
}

/// Merges the answers of all nodes. Fails if they name no primary and the query is broken on one.
fn merge_or_refuse(
    cluster: &Cluster,
    answers: Vec<PrimariesAnswer>,
) -> Result<Vec<Primary>, SystemError> {
    let primaries = Primary::merge(cluster.nodes().zip(&answers));
    for (remote, answer) in cluster.remotes().iter().zip(answers) {
        if let (true, Err(NoAnswer::Broken(reason))) = (primaries.is_empty(), answer) {
            return Err(SystemError::refused(&**remote, reason));
        }
    }
    Ok(primaries)
}

/// The primaries that one node knows of. A replica that knows of none answers with an empty list.
pub type PrimariesAnswer = Result<Vec<Primary>, NoAnswer>;

/// The reason why a node did not say who leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoAnswer {
    /// The node or the store did not reply in time, as is normal during a fault.
    Silent,
    /// The query itself cannot work. The text says why and how to fix it.
    Broken(String),
}

/// A node that reports leading.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Primary {
    /// The node.
    pub node: Node,
    /// The term, timeline or similar number that grows with each election, if the store has one.
    pub epoch: Option<u64>,
    /// The shard or replication group that it leads. `None` in a store that has only one.
    pub group: Option<String>,
}

impl Primary {
    /// Merges the answers of several nodes into one report for each group and node, in that order.
    ///
    /// A report has the latest epoch that any node gave for it. What others say about a node is out
    /// of date, and dropped, if the node itself names only other primaries for that group.
    pub fn merge<'a>(
        answers: impl IntoIterator<Item = (&'a Node, &'a PrimariesAnswer)>,
    ) -> Vec<Self> {
        let answers: BTreeMap<&str, &Vec<Self>> = (answers.into_iter())
            .filter_map(|(node, answer)| Some((&*node.name, answer.as_ref().ok()?)))
            .collect();
        let is_denied = |report: &Self| {
            let own = answers.get(&*report.node.name).into_iter().copied().flatten();
            let own: Vec<&Self> = own.filter(|known| known.group == report.group).collect();
            !own.is_empty() && own.iter().all(|known| known.node != report.node)
        };
        let mut reports = BTreeMap::new();
        for report in answers.values().copied().flatten().filter(|report| !is_denied(report)) {
            let latest = reports.entry((&report.group, &report.node.name)).or_insert(report);
            if report.epoch > latest.epoch {
                *latest = report;
            }
        }
        reports.into_values().cloned().collect()
    }

    /// Returns the report as a history records it.
    pub fn to_leader(&self) -> Leader {
        Leader { node: self.node.name.to_string(), epoch: self.epoch, group: self.group.clone() }
    }
}
