//! The files that a setup writes, and the originals that return at its teardown.
//!
//! Two deployments may replace the same file. Say that the host has H, which A replaces, and then B.
//! A has saved H, and B has saved A's file. If A is torn down first, it must not touch the file, and
//! hands H to B instead. So H returns in the end, whatever the order.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::{Record, real_path};
use crate::sys::files;
use crate::sys::tool::copy;
use crate::{AgentError, Result};

/// The file `entry` in `files/KEY/`. It is written after `original`, which it makes valid.
#[derive(Serialize, Deserialize)]
struct Entry {
    path: PathBuf,
    /// The number of deployments' layers, counted from 1, that the file has with this one.
    layer: u64,
    /// The checksum of what the setup wrote.
    checksum: Option<String>,
}

/// Resolves the directory of a file. A link at the path itself is replaced and restored as a link, so
/// its target is never written.
fn locate(path: &Path) -> Result<PathBuf> {
    Ok(real_path(files::parent_of(path))?.join(path.file_name().unwrap_or_default()))
}

fn read_entry(place: &Path) -> Option<Entry> {
    files::read_json(&place.join("entry"))
}

/// Lists the places of all deployments' entries for a file, by their layer.
fn layers(path: &Path) -> Vec<(u64, PathBuf)> {
    let places = Record::all().into_iter().map(|record| record.entry("files", path));
    let mut layers =
        Vec::from_iter(places.filter_map(|place| Some((read_entry(&place)?.layer, place))));
    layers.sort();
    layers
}

fn is_present(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok()
}

fn checksum(path: &Path) -> Option<String> {
    files::sha256(File::open(path).ok()?).ok()
}

/// Saves what is at `path`, unless an earlier call has.
pub(super) fn back_up(record: &Record, path: &Path) -> Result<()> {
    let path = locate(path)?;
    if path.exists() && !path.is_file() {
        return Err(AgentError::at("replace", &path)("it is not a regular file"));
    }
    let place = record.entry("files", &path);
    if read_entry(&place).is_some() {
        return Ok(());
    }
    record.open()?;
    discard_incomplete(&place)?;
    fs::create_dir_all(&place).map_err(AgentError::at("create", &place))?;
    if is_present(&path) {
        copy(&path, &place.join("original"))?;
        files::sync_tree(&place)?;
    }
    record.make_parents(&path)?;
    let layer = layers(&path).last().map_or(0, |(layer, _)| *layer) + 1;
    files::save(&place.join("entry"), &Entry { path, layer, checksum: None })?;
    place.ancestors().skip(1).take(2).try_for_each(files::sync)
}

pub(super) fn seal(record: &Record, path: &Path) -> Result<()> {
    let path = locate(path)?;
    let place = record.entry("files", &path);
    let entry =
        read_entry(&place).ok_or_else(|| AgentError::at("seal", &path)("it has no backup"))?;
    files::sync(&path)?;
    files::save(&place.join("entry"), &Entry { checksum: checksum(&path), ..entry })
}

pub(in crate::deployment) fn has_any(record: &Record) -> bool {
    !files::entries(&record.path("files")).is_empty()
}

/// Gives back every file that the deployment has replaced.
pub(in crate::deployment) fn restore_all(record: &Record) -> Result<()> {
    for place in files::entries(&record.path("files")) {
        if let Some(entry) = read_entry(&place) {
            let original = place.join("original");
            let above = layers(&entry.path).into_iter().find(|(layer, _)| *layer > entry.layer);
            match above {
                Some((_, above)) => restore(&entry, &original, &above.join("original"))?,
                None => restore(&entry, &original, &entry.path)?,
            }
            files::remove(&place.join("entry"))?;
            files::sync(&place)?;
        }
        discard_incomplete(&place)?;
    }
    Ok(())
}

/// Removes a place that has no valid entry. One with an unreadable entry, or with that of an earlier version,
/// may hold the only copy of the user's file.
fn discard_incomplete(place: &Path) -> Result<()> {
    if ["entry", "path"].iter().any(|name| place.join(name).exists()) {
        return Err(AgentError::at("read", place)(
            "this record of a replaced file is damaged or from another version; heal with that version, or \
             put its `original` back by hand and delete it",
        ));
    }
    files::remove_tree(place)
}

/// Puts the original in the place of the deployment's file, which is at `to`.
fn restore(entry: &Entry, original: &Path, to: &Path) -> Result<()> {
    // Someone may have edited the file since, especially after a run that was killed.
    let current = to.is_file().then(|| checksum(to)).flatten();
    if current.is_some() && current != entry.checksum && current != checksum(original) {
        let aside = free_name(&entry.path);
        copy(to, &aside)?;
        files::sync_tree(&aside)?;
    }
    put(original, to)
}

/// Makes `to` a durable copy of `original`, or removes it if there was no original.
fn put(original: &Path, to: &Path) -> Result<()> {
    if !is_present(original) {
        return files::remove(to);
    }
    let directory = files::parent_of(to);
    fs::create_dir_all(directory).map_err(AgentError::at("create", directory))?;
    copy(original, to)?;
    files::sync_tree(to)?;
    files::sync(directory)
}

/// Returns a name for the edited version of a file that no earlier one has.
fn free_name(path: &Path) -> PathBuf {
    let mut name = path.with_added_extension("deposed-modified");
    let mut number = 1;
    while is_present(&name) {
        number += 1;
        name = path.with_added_extension(format!("deposed-modified-{number}"));
    }
    name
}
