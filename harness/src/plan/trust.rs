//! Consent to the commands that a stored plan brings with it.
//!
//! A plan can name or carry a `system.toml`, and name a build of the store, and both run as root. The
//! contents of whatever a user has run are remembered in their cache directory, so only what is new
//! to them needs consent. A path alone proves nothing: another archive may have been unpacked there.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_core::SystemSource;
use deposed_core::plan::Plan;
use deposed_workloads::{ImageReference, declared_images};
use sha2::{Digest, Sha256};

use super::resolve::{Consent, Test, find_system, validate};
use crate::run_dir::{SYSTEM_DIR, files_below, used_files};
use crate::{Failure, RegisteredSystem, Registry};

/// The number of parts that a refusal names.
const NAMES_MAX: usize = 5;

/// A part of a plan that decides which commands run, and does not come from this program.
#[derive(PartialEq)]
struct Code {
    /// The part in a message.
    name: String,
    contents: Contents,
}

#[derive(PartialEq)]
enum Contents {
    Text(String),
    /// A file, or everything below a directory.
    Files(PathBuf),
}

/// Fails if `plan` would run commands that come from `stored`, a plan that was read from a file, and
/// that this user has never run in their present form.
///
/// # Errors
/// A usage error that names those parts and the flag that allows them, or those of [`validate`].
pub fn ensure_trusted(stored: &Plan, plan: &Plan, registry: &Registry) -> Result<(), Failure> {
    // This test is never run, so it needs nobody's consent.
    let test = || validate(plan.clone(), registry, Consent { install: true, data_loss: true });
    match untrusted(stored, plan, registry, test)? {
        None => Ok(()),
        Some(parts) => Err(Failure::usage(anyhow!(
            "the plan would run commands as root from {parts}: see them with --dry-run, and allow \
             them with --trust-plan"
        ))),
    }
}

/// Names the parts for which [`ensure_trusted`] would fail, as the end of a sentence.
///
/// `test` renders the plan, to find the files of its description. It is called only once all else is
/// trusted, because an unknown description or option could have anything read.
pub(crate) fn untrusted(
    stored: &Plan,
    plan: &Plan,
    registry: &Registry,
    test: impl FnOnce() -> Result<Test, Failure>,
) -> Result<Option<String>, Failure> {
    // Whatever the stored plan does not have, the user has just named.
    let brought = code(stored, registry);
    let (mut parts, named): (Vec<_>, Vec<_>) =
        code(plan, registry).into_iter().partition(|part| brought.contains(part));
    let brings_files =
        own_source(plan, registry).is_some_and(|source| parts.contains(&description(&source)));
    parts.retain(|part| !part.is_trusted());
    if parts.is_empty() && brings_files {
        let is_named = |file: &Code| named.iter().any(|part| part.contents == file.contents);
        parts = files(&test()?);
        parts.retain(|file| !is_named(file) && !file.is_trusted());
    }
    if parts.is_empty() {
        return Ok(None);
    }
    let mut names = Vec::from_iter(parts.into_iter().map(|part| part.name));
    if names.len() > NAMES_MAX {
        let others = names.split_off(NAMES_MAX - 1);
        names.push(format!("{} more", others.len()));
    }
    Ok(Some(format!("{}, whose present contents you have never run", names.join(" and "))))
}

/// Remembers that the user has chosen to run a plan's description, builds and options.
pub(crate) fn remember(plan: &Plan, registry: &Registry) {
    code(plan, registry).iter().for_each(Code::trust);
}

/// Remembers that the user has chosen to run the files of a test's description, as they are now.
pub(crate) fn remember_files(test: &Test) {
    files(test).iter().for_each(Code::trust);
}

/// Lists the parts of a plan, other than the [`files`] of its description.
fn code(plan: &Plan, registry: &Registry) -> Vec<Code> {
    let system = &plan.system;
    let source = own_source(plan, registry);
    let mut parts = Vec::from_iter(source.iter().map(description));
    let second = system.upgrade.as_ref().map(|upgrade| &upgrade.to);
    let builds = system.path.as_deref().into_iter().chain(second.and_then(|to| to.path()));
    parts.extend(builds.map(|dir| Code::at("build", dir)));

    let named = system.image.as_deref().into_iter().chain(second.and_then(|to| to.image()));
    // A malformed reference is never pulled.
    let named = named.filter_map(|name| ImageReference::parse(name, ".".as_ref()).ok());
    let declared = source.and_then(|source| declared_images(&source).ok()).unwrap_or_default();
    // The image that the plan names takes the place of the description's.
    let store = declared.store.filter(|_| system.image.is_none());
    parts.extend(named.chain(store).chain(declared.others.into_values()).map(image));

    // Options are quoted for the shell, but not for the store's configuration files.
    let is_plain = |c: char| c.is_alphanumeric() || "_-.,:/+=%[]".contains(c);
    for (name, value) in system.set.iter().filter(|(_, value)| !value.chars().all(is_plain)) {
        parts.push(Code::named(format!("the option {}={value:?}", name.escape_debug())));
    }
    parts
}

