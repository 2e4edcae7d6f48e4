//! Queries to the Sentinels about the master and its replicas.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures_util::future::join_all;

use super::connection::query;

type Fields = BTreeMap<String, String>;

/// A Sentinel's view of the master.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Master {
    pub(super) addr: SocketAddr,
    /// The configuration epoch, which grows with every promotion.
    pub(super) epoch: i64,
}

/// The Sentinels of a cluster, as seen from one node.
#[derive(Debug, Clone)]
pub(super) struct Sentinels {
    /// Node names and addresses, starting with this node's.
    pub(super) nodes: Vec<(String, SocketAddr)>,
    pub(super) master_name: String,
}

impl Sentinels {
    pub(super) fn own(&self) -> SocketAddr {
        self.nodes[0].1
    }

    /// Asks one Sentinel for the master.
    ///
    /// During a promotion `MASTER` pairs the new epoch with the old address, so the address comes
    /// from `GET-MASTER-ADDR-BY-NAME`. A Sentinel's state does not change within one batch.
    pub(super) async fn ask(&self, sentinel: SocketAddr) -> Result<Master, String> {
        let name = &*self.master_name;
        let commands: [&[&str]; 2] =
            [&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name], &["SENTINEL", "MASTER", name]];
        let ((ip, port), fields): ((String, u16), Fields) = query(sentinel, &commands).await?;
        let master = || {
            let epoch = fields.get("config-epoch")?.parse().ok()?;
            Some(Master { addr: SocketAddr::new(ip.parse().ok()?, port), epoch })
        };
        master().ok_or_else(|| format!("unexpected reply from {sentinel}: {ip} {fields:?}"))
    }

    /// Collects the views of the Sentinels that answer, in order.
    pub(super) async fn ask_all(&self) -> Vec<Master> {
        let answers = join_all(self.nodes.iter().map(|(_, addr)| self.ask(*addr))).await;
        answers.into_iter().flatten().collect()
    }

    /// Returns the master named by the first Sentinel that answers, with the highest epoch that any
    /// reports for it: a partitioned Sentinel may have missed that the node was promoted again.
    pub(super) async fn find_master(&self) -> Result<Master, String> {
        let views = self.ask_all().await;
        let same = views.iter().filter(|view| view.addr == views[0].addr);
        same.max_by_key(|view| view.epoch).copied().ok_or_else(|| "no Sentinel answers".into())
    }

    /// Lists the IP addresses of the replicas that this node's Sentinel could promote right now.
    pub(super) async fn promotable_replicas(&self) -> Result<Vec<String>, String> {
        let name = &*self.master_name;
        let commands: [&[&str]; 2] =
            [&["SENTINEL", "CKQUORUM", name], &["SENTINEL", "REPLICAS", name]];
        let (_, mut replicas): (String, Vec<Fields>) = query(self.own(), &commands).await?;
        replicas.retain(|replica| {
            let field = |name: &str| replica.get(name).map(String::as_str);
            field("flags") == Some("slave") && field("master-link-status") == Some("ok")
        });
        Ok(replicas.into_iter().filter_map(|mut replica| replica.remove("ip")).collect())
    }
}
