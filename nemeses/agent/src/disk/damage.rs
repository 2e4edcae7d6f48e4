//! Corruption of a stopped store's data: a flipped bit, a truncated file or a wiped directory.
//!
//! The original data is backed up beside the data directory. To heal, the controller first starts
//! the store on the corrupted data and waits for it. If the store is running when the undo arrives,
//! it has recovered and the backup is discarded; otherwise the backup is restored. The watchdog
//! cannot check readiness, so it always restores, unless the store is running and has written to
//! the corrupted file.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wildmatch::WildMatch;

use crate::sys::files::{read_json, write_json};
use crate::sys::tool::run_script;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// The maximum number of used bytes that truncation removes.
const TRUNCATE_MAX: u64 = 64 << 10;

const BLOCK: u64 = 64 << 10;

const FILES_MAX: usize = 100_000;

/// A kind of data corruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Corruption {
    /// A bit of a file is flipped.
    Flip {
        /// A pattern for paths in the data directory. `*` matches any text and `?` one byte.
        files: String,
    },
    /// The end of a file is cut off.
    Truncate {
        /// A pattern, as for `Flip`.
        files: String,
    },
    /// The data directory is emptied.
    Wipe,
}

/// Damages the data of a store.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The store's data directory.
    pub data: PathBuf,
    /// The kind of corruption.
    pub corruption: Corruption,
    /// The random seed that selects the file and offset.
    pub seed: u64,
    /// An idempotent script for `/bin/sh` that kills the store and returns when it is gone.
    pub stop: String,
    /// A script that starts the store without waiting for it.
    pub start: String,
    /// A script that succeeds if the store is running.
    pub runs: String,
}

/// The undo record of a [`Damage`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageUndo {
    data: PathBuf,
    backup: PathBuf,
    stop: String,
    start: String,
    runs: String,
}

/// A modification, recorded in the backup directory before it is made.
///
/// Corruption preserves a file's mtime (`written`), so a different mtime means that the store has
/// written to the file since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    Byte { file: PathBuf, written: SystemTime, offset: u64, was: u8, is: u8 },
    Length { file: PathBuf, written: SystemTime, was: u64, is: u64 },
    Everything { files: usize },
}

impl Change {
    /// Whether a file has been written to since it was damaged.
    fn was_overwritten(&self) -> bool {
        match self {
            Self::Byte { file, written, .. } | Self::Length { file, written, .. } => {
                fs::metadata(file)
                    .and_then(|found| found.modified())
                    .is_ok_and(|now| now != *written)
            }
            Self::Everything { .. } => false,
        }
    }
}

/// Lists the files below a directory as sorted relative paths.
fn files_below(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let (mut files, mut dirs) = (Vec::new(), vec![dir.to_owned()]);
    while let Some(next) = dirs.pop() {
        for entry in fs::read_dir(next)? {
            let (entry, path) = entry.map(|entry| (entry.file_type(), entry.path()))?;
            let kind = entry?;
            if kind.is_dir() {
                dirs.push(path);
            } else if kind.is_file() && files.len() < FILES_MAX {
                files.extend(path.strip_prefix(dir).map(Path::to_owned));
            }
        }
    }
    files.sort();
    Ok(files)
}

/// Moves all entries of one directory into another.
fn move_entries(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        fs::rename(entry.path(), to.join(entry.file_name()))?;
    }
    Ok(())
}

fn byte_at(file: &Path, offset: u64) -> io::Result<u8> {
    let mut byte = [0];
    File::open(file)?.read_exact_at(&mut byte, offset)?;
    Ok(byte[0])
}

fn length(file: &Path) -> io::Result<u64> {
    Ok(fs::metadata(file)?.len())
}

