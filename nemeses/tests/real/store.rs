//! The system under test: `store.pl` under a supervisor shell, with a daemonized helper process.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{
    Client, ClientError, ClientFactory, Cluster, CustomFault, FaultContext, FaultScripts, Node,
    Primaries, PrimariesAnswer, Primary, Readiness, Service, System, SystemInfo, quote,
};

use crate::namespaces::Namespaces;

/// The data directory as a shell word. Its name needs quoting.
pub(crate) const DATA: &str = r#""/var/lib/deposed/the store's""#;
/// Prints the pid of the serving process.
pub(crate) const PID: &str = "pgrep -x -r R,S,D,T store";
/// Prints everything that a fault could leave behind.
pub(crate) const LEFTOVERS: &str = "(iptables -S; iptables -t mangle -S) | grep DEPOSED
    ls -d /run/deposed/links; pgrep -f ' forwar[d]$'
    pgrep -r T
    find /run/deposed/faults /var/lib/deposed-agent/faults -type f; ls /run/flag
    find /var/lib/deposed -name '.deposed-*'; ss -Hltn | grep -q :7000 || echo down";

pub(crate) struct Store {
    pub(crate) info: SystemInfo,
    /// The index of the node that reports leading.
    pub(crate) leader: Arc<Mutex<usize>>,
    /// Whether each node also runs an auxiliary service.
    pub(crate) sidecar: bool,
    /// The number of nodes that exchange heartbeats.
    pub(crate) peers: usize,
    pub(crate) faults: Vec<CustomFault>,
}

impl Store {
    pub(crate) fn new(peers: usize) -> Self {
        let scripts = FaultScripts {
            inject: "echo raised >/run/flag".into(),
            verify: "cat /run/flag".into(),
            heal: Some("rm /run/flag".into()),
            verify_healed: Some("[ ! -e /run/flag ]".into()),
        };
        let flag = CustomFault {
            name: "flag".into(),
            about: String::new(),
            target: None,
            operation: None,
            effect: None,
            disruptive: false,
            destructive: false,
            timeout: Duration::from_secs(10),
            scripts: [("n1".into(), scripts)].into(),
        };
        Self {
            info: SystemInfo::new("test", &[]),
            leader: Arc::default(),
            sidecar: false,
            peers,
            faults: vec![flag],
        }
    }

    pub(crate) async fn deploy(self, net: &Namespaces) -> FaultContext {
        self.setup(&net.cluster).await.unwrap();
        FaultContext {
            cluster: net.cluster.clone(),
            system: Arc::new(self),
            own_clocks: [].into(),
            has_clients_on_nodes: false,
        }
    }
}

/// Creates a cluster with the default store running on it.
pub(crate) async fn cluster(nodes: usize) -> (Namespaces, FaultContext) {
    let net = Namespaces::new(nodes);
    let cx = Store::new(nodes).deploy(&net).await;
    (net, cx)
}

pub(crate) async fn until_clean(net: &Namespaces) {
    crate::until("nothing is left behind", || net.on_all(LEFTOVERS).concat().is_empty()).await;
}

impl System for Store {
    fn info(&self) -> &SystemInfo {
        &self.info
    }

    fn services(&self, node: &Node) -> Vec<Service> {
        let peers = (1..=self.peers)
            .map(|i| format!("10.99.0.{i}"))
            .filter(|ip| *ip != node.addr.to_string());
        let start = format!(
            "setsid -f sleep 111111; setsid -w perl -e {} {}; kill $(pgrep -xf 'sleep 111111')",
            quote(include_str!("store.pl")),
            Vec::from_iter(peers).join(" ")
        );
        let main = Service {
            data: Some(DATA.trim_matches('"').into()),
            ports: vec![deposed_core::ServicePort::Tcp(7000)],
            ready: Readiness::Port(deposed_core::ServicePort::Tcp(7000)),
            supervised: true,
            ..Service::new("test", node, "main", start)
        };
        let sidecar = Service {
            data: None,
            auxiliary: true,
            ..Service::new("test", node, "sidecar", "exec sleep 222222")
        };
        [main].into_iter().chain(self.sidecar.then_some(sidecar)).collect()
    }

    fn clients(&self) -> &dyn ClientFactory {
        self
    }

    fn primaries(&self) -> Option<&dyn Primaries> {
        Some(self)
    }

    fn custom_faults(&self) -> &[CustomFault] {
        &self.faults
    }
}

#[async_trait]
impl Primaries for Store {
    async fn ask(&self, cluster: &Cluster, _: &dyn deposed_core::Remote) -> PrimariesAnswer {
        let leader = cluster.nodes().nth(*self.leader.lock().unwrap());
        Ok(Vec::from_iter(leader.map(|node| Primary {
            node: node.clone(),
            epoch: None,
            group: None,
        })))
    }
}

#[async_trait]
impl ClientFactory for Store {
    async fn connect(&self, _: &Node, _: u32) -> Result<Box<dyn Client>, ClientError> {
        Err(ClientError::Definite("this store has no clients".into()))
    }
}
