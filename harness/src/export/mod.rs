//! `deposed export`: a bug report on one finding, and an archive from which another machine can
//! replay it. See `docs/reports.md`.

mod archive;
mod portable;
mod reproduction;

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::{env, fs};

use anyhow::anyhow;
use deposed_core::plan::Plan;
use deposed_core::{Node, SCHEDULE_FILE, System};
use deposed_report::{Issue, NodeSetup};

use self::archive::{Archive, Scrubber};
use self::portable::{Portable, SYSTEM_DIR};
pub(crate) use self::reproduction::Reproduction;
use crate::analysis::Analyzed;
use crate::event::Events;
use crate::plan::{self, Consent, Test};
use crate::redact::REDACTED;
use crate::run_dir::{HISTORY, RunDir, io_failure};
use crate::{Failure, Registry};

/// The files that an export has written.
pub(crate) struct Exported {
    pub(crate) issue: PathBuf,
    pub(crate) archive: PathBuf,
    /// The size of the archive.
    pub(crate) bytes: usize,
    /// The paths in the archive of the user's own files.
    pub(crate) system_files: Vec<String>,
}

/// Writes `issue.md` and the archive into `out`. `include` names further files or directories
/// beside the description. Warns of each file that had to be changed or left out.
pub(crate) fn export(
    reproduction: &Reproduction,
    include: &[PathBuf],
    out: &Path,
    registry: &Registry,
    events: &Events,
) -> Result<Exported, Failure> {
    let (run, name) = (&reproduction.run, reproduction.name());
    let mut analyzed = Analyzed::load(run, events)?;
    analyzed.lead_with(&reproduction.finding);
    let test = render_again(&analyzed.plan, registry)?;
    let Portable { plan, flags, mut needs, mut paths } =
        Portable::new(&analyzed.plan, test.system.info().attached);
    paths.push((run.path().into(), "run"));
    paths.extend(env::home_dir().map(|home| (home, "~")));
    paths.extend(env::current_exe().map(|program| (program, "deposed")));
    let mut archive = Archive::new(Scrubber::new(test.redactor.clone(), paths));

    needs.extend(add_system(&mut archive, &test, &analyzed.plan, include, events)?);
    add_replay(&mut archive, &plan, run)?;
    let nodes = Vec::from_iter(
        plan.cluster.nodes.iter().map(|node| setup(&*test.system, node, &archive.scrubber)),
    );
    for NodeSetup { node, commands, files, .. } in &nodes {
        archive.add_text(&format!("setup/{node}/commands.txt"), commands);
        for (path, text) in files {
            archive.add_text(&format!("setup/{node}{path}"), text);
        }
    }
    // The reports would otherwise quote the command lines of this machine.
    (analyzed.plan, analyzed.shrink) = (plan, None);
    add_run(&mut archive, &analyzed)?;
    for path in &archive.left_out {
        events
            .warn(format!("{path} was left out: it has a secret or a local path, and is not text"));
        if path.starts_with(SYSTEM_DIR) {
            needs.push(format!("The archive does not include {path}. Put yours there."));
        }
    }

    let workloads = match test.workload.parts() {
        [] => std::slice::from_ref(&test.workload),
        parts => parts,
    };
    let built_in =
        registry.nemeses.kinds().iter().map(|kind| (kind.name.clone(), kind.about.clone()));
    let own =
        test.system.custom_faults().iter().map(|fault| (fault.name.clone(), fault.about.clone()));
    let command = ["deposed run --plan plan.json --trust-plan".to_owned()].into_iter().chain(flags);
    let issue = Issue {
        title: reproduction.title.clone(),
        rate: reproduction.rate,
        is_reduced: reproduction.is_reduced,
        faults: built_in.chain(own).collect(),
        workloads: workloads.iter().map(|it| (it.name().into(), it.about().into())).collect(),
        nodes,
        replay: vec![
            format!("tar -xzf {name}.tar.gz && cd {name}"),
            Vec::from_iter(command).join(" "),
        ],
        needs,
        files: archive.paths().cloned().collect(),
    };
    let issue = archive.scrubber.text(&analyzed.report().issue(&issue));
    archive.add_text("issue.md", &issue);

    let mut packed = Vec::new();
    let created = analyzed.plan.created.timestamp().max(0) as u64;
    archive.write(&name, created, &mut packed).map_err(Failure::infrastructure)?;
    let exported = Exported {
        issue: out.join("issue.md"),
        archive: out.join(format!("{name}.tar.gz")),
        bytes: packed.len(),
        system_files: archive
            .paths()
            .filter(|path| path.starts_with(SYSTEM_DIR))
            .cloned()
            .collect(),
    };
    fs::create_dir_all(out).map_err(io_failure("create", out))?;
    fs::write(&exported.archive, packed).map_err(io_failure("write", &exported.archive))?;
    fs::write(&exported.issue, issue).map_err(io_failure("write", &exported.issue))?;
    Ok(exported)
}