/// Returns a file's length without trailing zeroes. Stores preallocate their logs, and corrupting
/// the unused part would have no effect.
fn used(file: &File) -> io::Result<u64> {
    let mut end = file.metadata()?.len();
    let mut block = vec![0; BLOCK as usize];
    while end > 0 {
        let start = (end - 1) / BLOCK * BLOCK;
        let block = &mut block[..(end - start) as usize];
        file.read_exact_at(block, start)?;
        if let Some(last) = block.iter().rposition(|&byte| byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

/// Copies a file durably, with its length, owner, mode and mtime.
fn copy(from: &File, to: &Path) -> io::Result<()> {
    let found = from.metadata()?;
    let mut copy = File::create(to)?;
    io::copy(&mut from.take(used(from)?), &mut copy)?;
    copy.set_len(found.len())?;
    chown(to, Some(found.uid()), Some(found.gid()))?;
    copy.set_permissions(found.permissions())?;
    copy.set_modified(found.modified()?)?;
    copy.sync_all()
}

impl DamageUndo {
    fn change_file(&self) -> PathBuf {
        self.backup.join("change.json")
    }

    fn old_file(&self) -> PathBuf {
        self.backup.join("file")
    }

    fn old_data(&self) -> PathBuf {
        self.backup.join("data")
    }

    /// Returns the marker file by which `undo` tells `prove_undone` that it restored the backup.
    fn restored(&self) -> PathBuf {
        self.backup.with_extension("restored")
    }

    fn failed<E: std::fmt::Display>(&self, what: &str) -> impl Fn(E) -> AgentError + use<E> {
        let attempted = format!("{what} {}", self.data.display());
        move |error| AgentError::new(&attempted, error)
    }

    fn runs(&self) -> bool {
        run_script(&self.runs).is_ok()
    }

    fn change(&self) -> Option<Change> {
        read_json(&self.change_file())
    }

    fn record(&self, change: &Change) -> io::Result<()> {
        write_json(&self.change_file(), change)
    }

    /// Backs up and corrupts the data. The store must be stopped.
    fn damage(&self, corruption: &Corruption, rng: &mut Rng) -> io::Result<()> {
        fs::create_dir_all(&self.backup)?;
        let pattern = match corruption {
            Corruption::Wipe => return self.wipe(),
            Corruption::Flip { files } | Corruption::Truncate { files } => files,
        };
        let mut files = files_below(&self.data)?;
        files.retain(|file| {
            WildMatch::new(pattern).matches(&file.to_string_lossy())
                // Another link to the file may lie outside the data directory.
                && fs::metadata(self.data.join(file)).is_ok_and(|found| found.nlink() == 1)
                && File::open(self.data.join(file))
                    .and_then(|file| used(&file))
                    .is_ok_and(|n| n > 0)
        });
        if files.is_empty() {
            let reason =
                format!("no file matching `{pattern}` contains data and has no other hard link");
            return Err(io::Error::other(reason));
        }
        let file = self.data.join(&files[rng.usize(..files.len())]);
        let open = File::options().read(true).write(true).open(&file)?;
        copy(&open, &self.old_file())?;
        let (used, written) = (used(&open)?, open.metadata()?.modified()?);
        if let Corruption::Flip { .. } = corruption {
            let offset = rng.u64(..used);
            let was = byte_at(&file, offset)?;
            let is = was ^ (1 << rng.u64(..8));
            self.record(&Change::Byte { file, written, offset, was, is })?;
            open.write_all_at(&[is], offset)?;
        } else {
            let (was, is) = (length(&file)?, used - 1 - rng.u64(..used.min(TRUNCATE_MAX)));
            self.record(&Change::Length { file, written, was, is })?;
            open.set_len(is)?;
        }
        open.set_modified(written)?;
        open.sync_all()
    }

    /// Returns the name of the backup while entries are being moved into or out of it.
    fn partial_data(&self) -> PathBuf {
        self.backup.join("partial")
    }

    /// Empties the data directory in place, because its identity is the proof of ownership.
    fn wipe(&self) -> io::Result<()> {
        self.record(&Change::Everything { files: files_below(&self.data)?.len() })?;
        move_entries(&self.data, &self.partial_data())?;
        fs::rename(self.partial_data(), self.old_data())
    }

    /// Restores the backup. Safe to repeat after an interruption at any point.
    fn restore(&self) -> io::Result<()> {
        match self.change() {
            Some(Change::Byte { file, .. } | Change::Length { file, .. })
                if self.old_file().exists() =>
            {
                // The backup may be on another file system, so copy first and rename afterwards.
                let mut beside = file.clone().into_os_string();
                beside.push(".deposed-old");
                copy(&File::open(self.old_file())?, beside.as_ref())?;
                fs::rename(beside, &file)?;
                file.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())?;
            }
            Some(Change::Everything { .. }) => {
                if self.old_data().exists() {
                    let discarded = self.backup.join("discarded");
                    let _ = fs::remove_dir_all(&discarded);
                    move_entries(&self.data, &discarded)?;
                    fs::rename(self.old_data(), self.partial_data())?;
                }
                if self.partial_data().exists() {
                    move_entries(&self.partial_data(), &self.data)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Primitive for Damage {
    type Undo = DamageUndo;

    const SURVIVES_REBOOT: bool = true;

    fn plan(&self, state: &StateDir) -> Result<DamageUndo> {
        let refused = |reason: &dyn std::fmt::Display| {
            AgentError::new(format!("damage {}", self.data.display()), reason)
        };
        let data = fs::canonicalize(&self.data).map_err(|error| refused(&error))?;
        let (Some(beside), Some(name)) = (data.parent(), data.file_name()) else {
            return Err(refused(&"it is the root of the node's file systems"));
        };
        if state.is_inside(&data) {
            return Err(refused(&"it contains the agent's state directory"));
        }
        let device = |path: &Path| fs::metadata(path).map(|found| found.dev()).ok();
        if self.corruption == Corruption::Wipe && device(&data) != device(beside) {
            return Err(refused(&"it is a mount point; let the store use a subdirectory"));
        }
        let backup = beside.join(format!(".deposed-backup-{}", name.display()));
        let (stop, start, runs) = (self.stop.clone(), self.start.clone(), self.runs.clone());
        Ok(DamageUndo { data, backup, stop, start, runs })
    }

    fn apply(&self, undo: &DamageUndo) -> Result<()> {
        run_script(&undo.stop)?;
        undo.damage(&self.corruption, &mut Rng::with_seed(self.seed)).map_err(undo.failed("damage"))
    }

    fn prove(&self, undo: &DamageUndo) -> Result<Observation> {
        let change = undo.change();
        let (holds, summary) = match &change {
            None => (false, "nothing was changed".to_owned()),
            Some(Change::Byte { file, offset, was, is, .. }) => (
                byte_at(file, *offset).is_ok_and(|byte| byte == *is),
                format!("byte {offset} of {} is {is:#04x} and was {was:#04x}", file.display()),
            ),
            Some(Change::Length { file, was, is, .. }) => (
                length(file).is_ok_and(|length| length == *is),
                format!("{} has {is} bytes and had {was}", file.display()),
            ),
            Some(Change::Everything { files }) => (
                fs::read_dir(&undo.data).is_ok_and(|mut entries| entries.next().is_none()),
                format!("{} is empty and had {files} files", undo.data.display()),
            ),
        };
        Ok(Observation { holds, summary, figures: json!({ "change": change }) })
    }

    /// Discards the backup if the store is running: the controller stops one that is not ready.
    fn accept(undo: &DamageUndo) -> Result<()> {
        match undo.backup.exists() && undo.runs() {
            true => fs::remove_dir_all(&undo.backup).map_err(undo.failed("delete the backup of")),
            false => Ok(()),
        }
    }

    fn undo(undo: &DamageUndo) -> Result<()> {
        if undo.backup.exists() {
            let overwritten = undo.change().is_some_and(|change| change.was_overwritten());
            if !(overwritten && undo.runs()) {
                run_script(&undo.stop)?;
                undo.restore().map_err(undo.failed("restore"))?;
                let _ = fs::write(undo.restored(), "");
            }
            fs::remove_dir_all(&undo.backup).map_err(undo.failed("delete the backup of"))?;
        }
        run_script(&undo.start)
    }

    fn prove_undone(undo: &DamageUndo) -> Result<Observation> {
        let gone = !undo.backup.exists();
        let restored = fs::remove_file(undo.restored()).is_ok();
        Ok(Observation {
            holds: gone,
            summary: match (gone, restored) {
                (false, _) => "the backup has not been removed",
                (true, true) => "the store did not start, so its data was restored",
                (true, false) => "the store started, and its data may still be damaged",
            }
            .into(),
            figures: json!({}),
        })
    }
}
