//! The containers that do some work and exit, and when each has to run.

use regex::Regex;

use super::container::Container;
use super::layout::{Tier, is_tool};
use super::words::has_word;

/// A container that becomes a step of `[init]`.
pub(super) struct Job {
    pub(super) container: Container,
    /// The number of tiers that are ready when it runs.
    pub(super) after_tiers: usize,
    /// Whether it is repeated until it succeeds.
    pub(super) is_check: bool,
}

/// The words for the work of a job.
const SETUP_WORDS: &str = "create creator init initdb initialise initialize initializer migrate migration migrations setup";

/// The reason for taking a container for one that does some work and exits.
#[derive(Clone, Copy)]
pub(super) enum JobSign {
    /// Another waits for its completion, so it is certain.
    Awaited,
    /// A guess, with its reason as a clause.
    Guess(&'static str),
}

pub(super) fn is_job(one: &Container, all: &[Container]) -> bool {
    job_sign(one, all).is_some()
}

/// Returns why a container is taken for a job. Unless that is certain, its name has to say so or, if it offers
/// nothing over the network, its command, or others that start after it.
pub(super) fn job_sign(one: &Container, all: &[Container]) -> Option<JobSign> {
    let others = || all.iter().filter(|other| !std::ptr::eq(*other, one));
    let mut conditions = others().filter_map(|other| other.depends_on.get(&one.service));
    if conditions.any(|condition| condition == "service_completed_successfully") {
        return Some(JobSign::Awaited);
    }
    if has_word(&one.service, SETUP_WORDS) {
        return Some(JobSign::Guess("its name says so"));
    }
    let is_addressed = !one.ports.declared.is_empty() || others().any(|other| other.names(one));
    let has_twin = others().any(|other| other.image == one.image);
    if is_addressed || is_tool(one) || has_twin {
        return None;
    }
    if one.command.iter().any(|word| has_word(word, SETUP_WORDS))
        && others().any(|other| one.waits_for(other))
    {
        return Some(JobSign::Guess("its command sets another service up"));
    }
    let is_awaited = others().any(|other| other.waits_for(one));
    is_awaited.then_some(JobSign::Guess("it has no port, and others start after it"))
}

/// Removes the command with which a job idles once it is done, so that its end can be awaited.
fn without_idling(job: &Container) -> Container {
    let idling =
        Regex::new(r"\b(tail -f /dev/null|sleep inf(inity)?)\b").expect("the pattern is valid");
    let mut job = job.clone();
    for word in &mut job.command {
        if let Some(found) = idling.find(word) {
            job.omissions.push(format!(
                "`{}` in the job {}, which has to end",
                found.as_str(),
                job.service
            ));
            *word = idling.replace_all(word, "true").into_owned();
        }
    }
    job
}

/// Turns each health check that only the first replica of a tier has into a job. It cannot tell whether
/// the others are ready, and is often there to form the cluster.
pub(super) fn lone_health_checks(tiers: &mut [Tier]) -> Vec<Job> {
    let mut jobs = Vec::new();
    for (position, tier) in tiers.iter_mut().enumerate() {
        if let [first, others @ ..] = &mut tier.replicas[..]
            && !others.is_empty()
            && others.iter().all(|one| one.health.is_none())
            && let Some(command) = first.health.take()
        {
            let container = Container { command, ..first.clone() };
            jobs.push(Job { container, after_tiers: position + 1, is_check: true });
        }
    }
    jobs
}

/// Returns the jobs that concern the `tiers`, in the order in which they run. A job follows the tiers
/// and jobs that it refers to, but precedes a tier that waits for it.
pub(super) fn schedule(candidates: &[&Container], tiers: &[Tier], all: &[Container]) -> Vec<Job> {
    let mut rest = candidates.to_vec();
    let mut jobs = Vec::<Job>::new();
    while !rest.is_empty() {
        let is_free = |job: &&Container| rest.iter().all(|other| !job.waits_for(other));
        let job = rest.remove(rest.iter().position(is_free).unwrap_or(0));
        let waiting = tiers
            .iter()
            .position(|tier| tier.replicas.iter().any(|one| awaits(one, job, candidates)));
        let last_needed = tiers.iter().rposition(|tier| tier.is_needed_by(job));
        let serves_another = all
            .iter()
            .any(|other| !is_job(other, all) && (job.refers_to(other) || other.refers_to(job)));
        if waiting.is_none() && last_needed.is_none() && serves_another
            || prepares_files(job, tiers)
        {
            continue;
        }
        let earlier = jobs.iter().filter(|other| job.refers_to(&other.container));
        let own = last_needed.map_or(tiers.len(), |position| position + 1);
        let earliest = earlier.map(|other| other.after_tiers).fold(own, usize::max);
        let after_tiers = earliest.min(waiting.unwrap_or(tiers.len()));
        jobs.push(Job { container: without_idling(job), after_tiers, is_check: false });
    }
    jobs
}

/// Whether a container waits for a job, directly or through one other job.
fn awaits(one: &Container, job: &Container, jobs: &[&Container]) -> bool {
    one.waits_for(job) || jobs.iter().any(|other| one.waits_for(other) && other.waits_for(job))
}

/// Whether a job writes to a volume of a replica that waits for it. Nodes share no volumes.
pub(super) fn prepares_files(job: &Container, tiers: &[Tier]) -> bool {
    let mut replicas = tiers.iter().flat_map(|tier| &tier.replicas);
    replicas.any(|one| {
        let is_written = |source| job.sources.get(source) == Some(&true);
        one.waits_for(job) && one.sources.keys().any(is_written)
    })
}
