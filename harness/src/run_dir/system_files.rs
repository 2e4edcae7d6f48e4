//! The copy that a run keeps of the user's own files: the client program, the uploads and the manifests.
//!
//! An export is made from this copy alone. It therefore has the files as they were during the run, and
//! a plan from elsewhere cannot make it read any others.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use deposed_core::plan::Plan;
use deposed_core::{Containers, OrchestratorKind, System};
use regex::Regex;
use serde::{Deserialize, Serialize};

use super::confine::{files_below, resolve_inside};
use super::layout::{RunDir, io_failure};
use super::read::read_json;
use crate::Failure;
use crate::credentials::{has_kubernetes_secret, is_credential_name, key_lines};
use crate::redact::Redactor;

/// The folder of the copy, in a run directory and in an export.
pub(crate) const SYSTEM_DIR: &str = "system";
const INDEX: &str = "system.json";
/// A larger file is a build of the store, which every trial of a validation would copy.
const FILE_BYTES_MAX: u64 = 32 << 20;
/// The number of directories above the description's from which files are copied.
const LEVELS_MAX: usize = 2;
/// The files that Compose reads without being told.
static COMPOSE_FILE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"/((docker-|podman-)?compose(\.override)?\.ya?ml|\.env|Dockerfile|Containerfile)$")
        .expect("the pattern is valid")
});

/// The file `system.json`. Its paths are relative to the run directory.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SystemFiles {
    /// The counterpart of the description's directory.
    pub(crate) dir: String,
    /// The files that were not copied, each with the reason.
    pub(crate) withheld: BTreeMap<String, String>,
}

impl SystemFiles {
    /// Copies the files of a system from a directory into `run`, without keys and secrets.
    pub(crate) fn keep(
        run: &RunDir,
        plan: &Plan,
        system: &dyn System,
        redactor: &Redactor,
    ) -> Result<(), Failure> {
        let Some(source) = &plan.system.source else { return Ok(()) };
        let Some(dir) = &source.dir else { return Ok(()) };
        let files = used_files(plan, system, &source.text, dir);
        let uploads = plan.cluster.nodes.iter().flat_map(|node| system.configuration(node).uploads);
        let private = uploads.filter(|upload| is_owner_only(upload.mode));
        let private = BTreeSet::from_iter(private.map(|upload| normalized(&upload.from)));

        // As in `from = "../build/store"`, files may lie a little above the description.
        let roots =
            || dir.ancestors().take(LEVELS_MAX + 1).filter(|ancestor| ancestor.parent().is_some());
        let above = files.iter().filter_map(|file| roots().find(|root| file.starts_with(root)));
        let root = above.min().unwrap_or(dir);
        let name = |path: &Path| {
            let inside = Path::new(SYSTEM_DIR).join(path.strip_prefix(root).ok()?);
            Some(normalized(&inside).display().to_string())
        };
        // Under a strict umask, permissions say nothing about a single file.
        let modes_matter = mode(dir) & 0o077 != 0;
        let mut index = Self { dir: name(dir).unwrap_or_default(), withheld: BTreeMap::new() };
        for file in files {
            let Some(name) = name(&file) else {
                let name = file.file_name().unwrap_or_default().display().to_string();
                index.withheld.insert(name, "it lies too far from system.toml".into());
                continue;
            };
            let is_private = private.contains(&file) || modes_matter && is_owner_only(mode(&file));
            match read_public(&file, is_private, redactor) {
                Ok(contents) => write(run, &name, &contents, mode(&file))?,
                Err(reason) => drop(index.withheld.insert(name, reason)),
            }
        }
        run.write_json(INDEX, &index)
    }

    /// Reads the index of a run's copy, if it has one.
    pub(crate) fn of(run: &RunDir) -> Option<Self> {
        read_json(&run.resolve(INDEX).ok()?).ok()
    }

    /// Deletes the copy, which only a run with a finding needs.
    pub(crate) fn discard(run: &RunDir) {
        // What remains after an error only takes up space.
        let _ = fs::remove_file(run.file(INDEX));
        let _ = fs::remove_dir_all(run.file(SYSTEM_DIR));
    }
}

