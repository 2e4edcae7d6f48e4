//! The warning that precedes the start of an unauthenticated store outside a lab.

use std::collections::BTreeSet;

use super::resolve::Test;
use crate::cluster::inventory::NodeSpec;

impl Test {
    /// Returns a warning if the test would start a store without authentication on any of `nodes`
    /// that is a real host. A lab's network cannot be reached from outside its machine.
    pub fn exposure_warning(&self, nodes: &[NodeSpec]) -> Option<String> {
        let info = self.system.info();
        let is_host = |spec: &&NodeSpec| {
            spec.lab_socket.is_none() && self.plan.cluster.machines().contains(&spec.node)
        };
        let mut hosts = Vec::new();
        let mut ports = BTreeSet::new();
        for NodeSpec { node, .. } in nodes.iter().filter(is_host) {
            // Any member may come to run on a host, and all have the same ports.
            let member = self.plan.cluster.nodes.first().filter(|_| info.containers.is_some());
            let services = self.system.services(member.unwrap_or(node));
            hosts.extend((!services.is_empty()).then(|| node.addr.to_string()));
            ports.extend(services.into_iter().flat_map(|service| service.ports));
        }
        let ports: Vec<String> = ports.iter().map(ToString::to_string).collect();
        let ports = if ports.is_empty() { "its ports".into() } else { ports.join(", ") };
        (info.unauthenticated && !info.attached && !hosts.is_empty()).then(|| {
            format!(
                "{} will run without authentication on {}. Anyone who can reach {ports} there can \
                 read and change its data, and perhaps run commands as its user. Use a private \
                 network or a firewall",
                info.name,
                hosts.join(", ")
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::Registry;
    use crate::cluster::inventory::NodeSpec;
    use crate::plan::{Consent, Plan, validate};

    #[test]
    fn only_real_hosts_are_warned_about() {
        let host = NodeSpec::new("db1", [192, 0, 2, 1].into());
        let mut plan = Plan::new("standby", 0);
        (plan.cluster.origin, plan.cluster.nodes) =
            ("cluster.toml".into(), vec![host.node.clone()]);
        plan.faults.faults = deposed_core::FaultPlan::none().faults;
        let consent = Consent { install: false, data_loss: false };
        let test = validate(plan, &Registry::builtin(), consent).unwrap();
        let in_lab = NodeSpec { lab_socket: Some("lab.sock".into()), ..host.clone() };
        assert_eq!(test.exposure_warning(&[in_lab]), None);
        let warning = test.exposure_warning(&[host]).unwrap();
        assert!(warning.contains("without authentication on 192.0.2.1"), "{warning}");
        assert!(warning.contains("7400"), "{warning}");
    }
}
