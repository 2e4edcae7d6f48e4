//! Docker and Podman, through their own programs. A project is the containers and volumes with Compose's label.

mod actions;
mod container;
mod endpoint;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use deposed_agent::member::ContainerId;
use deposed_core::{Containers, Node, OrchestratorAccess, OrchestratorError};
use deposed_history::orchestrator::Action;
use tokio::time::{Instant, sleep, timeout_at};

use self::actions::{Event, Life};
pub(super) use self::container::{Container, list};
use self::container::{Volume, is_anonymous, project_filter, volumes};
pub(super) use self::endpoint::pinned_tool;
use super::backend::{Backend, HostSighting, Sighting};
use super::tool::{JsonStream, QUERY_TIME, Tool, last_lines};
use super::tracker::Tracker;

/// The longest time between two lists. Events tell neither of a new address nor when their stream has begun.
const LIST_INTERVAL: Duration = Duration::from_secs(3);
/// The time for which further events are collected, so that one list serves them all.
const BATCH_TIME: Duration = Duration::from_millis(20);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const WATCHED: &str = "containers";

pub(super) struct Engine {
    containers: Containers,
    host: HostSighting,
    tool: Tool,
    /// The names of all the engine's volumes just before `up`.
    older_volumes: OnceLock<Vec<String>>,
    /// Whether `up` has begun and not succeeded.
    is_half_up: AtomicBool,
}

/// The knowledge that outlasts a broken stream of events.
#[derive(Default)]
struct Watch {
    /// By the id of the container.
    lives: BTreeMap<String, Life>,
    listed: Vec<Container>,
    /// The id of each member's latest container, and the [sources](Container::data_sources) of its data.
    storage: BTreeMap<String, (String, Vec<String>)>,
    is_blind: bool,
}

impl Engine {
    pub(super) fn new(
        containers: &Containers,
        access: &OrchestratorAccess,
        hosts: &[Node],
    ) -> Result<Self, OrchestratorError> {
        let Containers { orchestrator, namespace, dir, .. } = containers;
        let [host] = hosts else {
            let reason = format!("the cluster has {} hosts; list only the engine's", hosts.len());
            return Err(OrchestratorError::new(format!("use {orchestrator}"), reason));
        };
        let tool = pinned_tool(*orchestrator, access, dir.as_deref())?;
        Ok(Self {
            containers: containers.clone(),
            host: HostSighting { name: host.name.to_string(), addresses: vec![host.addr] },
            tool: tool.env("COMPOSE_PROJECT_NAME", namespace),
            older_volumes: OnceLock::new(),
            is_half_up: AtomicBool::new(false),
        })
    }

    fn id(&self, id: &str) -> ContainerId {
        ContainerId::Engine { kind: self.containers.orchestrator, id: id.into() }
    }

    async fn project(&self) -> Result<Vec<Container>, OrchestratorError> {
        list(&self.tool, &self.containers.namespace).await
    }

    fn select(&self, project: &[Container], selector: &str) -> Vec<Sighting> {
        let selected = project.iter().filter(|one| one.matches(selector));
        selected.map(|one| one.sighting(self.id(&one.id), &self.host, project)).collect()
    }

    /// Labels cannot select several services, so members that have names of their own are selected by those.
    fn members_of(&self, project: &[Container]) -> Vec<Sighting> {
        let Containers { selector, members, .. } = &self.containers;
        let is_numbered =
            members.iter().zip(1..).all(|(name, number)| *name == format!("m{number}"));
        let mut selected = self.select(project, selector);
        selected.retain(|one| is_numbered || members.contains(&one.name));
        selected
    }

    /// Finds a mounted volume that is older than `up`, or has a name and is not among the project's `own`.
    fn foreign_volume(&self, project: &[Container], own: &[Volume]) -> Option<String> {
        let is_foreign = |name: &String| {
            let is_older = self.older_volumes.get().is_some_and(|older| older.contains(name));
            is_older || !is_anonymous(name) && own.iter().all(|volume| volume.name != *name)
        };
        let mut mounted = project.iter().flat_map(|one| &one.mounts).map(|mount| &mount.name);
        mounted.find(|&name| !name.is_empty() && is_foreign(name)).cloned()
    }

