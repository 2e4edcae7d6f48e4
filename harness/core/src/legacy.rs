//! The former single-service interface, kept until the last fault uses [`crate::Service`].
#![allow(missing_docs)]

use async_trait::async_trait;

use crate::{Cluster, Command, Node, Primaries, Process, Remote, Service, System, SystemError};

pub trait Legacy {
    fn db(&self) -> &dyn ProcessControlDb;
}

impl<T: System> Legacy for T {
    fn db(&self) -> &dyn ProcessControlDb {
        self
    }
}

#[async_trait]
pub trait ProcessControlDb: Send + Sync {
    async fn ready(&self, cluster: &Cluster, remote: &dyn Remote) -> Result<(), SystemError>;
    fn processes(&self) -> Option<&dyn ProcessControl>;
    fn primaries(&self) -> Option<&dyn Primaries>;
}

#[async_trait]
impl<T: System> ProcessControlDb for T {
    async fn ready(&self, _: &Cluster, remote: &dyn Remote) -> Result<(), SystemError> {
        System::ready(self, remote).await
    }
    fn processes(&self) -> Option<&dyn ProcessControl> {
        Some(self)
    }
    fn primaries(&self) -> Option<&dyn Primaries> {
        System::primaries(self)
    }
}

#[async_trait]
pub trait ProcessControl: Send + Sync {
    fn targets(&self, node: &Node) -> Vec<Service>;
    async fn processes(&self, remote: &dyn Remote) -> Result<Vec<Process>, SystemError> {
        let mut all = Vec::new();
        for service in self.targets(remote.node()) {
            all.extend(service.processes(remote).await?.processes);
        }
        Ok(all)
    }
    async fn start(&self, cluster: &Cluster, remote: &dyn Remote) -> Result<(), SystemError> {
        let script = self.start_script(cluster, remote.node()).unwrap_or_default();
        Ok(remote.run(Command::new(script)).await.map(drop)?)
    }
    fn start_script(&self, _: &Cluster, node: &Node) -> Option<String> {
        self.targets(node).iter().map(Service::start_script).reduce(|a, b| a + " && " + &b)
    }
    fn stop_script(&self, node: &Node) -> Option<String> {
        self.targets(node).iter().map(Service::stop_script).reduce(|a, b| a + " && " + &b)
    }
    fn runs_script(&self, node: &Node) -> Option<String> {
        self.targets(node).first().map(Service::running_script)
    }
    fn is_supervised(&self) -> bool {
        true
    }
    fn data(&self, node: &Node) -> Option<String> {
        self.targets(node).first()?.data.clone()
    }
}

impl<T: System> ProcessControl for T {
    fn targets(&self, node: &Node) -> Vec<Service> {
        self.services(node).into_iter().filter(|service| !service.auxiliary).collect()
    }
}
