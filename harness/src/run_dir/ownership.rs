//! The list of the files that deposed has written into a run directory. Any other file there is the user's.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::confine::files_below;

/// The list, with one relative path on each line.
const LIST: &str = ".files";

/// Starts the list of a new run directory.
pub(super) fn begin(dir: &Path) -> io::Result<()> {
    File::create_new(dir.join(LIST)).map(drop)
}

/// Adds a file to the list, before it is written. If that fails, the file counts as the user's.
pub(crate) fn note_own_file(dir: &Path, name: &str) {
    // A directory from elsewhere may have a link or a FIFO under this name.
    let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
    if listed(dir).is_some_and(|names| !names.contains(Path::new(name)))
        && let Ok(mut list) = File::options().append(true).custom_flags(flags).open(dir.join(LIST))
    {
        let _ = list.write_all(format!("{name}\n").as_bytes());
    }
}

fn listed(dir: &Path) -> Option<BTreeSet<PathBuf>> {
    let list = dir.join(LIST);
    list.symlink_metadata().ok().filter(fs::Metadata::is_file)?;
    Some(fs::read_to_string(list).ok()?.lines().map(Into::into).collect())
}

/// Lists the files in a run directory that deposed has not written, or returns `None` if it has no list.
pub(crate) fn foreign_files(dir: &Path) -> Option<Vec<PathBuf>> {
    let mut own = listed(dir)?;
    own.extend([LIST, ".lock"].map(PathBuf::from));
    let relative = files_below(dir)
        .into_iter()
        .filter_map(|path| Some(path.strip_prefix(dir).ok()?.to_owned()));
    Some(relative.filter(|path| !own.contains(&before_replacement(path))).collect())
}

/// Returns the file that a temporary one, `.NAME.RANDOM.new`, was to replace. Any other is returned itself.
fn before_replacement(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let inner = name.strip_prefix('.').and_then(|name| name.strip_suffix(".new")?.rsplit_once('.'));
    inner.map_or_else(|| path.to_owned(), |(replaced, _)| path.with_file_name(replaced))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_files_and_their_temporaries_are_own() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        note_own_file(dir, "plan.json");
        assert_eq!(foreign_files(dir), None, "a directory without a list gets none");
        begin(dir).unwrap();
        fs::create_dir_all(dir.join("nodes/n1")).unwrap();
        for name in ["plan.json", "nodes/n1/db.log"] {
            note_own_file(dir, name);
        }
        for name in ["plan.json", ".plan.json.0a1b.new", "nodes/n1/db.log", "nodes/n1/notes.log"] {
            fs::write(dir.join(name), "").unwrap();
        }
        assert_eq!(foreign_files(dir), Some(vec!["nodes/n1/notes.log".into()]));
    }
}
