//! Describes the changes that a run would make, for `deposed run --dry-run`.

use std::collections::BTreeSet;

use deposed_core::plan::Plan;
use deposed_core::{Configuration, SystemSource, TRUNCATED, quote, visible};
use deposed_lab::packages;
use deposed_workloads::declared_images;
use humantime::format_duration;

use super::image::selected_image;
use super::packages::lab_requirements;
use super::resolve::{Test, find_system};
use crate::redact::Redactor;
use crate::{Failure, RegisteredSystem};

/// Lists what a test installs and runs on the controller, and what it installs, writes, runs, deletes
/// and injects on each node.
pub fn dry_run(test: &Test) -> String {
    visible(&test.redactor.text(&describe(test, test.plan.system.source.as_ref())))
}

/// Like [`dry_run`], for a `stored` plan that may come from elsewhere. `plan` is that with the user's
/// flags, and `test` is made from it.
///
/// # Errors
/// If the plan's description cannot be read.
pub fn dry_run_for_consent(test: &Test, plan: &Plan, stored: &Plan) -> Result<String, Failure> {
    let source = match find_system(plan, &test.registry)? {
        RegisteredSystem::Described(source) => Some(source),
        RegisteredSystem::Native(_) => None,
    };
    let mut text = describe(test, source.as_ref());
    if let Some(source) =
        source.filter(|_| !test.registry.systems.contains_key(&plan.system.locator))
    {
        // A template may render differently in the real run, for example by its `run_id`.
        text += &format!(
            "\nThe commands come from this description:\n{}\n",
            entry("system.toml", &source.text)
        );
    }
    // A plan could hide a command by declaring it a secret, so only the user's own are redacted.
    let typed =
        plan.system.set.iter().filter(|(name, it)| stored.system.set.get(*name) != Some(it));
    let mut secrets = test.system.info().secrets.clone();
    secrets.retain(|secret| typed.clone().any(|(_, value)| value.contains(secret)));
    // The redactor also removes whatever precedes this mark.
    let redactor = Redactor::new(&secrets);
    let parts = Vec::from_iter(text.split(TRUNCATED).map(|part| redactor.text(part)));
    Ok(visible(&parts.join(TRUNCATED)))
}

/// Formats a heading, and below it a text whose lines cannot be taken for anything else.
fn entry(heading: &str, text: &str) -> String {
    let lines = text.trim_end().split_terminator('\n').map(|line| format!("\n    | {line}"));
    format!("  {}{}", heading.replace('\n', "\\n"), lines.collect::<String>())
}

/// Lists the files and the commands of a node.
fn configuration_entries(configuration: &Configuration) -> Vec<String> {
    let undone = "and restore or delete it at teardown";
    let mut entries = Vec::new();
    for upload in &configuration.uploads {
        entries
            .push(entry(&format!("copy {} to {}, {undone}", upload.from.display(), upload.to), ""));
    }
    for (path, text) in &configuration.files {
        entries.push(entry(&format!("write {path}, {undone}"), text));
    }
    for (heading, command) in configuration.listing(|_| true) {
        entries.push(entry(&format!("run {heading}"), command));
    }
    entries
}

/// Returns the text of a dry run, with secrets.
fn describe(test: &Test, source: Option<&SystemSource>) -> String {
    let Test { plan, system, registry, .. } = test;
    let mut lines = vec![format!(
        "Dry run of {} on {}: workload {}, {} clients, {}.",
        plan.system.name,
        plan.cluster.origin,
        plan.workload.name,
        plan.load.concurrency,
        format_duration(plan.limits.time)
    )];
    let dir = source.and_then(|source| source.dir.as_deref()).unwrap_or(".".as_ref()).display();
    let clients = plan.cluster.nodes.iter().map(|node| system.configuration(node).client);
    let mut here = Vec::new();
    for client in BTreeSet::from_iter(clients.filter(|words| !words.is_empty())) {
        let words = Vec::from_iter(client.iter().map(|word| quote(word)));
        here.push(format!("run the client in {dir}: {}", words.join(" ")));
    }
    here.extend(
        plan.system
            .version
            .iter()
            .map(|version| format!("download version {version} of the store")),
    );
    let image = source.and_then(|source| selected_image(&plan.system, source).ok()?);
    let others = source.and_then(|source| declared_images(source).ok()).unwrap_or_default().others;
    here.extend(image.iter().chain(others.values()).map(|image| {
        format!("install skopeo if it is missing, and pull the image {image} into the cache")
    }));
    if plan.cluster.is_embedded() {
        let missing = packages::missing(&lab_requirements(system.info()));
        if !missing.is_empty() {
            here.push(format!(
                "install {} and their dependencies, and leave them installed; none of their \
                 services is started or enabled",
                packages::packages(&missing).join(", ")
            ));
        }
        here.push("create a lab, whose nodes run as root on this machine's kernel".into());
    }
    lines.push("\nthis machine".into());
    lines.extend(here.iter().map(|step| entry(step, "")));
    let specs = plan.fault_specs();
    for node in &plan.cluster.nodes {
        let mut steps = vec![
            "write the lock file /run/deposed/claim, and heal faults left by earlier runs"
                .to_owned(),
            "install deposed's agent in /var/lib/deposed-agent".to_owned(),
        ];
        let build = plan
            .system
            .path
            .as_ref()
            .map(|path| path.display().to_string())
            .or(plan.system.version.clone());
        steps.extend(build.map(|build| {
            format!("upload the store's build ({build}), which replaces its package below")
        }));
        steps.extend(plan.system.upgrade.iter().map(|upgrade| {
            format!("upload a second build ({}), which the upgrade switches to", upgrade.to)
        }));
        steps.extend(image.iter().map(|_| {
            "unpack the image below /opt/deposed/images, and delete it at teardown".to_owned()
        }));
        steps.extend(system.dry_run(node));
        match &plan.faults.schedule {
            None => steps.extend(
                specs.iter().map(|spec| format!("inject {spec} whenever it selects this node")),
            ),
            Some(schedule) => {
                let here = schedule
                    .iter()
                    .filter(|i| i.choice.nodes.iter().any(|name| **name == *node.name));
                steps.extend(here.map(|i| {
                    format!(
                        "inject {} at {} ms for {} ms, if leadership is as recorded",
                        i.fault, i.at_ms, i.duration_ms
                    )
                }));
            }
        }
        lines.push(format!("\n{} ({})", node.name, node.addr));
        lines.extend(steps.iter().map(|step| entry(step, "")));
        lines.extend(configuration_entries(&system.configuration(node)));
    }
    lines.push(String::new());
    let planned = registry
        .nemeses
        .validate(&plan.faults, &plan.cluster.nodes, &**system, plan.limits.time)
        .unwrap_or_default();
    let kinds = registry.nemeses.kinds().iter().filter(|kind| planned.contains(&kind.name));
    lines.extend(kinds.map(|kind| format!("{}: {}", kind.name, kind.about)));
    lines.push("No node was contacted, and nothing was changed.\n".into());
    lines.join("\n")
}
