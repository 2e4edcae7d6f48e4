//! Which containers make up the store.
//!
//! Containers that are replicas of one another form a *tier*. The tier that no other depends on serves the
//! clients, and is called the store. For Patroni that is the PostgreSQL nodes: they name etcd's in their
//! settings, and the only container that names them is a load balancer.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;
use indexmap::IndexSet;

use super::addresses;
use super::container::Container;
use super::jobs::{self, Job, JobSign, is_job, job_sign};
use super::project::Contents;
use super::words::has_word;

/// The words in the names of services and images that stand in front of a store or watch it.
const TOOLS: &str = "adminer balancer client console dashboard dashboards envoy explorer exporter grafana haproxy \
                     kibana lb manager nginx pgadmin pgbouncer prometheus traefik ui";

/// The containers that a test runs.
pub(crate) struct Layout {
    /// The tiers, each after those that it depends on.
    pub(crate) tiers: Vec<Tier>,
    /// The position of the store among them.
    pub(crate) store: usize,
    /// The jobs that initialize the cluster, in order.
    pub(super) init: Vec<Job>,
    /// All that was guessed about the services, as sentences without a full stop.
    pub(super) guesses: Vec<String>,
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

    pub(super) fn is_needed_by(&self, container: &Container) -> bool {
        self.replicas.iter().any(|one| container.refers_to(one))
    }

    fn waits_for(&self, other: &Self) -> bool {
        self.replicas.iter().any(|one| other.replicas.iter().any(|theirs| one.waits_for(theirs)))
    }

    /// Two tiers may name each other. The one that waits then depends on the other.
    fn depends_on(&self, other: &Self) -> bool {
        let names_other = self.replicas.iter().any(|one| other.is_needed_by(one));
        self.name != other.name && names_other && !other.waits_for(self)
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
        // Shards may be named only in a script, and workers only name the store that they register with.
        let is_part = |tier: &&Tier| {
            let has_vendor = vendor(tier.model()) == vendor(store.model());
            let is_shard = tier.model().image == store.model().image && chosen.is_none();
            tier.is_replicated()
                && !is_tool(tier.model())
                && (is_shard || has_vendor && tier.depends_on(store))
        };
        let position =
            |tiers: &[Tier]| tiers.iter().position(|tier| tier.name == store.name).unwrap_or(0);
        for part in found.iter().filter(is_part) {
            if tiers.iter().all(|tier| tier.name != part.name) {
                let at = if part.depends_on(store) { tiers.len() } else { position(&tiers) };
                tiers.insert(at, part.clone());
            }
        }
        // The store gets the first nodes, whenever it starts.
        let mut nodes = store.replicas.len();
        for tier in tiers.iter_mut().filter(|tier| tier.name != store.name) {
            tier.first_node = nodes;
            nodes += tier.replicas.len();
        }
        let store = position(&tiers);

        let servers = || tiers.iter().flat_map(|tier| &tier.replicas);
        let mut init = jobs::schedule(&jobs, &tiers, all);
        for other in all {
            let mut translated = servers().chain(init.iter().map(|job| &job.container));
            if translated.any(|one| one.service == other.service) {
                continue;
            }
            let remark = if jobs::prepares_files(other, &tiers) {
                ", which prepares files for the store: make them once, and add them to `files`"
            } else if servers().any(|one| one.waits_for(other)) {
                ", on which the store depends"
            } else {
                ""
            };
            omissions.push(format!("the service {}{remark}", other.service));
        }
        for one in servers() {
            let is_shared = |volume: &&String| {
                all.iter().filter(|container| container.volumes.contains(volume)).count() > 1
            };
            let shared = one.volumes.iter().filter(is_shared);
            omissions
                .extend(shared.map(|name| {
                    format!("that services share {name}: each node gets an empty one")
                }));
        }
        init.splice(..0, jobs::lone_health_checks(&mut tiers));
        let mut layout = Self { tiers, store, init, guesses: Vec::new() };
        layout.guesses = layout.list_guesses(all, chosen);
        let fixed = Vec::from_iter(layout.nodes().map(|one| one.address.clone()));
        let replicas = layout.tiers.iter_mut().flat_map(|tier| &mut tier.replicas);
        for one in replicas.chain(layout.init.iter_mut().map(|job| &mut job.container)) {
            addresses::replace_fixed(one, &fixed);
        }
        Ok(layout)
    }

