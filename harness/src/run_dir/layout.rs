//! Creates, finds, locks and writes run directories.
//!
//! The default location is `results/<system>/<workload>+<faults>/<UTC time>-<id>/`. Symbolic links
//! named `latest` point at the newest run overall and the newest of each configuration.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use deposed_analysis::{Results, RunRecord};
use deposed_core::plan::Plan;
use serde::Serialize;

use super::atomic_write::write_atomically;
use super::compress::compress;
use super::confine::resolve_inside;
use super::ownership::{self, note_own_file};
use super::read::{ensure_not_newer, read_plan, read_record};
use crate::Failure;

/// The default directory for runs.
pub const RESULTS: &str = "results";
/// The environment variable that overrides [`RESULTS`].
pub const RESULTS_VARIABLE: &str = "DEPOSED_RESULTS";
/// The name of the history file while it is being recorded.
pub const HISTORY: &str = "history.jsonl";
const COMPRESSED_HISTORY: &str = "history.jsonl.zst";

/// The progress of a run, stored in the file `status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum RunStatus {
    /// The run is in progress, or its controller was killed.
    Running,
    /// The history is complete but has not been checked.
    Recorded,
    /// The results and reports are written.
    Analysed,
    /// The run ended before it recorded a history.
    Crashed,
}

/// The directory of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunDir(PathBuf);

impl RunDir {
    /// Creates the directory for a resolved plan below `results` and updates the `latest` links.
    ///
    /// # Errors
    /// If the directory exists and is not empty, cannot be created, or if `latest` is not a link.
    pub fn create(results: &Path, plan: &Plan) -> Result<Self, Failure> {
        // Fault specifications may contain slashes and exceed the length limit of a file name.
        let mut label = plan.label().replace('/', "_");
        while label.len() > 200 {
            label.pop();
        }
        let parent = Path::new(&plan.system.name).join(label);
        let name = format!("{}-{}", plan.created.format("%Y-%m-%dT%H-%M-%SZ"), plan.id);
        let dir = Self::create_at(&results.join(&parent).join(&name))?;
        link_latest(&results.join(&parent), Path::new(&name))?;
        link_latest(results, &parent.join(&name))?;
        Ok(dir)
    }

