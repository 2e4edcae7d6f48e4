//! The `memory` and `cpu` faults, which put a cgroup limit on each targeted service.
//!
//! They are proven if the service is under the limit and the kernel counted that it was reached.

use async_trait::async_trait;
use deposed_agent::{Observation, Quota, Spec};
use deposed_core::quote;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};

use super::status::ensure_in_cgroup;
use crate::Result;
use crate::evidence::{ensure, require};
use crate::kind::{Built, FaultArgs};
use crate::node_fault::{NodeFault, TargetNode, adapt};
use crate::syntax::quantity;

pub(super) fn memory(args: &FaultArgs<'_>) -> Built {
    let (option, target) = args.option_and_target(&[]);
    let parse = |text| {
        let mib = quantity(text, &[("M", 1.0), ("G", 1024.0)])
            .filter(|mib| (4.0..=1_048_576.0).contains(mib));
        mib.map(|mib| (mib as u64) << 20).ok_or("expected a size from 4M to 1024G, such as 64M")
    };
    let quota = Quota::Memory { bytes: option.map(parse).transpose()? };
    adapt(Limit { controller: "memory", quota }, args, target)
}

pub(super) fn cpu(args: &FaultArgs<'_>) -> Built {
    let (option, target) = args.option_and_target(&[]);
    let percent = quantity(option.unwrap_or("5%"), &[("%", 1.0)])
        .filter(|percent| (1.0..=1000.0).contains(percent))
        .ok_or("expected a share from 1% to 1000%, such as 5%")?;
    adapt(Limit { controller: "cpu", quota: Quota::Cpu { percent: percent as u64 } }, args, target)
}

struct Limit {
    controller: &'static str,
    quota: Quota,
}

impl Limit {
    /// Reads the cgroup v2 limits of the services' own cgroups, omitting those that are unlimited.
    async fn own_limits(&self, node: &TargetNode) -> Result<String> {
        let cgroups = node.services.iter().filter_map(|target| target.cgroup.as_ref());
        let files: Vec<_> =
            cgroups.map(|dir| quote(&format!("{dir}/{}.max", self.controller))).collect();
        node.sh(format!("grep -sv ^max /dev/null {}; true", files.join(" "))).await
    }
}

#[async_trait]
impl NodeFault for Limit {
    /// The services' own limits before the injection.
    type State = String;

    fn disables_node(&self) -> bool {
        false
    }

    fn draw(&self, _: &[String], _: &mut ChaCha8Rng) -> Value {
        json!({ "quota": self.quota })
    }

    async fn check(&self, node: &TargetNode) -> Result<()> {
        let name = self.controller;
        let test = format!(
            "grep -qw {name} /sys/fs/cgroup/cgroup.controllers || grep -qE '[:,]{name}[:,]' /proc/self/cgroup"
        );
        require(
            &*node.remote,
            &test,
            &format!(
                "the {name} cgroup controller is not available; boot with cgroup_enable={name}, or start a container with --cgroupns=host"
            ),
        )
        .await
    }

    async fn inject(&self, node: &TargetNode, before: &mut String) -> Result<()> {
        *before = self.own_limits(node).await?;
        for (name, target) in node.running_services() {
            let spec = deposed_agent::Limit {
                processes: target.processes.clone(),
                cgroup: target.cgroup.clone().map(Into::into),
                quota: node.parameter("quota")?,
                stop: target.service.stop_script(),
                start: target.start_script(),
            };
            node.agent.apply(&name, Spec::Limit(spec)).await?;
        }
        Ok(())
    }

    async fn verify(&self, node: &TargetNode, before: &mut String) -> Result<Observation> {
        // The agent either limits the service's own cgroup or moves the processes into a new one.
        if self.own_limits(node).await? == *before {
            ensure_in_cgroup(node, self.controller, true).await?;
        }
        node.observe_services().await
    }

    async fn heal(&self, node: &TargetNode, before: &mut String) -> Result<Observation> {
        let observation = node.undo_services().await?;
        ensure!(self.own_limits(node).await? == *before, "the cgroup limit was not restored");
        ensure_in_cgroup(node, self.controller, false).await?;
        Ok(observation)
    }
}