/// Lists the client programs and uploads of a system whose description has `text` and lies in `dir`,
/// with the files that those import or name.
pub(crate) fn used_files(
    plan: &Plan,
    system: &dyn System,
    text: &str,
    dir: &Path,
) -> BTreeSet<PathBuf> {
    let mut named = BTreeSet::new();
    for node in &plan.cluster.nodes {
        let configuration = system.configuration(node);
        named.extend(mentioned_files(&configuration.client.join(" "), dir));
        named.extend(configuration.client.iter().filter_map(|word| file_in(dir, word)));
        let uploads =
            configuration.uploads.iter().flat_map(|upload| std::path::absolute(&upload.from));
        named.extend(uploads.map(|path| normalized(&path)));
    }
    let listed = system.info().client_files.iter().map(|path| normalized(&dir.join(path)));
    named.extend(listed.flat_map(|path| files_below(&path)));
    named.extend(system.info().containers.iter().flat_map(|containers| manifests(containers, dir)));
    // Most of a description is about the nodes.
    named.extend(mentioned_files(text, dir).into_iter().filter(|file| file.starts_with(dir)));
    named.retain(|file| !std::env::current_exe().is_ok_and(|program| program == *file));
    with_dependencies(named, dir)
}

/// Lists the images of a store in containers, and the files that its commands name or read by convention.
fn manifests(containers: &Containers, dir: &Path) -> Vec<PathBuf> {
    let listed = containers.files.iter().map(|path| dir.join(path));
    let images = containers.images.iter().flat_map(std::path::absolute);
    let mut files =
        Vec::from_iter(listed.chain(images).flat_map(|path| files_below(&normalized(&path))));
    for (_, command) in containers.commands() {
        files.extend(words_of(&command).filter_map(|word| file_in(dir, word)));
        files.extend(manifests_in_named_directories(&command, dir));
        if words_of(&command).any(|word| word == "make") {
            files.extend(file_in(dir, "Makefile"));
        }
        if containers.orchestrator != OrchestratorKind::Kubernetes {
            files.extend(
                entries_of(dir).filter(|file| COMPOSE_FILE.is_match(&file.to_string_lossy())),
            );
        }
    }
    files
}

/// Lists the manifests and charts in the directories that `text` names, as in `kubectl apply -k overlay`.
fn manifests_in_named_directories(text: &str, base: &Path) -> Vec<PathBuf> {
    let is_manifest = |file: &PathBuf| {
        file.extension()
            .is_some_and(|found| ["yaml", "yml", "json"].iter().any(|known| found == *known))
    };
    let mut files = Vec::new();
    for word in BTreeSet::from_iter(words_of(text).filter(|word| !word.starts_with('/'))) {
        let dir = normalized(&base.join(word));
        files.extend(entries_of(&dir).filter(is_manifest));
        if dir.join("Chart.yaml").is_file() {
            files.extend(
                ["templates", "charts", "crds"]
                    .iter()
                    .flat_map(|part| files_below(&dir.join(part))),
            );
        }
    }
    files.retain(|file| file.is_file());
    files
}

fn entries_of(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path())
}

/// Iterates over the words outside comments that could be paths.
fn words_of(text: &str) -> impl Iterator<Item = &str> {
    let code = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"_-./".contains(c)))
        .filter(|word| !word.is_empty())
}

fn mode(path: &Path) -> u32 {
    path.metadata().map_or(0o644, |file| file.permissions().mode())
}

/// Whether permissions are those of a key: only the owner may read it, and it is not a program.
const fn is_owner_only(mode: u32) -> bool {
    mode & 0o177 == 0
}

/// Returns the redacted contents of a file, or the reason why it is not copied.
fn read_public(file: &Path, is_private: bool, redactor: &Redactor) -> Result<Vec<u8>, String> {
    if is_credential_name(file) || is_private {
        return Err("its name or its permissions are those of a key or a credential".into());
    }
    if file.metadata().is_ok_and(|metadata| metadata.len() > FILE_BYTES_MAX) {
        return Err(format!("it exceeds {} MiB", FILE_BYTES_MAX >> 20));
    }
    let contents = fs::read(file).map_err(|error| error.to_string())?;
    let is_text = !contents.contains(&0);
    let text = String::from_utf8_lossy(&contents);
    if has_kubernetes_secret(&text) {
        return Err("it has a Secret or a login of Kubernetes".into());
    }
    // A program with a key in it is still of use once the key is redacted.
    let keys = key_lines(if is_text { &text } else { "" });
    if !keys.is_empty()
        && file.extension().is_none_or(|extension| extension == "pem")
        && mode(file) & 0o100 == 0
    {
        return Err("it is a private key".into());
    }
    let redacted = Redactor::new(&keys).bytes(&redactor.bytes(&contents)).into_owned();
    if !is_text && redacted != contents {
        return Err("it has a secret, and is not text".into());
    }
    Ok(redacted)
}

