//! Corruption of a stopped store's data: a flipped bit, a truncated file or a wiped directory.
//!
//! The original data is backed up beside the data directory, and the controller starts the store on
//! the damage. The undo depends on how the store has taken it: see [`Remedy`].

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use serde_json::json;
use wildmatch::WildMatch;

use crate::deployment::Steps;
use crate::sys::files::{read_json, write_json};
use crate::sys::tool::copy as copy_tree;
use crate::trace::subject;
use crate::{AgentError, Observation, Primitive, Result, StateDir};

/// The most bytes that are copied to back up a whole data directory.
const COPY_MAX: u64 = 1 << 30;

/// The bytes around a flipped bit that must be unchanged for it to be flipped back.
const PAGE: u64 = 4096;

const BLOCK: u64 = 64 << 10;

const FILES_MAX: usize = 100_000;

/// A kind of data corruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Corruption {
    /// A bit of a file is flipped.
    Flip {
        /// A pattern for paths in the data directory, or for their kinds. `*` matches any text and
        /// `?` one byte.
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

/// The preferences by which a file is chosen. Files are of one *kind* if their paths differ only in
/// numbers and names, as for crash points. A kind is drawn first, so that rare ones get their turn.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChoice {
    /// Patterns of the paths to leave alone.
    pub spared: Vec<String>,
    /// How often each kind has been damaged in this way. One of the least damaged is chosen.
    pub tried: BTreeMap<String, u32>,
    /// The names of the cluster's nodes.
    pub nodes: Vec<String>,
}

/// The result of undoing a [`Damage`]. It is the figure `remedy` of its observation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Remedy {
    /// The store was not running, so it got the data that it had before the damage.
    Restored,
    /// The store was running and had left the damaged bytes alone, so only they were put right. It
    /// keeps what it has written since.
    Reverted,
    /// The store was running and had renamed or copied the damaged file, which was left to it.
    SetAside,
    /// The store was running and had written over the damage, so nothing was changed.
    Nothing,
}

/// Damages the data of a store, and leaves it stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Damage {
    /// The store's data directory.
    pub data: PathBuf,
    /// The kind of corruption.
    pub corruption: Corruption,
    /// The preferences among the files.
    pub choice: FileChoice,
    /// The random seed that selects the file and offset.
    pub seed: u64,
    /// An idempotent script for `/bin/sh` that kills the store and returns when it is gone.
    pub stop: Steps,
    /// The steps that start the store without waiting for it.
    pub start: Steps,
    /// The steps that succeed if the store is running.
    pub runs: Steps,
}

/// The undo record of a [`Damage`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageUndo {
    data: PathBuf,
    backup: PathBuf,
    stop: Steps,
    start: Steps,
    runs: Steps,
}

/// A modification, recorded in the backup directory before it is made.
///
/// Truncation preserves a file's mtime (`written`), so a different mtime means that the store has
/// written to the file since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum Change {
    Byte { file: PathBuf, kind: String, offset: u64, was: u8, is: u8 },
    Length { file: PathBuf, kind: String, written: SystemTime, was: u64, is: u64 },
    Everything { files: usize },
}

impl FileChoice {
    fn spares(&self, file: &Path) -> bool {
        self.spared.iter().any(|pattern| WildMatch::new(pattern).matches(&file.to_string_lossy()))
    }

    /// Draws one of some relative paths, and returns it with its kind.
    fn draw(&self, files: Vec<PathBuf>, pattern: &str, rng: &mut Rng) -> Option<(PathBuf, String)> {
        let pattern = WildMatch::new(pattern);
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for file in files.into_iter().filter(|file| !self.spares(file)) {
            let path = file.to_string_lossy();
            // A kind must be usable in the specification of a fault, where these separate the parts.
            let kind = subject::of_path(&path, &self.nodes).replace([':', '@'], "#");
            if pattern.matches(&path) || pattern.matches(&kind) {
                kinds.entry(kind).or_default().push(file);
            }
        }
        let times = |kind: &String| self.tried.get(kind).copied().unwrap_or(0);
        let least = kinds.keys().map(times).min()?;
        kinds.retain(|kind, _| times(kind) == least);
        let (kind, files) = rng.choice(kinds)?;
        Some((rng.choice(files)?, kind))
    }
}

