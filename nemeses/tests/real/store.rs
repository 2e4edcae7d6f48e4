//! A "store" for tests: on each node, a group of shells that write a line now and then,
//! do not start if one reads otherwise, and use much memory if told so. `n1` leads.

use std::sync::Arc;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientFactory, Cluster, FaultContext, Node, Primaries, Primary, Service,
    System, SystemError, SystemInfo,
};

use crate::namespaces::Namespaces;

const START: &str = r#"echo $$ >/run/store.pid
! grep -svqx beat beats || exit; sleep 1000 &
[ ! -e /run/hungry ] || x=$(head -c 12000000 /dev/zero | tr "\0" x)
while :; do echo beat >>beats; sleep 0.05; done"#;

pub(crate) const DATA: &str = "/var/lib/store";

/// Prints how many processes have exactly this command line.
pub(crate) fn count(command: &str) -> String {
    let all = "for c in /proc/[0-9]*/cmdline; do tr '\\0' ' ' <$c; echo; done 2>/dev/null";
    format!("{all} | grep -cx '{command} '")
}

pub(crate) struct Store(SystemInfo);

impl Default for Store {
    fn default() -> Self {
        Self(SystemInfo::new("shells", &["read"]))
    }
}

pub(crate) async fn running(net: &Namespaces) -> FaultContext {
    let store = Arc::new(Store::default());
    store.setup(&net.cluster).await.unwrap();
    FaultContext { cluster: net.cluster.clone(), system: store, own_clocks: Default::default() }
}

impl System for Store {
    fn info(&self) -> &SystemInfo {
        &self.0
    }
    fn services(&self, node: &Node) -> Vec<Service> {
        let service = Service::new("shells", node, "shells", START);
        vec![Service {
            data: Some(DATA.into()),
            allow_data_loss: true,
            supervised: true,
            ..service
        }]
    }
    fn clients(&self) -> &dyn ClientFactory {
        self
    }
    fn primaries(&self) -> Option<&dyn Primaries> {
        Some(self)
    }
}

#[async_trait]
impl Primaries for Store {
    async fn primaries(&self, cluster: &Cluster) -> Result<Vec<Primary>, SystemError> {
        Ok(cluster.nodes().take(1).cloned().map(|node| Primary { node, epoch: None }).collect())
    }
}

#[async_trait]
impl ClientFactory for Store {
    async fn connect(&self, _: &Node, _: u32) -> Result<Box<dyn Client>, ClientError> {
        Err(ClientError::Definite("nobody asks this store anything".into()))
    }
}
