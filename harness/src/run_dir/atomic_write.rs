//! Atomic file replacement.

use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;

use serde::Serialize;

use super::io_failure;
use crate::Failure;

/// Writes and syncs a temporary file, then renames it to `path`. After an error the previous
/// contents are intact. A symbolic link is replaced, not followed: a directory from elsewhere may
/// contain links to any file.
pub(crate) fn write_atomically(
    path: &Path,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let name = path.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
    // Several processes, also on different machines, may write the same file at once.
    let temporary = path.with_file_name(format!(".{name}.{:08x}.new", rand::random::<u32>()));
    let written = || -> io::Result<()> {
        let mut file = BufWriter::new(File::create_new(&temporary)?);
        write(&mut file)?;
        file.into_inner()?.sync_all()?;
        fs::rename(&temporary, path)
    };
    written().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

pub(crate) fn write(path: &Path, text: &str) -> Result<(), Failure> {
    write_atomically(path, |file| file.write_all(text.as_bytes()))
        .map_err(io_failure("write", path))
}

pub(crate) fn write_json(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    write(path, &(serde_json::to_string_pretty(value).map_err(Failure::bug)? + "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_write_keeps_the_previous_contents() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("file");
        let link = dir.path().join("link");
        std::os::unix::fs::symlink("file", &link)?;
        write_atomically(&path, |file| file.write_all(b"old"))?;
        let failed = write_atomically(&path, |file| {
            file.write_all(b"ne")?;
            Err(io::Error::other("no space left"))
        });
        assert!(failed.is_err());
        assert_eq!(fs::read(&path)?, b"old");
        write_atomically(&link, |file| file.write_all(b"new"))?;
        assert_eq!(fs::read(&link)?, b"new");
        assert_eq!(fs::read(&path)?, b"old", "the target of the link is untouched");
        assert_eq!(fs::read_dir(dir.path())?.count(), 2, "no temporary file remains");
        Ok(())
    }

    #[test]
    fn a_write_survives_another_that_overtakes_it() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let path = dir.path().join("file");
        write_atomically(&path, |slow| {
            write_atomically(&path, |fast| fast.write_all(b"fast"))?;
            slow.write_all(b"slow")
        })?;
        assert_eq!(fs::read(&path)?, b"slow");
        Ok(())
    }
}