/// Lists the files below a directory as sorted relative paths.
fn files_below(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    let mut dirs = vec![dir.to_owned()];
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

/// Draws the offset of a byte that holds data and a bit of it, given a file's [`used`] length.
///
/// Most flips break the format of a record, which any parser notices. Only a checksum notices a
/// number that has become another, so half of the flips look for a digit, and keep it a digit.
/// Pages are padded with zeroes, so a zero is taken only if the draws find nothing else.
fn draw_flip(file: &File, used: u64, rng: &mut Rng) -> io::Result<(u64, u8)> {
    let wants_digit = rng.bool();
    let mut found = used - 1;
    for _ in 0..1000 {
        let offset = rng.u64(..used);
        let mut byte = [0];
        file.read_exact_at(&mut byte, offset)?;
        if wants_digit && byte[0].is_ascii_digit() {
            return Ok((offset, 1));
        }
        if byte[0] != 0 {
            found = offset;
            if !wants_digit {
                break;
            }
        }
    }
    Ok((found, 1 << rng.u8(..8)))
}

/// Returns whether a file is its original with one byte changed, in the page around that byte. Data
/// that was appended since does not count.
fn is_page_unchanged(file: &Path, original: &Path, offset: u64, is: u8) -> io::Result<bool> {
    let original = File::open(original)?;
    let start = offset / PAGE * PAGE;
    let mut expected = vec![0; used(&original)?.saturating_sub(start).min(PAGE) as usize];
    let mut found = expected.clone();
    original.read_exact_at(&mut expected, start)?;
    File::open(file)?.read_exact_at(&mut found, start)?;
    let Some(byte) = expected.get_mut((offset - start) as usize) else { return Ok(false) };
    *byte = is;
    Ok(found == expected)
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

    /// Returns the file by which `undo` tells `prove_undone` its [`Remedy`].
    fn remedy_file(&self) -> PathBuf {
        self.backup.with_extension("remedy")
    }

    fn failed<E: std::fmt::Display>(&self, what: &str) -> impl Fn(E) -> AgentError {
        AgentError::at(what, &self.data)
    }

    fn runs(&self) -> bool {
        self.runs.run().is_ok()
    }

    fn change(&self) -> Option<Change> {
        read_json(&self.change_file())
    }

    fn record(&self, change: &Change) -> io::Result<()> {
        write_json(&self.change_file(), change)
    }

    /// Backs up and corrupts the data. The store must be stopped.
    fn damage(&self, Damage { corruption, choice, seed, .. }: &Damage) -> io::Result<()> {
        fs::create_dir_all(&self.backup)?;
        let all = files_below(&self.data)?;
        let rng = &mut Rng::with_seed(*seed);
        let pattern = match corruption {
            Corruption::Wipe if all.iter().all(|file| choice.spares(file)) => {
                return Err(io::Error::other("the store has no file there"));
            }
            Corruption::Wipe => return self.wipe(all.len()),
            Corruption::Flip { files } | Corruption::Truncate { files } => files,
        };
        let mut files = all.clone();
        files.retain(|file| {
            // Another link to the file may lie outside the data directory.
            fs::metadata(self.data.join(file)).is_ok_and(|found| found.nlink() == 1)
                && File::open(self.data.join(file))
                    .and_then(|file| used(&file))
                    .is_ok_and(|n| n > 0)
        });
        let Some((file, kind)) = choice.draw(files, pattern, rng) else {
            let reason =
                format!("no file matching `{pattern}` contains data and has no other hard link");
            return Err(io::Error::other(reason));
        };
        let file = self.data.join(file);
        let open = File::options().read(true).write(true).open(&file)?;
        copy(&open, &self.old_file())?;
        self.copy_directory(&all)?;
        let used = used(&open)?;
        let written = open.metadata()?.modified()?;
        if let Corruption::Flip { .. } = corruption {
            let (offset, bit) = draw_flip(&open, used, rng)?;
            let was = byte_at(&file, offset)?;
            let is = was ^ bit;
            self.record(&Change::Byte { file, kind, offset, was, is })?;
            open.write_all_at(&[is], offset)?;
        } else {
            // Every order of magnitude is as likely, from one byte to the whole file.
            let lost = ((used + 1) as f64).powf(rng.f64()) as u64;
            let was = length(&file)?;
            let is = used - lost.clamp(1, used);
            self.record(&Change::Length { file, kind, written, was, is })?;
            open.set_len(is)?;
        }
        open.set_modified(written)?;
        open.sync_all()
    }

    /// Backs up the whole directory, since a store may change other files before it gives up, and
    /// the one original would then not fit them. That has to do if the directory is large, or if
    /// its entries cannot be moved to the backup.
    fn copy_directory(&self, files: &[PathBuf]) -> io::Result<()> {
        let device = fs::metadata(&self.backup)?.dev();
        let mut bytes = 0;
        for file in files {
            let found = fs::metadata(self.data.join(file))?;
            bytes += found.blocks() * 512;
            if found.dev() != device || bytes > COPY_MAX {
                return Ok(());
            }
        }
        let copy = self.backup.join("copy");
        if copy_tree(&self.data, &copy)
            .and_then(|()| crate::sys::files::sync_file_system(&copy))
            .is_ok()
        {
            return fs::rename(copy, self.old_data());
        }
        let _ = fs::remove_dir_all(copy);
        Ok(())
    }

    /// Returns the name of the backup while entries are being moved into or out of it.
    fn partial_data(&self) -> PathBuf {
        self.backup.join("partial")
    }

    /// Empties the data directory in place, because its identity is the proof of ownership.
    fn wipe(&self, files: usize) -> io::Result<()> {
        self.record(&Change::Everything { files })?;
        move_entries(&self.data, &self.partial_data())?;
        fs::rename(self.partial_data(), self.old_data())
    }

    /// Restores the backup. Safe to repeat after an interruption at any point.
    fn restore(&self) -> io::Result<()> {
        let Some(change) = self.change() else { return Ok(()) };
        if self.old_data().exists() {
            let discarded = self.backup.join("discarded");
            let _ = fs::remove_dir_all(&discarded);
            move_entries(&self.data, &discarded)?;
            fs::rename(self.old_data(), self.partial_data())?;
        }
        match change {
            _ if self.partial_data().exists() => move_entries(&self.partial_data(), &self.data),
            Change::Byte { file, .. } | Change::Length { file, .. } => self.restore_file(&file),
            Change::Everything { .. } => Ok(()),
        }
    }

    fn restore_file(&self, file: &Path) -> io::Result<()> {
        // The backup may be on another file system, so copy first and rename afterwards.
        let beside = file.with_added_extension("deposed-old");
        copy(&File::open(self.old_file())?, &beside)?;
        fs::rename(beside, file)?;
        file.parent().map_or(Ok(()), |dir| File::open(dir)?.sync_all())
    }

    /// Returns whether a file has the damage as it was made.
    fn has_damage(&self, file: &Path, change: &Change) -> bool {
        let Ok(found) = fs::symlink_metadata(file) else { return false };
        match change {
            Change::Byte { offset, is, .. } => {
                found.is_file()
                    && byte_at(file, *offset).is_ok_and(|byte| byte == *is)
                    && is_page_unchanged(file, &self.old_file(), *offset, *is).unwrap_or(false)
            }
            Change::Length { written, is, .. } => {
                found.len() == *is && found.modified().ok() == Some(*written)
            }
            Change::Everything { .. } => false,
        }
    }

    /// Returns the change if it is still there as it was made.
    fn untouched_change(&self) -> Option<Change> {
        self.change().filter(|change| match change {
            Change::Byte { file, .. } | Change::Length { file, .. } => {
                self.has_damage(file, change)
            }
            Change::Everything { .. } => false,
        })
    }

    /// Returns whether any file in the data directory has the damage, whatever its name.
    fn is_damage_anywhere(&self) -> bool {
        let (Some(change), Ok(files)) = (self.change(), files_below(&self.data)) else {
            return false;
        };
        files.iter().any(|file| self.has_damage(&self.data.join(file), &change))
    }

    /// Takes back the change and nothing else, if it is untouched. The store must be stopped.
    fn revert(&self) -> io::Result<Remedy> {
        match self.untouched_change() {
            Some(Change::Byte { file, offset, was, .. }) => {
                let open = File::options().write(true).open(file)?;
                open.write_all_at(&[was], offset)?;
                open.sync_all()?;
            }
            Some(Change::Length { file, .. }) => self.restore_file(&file)?,
            _ => return Ok(Remedy::Nothing),
        }
        Ok(Remedy::Reverted)
    }

    /// Applies the remedy that suits the state of the store, which it may leave stopped.
    fn remedy(&self) -> Result<Remedy> {
        if !self.runs() {
            self.stop.run()?;
            self.restore().map_err(self.failed("restore"))?;
            Ok(Remedy::Restored)
        } else if self.untouched_change().is_some() {
            self.stop.run()?;
            self.revert().map_err(self.failed("revert the damage to"))
        } else if self.is_damage_anywhere() {
            Ok(Remedy::SetAside)
        } else {
            Ok(Remedy::Nothing)
        }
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
        let Self { stop, start, runs, .. } = self.clone();
        Ok(DamageUndo { data, backup, stop, start, runs })
    }

    fn apply(&self, undo: &DamageUndo) -> Result<()> {
        undo.stop.run()?;
        undo.damage(self).map_err(undo.failed("damage"))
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

    fn undo(undo: &DamageUndo) -> Result<()> {
        if undo.backup.exists() {
            let remedy = undo.remedy()?;
            // The disk may be full until the backup is gone.
            let _ = write_json(&undo.remedy_file(), &remedy);
            // Without this record, a backup that is half deleted is never restored.
            let _ = fs::remove_file(undo.change_file());
            fs::remove_dir_all(&undo.backup).map_err(undo.failed("delete the backup of"))?;
        }
        undo.start.run()
    }

    fn prove_undone(undo: &DamageUndo) -> Result<Observation> {
        let gone = !undo.backup.exists();
        let remedy: Option<Remedy> = read_json(&undo.remedy_file());
        let _ = fs::remove_file(undo.remedy_file());
        Ok(Observation {
            holds: gone,
            summary: match remedy {
                _ if !gone => "the backup has not been removed",
                Some(Remedy::Restored) => "its original data was restored",
                Some(Remedy::Reverted) => "the damage was still there, and was put right",
                Some(Remedy::SetAside) => "it keeps the damaged file under another name",
                Some(Remedy::Nothing) => "it has written over the damage",
                None => "the backup is gone",
            }
            .into(),
            figures: json!({ "remedy": remedy }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_damaged_kind_is_drawn_however_few_files_it_has() {
        let files = ["wal/01.log", "wal/02.log", "wal/03.log", "vote", "store.conf"];
        let drawn = |pattern: &str, tried: &[&str]| {
            let tried = tried.iter().map(|kind| (kind.to_string(), 1)).collect();
            let choice = FileChoice { spared: vec!["*.conf".into()], tried, nodes: Vec::new() };
            let draw = |seed| {
                choice.draw(files.map(PathBuf::from).into(), pattern, &mut Rng::with_seed(seed))
            };
            let paths = (0..100).filter_map(draw).map(|(file, _)| file.display().to_string());
            Vec::from_iter(std::collections::BTreeSet::from_iter(paths))
        };
        assert_eq!(drawn("*", &["wal/#.log"]), ["vote"]);
        assert_eq!(drawn("*", &["vote"]), files[..3]);
        assert_eq!(drawn("wal/#.log", &["wal/#.log"]), files[..3]);
        assert_eq!(drawn("*", &["vote", "wal/#.log"]).len(), 4);
    }

    #[test]
    fn a_damaged_file_that_the_store_has_renamed_is_still_there() {
        let files = || "log".to_owned();
        for corruption in
            [Corruption::Flip { files: files() }, Corruption::Truncate { files: files() }]
        {
            let dir = tempfile::tempdir().unwrap();
            let data = dir.path().join("data");
            let backup = dir.path().join("backup");
            fs::create_dir(&data).unwrap();
            fs::write(data.join("log"), "12345678").unwrap();
            let [stop, start, runs] = [(); 3].map(|()| Steps::default());
            let choice = FileChoice::default();
            let damage =
                Damage { data: data.clone(), corruption, choice, seed: 1, stop, start, runs };
            let Damage { stop, start, runs, .. } = damage.clone();
            let undo = DamageUndo { data: data.clone(), backup, stop, start, runs };
            undo.damage(&damage).unwrap();
            fs::rename(data.join("log"), data.join("log.broken")).unwrap();
            fs::write(data.join("log"), "12345678").unwrap();
            assert_eq!(undo.remedy().unwrap(), Remedy::SetAside);
            fs::remove_file(data.join("log.broken")).unwrap();
            assert_eq!(undo.remedy().unwrap(), Remedy::Nothing);
        }
    }

    #[test]
    fn about_half_of_the_flips_change_a_number_and_none_hits_the_padding() {
        let record = format!("{}7{}", "name=value;".repeat(9), "\0".repeat(100)).repeat(2);
        let mut file = tempfile::tempfile().unwrap();
        io::Write::write_all(&mut file, record.as_bytes()).unwrap();
        let mut numbers = 0;
        for seed in 0..200 {
            let rng = &mut Rng::with_seed(seed);
            let (offset, bit) = draw_flip(&file, used(&file).unwrap(), rng).unwrap();
            let was = record.as_bytes()[offset as usize];
            assert_ne!(was, 0);
            numbers += usize::from(was.is_ascii_digit() && (was ^ bit).is_ascii_digit());
        }
        assert!((70..130).contains(&numbers), "{numbers}");
    }
}