    fn list_guesses(&self, all: &[Container], chosen: Option<&str>) -> Vec<String> {
        let mut guesses = Vec::new();
        let store = &self.tiers[self.store];
        for tier in &self.tiers {
            let names = IndexSet::<_>::from_iter(tier.replicas.iter().map(|one| &*one.service));
            let names = Vec::from_iter(names);
            if names.len() > 1 {
                guesses.push(format!("{} are replicas of one another", names.join(", ")));
            }
            if tier.name != store.name {
                guesses.push(format!("{} belongs to the store", tier.name));
            }
        }
        if chosen.is_none()
            && all.iter().any(|one| store.replicas.iter().all(|own| own.service != one.service))
        {
            guesses
                .push(format!("clients talk to {}; --store chooses another service", store.name));
        }
        if self.tiers.len() > 1 {
            guesses.push(format!("{} holds the data", self.data_tier().name));
        }
        let is_node = |one: &Container| self.nodes().any(|node| node.service == one.service);
        for one in all.iter().filter(|one| !one.has_profile && !is_node(one)) {
            match job_sign(one, all) {
                Some(JobSign::Awaited) => {}
                Some(JobSign::Guess(reason)) => guesses.push(format!("{} is a job that ends, since {reason}", one.service)),
                None if is_tool(one) => guesses.push(format!("{} stands in front of the store or watches it, since a word in its name, image or command says so", one.service)),
                None => guesses.push(format!("{} is no part of the store", one.service)),
            }
        }
        for job in self.init.iter().filter(|job| job.is_check) {
            guesses
                .push(format!("the health check of {} forms the cluster", job.container.service));
        }
        guesses
    }

    /// The containers of the nodes, and then those of the jobs.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.nodes().chain(self.init.iter().map(|job| &job.container))
    }

    /// The containers in the order of their nodes.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Container> {
        let mut tiers = Vec::from_iter(&self.tiers);
        tiers.sort_by_key(|tier| tier.first_node);
        tiers.into_iter().flat_map(|tier| &tier.replicas)
    }

    /// The tier that holds the data: the largest replicated one by the store's vendor, if possible with a
    /// volume for more than logs.
    pub(super) fn data_tier(&self) -> &Tier {
        let store = &self.tiers[self.store];
        let may_hold =
            |tier: &&Tier| tier.is_replicated() && vendor(tier.model()) == vendor(store.model());
        let has_data =
            |tier: &&Tier| tier.model().data.iter().any(|path| !has_word(path, "log logs"));
        self.tiers
            .iter()
            .filter(may_hold)
            .max_by_key(|tier| (has_data(tier), tier.replicas.len()))
            .unwrap_or(store)
    }

    /// The files that a run copies to the nodes, relative to the Compose file.
    pub(crate) fn copied_files(&self) -> BTreeSet<&Path> {
        let files = self.containers().flat_map(|one| one.files.values());
        let paths = files.filter_map(|file| match &file.contents {
            Contents::File(path) => Some(&**path),
            Contents::Text(_) => None,
        });
        paths.collect()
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
    let mut rest = servers.to_vec();
    let mut tiers = Vec::<Tier>::new();
    while let Some(&model) = rest.iter().min_by_key(|one| Reverse(count(one))) {
        let is_replica = |one: &mut &Container| {
            // Of a pair, the standby often starts with a script that copies the primary.
            let is_pair = |name: &String| has_word(name, "sh bash") && count(model) == 1;
            let programs = program(one).zip(program(model));
            let same_program = match programs {
                Some((a, b)) => a == b || is_pair(a) || is_pair(b),
                // One may name the program that the image starts anyway, but it then serves the same ports.
                None => program(one) == program(model) || one.ports.may_match(&model.ports),
            };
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
/// an application that uses it, unless it has ports and both are by one vendor.
fn top_tier(tiers: &[Tier]) -> Option<&Tier> {
    let replicated =
        Vec::from_iter(tiers.iter().filter(|tier| tier.is_replicated() && !is_tool(tier.model())));
    let is_candidate = |tier: &&Tier| {
        let is_front = |back: &&Tier| {
            let has_ports = !tier.model().ports.declared.is_empty();
            has_ports && tier.depends_on(back) && vendor(tier.model()) == vendor(back.model())
        };
        let is_store =
            tier.is_replicated() || replicated.is_empty() || replicated.iter().any(is_front);
        is_store && !is_tool(tier.model())
    };
    let candidates = Vec::from_iter(tiers.iter().filter(is_candidate));
    let is_needed = |tier: &Tier| candidates.iter().any(|other| other.depends_on(tier));
    let top = candidates.iter().min_by_key(|tier| (is_needed(tier), Reverse(tier.replicas.len())));
    top.copied().or(tiers.first())
}

/// Adds a tier behind those that it needs.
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
        add_with_dependencies(other, all, visited, ordered);
    }
    ordered.push(tier.clone());
}

pub(super) fn is_tool(one: &Container) -> bool {
    let repository = one.image.rsplit('/').next().unwrap_or_default();
    let program = program(one).and_then(|path| path.rsplit('/').next());
    let names = [
        &*one.service,
        repository.split(':').next().unwrap_or_default(),
        program.unwrap_or_default(),
    ];
    names.into_iter().any(|name| has_word(name, TOOLS))
}

/// Returns the namespace of a container's image, or the image if it has none.
fn vendor(one: &Container) -> &str {
    one.image.rsplit_once('/').map_or(&one.image, |(namespace, _)| namespace)
}

/// Returns the first word of a container's command, unless that is an option.
fn program(one: &Container) -> Option<&String> {
    one.command.get(1).filter(|word| !word.starts_with('-'))
}
