//! Which containers make up the store.
//!
//! Containers that are replicas of one another form a *tier*. The tier that no other depends on serves the
//! clients, and is called the store. For Patroni that is the PostgreSQL nodes: they name etcd's in their
//! settings, and the only container that names them is a load balancer.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;

use super::container::Container;

/// The words in the names of services and images that stand in front of a store or watch it.
const TOOLS: &str = "adminer balancer client console dashboard dashboards envoy explorer exporter grafana haproxy \
                     kibana lb manager nginx pgadmin pgbouncer prometheus traefik ui";

/// The containers that a test runs.
pub(crate) struct Layout {
    /// The tiers, each after those that it depends on.
    pub(crate) tiers: Vec<Tier>,
    /// The position of the store among them.
    pub(crate) store: usize,
    /// The jobs that initialize the cluster.
    pub(super) init: Vec<Container>,
    /// The position of the tier whose image they have, and on whose first node they run.
    pub(super) init_tier: usize,
}

/// Containers with one image that are replicas of one another. Each gets a node.
#[derive(Clone)]
pub(crate) struct Tier {
    /// The name of its service and its role.
    pub(crate) name: String,
    pub(crate) replicas: Vec<Container>,
    /// The index of its first node.
    pub(super) first_node: usize,
}

impl Tier {
    /// The container that stands for all.
    pub(crate) fn model(&self) -> &Container {
        &self.replicas[0]
    }

    fn is_replicated(&self) -> bool {
        self.replicas.len() > 1
    }

    fn is_needed_by(&self, container: &Container) -> bool {
        self.replicas.iter().any(|one| container.refers_to(one))
    }

    fn depends_on(&self, other: &Self) -> bool {
        self.name != other.name && self.replicas.iter().any(|one| other.is_needed_by(one))
    }
}

impl Layout {
    /// Finds the store, or takes the tier of the service `chosen`, and adds what it needs. All other
    /// containers are added to `omissions`.
    pub(crate) fn of(
        all: &[Container],
        chosen: Option<&str>,
        omissions: &mut Vec<String>,
    ) -> anyhow::Result<Self> {
        let is_chosen = |one: &Container| Some(&*one.service) == chosen;
        let started = all.iter().filter(|one| !one.has_profile || is_chosen(one));
        let (jobs, servers): (Vec<_>, Vec<_>) =
            started.partition(|one| is_job(one, all) && !is_chosen(one));
        let found = tiers(&servers);
        let store = match chosen {
            Some(name) => found
                .iter()
                .find(|tier| tier.replicas.iter().any(is_chosen))
                .with_context(|| {
                    let names = Vec::from_iter(servers.iter().map(|one| &*one.service)).join(", ");
                    format!("it has no service `{name}`; give --store one of {names}")
                })?,
            None => top_tier(&found).context("it has no service that keeps running")?,
        };
        let mut tiers = Vec::new();
        add_with_dependencies(store, &found, &mut BTreeSet::new(), &mut tiers);
        // Shards may be named only in a script, which tells the routers about them.
        let is_shard = |tier: &&Tier| {
            let has_image = tier.model().image == store.model().image;
            has_image && tier.is_replicated() && !tier.depends_on(store) && chosen.is_none()
        };
        for shard in found.iter().filter(is_shard) {
            if tiers.iter().all(|tier| tier.name != shard.name) {
                tiers.insert(tiers.len() - 1, shard.clone());
            }
        }
        // The store comes last, but gets the first nodes.
        let (store, mut nodes) = (tiers.len() - 1, store.replicas.len());
        for tier in &mut tiers[..store] {
            tier.first_node = nodes;
            nodes += tier.replicas.len();
        }

        let servers = || tiers.iter().flat_map(|tier| &tier.replicas);
        let is_awaited = |name: &String| servers().any(|one| one.depends_on.contains_key(name));
        let tier_of =
            |job: &Container| tiers.iter().rposition(|tier| tier.model().image == job.image);
        let later_jobs =
            Vec::from_iter(jobs.iter().copied().filter(|job| !is_awaited(&job.service)));
        let init_tier = later_jobs.iter().filter_map(|job| tier_of(job)).max().unwrap_or(store);
        let init = later_jobs.iter().filter(|job| tier_of(job) == Some(init_tier));
        let init = Vec::from_iter(init.map(|&job| job.clone()));
        for Container { service, .. } in all {
            if servers().chain(&init).any(|one| one.service == *service) {
                continue;
            }
            let remark = if is_awaited(service) {
                ", on which the store depends"
            } else if later_jobs.iter().any(|job| job.service == *service) {
                ", a job with another image: put what it does into [init]"
            } else {
                ""
            };
            omissions.push(format!("the service {service}{remark}"));
        }
        for one in servers() {
            let is_shared =
                |volume: &&String| all.iter().filter(|it| it.volumes.contains(volume)).count() > 1;
            let shared = one.volumes.iter().filter(is_shared);
            omissions
                .extend(shared.map(|name| {
                    format!("that services share {name}: each node gets an empty one")
                }));
        }
        Ok(Self { tiers, store, init, init_tier })
    }

