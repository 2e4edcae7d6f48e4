//! Describes the changes that a run would make, for `--dry-run`.

use std::collections::BTreeSet;

use deposed_core::data_disk::DATA_ROOT;
use deposed_core::plan::Plan;
use deposed_core::{
    BuildChoice, Configuration, Containers, FaultFamily, OrchestratorKind, SystemSource, TRUNCATED,
    quote, visible,
};
use deposed_history::disturbance::Processes;
use deposed_lab::orchestrator::conda_requirements;
use deposed_lab::packages;
use deposed_nemeses::NemesisKind;
use deposed_workloads::declared_images;
use humantime::format_duration;

use super::build::selected_build;
use super::packages::lab_requirements;
use super::resolve::{Keep, Test, find_system};
use crate::cluster::inventory::{ClockOwner, NodeSpec, Proxy};
use crate::redact::Redactor;
use crate::{Failure, RegisteredSystem};

/// The steps on every machine.
const AGENT_STEPS: [&str; 2] = [
    "claim the node for as long as the command lasts, and heal faults left by earlier runs",
    "install deposed's agent in /var/lib/deposed-agent",
];

/// The ways in which the trials of a validation differ from the test that it starts from.
pub(crate) struct Search {
    /// The names of the faults that they may inject.
    pub(crate) faults: BTreeSet<String>,
    /// Their other differences, each as the end of a sentence that begins with "Trials".
    pub(crate) variations: Vec<String>,
}

/// Lists what a test installs and runs on the controller, and what it installs, writes, runs, deletes
/// and injects on each node. `hosts` are the nodes of its cluster, and empty for an embedded lab.
pub fn dry_run(test: &Test, hosts: &[NodeSpec]) -> String {
    visible(&test.redactor.text(&describe(test, hosts, test.plan.system.source.as_ref(), None)))
}

/// Like [`dry_run`], for a validation that starts from `test`.
pub(crate) fn dry_run_of_search(test: &Test, hosts: &[NodeSpec], search: &Search) -> String {
    let text = describe(test, hosts, test.plan.system.source.as_ref(), Some(search));
    visible(&test.redactor.text(&text))
}