    /// Stops the project if it has mounted a volume from outside it, and says so. Compose takes an existing one that
    /// has a fixed `name`, and deletes it with the rest.
    async fn stop_at_foreign_volume(&self) -> Result<Option<String>, OrchestratorError> {
        let project = self.project().await?;
        let own = volumes(&self.tool, &self.containers.namespace).await?;
        let Some(name) = self.foreign_volume(&project, &own) else { return Ok(None) };
        let mut stop = vec!["container", "stop"];
        stop.extend(project.iter().map(|one| one.id.as_str()));
        let stopped = self.tool.run(&stop, self.containers.timeout).await;
        let state = if stopped.is_ok() { "have been stopped" } else { "may still run" };
        Ok(Some(format!(
            "the volume {name} is not its own, so neither the test nor `down` may touch it. Its containers {state}; \
             take the project down yourself without its volumes, and remove that volume's `name` or `external` \
             from your file"
        )))
    }

    /// Finds a named volume outside the project that no container keeps from being deleted.
    async fn unused_foreign_volume(&self) -> Result<Option<String>, OrchestratorError> {
        let own = volumes(&self.tool, &self.containers.namespace).await?;
        let query = ["volume", "ls", "--quiet", "--filter=dangling=true"];
        let unused = self.tool.run(&query, QUERY_TIME).await?;
        let mut named = unused.split_whitespace().filter(|name| !is_anonymous(name));
        Ok(named.find(|name| own.iter().all(|volume| volume.name != *name)).map(String::from))
    }

    /// Reports the members whose new container lacks the data of the last. A removal alone does not tell, since
    /// Compose may hand an anonymous volume on.
    fn report_wipes(&self, watch: &mut Watch, tracker: &Tracker) {
        let placements = tracker.placements.borrow().clone();
        for (member, placement) in placements {
            let present = watch.listed.iter().find(|one| self.id(&one.id) == placement.container);
            let Some(present) = present else { continue };
            let sources = present.data_sources(tracker.data.get(&member).map(String::as_str));
            let last = watch.storage.insert(member.clone(), (present.id.clone(), sources.clone()));
            if let Some((id, before)) = last
                && id != present.id
                && !before.iter().any(|source| sources.contains(source))
            {
                for action in actions::wipe(member, present) {
                    tracker.report(action);
                }
            }
        }
    }

    /// Follows the project until the engine fails to answer.
    async fn follow(
        &self,
        watch: &mut Watch,
        tracker: &Tracker,
    ) -> Result<Infallible, OrchestratorError> {
        let filter = project_filter(&self.containers.namespace);
        let query = ["events", "--filter=type=container", &filter, "--format={{json .}}"];
        let mut stream = self.tool.stream(&query)?;
        let mut events = Vec::new();
        loop {
            let project = self.project().await?;
            if watch.is_blind {
                events = actions::missed(&watch.listed, &project);
            }
            watch.listed = project;
            self.publish(&events, watch, tracker);
            if std::mem::take(&mut watch.is_blind) {
                tracker.report(Action::Watching { to: WATCHED.into() }.into());
            }
            events = next_events(&mut stream).await?;
            // Docker does not answer while it restarts a container, and faults must learn of the exit before.
            let count = events.iter().take_while(|event| event.is_end()).count();
            let ends = Vec::from_iter(events.drain(..count));
            ends.iter().for_each(|event| event.apply(&mut watch.listed));
            self.publish(&ends, watch, tracker);
        }
    }

    /// Tells the tracker of the listed containers, and of the events that have led there.
    fn publish(&self, events: &[Event], watch: &mut Watch, tracker: &Tracker) {
        tracker.update(&self.members_of(&watch.listed));
        self.report_wipes(watch, tracker);
        for event in events {
            let Some(member) = tracker.member_of(&self.id(&event.id)) else { continue };
            let container = watch.listed.iter().find(|one| one.id == event.id);
            let life = watch.lives.entry(event.id.clone()).or_default();
            for action in life.observe(event, &member, container) {
                tracker.report(action);
            }
        }
    }
}

