//! The places of the operator and the API server, which carry out a failover. None is due under a fault that takes
//! them out with a member's host.

use std::collections::BTreeSet;
use std::time::Duration;

use deposed_core::{Consent, FaultContext, FaultError, Orchestrator};
use deposed_history::Disturbance;
use deposed_history::disturbance::{ControlPlane, Links, Processes};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::Result;
use crate::kubernetes::{ApiServer, is_kubernetes, operator_nodes};
use crate::members::{has_api_server, hosts_of};

const ATTEMPT_TIME: Duration = Duration::from_secs(5);
const ATTEMPTS: u32 = 3;

/// The last known places, for the times in which a fault keeps the API server from answering.
#[derive(Default)]
pub(crate) struct Managers {
    api: OnceCell<ApiServer>,
    /// The names by which Kubernetes knows the operator's hosts.
    operator_nodes: Mutex<BTreeSet<String>>,
}

impl Managers {
    /// Returns whether an effect on some members, besides the `active` ones, leaves nobody to carry out a failover.
    ///
    /// Fails if that cannot be learned, since a stall under such a fault could be neither blamed nor excused.
    pub(crate) async fn are_lost(
        &self,
        cx: &FaultContext,
        members: &[String],
        effect: Disturbance,
        active: &[(String, Disturbance)],
    ) -> Result<bool> {
        let Some(orchestrator) = cx.cluster.orchestrator() else { return Ok(false) };
        let orchestrator = &**orchestrator;
        if !is_kubernetes(orchestrator) {
            return Ok(false);
        }
        let has_host_network =
            orchestrator.placements().borrow().values().any(|one| one.uses_host_network);
        let takes_host = |effect| takes_host(effect, has_host_network);
        let can_ask = !active.iter().any(|(_, effect)| hits_api(*effect));
        if can_ask && (takes_host(effect) || hits_api(effect)) {
            self.locate(orchestrator).await?;
        }
        if !takes_host(effect) {
            return Ok(false);
        }
        // A cut from the API server is not admitted on its own host.
        if effect.control_plane != ControlPlane::HostCutOff
            && let Some(api) = self.api.get()
            && has_api_server(orchestrator, api, &hosts_of(orchestrator, members)).await?
        {
            return Ok(true);
        }
        let mut lost = members.to_vec();
        for (member, effect) in active {
            if takes_host(*effect) {
                lost.push(member.clone());
            }
        }
        let mut spared = self.operator_nodes.lock().await.clone();
        for host in hosts_of(orchestrator, &lost) {
            spared.remove(&orchestrator.name_of_host(&host).unwrap_or_default());
        }
        Ok(orchestrator.containers().operator.is_some() && spared.is_empty())
    }

    async fn locate(&self, orchestrator: &dyn Orchestrator) -> Result<()> {
        let mut reason = String::new();
        for _ in 0..ATTEMPTS {
            let deadline = Instant::now() + ATTEMPT_TIME;
            reason = match timeout_at(deadline, self.ask(orchestrator)).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the API server did not answer".into(),
            };
            sleep_until(deadline).await;
        }
        Err(FaultError::NoTarget(format!("nothing shows who could carry out a failover: {reason}")))
    }

    async fn ask(&self, orchestrator: &dyn Orchestrator) -> Result<()> {
        if orchestrator.allows(Consent::ControlPlane) {
            self.api.get_or_try_init(|| ApiServer::find(orchestrator)).await?;
        }
        let Some(operator) = &orchestrator.containers().operator else { return Ok(()) };
        let nodes = operator_nodes(orchestrator, operator).await?;
        if nodes.is_empty() {
            return Err(FaultError::NoTarget("the operator is not running".into()));
        }
        *self.operator_nodes.lock().await = nodes;
        Ok(())
    }
}

/// Returns whether an effect on a member may put everything on its host out of action.
fn takes_host(effect: Disturbance, has_host_network: bool) -> bool {
    effect.control_plane == ControlPlane::HostCutOff
        || effect.processes == Processes::PoweredOff
        || has_host_network && effect.links != Links::Intact
}

const fn hits_api(effect: Disturbance) -> bool {
    matches!(effect.control_plane, ControlPlane::ApiServerPaused | ControlPlane::ApiServerSlow)
}