    /// Creates a run directory at `path`, which must be absent or empty.
    ///
    /// # Errors
    /// If `path` has entries, or cannot be created and written.
    pub fn create_at(path: &Path) -> Result<Self, Failure> {
        if fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some()) {
            return Err(Failure::usage(anyhow!(
                "{} is not empty: a run needs its own directory",
                path.display()
            )));
        }
        fs::create_dir_all(path).map_err(io_failure("create", path))?;
        ownership::begin(path).map_err(io_failure("write to", path))?;
        let dir = Self(path.to_owned());
        dir.own_file(HISTORY);
        dir.set_status(RunStatus::Running)?;
        Ok(dir)
    }

    /// Opens `path` if it is a run directory.
    pub fn open(path: &Path) -> Option<Self> {
        let is_run = path.join("status").is_file() || path.join("plan.json").is_file();
        is_run.then(|| Self(path.canonicalize().unwrap_or_else(|_| path.to_owned())))
    }

    /// Lists the run directories at any depth below `root`, without following symbolic links.
    pub fn all(root: &Path) -> Vec<Self> {
        let entries = fs::read_dir(root).into_iter().flatten().flatten();
        let dirs = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut paths: Vec<PathBuf> = dirs.map(|entry| entry.path()).collect();
        paths.sort();
        paths
            .iter()
            .flat_map(|path| Self::open(path).map_or_else(|| Self::all(path), |run| vec![run]))
            .collect()
    }

    /// Finds a run by its path, by the end of its name (its id), or as `latest`.
    ///
    /// # Errors
    /// If no run matches, or several do.
    pub fn find(results: &Path, wanted: &str) -> Result<Self, Failure> {
        if let Some(dir) =
            Self::open(Path::new(wanted)).or_else(|| Self::open(&results.join(wanted)))
        {
            return Ok(dir);
        }
        let (mut found, others): (Vec<_>, Vec<_>) = Self::all(results)
            .into_iter()
            .partition(|dir| dir.0.to_string_lossy().ends_with(wanted));
        if found.is_empty() {
            // The directories of a suite's runs are not named after their ids.
            found.extend(
                others.into_iter().rfind(|dir| dir.plan().is_ok_and(|plan| plan.id == wanted)),
            );
        }
        let expected = "expected a run directory, a run id, or `latest`";
        Err(Failure::nothing_selected(match found.len() {
            1 => return Ok(found.remove(0)),
            0 if Path::new(wanted).is_dir() => anyhow!("{wanted} has no plan.json: {expected}"),
            0 => anyhow!("no run {wanted:?} below {}: {expected}", results.display()),
            _ => {
                let paths: Vec<_> = found.iter().map(|dir| dir.0.to_string_lossy()).collect();
                anyhow!("{wanted:?} is ambiguous: {}", paths.join(", "))
            }
        }))
    }

    /// The shortest argument that names this run on the command line: its id, or else its path.
    pub fn handle(&self, id: &str) -> String {
        if !self.0.to_string_lossy().ends_with(id) {
            return self.0.display().to_string();
        }
        let results = std::env::var_os(RESULTS_VARIABLE).unwrap_or_else(|| RESULTS.into());
        match Self::find(Path::new(&results), id) {
            Ok(found) if Some(&found) == Self::open(&self.0).as_ref() => id.to_owned(),
            _ => self.0.display().to_string(),
        }
    }

    /// Locks the directory until the returned file is closed.
    ///
    /// # Errors
    /// If another process holds the lock, or the directory cannot be opened.
    pub fn lock(&self) -> Result<File, Failure> {
        let path = self.file(".lock");
        // The fallback lets a read-only copy be checked.
        let file = File::options()
            .create(true)
            .append(true)
            .custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK)
            .open(&path)
            .or_else(|_| File::open(self.resolve(".lock")?))
            .or_else(|_| File::open(&self.0));
        let file = file.map_err(io_failure("open", &path))?;
        match file.try_lock() {
            Ok(()) => Ok(file),
            Err(TryLockError::Error(error)) => Err(io_failure("lock", &path)(error)),
            Err(TryLockError::WouldBlock) => Err(Failure::infrastructure(anyhow!(
                "{}: the run is in progress or being checked; wait for it to finish",
                self.0.display()
            ))),
        }
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// The path of a file in the directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// The path of a file that deposed is about to write. Only such files are ever pruned.
    pub(crate) fn own_file(&self, name: &str) -> PathBuf {
        note_own_file(&self.0, name);
        self.file(name)
    }

    /// Resolves the name of a file that is to be read. A run directory from elsewhere may name or
    /// link to any file on this machine.
    ///
    /// # Errors
    /// Unless it is a regular file inside the directory.
    pub fn resolve(&self, name: impl AsRef<Path>) -> io::Result<PathBuf> {
        resolve_inside(&self.0, name)
    }

    /// Like [`Self::resolve`], with an error for the user.
    pub(crate) fn input(&self, name: impl AsRef<Path>) -> Result<PathBuf, Failure> {
        let shown = self.0.join(&name);
        self.resolve(name).map_err(|e| Failure::usage(anyhow!("read {}: {e}", shown.display())))
    }

    /// The path of the history, which is uncompressed until compression has been verified.
    pub fn history(&self) -> PathBuf {
        self.file(if self.file(HISTORY).is_file() { HISTORY } else { COMPRESSED_HISTORY })
    }

    /// Like [`Self::history`], but resolved for reading.
    pub(crate) fn history_input(&self) -> Result<PathBuf, Failure> {
        self.input(self.history().file_name().unwrap_or_default())
    }

    /// Compresses the history. After an error the uncompressed file remains.
    pub(crate) fn compress_history(&self) -> Result<(), Failure> {
        let plain = self.file(HISTORY);
        compress(&plain, &self.own_file(COMPRESSED_HISTORY)).map_err(io_failure("compress", &plain))
    }

    /// Reads `plan.json`.
    ///
    /// # Errors
    /// If the file is missing, malformed, or of a newer schema.
    pub fn plan(&self) -> Result<Plan, Failure> {
        read_plan(&self.input("plan.json")?)
    }

    /// Reads `run.json`.
    ///
    /// # Errors
    /// If the file is missing, as after a killed controller, malformed, or of a newer schema.
    pub fn record(&self) -> Result<RunRecord, Failure> {
        read_record(&self.input("run.json")?, deposed_analysis::RUN_SCHEMA)
    }

    pub(crate) fn write_record(&self, record: &RunRecord) -> Result<(), Failure> {
        self.write_json("run.json", &record.versioned())
    }

    /// Reads `results.json`.
    ///
    /// # Errors
    /// If the run has not been checked, or the file is malformed.
    pub fn results(&self) -> Result<Results, Failure> {
        read_record(&self.input("results.json")?, deposed_analysis::RESULTS_SCHEMA)
    }

    /// Refuses a run with records of a later version, which must be neither taken for missing nor overwritten.
    pub(crate) fn ensure_not_newer(&self) -> Result<(), Failure> {
        let records = [
            ("run.json", deposed_analysis::RUN_SCHEMA),
            ("results.json", deposed_analysis::RESULTS_SCHEMA),
        ];
        for (name, current) in records {
            if let Ok(path) = self.input(name) {
                ensure_not_newer(&path, current)?;
            }
        }
        Ok(())
    }

    /// Writes a file atomically.
    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.own_file(name);
        write_atomically(&path, |file| file.write_all(bytes)).map_err(io_failure("write", &path))
    }

    /// Writes a value atomically as indented JSON.
    pub(crate) fn write_json(&self, name: &str, value: &impl Serialize) -> Result<(), Failure> {
        let text = serde_json::to_string_pretty(value).map_err(Failure::bug)?;
        self.write(name, format!("{text}\n").as_bytes())
    }

    /// Updates the `status` file.
    pub(crate) fn set_status(&self, status: RunStatus) -> Result<(), Failure> {
        self.write("status", format!("{status}\n").as_bytes())
    }
}

