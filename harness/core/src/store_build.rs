//! A build of a store other than the installed one: as the user names it, and as it was found.

use std::fmt;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// A build of a store, as the user names it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum BuildChoice {
    /// A packaged version, as for `--store-version`.
    Version(String),
    /// An absolute directory, as for `--store-path`.
    Path(PathBuf),
    /// A container image, as for `--store-image`.
    Image(String),
}

impl BuildChoice {
    /// Returns the directory, if the build is one of the user's own.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Self::Path(path) => Some(path),
            Self::Version(_) | Self::Image(_) => None,
        }
    }

    /// Returns the reference or the archive, if the build is an image.
    pub fn image(&self) -> Option<&str> {
        match self {
            Self::Image(name) => Some(name),
            Self::Version(_) | Self::Path(_) => None,
        }
    }
}

impl fmt::Display for BuildChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(name) | Self::Image(name) => f.write_str(name),
            Self::Path(path) => path.display().fmt(f),
        }
    }
}

/// A build of the store that is tested instead of the distribution's package.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreBuild {
    /// The version of the fetched package, or an image's tag. The user's own build has none.
    pub version: Option<String>,
    /// The origin, such as `conda-forge`, `Debian trixie` or the user's directory.
    pub origin: String,
    /// The reference or the archive, if the build is a container image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image: Option<String>,
    /// SHA-256 over the names and contents of all files, or an image's digest, in hexadecimal.
    pub sha256: String,
    /// The directory on the controller.
    pub dir: PathBuf,
    /// The directory on the nodes.
    pub node_dir: String,
    /// The directory of the executables on the nodes.
    pub node_bin: String,
}
