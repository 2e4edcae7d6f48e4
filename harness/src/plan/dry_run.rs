//! Describes the changes that a run would make, for `deposed run --dry-run`.

use deposed_lab::packages;
use humantime::format_duration;

use super::image::selected_image;
use super::packages::lab_requirements;
use super::resolve::Test;

/// Lists what a test installs and runs on the controller, and what it installs, writes, deletes and
/// injects on each node.
pub fn dry_run(test: &Test) -> String {
    let Test { plan, system, registry, .. } = test;
    let mut lines = vec![format!(
        "Dry run of {} on {}: workload {}, {} clients, {}.",
        plan.system.name,
        plan.cluster.origin,
        plan.workload.name,
        plan.load.concurrency,
        format_duration(plan.limits.time)
    )];
    let mut here = system.controller_steps();
    here.extend(
        plan.system
            .version
            .iter()
            .map(|version| format!("download version {version} of the store")),
    );
    let source = plan.system.source.as_ref();
    let image = source.and_then(|source| selected_image(&plan.system, source).ok()?);
    here.extend(image.iter().map(|image| {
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
    lines.extend(here.iter().map(|step| format!("  {step}")));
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
        lines.extend(
            steps.iter().map(|step| format!("  {}", step.trim_end().replace('\n', "\n      "))),
        );
    }
    lines.push(String::new());
    let planned = registry
        .nemeses
        .validate(&plan.faults, &plan.cluster.nodes, &**system, plan.limits.time)
        .unwrap_or_default();
    let kinds = registry.nemeses.kinds().iter().filter(|kind| planned.contains(&kind.name));
    lines.extend(kinds.map(|kind| format!("{}: {}", kind.name, kind.about)));
    lines.push("No node was contacted, and nothing was changed.\n".into());
    test.redactor.text(&lines.join("\n"))
}
