//! `deposed export`: a bug report on one finding, and an archive from which another machine can
//! replay it. See `docs/reports.md`.
//!
//! Only the run directory is read, since the run may come from elsewhere.

mod archive;
mod portable;
mod reproduction;
mod review;

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::anyhow;
use deposed_core::plan::Plan;
use deposed_core::{Containers, Node, System, Upload, quote};
use deposed_report::Issue;

use self::archive::{Archive, Scrubber};
use self::portable::Portable;
pub(crate) use self::reproduction::Reproduction;
pub(crate) use self::review::Review;
use crate::analysis::Analyzed;
use crate::credentials::{is_credential_name, key_lines, literal_passwords};
use crate::event::Events;
use crate::plan::{self, Consent, Test};
use crate::redact::{REDACTED, Redactor};
use crate::run_dir::{HISTORY, RunDir, SYSTEM_DIR, SystemFiles, files_below, io_failure};
use crate::{Failure, Registry};

/// The value that takes the place of a secret while the description is rendered.
const STAND_IN: &str = "deposedSecretStandIn";

/// The files that an export has written.
pub(crate) struct Exported {
    pub(crate) issue: PathBuf,
    pub(crate) archive: PathBuf,
    /// The size of the archive.
    pub(crate) bytes: usize,
    /// The paths in the archive of the user's own files.
    pub(crate) system_files: Vec<String>,
    /// The evidence that was left out because it was not asked for.
    pub(crate) binary_evidence: Vec<String>,
    /// The lines and files that the user has to check for secrets.
    pub(crate) review: Review,
}