    /// The containers in the order of their nodes.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Container> {
        let others = &self.tiers[..self.store];
        [&self.tiers[self.store]].into_iter().chain(others).flat_map(|tier| &tier.replicas)
    }

    /// The tier that holds the data: the last replicated one by the store's vendor, if possible with a
    /// volume for more than logs.
    pub(super) fn data_tier(&self) -> &Tier {
        let store = &self.tiers[self.store];
        let may_hold =
            |tier: &&Tier| tier.is_replicated() && vendor(tier.model()) == vendor(store.model());
        let has_data = |tier: &&Tier| tier.model().data.iter().any(|path| !path.contains("/log"));
        self.tiers.iter().filter(may_hold).max_by_key(has_data).unwrap_or(store)
    }

    /// The files that a run copies to the nodes, relative to the Compose file.
    pub(crate) fn copied_files(&self) -> BTreeSet<&Path> {
        let files = self.nodes().chain(&self.init).flat_map(|one| one.files.values());
        files.map(|file| &*file.from).collect()
    }
}

/// Groups the containers that have the same image and the same name up to its first digit. One with a name of
/// its own, such as a primary, joins the largest group that runs the same program.
fn tiers(servers: &[&Container]) -> Vec<Tier> {
    let stem = |one: &Container| {
        one.service.split(|c: char| c.is_ascii_digit()).next().unwrap_or_default().to_owned()
    };
    let alike = |a: &Container, b: &Container| a.image == b.image && stem(a) == stem(b);
    let count = |one: &Container| servers.iter().filter(|other| alike(one, other)).count();
    let (mut rest, mut tiers) = (servers.to_vec(), Vec::<Tier>::new());
    while let Some(&model) = rest.iter().min_by_key(|one| Reverse(count(one))) {
        let is_replica = |one: &mut &Container| {
            let same_program = program(one).zip(program(model)).is_none_or(|(a, b)| a == b);
            let may_join = count(one) == 1 && is_tool(one) == is_tool(model);
            alike(one, model) || (may_join && one.image == model.image && same_program)
        };
        let mut replicas = Vec::from_iter(rest.extract_if(.., is_replica).cloned());
        replicas.sort_by_key(|one| one.depends_on.len());
        let name = stem(model).replace(|c: char| !c.is_ascii_alphabetic(), "_");
        let mut name = name.trim_matches('_').to_owned();
        if name.is_empty() || tiers.iter().any(|tier| tier.name == name) {
            name += &format!("tier{}", tiers.len() + 1);
        }
        tiers.push(Tier { name, replicas, first_node: 0 });
    }
    tiers
}

/// Returns the largest tier that no other depends on. A single container on top of a replicated tier is
/// an application that uses it, unless both are by one vendor.
fn top_tier(tiers: &[Tier]) -> Option<&Tier> {
    let replicated =
        Vec::from_iter(tiers.iter().filter(|it| it.is_replicated() && !is_tool(it.model())));
    let is_candidate = |tier: &&Tier| {
        let is_front =
            |back: &&Tier| tier.depends_on(back) && vendor(tier.model()) == vendor(back.model());
        let is_store =
            tier.is_replicated() || replicated.is_empty() || replicated.iter().any(is_front);
        is_store && !is_tool(tier.model())
    };
    let candidates = Vec::from_iter(tiers.iter().filter(is_candidate));
    let is_needed = |tier: &Tier| candidates.iter().any(|other| other.depends_on(tier));
    let top = candidates.iter().min_by_key(|tier| (is_needed(tier), Reverse(tier.replicas.len())));
    top.copied().or(tiers.first())
}

/// Adds a tier behind those that it needs. A single container that offers nothing over the network only
/// prepares files.
fn add_with_dependencies<'a>(
    tier: &'a Tier,
    all: &'a [Tier],
    visited: &mut BTreeSet<&'a str>,
    ordered: &mut Vec<Tier>,
) {
    if !visited.insert(&tier.name) {
        return;
    }
    for other in all.iter().filter(|other| tier.depends_on(other) && !is_tool(other.model())) {
        let is_addressed = tier.replicas.iter().any(|one| one.names(other.model()));
        if other.is_replicated() || is_addressed || !other.model().ports.is_empty() {
            add_with_dependencies(other, all, visited, ordered);
        }
    }
    ordered.push(tier.clone());
}

/// Whether a container does some work and exits, by its name or because another waits for that.
fn is_job(one: &Container, all: &[Container]) -> bool {
    let mut conditions = all.iter().filter_map(|other| other.depends_on.get(&one.service));
    ["init", "setup", "creat", "migrat"].iter().any(|word| one.service.contains(word))
        || conditions.any(|condition| condition == "service_completed_successfully")
}

fn is_tool(one: &Container) -> bool {
    let repository = one.image.rsplit('/').next().unwrap_or_default();
    let names = [&*one.service, repository.split(':').next().unwrap_or_default()];
    let mut words =
        names.into_iter().flat_map(|name| name.split(|c: char| !c.is_ascii_alphabetic()));
    words.any(|word| TOOLS.split(' ').any(|tool| tool == word))
}

/// Returns the namespace of a container's image, or the image if it has none.
fn vendor(one: &Container) -> &str {
    one.image.rsplit_once('/').map_or(&one.image, |(namespace, _)| namespace)
}

/// Returns the first word of a container's command, unless that is an option.
fn program(one: &Container) -> Option<&String> {
    one.command.get(1).filter(|word| !word.starts_with('-'))
}
