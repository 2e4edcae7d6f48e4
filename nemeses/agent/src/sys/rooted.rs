//! Paths as a process with another root directory sees them.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The kernel's limit on the symbolic links in one path.
const LINKS_MAX: u32 = 40;

/// Returns where the absolute `path` lies below `root`, without resolving anything.
pub(crate) fn below(root: &Path, path: &Path) -> PathBuf {
    root.join(path.strip_prefix("/").unwrap_or(path))
}

/// Resolves the symbolic links and `..` in `path` as if `root` were `/`, and returns an absolute
/// path in that view. Parts that do not exist are kept.
pub(crate) fn resolve(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let reversed = |path: &Path| Vec::from_iter(path.iter().rev().map(OsString::from));
    let mut resolved = PathBuf::from("/");
    let mut pending = reversed(path);
    let mut links = 0;
    while let Some(part) = pending.pop() {
        if part == ".." {
            resolved.pop();
        } else if part != "." {
            // The part `/`, which begins an absolute path, replaces all before it.
            resolved.push(part);
            if let Ok(target) = fs::read_link(below(root, &resolved)) {
                links += 1;
                if links > LINKS_MAX {
                    return Err(io::Error::from_raw_os_error(libc::ELOOP));
                }
                resolved.pop();
                pending.extend(reversed(&target));
            }
        }
    }
    Ok(resolved)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_link_leads_out_of_the_root() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("a/b")).unwrap();
        for (link, target) in
            [("a/abs", "/etc"), ("a/up", "../../../.."), ("a/rel", "b"), ("loop", "/loop")]
        {
            symlink(target, root.path().join(link)).unwrap();
        }
        let resolve = |path: &str| resolve(root.path(), path.as_ref()).ok();
        for (path, expected) in [
            ("/a/abs/passwd", "/etc/passwd"),
            ("/a/up/a/rel/new", "/a/b/new"),
            ("/../../missing/../a/./abs", "/etc"),
            ("a/rel/..", "/a"),
        ] {
            assert_eq!(resolve(path), Some(expected.into()), "{path}");
        }
        assert_eq!(resolve("/loop/x"), None);
    }
}
