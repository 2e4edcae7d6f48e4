//! Bringing a store back after a fault, with its `[recover]` if that is due.

use std::time::Duration;

use deposed_core::{
    DEFAULT_FAILOVER_TIME, ProcedureOccasion, RecoveryProcedure, Remote, ServiceAction,
    SystemError, majority,
};
use deposed_nemeses::Nemeses;
use futures_util::future::try_join_all;

use super::Subject;
use super::faults::Absence;
use super::load::Load;
use crate::runner::deployment::on_each;

impl Subject {
    /// Demands a healthy store before one replica is taken away. A node that is already down would make that a
    /// majority, and a client that does not work would call for `[recover]`.
    pub(super) async fn await_health(&self, absence: Absence) -> Result<(), String> {
        self.await_nodes().await?;
        match self.procedure_after(absence, 1).and_then(|_| self.marker()) {
            Some(marker) => self.write(&marker).await.map(drop),
            None => Ok(()),
        }
    }

    /// Waits until all nodes have joined after `count` replicas were away. Returns whether that took `[recover]`.
    pub(super) async fn bring_back(&self, absence: Absence, count: usize) -> Result<bool, String> {
        let Some(procedure) = self.procedure_after(absence, count) else {
            return self.await_nodes().await.map(|()| false);
        };
        if self.serves_by_itself().await {
            let note = "[recover] was not run, since the store serves. What one node needs to rejoin belongs in `start`";
            self.await_nodes().await.map_err(|error| format!("{error}\n{note}"))?;
            return Ok(false);
        }
        procedure
            .run(&self.deployment.cluster)
            .await
            .map_err(|error| format!("[recover] failed: {error}"))?;
        self.await_nodes()
            .await
            .map_err(|error| format!("[recover] has run, and still {error}"))?;
        Ok(true)
    }

    /// Returns the procedure, if it is declared for such an outage and may be run.
    pub(super) fn procedure_after(
        &self,
        absence: Absence,
        count: usize,
    ) -> Option<&RecoveryProcedure> {
        let system = &*self.deployment.system;
        let procedure = system.recovery_procedure()?;
        let is_due = procedure.occasions().iter().any(|occasion| match occasion {
            ProcedureOccasion::LostMajority => self.loses_majority(count),
            ProcedureOccasion::Fault(family) => family.is_part_of(absence.effect()),
        });
        // Without a write, a store that serves would pass for one that does not.
        let may_run = Nemeses::check_consent(system).is_ok() && self.marker().is_some();
        (is_due && may_run).then_some(procedure)
    }

    pub(super) fn loses_majority(&self, away: usize) -> bool {
        let replicas = self.replicas().len();
        replicas < majority(replicas) + away
    }

    pub(super) fn failover_time(&self) -> Duration {
        self.deployment.system.info().failover_time.unwrap_or(DEFAULT_FAILOVER_TIME)
    }

    /// Gives the store a failover time to serve, once its nodes are up or have failed to come up.
    async fn serves_by_itself(&self) -> bool {
        on_each(&self.deployment.cluster, |remote| self.start(remote)).await;
        let load = Load::new(self);
        load.during(load.await_service(self.failover_time())).await.is_ok()
    }

    /// Starts what is down, and waits until every node has joined.
    pub(super) async fn await_nodes(&self) -> Result<(), String> {
        let waits =
            self.deployment.cluster.remotes().iter().map(|remote| self.await_node(&**remote));
        try_join_all(waits).await.map(drop).map_err(|error| error.to_string())
    }

    async fn await_node(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let system = &self.deployment.system;
        let attempt = async || {
            self.start(remote).await?;
            system.joined(remote).await
        };
        let first = attempt().await;
        for service in system.services(remote.node()) {
            // As in a run, a process from the time of the fault may exit once.
            if !service.is_alive(remote).await? {
                attempt().await?;
                return service.control(remote, ServiceAction::EnsureRunning).await;
            }
        }
        first
    }

    async fn start(&self, remote: &dyn Remote) -> Result<(), SystemError> {
        let system = &self.deployment.system;
        for service in system.services(remote.node()) {
            service.control(remote, ServiceAction::Start).await?;
            system.service_ready(remote, &service).await?;
        }
        Ok(())
    }
}