/// Waits for some events, or until the next list is due.
async fn next_events(stream: &mut JsonStream) -> Result<Vec<Event>, OrchestratorError> {
    let mut events = Vec::new();
    let mut deadline = Instant::now() + LIST_INTERVAL;
    while let Ok(value) = timeout_at(deadline, stream.next()).await {
        if let Some(event) = Event::parse(&value?) {
            events.push(event);
            deadline = deadline.min(Instant::now() + BATCH_TIME);
        }
    }
    Ok(events)
}

#[async_trait]
impl Backend for Engine {
    fn tool(&self) -> &Tool {
        &self.tool
    }

    async fn members(&self) -> Result<Vec<Sighting>, OrchestratorError> {
        Ok(self.members_of(&self.project().await?))
    }

    async fn script(
        &self,
        key: &str,
        script: &str,
        within: Duration,
    ) -> Result<String, OrchestratorError> {
        if self.containers.up.as_deref() != Some(script) {
            return self.tool.script(key, script, within).await;
        }
        let older = self.tool.run(&["volume", "ls", "--quiet"], QUERY_TIME).await?;
        self.older_volumes.get_or_init(|| older.split_whitespace().map(String::from).collect());
        self.is_half_up.store(true, Ordering::Relaxed);
        let output = self.tool.script(key, script, within).await;
        self.is_half_up.store(output.is_err(), Ordering::Relaxed);
        if let Some(reason) = self.stop_at_foreign_volume().await? {
            let attempted = format!("use the project {}", self.containers.namespace);
            return Err(OrchestratorError::new(attempted, reason));
        }
        output
    }

    /// Only the containers show which volumes `down` names, so a missing one may hide a foreign volume.
    async fn risk_of_down(&self) -> Result<Option<String>, OrchestratorError> {
        if let Some(reason) = self.stop_at_foreign_volume().await? {
            return Ok(Some(reason));
        }
        let has_all_members = self.members().await?.len() >= self.containers.members.len();
        if has_all_members && !self.is_half_up.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let Some(name) = self.unused_foreign_volume().await? else { return Ok(None) };
        Ok(Some(format!(
            "the project is incomplete, so it may name a volume from outside it, such as {name}; check that it \
             does not, and take it down yourself"
        )))
    }

    async fn operators(&self) -> Result<Vec<Sighting>, OrchestratorError> {
        let Some(operator) = &self.containers.operator else { return Ok(Vec::new()) };
        Ok(self.select(&list(&self.tool, &operator.namespace).await?, &operator.selector))
    }

    /// Ignores the selector, as Compose does when it takes a project down. A volume that is in use is left out,
    /// since it cannot be replaced without its container.
    async fn objects(&self) -> Result<BTreeMap<String, String>, OrchestratorError> {
        let project = self.project().await?;
        let mut objects = BTreeMap::new();
        for volume in volumes(&self.tool, &self.containers.namespace).await? {
            if project.iter().flat_map(|one| &one.mounts).all(|mount| mount.name != volume.name) {
                let id = format!("{} {}", volume.name, volume.created_at);
                objects.insert(id, format!("volume/{}", volume.name));
            }
        }
        objects.extend(
            project.iter().map(|one| (one.id.clone(), format!("container/{}", one.name()))),
        );
        Ok(objects)
    }

    async fn diagnose(&self) -> String {
        let mut text = String::new();
        for one in self.project().await.unwrap_or_default() {
            text += &format!("\n{} is {}", one.name(), one.state.status);
            if !one.is_running() {
                // A container's standard error is that of this command.
                let logs = format!(
                    "{} logs --tail=12 {} 2>&1",
                    self.containers.orchestrator,
                    deposed_core::quote(&one.id)
                );
                let output = self.tool.script("logs", &logs, QUERY_TIME).await.unwrap_or_default();
                text += format!("\n{}", last_lines(&output)).trim_end();
            }
        }
        text
    }

    async fn watch(&self, tracker: &Tracker) -> Infallible {
        let mut watch = Watch::default();
        loop {
            let Err(_) = self.follow(&mut watch, tracker).await;
            if !std::mem::replace(&mut watch.is_blind, true) {
                tracker.report(Action::Blind { to: WATCHED.into() }.into());
            }
            sleep(RETRY_PAUSE).await;
        }
    }
}