fn write(run: &RunDir, name: &str, contents: &[u8], mode: u32) -> Result<(), Failure> {
    let path = run.own_file(name);
    let written = fs::create_dir_all(path.with_file_name(""))
        .and_then(|()| fs::write(&path, contents))
        .and_then(|()| fs::set_permissions(&path, PermissionsExt::from_mode(mode & 0o755)));
    written.map_err(io_failure("write", &path))
}

/// Adds the files below `dir` that `files` import or name, and so on. The directory may hold
/// anything else, which stays behind.
fn with_dependencies(mut files: BTreeSet<PathBuf>, dir: &Path) -> BTreeSet<PathBuf> {
    let mut pending = Vec::from_iter(files.iter().cloned());
    while let Some(file) = pending.pop() {
        let is_small =
            file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() < 1 << 20);
        let Some(text) = is_small.then(|| fs::read_to_string(&file).ok()).flatten() else {
            continue;
        };
        let beside = file.parent().unwrap_or(dir);
        for base in [beside, dir] {
            let mut found = mentioned_files(&text, base);
            found.extend(imported_files(&text, &file, base));
            if file.file_stem().is_some_and(|stem| stem == "kustomization") {
                found.extend(manifests_in_named_directories(&text, beside));
            }
            // A link in another directory, such as a vendor's, may lead anywhere.
            let is_beside = |candidate: &Path| {
                candidate.parent() == Some(beside) && resolve_inside(beside, candidate).is_ok()
            };
            found.retain(|candidate| candidate.starts_with(dir) || is_beside(candidate));
            pending.extend(found.into_iter().filter(|candidate| files.insert(candidate.clone())));
        }
    }
    files
}

/// Returns the files whose paths, relative to `base`, occur in `text` outside comments.
fn mentioned_files(text: &str, base: &Path) -> Vec<PathBuf> {
    let paths = BTreeSet::from_iter(words_of(text).filter(|word| word.contains(['.', '/'])));
    paths.into_iter().filter_map(|path| file_in(base, path)).collect()
}

/// Returns the modules and packages in `base` that `file`, which has `text`, imports. They are in
/// its own language, which for a program without an extension can be any.
fn imported_files(text: &str, file: &Path, base: &Path) -> Vec<PathBuf> {
    static IMPORT: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"^\s*(import|from|use|mod)\b|\brequire").expect("the pattern is valid")
    });
    let imports = text.lines().filter(|line| IMPORT.is_match(line));
    let names = imports.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let names = BTreeSet::from_iter(names);
    let extensions = match file.extension().and_then(|extension| extension.to_str()) {
        None | Some("pl") => vec!["py", "pm", "rb", "js"],
        Some(own) => vec![own],
    };
    let is_named = |path: &PathBuf| {
        path.file_stem().is_some_and(|stem| names.contains(&*stem.to_string_lossy()))
    };
    let is_source = |path: &PathBuf| {
        path.extension().is_some_and(|extension| extensions.iter().any(|own| extension == *own))
    };
    entries_of(base)
        .filter(is_named)
        .flat_map(|path| files_below(&path))
        .filter(is_source)
        .collect()
}

/// Returns the file that `word` names, if it is relative to `base` or lies below it.
fn file_in(base: &Path, word: &str) -> Option<PathBuf> {
    let path = normalized(&base.join(word));
    let is_near = !word.starts_with('/') || path.starts_with(base);
    (is_near && path.is_file()).then_some(path)
}

/// Removes `.` and `..` from a path.
fn normalized(path: &Path) -> PathBuf {
    let mut plain = PathBuf::new();
    for part in path.components() {
        match part {
            Component::ParentDir => drop(plain.pop()),
            part => plain.push(part),
        }
    }
    plain
}