/// Like [`dry_run`], for a `stored` plan that may come from elsewhere. `plan` is that with the user's
/// flags, and `test` is made from it.
///
/// # Errors
/// If the plan's description cannot be read.
pub fn dry_run_for_consent(
    test: &Test,
    hosts: &[NodeSpec],
    plan: &Plan,
    stored: &Plan,
) -> Result<String, Failure> {
    let source = match find_system(plan, &test.registry)? {
        RegisteredSystem::Described(source) => Some(source),
        RegisteredSystem::Native(_) => None,
    };
    let mut text = describe(test, hosts, source.as_ref(), None);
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
        plan.system.set.iter().filter(|(name, value)| stored.system.set.get(*name) != Some(value));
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

/// Names the program of a command from the cluster's settings. The rest may contain credentials.
fn program(command: &str) -> String {
    let is_plain = |word: &&str| word.chars().all(|c| c.is_alphanumeric() || "_-./".contains(c));
    let first = command.split_whitespace().next().filter(is_plain);
    first.map_or_else(String::new, |word| format!(" ({word} ...)"))
}

/// Lists the commands from a host's settings that run on the controller under these `faults`.
fn controller_steps(host: &NodeSpec, faults: &[NemesisKind], store_fences: bool) -> Vec<String> {
    let name = &host.node.name;
    let mut steps = Vec::new();
    let mut first_hop = &host.ssh;
    while let Some(Proxy::Jump(bastion)) = &first_hop.proxy {
        first_hop = bastion;
    }
    if let Some(command) = &host.command {
        steps.push(format!("run the `command`{} to reach {name}", program(command)));
    } else if let Some(Proxy::Command(command)) = &first_hop.proxy {
        steps.push(format!("run the proxy command{} to reach {name}", program(command)));
    }
    let Some(power) = &host.power else { return steps };
    let off = program(&power.off);
    let on = program(&power.on);
    for fault in faults.iter().filter(|fault| fault.disturbance.processes == Processes::PoweredOff)
    {
        steps.push(format!(
            "cut the power of {name} with its `power.off`{off} whenever {} selects it",
            fault.name
        ));
    }
    if store_fences {
        steps.push(format!(
            "cut the power of {name} with its `power.off`{off} whenever the store fences it"
        ));
    }
    // Healing does this whatever the faults are.
    steps.push(format!("run the `power.on`{on} of {name} if it is off or its SSH does not answer"));
    steps
}

/// Lists what the controller does for a store in containers, and then its hosts.
fn container_entries(test: &Test, containers: &Containers, hosts: &[NodeSpec]) -> Vec<String> {
    let Test { plan, system, .. } = test;
    let Containers { namespace, selector, members, .. } = containers;
    let (program, scope) = match containers.orchestrator {
        OrchestratorKind::Kubernetes => ("kubectl", "namespace"),
        OrchestratorKind::Docker => ("docker", "project"),
        OrchestratorKind::Podman => ("podman", "project"),
    };
    let mut steps = Vec::new();
    if let Some(access) = hosts.first().and_then(|host| host.orchestrator.as_ref()) {
        let program = access.program.as_deref().unwrap_or(program.as_ref()).display();
        steps.push(format!("run {program} with the context {}", access.context));
        steps.extend(
            access.allow.iter().map(|consent| {
                format!("let faults reach beyond the members (allow = \"{consent}\")")
            }),
        );
    } else if plan.cluster.is_embedded() {
        steps.push(format!("start the orchestrator in the lab, and run {program} against it"));
        steps.extend(
            containers.images.iter().map(|image| format!("load {} into the lab", image.display())),
        );
    } else {
        steps.push(format!("REFUSE to run, since {} has no [orchestrator]", plan.cluster.origin));
    }
    let labels =
        if selector.is_empty() { String::new() } else { format!(" that match {selector}") };
    steps.push(format!(
        "take the containers of the {scope} {namespace}{labels} as the members {}",
        members.join(", ")
    ));
    steps.push(match containers.up {
        Some(_) => "refuse to bring the store up if there already is such a container".into(),
        None => "attach to them, and leave them running".into(),
    });
    steps.extend(containers.operator.iter().map(|operator| {
        format!(
            "take those of the {scope} {} that match {} as the operator",
            operator.namespace, operator.selector
        )
    }));
    let service = containers.service.as_ref().map(|name| format!(" and to the Service {name}"));
    steps.push(format!(
        "relay connections from loopback addresses, which every user of this machine can reach, to the members{}",
        service.unwrap_or_default()
    ));
    let mut entries = Vec::from_iter(steps.iter().map(|step| entry(step, "")));
    let dir = containers.dir.as_deref().unwrap_or(".".as_ref()).display();
    for (key, command) in containers.commands() {
        entries.push(entry(&format!("run {key} in {dir}"), &command));
    }
    for host in &plan.cluster.hosts {
        entries.push(format!("\nhost {} ({})", host.name, host.addr));
        entries.extend(AGENT_STEPS.map(|step| entry(step, "")));
        entries.extend(system.info().packages.iter().map(|package| {
            entry(&format!("install {} if it is missing, and leave it installed", package.name), "")
        }));
    }
    entries
}

/// Returns the text of a dry run, with secrets.
fn describe(
    test: &Test,
    hosts: &[NodeSpec],
    source: Option<&SystemSource>,
    search: Option<&Search>,
) -> String {
    let Test { plan, system, registry, .. } = test;
    let subject = format!("{} on {}", plan.system.name, plan.cluster.origin);
    let mut lines = Vec::new();
    let mut faults = registry.nemeses.kinds_for(&**system);
    if let Some(search) = search {
        lines.push(format!("Dry run of the trials of {subject}. Each is a run as below."));
        lines.extend(search.variations.iter().map(|variation| format!("Trials {variation}.")));
        faults.retain(|kind| search.faults.contains(&kind.name));
    } else {
        lines.push(format!(
            "Dry run of {subject}: workload {}, {} clients, {}.",
            plan.workload.name,
            plan.load.concurrency,
            format_duration(plan.limits.time)
        ));
        let planned = plan.fault_specs();
        faults.retain(|kind| planned.iter().any(|spec| spec.kind == kind.name));
    }
    let dir = source.and_then(|source| source.dir.as_deref()).unwrap_or(".".as_ref()).display();
    let clients = plan.cluster.nodes.iter().map(|node| system.configuration(node).client);
    let mut here = Vec::new();
    for client in BTreeSet::from_iter(clients.filter(|words| !words.is_empty())) {
        let words = Vec::from_iter(client.iter().map(|word| quote(word)));
        here.push(format!("run the client in {dir}: {}", words.join(" ")));
    }
    let build = source.and_then(|source| selected_build(&plan.system, source).ok()?);
    let mut images = Vec::new();
    match &build {
        Some(BuildChoice::Version(version)) => {
            here.push(format!("download version {version} of the store"))
        }
        Some(BuildChoice::Image(image)) => images.push(image.clone()),
        Some(BuildChoice::Path(_)) | None => {}
    }
    let others = source.and_then(|source| declared_images(source).ok()).unwrap_or_default().others;
    images.extend(others.values().map(ToString::to_string));
    here.extend(images.iter().map(|image| {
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
        for (name, version) in plan.system.orchestrator.into_iter().flat_map(conda_requirements) {
            here.push(format!("download {name} {version} from conda-forge into the cache"));
        }
        here.push("create a lab, whose nodes run as root on this machine's kernel".into());
    }
    let store_fences = test.system.info().uses_power_switch;
    here.extend(hosts.iter().flat_map(|host| controller_steps(host, &faults, store_fences)));
    lines.push("\nthis machine".into());
    lines.extend(here.iter().map(|step| entry(step, "")));
    let containers = system.info().containers.as_ref();
    lines.extend(
        containers.iter().flat_map(|containers| container_entries(test, containers, hosts)),
    );
    let specs = plan.fault_specs();
    let has_disk_faults = faults
        .iter()
        .any(|fault| matches!(fault.family(), FaultFamily::PowerLoss | FaultFamily::Disk));
    for node in &plan.cluster.nodes {
        let mut steps =
            if containers.is_some() { Vec::new() } else { AGENT_STEPS.map(String::from).into() };
        if has_disk_faults
            && containers.is_none()
            && !plan.cluster.is_embedded()
            && !system.info().attached
        {
            steps.push(format!(
                "unless {DATA_ROOT} is a file system, mount a loop device there while a fault may fill \
                 it or cut its power"
            ));
        }
        steps.extend(build.iter().map(|build| match build {
            BuildChoice::Image(_) => {
                "unpack the image below /opt/deposed/images, and delete it at teardown".into()
            }
            _ => format!("upload the store's build ({build}), which replaces its package below"),
        }));
        steps.extend(plan.system.upgrade.iter().map(|upgrade| {
            format!("upload a second build ({}), which the upgrade switches to", upgrade.to)
        }));
        steps.extend(system.dry_run(node));
        if search.is_some() {
            steps.push("inject any of the faults below that can work on this node".into());
        } else {
            steps.extend(
                specs.iter().map(|spec| format!("inject {spec} whenever it selects this node")),
            );
        }
        if !faults.is_empty() {
            steps.push("after a fault, start the store if it is down, and restart it if it is stuck or traced".into());
            if system
                .recovery_procedure()
                .is_some_and(|procedure| procedure.scripts.contains_key(&*node.name))
            {
                steps.push(
                    "run the command of [recover] if the store does not recover by itself".into(),
                );
            }
        }
        if hosts.iter().any(|host| host.node.name == node.name && host.clock == ClockOwner::Own) {
            for fault in faults.iter().filter(|fault| fault.family() == FaultFamily::Clock) {
                steps.push(format!(
                    "set the machine's own clock, for all its programs, and pause its time-sync \
                     daemon whenever {} selects this node (clock = \"own\")",
                    fault.name
                ));
            }
        }
        match test.keep {
            Keep::Never => {}
            Keep::OnViolation => steps.push("skip the teardown after a violation (--keep)".into()),
            Keep::Always => steps.push("skip the teardown (--keep)".into()),
        }
        lines.push(match containers {
            Some(_) => format!("\nmember {}, whose commands run in its container", node.name),
            None => format!("\n{} ({})", node.name, node.addr),
        });
        lines.extend(steps.iter().map(|step| entry(step, "")));
        lines.extend(configuration_entries(&system.configuration(node)));
    }
    lines.push(if faults.is_empty() { "\nno faults" } else { "\nfaults" }.into());
    lines.extend(
        faults.iter().map(|kind| entry(&format!("{}: {}", kind.name, kind.about), kind.commands)),
    );
    lines.extend(test.exposure_warning(hosts).map(|warning| format!("\n{warning}.")));
    lines.push("\nNo node was contacted, and nothing was changed.\n".into());
    lines.join("\n")
}