/// Renders the description as a run did, without running any of it.
fn render_again(stored: &Plan, registry: &Registry) -> Result<Test, Failure> {
    let mut plan = stored.clone();
    // The result redacts this stand-in like the secret itself.
    for value in plan.system.set.values_mut() {
        *value = value.replace(REDACTED, "deposedSecretStandIn");
    }
    // Without a locator, the plan's own copy is used instead of a file that may have changed since.
    if plan.system.source.as_ref().is_some_and(|source| !source.text.contains(REDACTED)) {
        plan.system.locator.clear();
    }
    plan::validate(plan, registry, Consent { install: true, data_loss: true })
}

/// Adds the description and the files that it names. Its directory may hold anything else, so that
/// stays behind. Returns a sentence for each file that the replay will lack.
fn add_system(
    archive: &mut Archive,
    Test { system, plan: rendered, .. }: &Test,
    plan: &Plan,
    include: &[PathBuf],
    events: &Events,
) -> Result<Vec<String>, Failure> {
    let Some(source) = &plan.system.source else { return Ok(Vec::new()) };
    let mut needs = Vec::new();
    if let Some(dir) = &source.dir {
        if !dir.is_dir() {
            return Err(Failure::usage(anyhow!(
                "{} is gone, and the archive needs the system's files from there: put it back",
                dir.display()
            )));
        }
        let words =
            rendered.cluster.nodes.iter().flat_map(|node| system.configuration(node).client);
        let client =
            words.map(|word| dir.join(word)).filter(|path| path.starts_with(dir) && path.is_file());
        let mut files = BTreeSet::from_iter(client.chain(system.info().uploads.iter().cloned()));
        files.extend(include.iter().flat_map(|path| files_below(&dir.join(path))));
        files.retain(|file| !env::current_exe().is_ok_and(|program| program == *file));
        for file in files {
            let inside = file.strip_prefix(dir).ok();
            let Some(inside) =
                inside.filter(|path| path.components().all(|part| part != Component::ParentDir))
            else {
                events.warn(format!(
                    "{} was left out: it is not below {}",
                    file.display(),
                    dir.display()
                ));
                let name = file.file_name().unwrap_or_default().display();
                needs.push(format!(
                    "The archive does not include {name}, which system.toml refers to."
                ));
                continue;
            };
            let path =
                format!("{SYSTEM_DIR}/{}", PathBuf::from_iter(inside.components()).display());
            let contents = fs::read(&file).map_err(|error| {
                Failure::usage(anyhow!(
                    "read {}: {error}; the archive needs the file for its replay, so put it back",
                    file.display()
                ))
            })?;
            let is_executable =
                file.metadata().is_ok_and(|it| it.permissions().mode() & 0o100 != 0);
            if archive.add_file(&path, contents, is_executable) && !archive.left_out.contains(&path)
            {
                events.warn(format!(
                    "a secret or a local path was replaced in {path}; check that it still works"
                ));
            }
        }
        let uploads = plan.system.uploads_sha256.as_ref();
        if uploads.is_some_and(|then| Some(then) != plan::uploads_checksum(&**system).as_ref()) {
            events.warn("the files that the system uploads have changed since the run");
        }
    } else if !include.is_empty() {
        return Err(Failure::usage(anyhow!(
            "--include: {} is bundled, and needs no files",
            system.name()
        )));
    }
    let path = format!("{SYSTEM_DIR}/system.toml");
    if archive.add_file(&path, source.text.clone().into_bytes(), false) {
        events.warn(format!("a local path was replaced in {path}; check that it still works"));
    }
    Ok(needs)
}

