//! Keeps a store running while its user edits the client, for `deposed doctor --watch`.

use deposed_core::{Cluster, Configuration};

use super::{
    Checklist, Conformance, ConformanceCheck, ConformanceScope, Subject, tear_down,
    try_queries_and_client, try_setup, with_claim,
};
use crate::Failure;
use crate::cluster::inventory::NodeSpec;
use crate::event::Events;
use crate::interrupt::{Interrupt, InterruptLevel};
use crate::plan::Test;
use crate::runner::deployment::Deployment;

/// Tries the client of `first`, and then that of each test that `next_edit` returns, until it is interrupted.
/// The store is set up anew only if an edit concerns it. Each step goes to `show` as it ends, and each whole try
/// to `conclude`.
///
/// # Errors
/// If the nodes cannot be reached, are in use, or fail the preflight, or if the teardown fails.
pub async fn watch_client(
    first: &Test,
    nodes: &[NodeSpec],
    events: &Events,
    interrupt: &Interrupt,
    mut next_edit: impl AsyncFnMut() -> Test,
    show: &(dyn Fn(&ConformanceCheck) + Sync),
    mut conclude: impl FnMut(Conformance),
) -> Result<(), Failure> {
    with_claim(first, nodes, events, async |claim| {
        let mut test = first.clone();
        let mut running = Deployment::new(&test, nodes, claim)?;
        running.preflight(events).await?;
        let attempts = async {
            // The number of tries on the store that is running, if one is.
            let mut round = None;
            loop {
                let subject = Subject::new(&test, running.cluster.clone(), claim);
                let deployment = &subject.deployment;
                let cluster = &deployment.cluster;
                let mut list = Checklist::new(&test, ConformanceScope::Client, show);
                if round.is_none() {
                    round = try_setup(deployment, &mut list, events).await.then_some(0);
                }
                if let Some(number) = round {
                    try_queries_and_client(&subject, number, &mut list, events).await;
                    round = number.checked_add(1);
                }
                conclude(Conformance::of(list.take(), &test, deployment).await);
                let edited = next_edit().await;
                if round.is_none() || store_of(&edited, cluster) != store_of(&test, cluster) {
                    round = None;
                    tear_down(deployment, events)
                        .await
                        .map_err(|error| anyhow::anyhow!(error))
                        .map_err(Failure::infrastructure)?;
                    running = Deployment::new(&edited, nodes, claim)?;
                    running.preflight(events).await?;
                } else if cluster.orchestrator().is_some() {
                    // The new clients learn here where the members are.
                    running.system = edited.system.clone();
                    running.check_nodes(events).await?;
                }
                test = edited;
            }
        };
        let ended: Option<Result<(), Failure>> =
            interrupt.unless(InterruptLevel::Stop, attempts).await;
        let removed = tear_down(&running, events).await;
        ended.transpose()?;
        removed.map_err(|error| Failure::infrastructure(anyhow::anyhow!(error)))
    })
    .await
}

/// Returns all that determines the store which a test sets up.
fn store_of(test: &Test, cluster: &Cluster) -> impl PartialEq + use<> {
    let of_node = |node| {
        let configuration = Configuration { client: Vec::new(), ..test.system.configuration(node) };
        let services = test.system.services(node).into_iter();
        (
            configuration,
            Vec::from_iter(services.map(|service| (service.data, service.user, service.ports))),
        )
    };
    let system = &test.plan.system;
    (
        Vec::from_iter(cluster.nodes().map(of_node)),
        test.system.info().containers.clone(),
        system.build.clone(),
        system.uploads_sha256.clone(),
    )
}