/// Writes `issue.md` and the archive into `out`, without the known secrets and the user's further
/// `secrets`. Warns of each file that had to be changed or left out. Core dumps, data and other binary
/// evidence are packed only `with_data`.
pub(crate) fn export(
    reproduction: &Reproduction,
    out: &Path,
    secrets: &[String],
    with_data: bool,
    registry: &Registry,
    events: &Events,
) -> Result<Exported, Failure> {
    let run = &reproduction.run;
    let name = reproduction.name();
    let mut analyzed = Analyzed::load(run, events)?;
    analyzed.lead_with(&reproduction.finding);
    let kept = kept_files(&analyzed)?;
    let test = render_again(&analyzed.plan, &kept.dir, registry)?;
    let Portable { plan, flags, mut needs, mut paths } =
        Portable::new(&analyzed.plan, &kept.dir, test.system.info().attached);
    paths.push((run.path().into(), "run".into()));
    paths.extend(env::home_dir().map(|home| (home, "~".into())));
    paths.extend(env::current_exe().map(|program| (program, "deposed".into())));
    let mut archive = Archive::new(Scrubber::new(redactor(&analyzed, &test, secrets), paths));
    archive.takes_binary_evidence = with_data;

    add_system(&mut archive, &analyzed, &kept.dir, events);
    add_replay(&mut archive, &plan)?;
    for node in &plan.cluster.nodes {
        add_setup(&mut archive, &*test.system, node);
    }
    for (key, command) in test.system.info().containers.iter().flat_map(Containers::commands) {
        archive.add_text(&format!("setup/{key}.sh"), command);
    }
    let is_bundled = registry.systems.contains_key(&analyzed.plan.system.locator);
    // The reports would otherwise quote the command lines of this machine.
    (analyzed.plan, analyzed.shrink) = (plan, None);
    add_run(&mut archive, &analyzed)?;

    let reason = "it has a key, a secret or a local path that cannot be removed";
    let left_out = archive.left_out.iter().map(|path| (path, reason));
    for (path, reason) in
        kept.withheld.iter().map(|(path, reason)| (path, &**reason)).chain(left_out)
    {
        events.warn(format!("{path} was left out: {reason}"));
        if !path.starts_with("run/") {
            needs.push(format!("The archive does not include {path}: {reason}. Supply your own."));
        }
    }
    if !archive.binary_evidence.is_empty() {
        needs.push("The archive leaves out binary evidence, such as data directories and core dumps. The replay does not need it.".into());
    }
    // A bundled description is taken from the recipient's deposed, which has its whole text.
    if analyzed.plan.system.locator.starts_with(SYSTEM_DIR) {
        let own = archive.paths().filter(|path| path.starts_with(SYSTEM_DIR));
        for path in own.filter(|path| archive.is_redacted(path)) {
            needs.push(format!("Replace {REDACTED} in {path} by your own values."));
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
        workloads: workloads
            .iter()
            .map(|workload| (workload.name().into(), workload.about().into()))
            .collect(),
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
        review: Review::of(&archive, &analyzed.plan.system.set, is_bundled),
        binary_evidence: archive.binary_evidence,
    };
    fs::create_dir_all(out).map_err(io_failure("create", out))?;
    fs::write(&exported.archive, packed).map_err(io_failure("write", &exported.archive))?;
    fs::write(&exported.issue, issue).map_err(io_failure("write", &exported.issue))?;
    Ok(exported)
}

/// Returns the index of the run's copy of the user's files. A bundled system needs none.
fn kept_files(Analyzed { dir: run, plan, .. }: &Analyzed) -> Result<SystemFiles, Failure> {
    if plan.system.source.as_ref().is_none_or(|source| source.dir.is_none()) {
        return Ok(SystemFiles { dir: SYSTEM_DIR.into(), withheld: BTreeMap::new() });
    }
    SystemFiles::of(run).ok_or_else(|| {
        Failure::usage(anyhow!(
            "{} has no copy of the system's files, which a run keeps only if it finds something: \
             repeat it with `deposed run --plan`, and export that",
            run.path().display()
        ))
    })
}

/// Renders the plan's own copy of the description as if it lay in `dir`, without running any of it.
fn render_again(stored: &Plan, dir: &str, registry: &Registry) -> Result<Test, Failure> {
    let mut plan = stored.clone();
    let system = &mut plan.system;
    for value in system.set.values_mut() {
        *value = value.replace(REDACTED, STAND_IN);
    }
    let is_redacted = system.source.as_ref().is_none_or(|source| source.text.contains(REDACTED));
    // Any other locator is the path of a file on this machine.
    if !(is_redacted && registry.systems.contains_key(&system.locator)) {
        system.locator.clear();
    }
    if let Some(source) = &mut system.source {
        source.text = source.text.replace(REDACTED, STAND_IN);
        source.dir = source.dir.is_some().then(|| dir.into());
    }
    plan::validate(plan, registry, Consent { install: true, data_loss: true })
}

/// Creates a matcher for the secrets that are declared or `named`, and for the keys and passwords that
/// are recognized in the user's files or in a log.
fn redactor(
    Analyzed { dir: run, plan, record, .. }: &Analyzed,
    test: &Test,
    named: &[String],
) -> Redactor {
    let mut secrets = BTreeSet::from_iter(test.system.info().secrets.iter().chain(named).cloned());
    secrets.insert(STAND_IN.into());
    let mut own = Vec::from_iter(files_in(run, SYSTEM_DIR).into_iter().map(|file| file.contents));
    // The passwords in a bundled description are public.
    let own_source = plan.system.source.as_ref().filter(|source| source.dir.is_some());
    if let Some(source) = own_source {
        own.push(source.text.clone().into_bytes());
        let files =
            plan.cluster.nodes.iter().flat_map(|node| test.system.configuration(node).files);
        for (path, text) in files {
            // A key file may hold nothing but the key, in no particular form.
            let is_bare = |line: &&str| line.len() >= 6 && !line.contains([' ', '\t']);
            let lines = text.lines().filter(is_bare).filter(|_| is_credential_name(path.as_ref()));
            secrets.extend(lines.map(String::from));
            own.push(text.into_bytes());
        }
    }
    for text in
        own.iter().filter(|bytes| !bytes.contains(&0)).map(|bytes| String::from_utf8_lossy(bytes))
    {
        secrets.extend(key_lines(&text).into_iter().chain(literal_passwords(&text)));
    }
    for log in record.logs.iter().filter_map(|log| run.resolve(&log.file).and_then(fs::read).ok()) {
        let text = String::from_utf8_lossy(&log);
        secrets.extend(key_lines(&text));
        secrets.extend(literal_passwords(&text).into_iter().filter(|_| own_source.is_some()));
    }
    secrets.retain(|secret| !secret.contains(REDACTED));
    Redactor::new(&Vec::from_iter(secrets))
}

/// A file of a run directory.
struct RunFile {
    /// Its path in that directory.
    name: String,
    contents: Vec<u8>,
    is_executable: bool,
}

/// Reads the regular files at or below `name` in a run directory.
fn files_in(run: &RunDir, name: &str) -> Vec<RunFile> {
    let read = |file: PathBuf| {
        let name = file.strip_prefix(run.path()).ok()?;
        let path = run.resolve(name).ok()?;
        let is_executable = path.metadata().ok()?.permissions().mode() & 0o100 != 0;
        Some(RunFile {
            name: name.display().to_string(),
            contents: fs::read(path).ok()?,
            is_executable,
        })
    };
    files_below(&run.file(name)).into_iter().filter_map(read).collect()
}

/// Adds the run's copy of the user's files, and the description in `dir` among them.
fn add_system(archive: &mut Archive, analyzed: &Analyzed, dir: &str, events: &Events) {
    let Some(source) = &analyzed.plan.system.source else { return };
    let mut files = files_in(&analyzed.dir, SYSTEM_DIR);
    let name = format!("{dir}/system.toml");
    let contents = source.text.clone().into_bytes();
    files.push(RunFile { name, contents, is_executable: false });
    for RunFile { name, contents, is_executable } in files {
        if archive.add_file(&name, contents, is_executable) && !archive.left_out.contains(&name) {
            events.warn(format!(
                "a secret or a local path was replaced in {name}; check that it still works"
            ));
        }
    }
}

/// Adds the plan that repeats the faults of the run.
fn add_replay(archive: &mut Archive, plan: &Plan) -> Result<(), Failure> {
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
    let history = run.history_input()?;
    let mut events = read(&history)?;
    if !history.ends_with(HISTORY) {
        events = zstd::decode_all(&events[..]).map_err(io_failure("read", &history))?;
    }
    archive.add_text(&format!("run/{HISTORY}"), events);
    let mut record = analyzed.record.clone();
    for log in &mut record.logs {
        if let Ok(text) = read(log.file.as_ref()) {
            // A log that is shorter than recorded counts as truncated.
            log.bytes = log.bytes.min(archive.add_log(&format!("run/{}", log.file), &text) as u64);
        }
    }
    archive.add_text("run/run.json", format!("{:#}\n", serde_json::json!(record.versioned())));
    archive.add_text("run/plan.json", format!("{:#}\n", serde_json::json!(analyzed.plan)));
    for file in analyzed.report().files() {
        archive.add_text(&format!("run/{}", file.name), file.text);
    }
    for file in files_in(run, "evidence") {
        archive.add_evidence(&format!("run/{}", file.name), file.contents);
    }
    Ok(())
}

/// Adds the commands and files of a node, as they were rendered.
fn add_setup(archive: &mut Archive, system: &dyn System, node: &Node) {
    let configuration = system.configuration(node);
    let services = system.services(node);
    let mut commands = String::new();
    for service in &services {
        let user = service.user.as_deref();
        let dir = service.data.as_deref().unwrap_or("/");
        commands += &match &service.unit {
            Some(unit) => format!("# {} was already running, as {unit}.\n", service.name),
            None if service.is_container => "# These commands run in the container.\n".into(),
            None => format!("# {} runs as {} in {dir}.\n", service.name, user.unwrap_or("root")),
        };
    }
    for Upload { from, to, mode } in &configuration.uploads {
        let from = quote(&from.to_string_lossy());
        commands += &format!("install -D -m {mode:o} {from} {}\n", quote(to));
    }
    for (heading, command) in configuration.listing(|_| true) {
        commands += &format!("\n# {heading}\n{command}\n");
    }
    archive.add_text(&format!("setup/{}/commands.txt", node.name), commands);
    for (path, text) in &configuration.files {
        archive.add_text(&format!("setup/{}{path}", node.name), text);
    }
}
