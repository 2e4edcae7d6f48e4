//! Which containers are the replicas of the store.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;

use super::container::Container;

/// The containers that a test runs.
pub(crate) struct Layout {
    /// The store's containers, one for each node. They have the same image.
    pub(crate) replicas: Vec<Container>,
    /// The job that initializes the store.
    pub(super) init: Option<Container>,
}

impl Layout {
    /// Finds the largest set of containers with the same image and, but for digits, the same name. One
    /// with a name of its own, such as a primary, joins them if it runs the same program. All others
    /// are added to `omissions`.
    pub(crate) fn of(all: &[Container], omissions: &mut Vec<String>) -> anyhow::Result<Self> {
        let stem = |one: &Container| one.service.replace(|c: char| c.is_ascii_digit(), "");
        let alike = |a: &Container, b: &Container| a.image == b.image && stem(a) == stem(b);
        let started = all.iter().filter(|one| !one.has_profile);
        let (jobs, servers): (Vec<_>, Vec<_>) = started.partition(|one| is_job(one));
        let count = |one: &Container| servers.iter().filter(|other| alike(one, other)).count();
        let with_image =
            |one: &Container| servers.iter().filter(|it| it.image == one.image).count();
        let model = servers.iter().min_by_key(|one| Reverse((count(one), with_image(one))));
        let model = model.context("it has no service that keeps running")?;

        let is_replica = |one: &&Container| {
            let same_program = program(one).zip(program(model)).is_none_or(|(a, b)| a == b);
            alike(one, model) || (count(one) == 1 && one.image == model.image && same_program)
        };
        let mut replicas = Vec::from_iter(servers.iter().copied().filter(is_replica).cloned());
        replicas.sort_by_key(|one| one.depends_on.len());
        let is_awaited = |name| replicas.iter().any(|one| one.depends_on.contains_key(name));
        let init =
            jobs.into_iter().find(|job| job.image == model.image && !is_awaited(&job.service));
        for Container { service, .. } in all {
            if replicas.iter().chain(init).all(|one| one.service != *service) {
                let remark = if is_awaited(service) { ", on which the store depends" } else { "" };
                omissions.push(format!("the service {service}{remark}"));
            }
        }
        Ok(Self { init: init.cloned(), replicas })
    }

    /// The files that a run copies to the nodes, relative to the Compose file.
    pub(crate) fn copied_files(&self) -> BTreeSet<&Path> {
        let files = self.replicas.iter().chain(&self.init).flat_map(|one| one.files.values());
        files.map(|file| &*file.from).collect()
    }
}

/// Whether a container's name says that it does some work and exits.
fn is_job(one: &Container) -> bool {
    ["init", "setup", "creat", "migrat"].iter().any(|word| one.service.contains(word))
}

/// Returns the first word of a container's command, unless that is an option.
fn program(one: &Container) -> Option<&String> {
    one.command.get(1).filter(|word| !word.starts_with('-'))
}