/// Lists the files below a directory without following links to directories, or else returns `path`.
fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) if !path.is_symlink() => {
            entries.flatten().flat_map(|entry| files_below(&entry.path())).collect()
        }
        _ => vec![path.into()],
    }
}

/// Adds the plan that repeats the faults of the run.
fn add_replay(archive: &mut Archive, plan: &Plan, run: &RunDir) -> Result<(), Failure> {
    // A run that ended during setup has no schedule.
    let faults = run.faults_for_replay().unwrap_or_else(|_| plan.faults.clone());
    let mut plan = Plan { faults, ..plan.clone() };
    plan.required.faults.clear();
    archive.add_text("plan.json", format!("{:#}\n", serde_json::json!(plan)));
    if let Some(scenario) = &plan.faults.scenario {
        archive.add_text("scenario.toml", toml::to_string(scenario).map_err(Failure::bug)?);
    }
    Ok(())
}

/// Adds a copy of the run that can be checked again, with reports on the exported finding.
fn add_run(archive: &mut Archive, analyzed: &Analyzed) -> Result<(), Failure> {
    let run = &analyzed.dir;
    let read = |name: &Path| {
        let path = run.input(name)?;
        fs::read(&path).map_err(io_failure("read", &path))
    };
    let history = run.history();
    let mut events = read(history.file_name().unwrap_or_default().as_ref())?;
    if !history.ends_with(HISTORY) {
        events = zstd::decode_all(&events[..]).map_err(io_failure("read", &history))?;
    }
    archive.add_text(&format!("run/{HISTORY}"), events);
    let mut record = analyzed.record.clone();
    for log in &mut record.logs {
        if let Ok(text) = read(log.file.as_ref()) {
            // A log that is shorter than recorded counts as truncated.
            log.bytes = log.bytes.min(archive.add_text(&format!("run/{}", log.file), text) as u64);
        }
    }
    archive.add_text("run/run.json", format!("{:#}\n", serde_json::json!(record)));
    archive.add_text("run/plan.json", format!("{:#}\n", serde_json::json!(analyzed.plan)));
    for file in analyzed.files(&analyzed.report()) {
        archive.add_text(&format!("run/{}", file.name), file.text);
    }
    for file in files_below(&run.file("evidence")).into_iter().chain([run.file(SCHEDULE_FILE)]) {
        let name = file.strip_prefix(run.path()).unwrap_or(&file);
        if let Ok(contents) = read(name) {
            archive.add_file(&format!("run/{}", name.display()), contents, false);
        }
    }
    Ok(())
}

/// Collects the commands and files of a node, as they were rendered.
fn setup(system: &dyn System, node: &Node, scrubber: &Scrubber) -> NodeSetup {
    let (configuration, services) = (system.configuration(node), system.services(node));
    let mut commands = String::new();
    let mut add =
        |when: String, command: &str| commands += &format!("# {when}\n{}\n\n", command.trim());
    for command in &configuration.install {
        add("Before the first start, as root:".into(), command);
    }
    for service in &services {
        if let Some(unit) = &service.unit {
            add(format!("{} was already running, as the systemd unit {unit}.", service.name), "");
            continue;
        }
        let (user, dir) = (service.user.as_deref(), service.data.as_deref());
        let what =
            format!("{}, as {} in {}", service.name, user.unwrap_or("root"), dir.unwrap_or("/"));
        match &service.bootstrap {
            None => add(format!("Every start of {what}:"), &service.start),
            Some(first) => {
                add(format!("The first start of {what}:"), first);
                // Both begin with the same environment variables.
                let is_shared = |line: &&str| {
                    line.starts_with("export ") && first.lines().any(|it| it == *line)
                };
                let rest = Vec::from_iter(service.start.lines().skip_while(is_shared));
                add("Every later start, in the same environment:".into(), &rest.join("\n"));
            }
        }
    }
    if let Some(command) = &configuration.init {
        add("Once on one node, when all are ready, as root:".into(), command);
    }
    NodeSetup {
        node: node.name.to_string(),
        services: services.into_iter().map(|service| service.name).collect(),
        commands: scrubber.text(&commands),
        files: configuration
            .files
            .into_iter()
            .map(|(path, text)| (path, scrubber.text(&text)))
            .collect(),
    }
}