/// Atomically points the link `latest` in `dir` at `target`.
pub(crate) fn link_latest(dir: &Path, target: &Path) -> Result<(), Failure> {
    let link = dir.join("latest");
    let temporary = dir.join(format!(".latest.{}", std::process::id()));
    if link.symlink_metadata().is_ok_and(|found| !found.is_symlink()) {
        return Err(Failure::usage(anyhow!(
            "{} is not a link and would be replaced: move it, or choose another --results directory",
            link.display()
        )));
    }
    let _ = fs::remove_file(&temporary);
    symlink(target, &temporary)
        .and_then(|()| fs::rename(&temporary, &link))
        .map_err(io_failure("link", &link))
}

pub(crate) fn io_failure(action: &str, path: &Path) -> impl FnOnce(io::Error) -> Failure {
    move |error| {
        Failure::infrastructure(anyhow!("{action} {}: {error}{}", path.display(), advice(&error)))
    }
}

/// Advice to append to an error from writing into a run directory.
pub(crate) fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            " (the disk is full: free some space, or choose another directory with --results)"
        }
        io::ErrorKind::PermissionDenied => " (choose a writable directory with --results)",
        _ => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn create(results: &Path, id: &str, fault: &str) -> RunDir {
        let mut plan = Plan { id: id.into(), ..Plan::default() };
        (plan.system.name, plan.workload.name) = ("store".into(), "register".into());
        plan.faults.faults = vec![fault.parse().unwrap()];
        RunDir::create(&results.canonicalize().unwrap(), &plan).unwrap()
    }

    #[test]
    fn a_run_is_found_by_path_by_id_and_as_latest() {
        let results = tempfile::tempdir().unwrap();
        let [old, new] = ["1aaa", "2aaa"].map(|id| create(results.path(), id, "kill"));
        let find = |wanted| RunDir::find(results.path(), wanted).map_err(|error| error.to_string());
        for (wanted, expected) in [
            (old.path().to_str().unwrap(), &old),
            ("1aaa", &old),
            ("latest", &new),
            ("store/register+kill/latest", &new),
        ] {
            assert_eq!(find(wanted).as_ref(), Ok(expected));
        }
        assert!(find("cccc").unwrap_err().contains("no run"));
        assert!(find("aaa").unwrap_err().contains("ambiguous"));
    }

    #[test]
    fn any_fault_list_becomes_one_path_component() {
        let results = tempfile::tempdir().unwrap();
        for fault in ["partition:n1/n2@tcp/80", &"ü".repeat(200)] {
            let run = create(results.path(), "aaaa", fault);
            assert_eq!(
                run.path().ancestors().nth(3).unwrap().file_name(),
                results.path().file_name()
            );
        }
    }

    #[test]
    fn nothing_outside_the_directory_is_read() {
        let results = tempfile::tempdir().unwrap();
        let run = create(results.path(), "aaaa", "kill");
        let private = results.path().join("private");
        fs::write(&private, "{}").unwrap();
        symlink(&private, run.file("plan.json")).unwrap();
        run.resolve("status").unwrap();
        for name in [private.to_str().unwrap(), "../../../private", "plan.json"] {
            assert!(run.resolve(name).unwrap_err().to_string().contains("leads out"), "{name}");
        }
        run.plan().unwrap_err();
    }

    #[test]
    fn a_directory_is_never_shared() {
        let results = tempfile::tempdir().unwrap();
        let run = create(results.path(), "aaaa", "kill");
        let _lock = run.lock().unwrap();
        assert!(run.lock().unwrap_err().to_string().contains("in progress"));
        assert!(RunDir::create_at(run.path()).unwrap_err().to_string().contains("not empty"));
    }
}