/// Returns the description that a run of `plan` would use, unless it is part of this program.
fn own_source(plan: &Plan, registry: &Registry) -> Option<SystemSource> {
    if registry.systems.contains_key(&plan.system.locator) {
        return None;
    }
    match find_system(plan, registry).ok()? {
        RegisteredSystem::Described(source) => Some(source),
        RegisteredSystem::Native(_) => None,
    }
}

fn description(source: &SystemSource) -> Code {
    // The same text runs other programs in another directory.
    let dir = directory(source);
    let contents = Contents::Text(format!("{:?} {}", received_folder(&dir), source.text));
    Code { name: format!("the system.toml for {dir:?}"), contents }
}

/// Lists the client programs and uploads of a test, and the files that they use.
fn files(test: &Test) -> Vec<Code> {
    let system = &test.plan.system;
    let is_own = !test.registry.systems.contains_key(&system.locator);
    let Some(source) = system.source.as_ref().filter(|_| is_own) else { return Vec::new() };
    let dir = directory(source);
    let mut paths: BTreeSet<PathBuf> = used_files(&test.plan, &*test.system, &source.text, &dir);
    // A file that nothing names can still run, for example in place of a standard module.
    paths.extend(received_folder(&dir).into_iter().flat_map(files_below));
    // What is missing cannot run.
    paths.retain(|path| path.exists());
    paths.iter().map(|path| Code::at("file", path)).collect()
}

/// Returns the directory in which a description's client runs.
fn directory(source: &SystemSource) -> PathBuf {
    absolute(source.dir.as_deref().unwrap_or(".".as_ref()))
}

/// Returns the folder of an export or a run that holds `dir`. Unlike a user's own directory, it has
/// nothing but the system's files.
fn received_folder(dir: &Path) -> Option<&Path> {
    let is_received =
        |dir: &&Path| dir.ends_with(SYSTEM_DIR) && dir.with_file_name("plan.json").exists();
    dir.ancestors().find(is_received)
}

fn image(reference: ImageReference) -> Code {
    let ImageReference::File { format, path } = &reference else {
        return Code::named(format!("the image {:?}", reference.to_string()));
    };
    // With a format, a colon ends the path and selects one of the images there.
    let text = path.to_string_lossy();
    let archive = text.split_once(':').filter(|_| format.is_some()).map(|(archive, _)| archive);
    Code::at("image", archive.map_or(path.as_path(), Path::new))
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or(path.into())
}

impl Code {
    /// Creates a part whose name says all about it.
    const fn named(name: String) -> Self {
        Self { name, contents: Contents::Text(String::new()) }
    }

    fn at(kind: &str, path: &Path) -> Self {
        let path = absolute(path);
        Self { name: format!("the {kind} {path:?}"), contents: Contents::Files(path) }
    }

    fn is_trusted(&self) -> bool {
        // The first test keeps a plan from having any directory of this machine read.
        self.markers().is_some_and(|dir| dir.exists() && dir.join(self.checksum()).exists())
    }

    fn trust(&self) {
        let Some(dir) = self.markers() else { return };
        // If this fails, the user is asked for consent later.
        let _ = fs::create_dir_all(&dir);
        let _ = fs::write(dir.join(self.checksum()), "");
    }

    /// Returns the directory that has an empty file for each checksum that the user has run.
    fn markers(&self) -> Option<PathBuf> {
        let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
        let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
        let name = hexadecimal(Sha256::new_with_prefix(&self.name));
        Some(cache.join("deposed/trusted").join(name + ".d"))
    }

    fn checksum(&self) -> String {
        let root = match &self.contents {
            Contents::Text(text) => return hexadecimal(Sha256::new_with_prefix(text)),
            Contents::Files(path) => path.canonicalize().unwrap_or(path.clone()),
        };
        let mut digest = Sha256::new();
        for file in BTreeSet::from_iter(files_below(&root)) {
            let link = file.read_link().ok();
            let checksum = file_checksum(&file);
            digest.update(format!("{file:?} {link:?} {checksum:?}\n"));
        }
        hexadecimal(digest)
    }
}

/// Computes the SHA-256 of a file. `None` unless it is a regular file that can be read.
fn file_checksum(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    deposed_agent::sha256(File::open(path).ok()?).ok()
}

pub(super) fn hexadecimal(digest: Sha256) -> String {
    digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}
