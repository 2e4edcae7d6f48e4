//! The name of an image: a reference into a registry, or an archive on the controller.

use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use super::is_sha256;
use crate::system::LoadError;

/// skopeo's names for the formats of images in files.
const FORMATS: [&str; 3] = ["oci-archive", "docker-archive", "oci"];
const ARCHIVE_SUFFIXES: [&str; 6] = [".tar", ".tar.gz", ".tgz", ".tar.xz", ".tar.bz2", ".tar.zst"];

/// The name of an image. Its `Display` form means the same in any working directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ImageReference {
    /// `[HOST/]NAME[:TAG][@sha256:DIGEST]`.
    Registry {
        /// `[HOST/]NAME`.
        repository: String,
        /// The tag. Without it and a digest, `latest` is meant.
        tag: Option<String>,
        /// The SHA-256 of the manifest in hexadecimal, which takes precedence over the tag.
        digest: Option<String>,
    },
    /// An archive of `docker save` or `podman save`, or a directory in the OCI layout.
    File {
        /// skopeo's name for the format, if the user gave one.
        format: Option<&'static str>,
        /// The absolute path. With a `format`, it may end in `:NAME` to select one of several images.
        path: PathBuf,
    },
}

impl ImageReference {
    /// Parses a reference. A relative path is taken to be below `base`.
    ///
    /// # Errors
    /// If `text` is malformed. The error does not repeat what might be a password.
    pub fn parse(text: &str, base: &Path) -> Result<Self, LoadError> {
        let prefixed = |format| Some((Some(format), text.strip_prefix(format)?.strip_prefix(':')?));
        let is_path = text.starts_with(['/', '.'])
            || (!text.contains(':') && ARCHIVE_SUFFIXES.iter().any(|end| text.ends_with(end)));
        if let Some((format, path)) =
            FORMATS.into_iter().find_map(prefixed).or(is_path.then_some((None, text)))
        {
            let path = base.join(path);
            let path = std::path::absolute(&path).map_err(LoadError::unreadable(&path))?;
            return Ok(Self::File { format, path });
        }
        let text = text.strip_prefix("docker://").unwrap_or(text);
        let (name, digest) = match text.rsplit_once("@sha256:") {
            Some((name, digest)) => (name, Some(digest)),
            None => (text, None),
        };
        if name.contains('@') {
            return Err(LoadError::Unavailable(
                "an image reference cannot contain a login: use `skopeo login REGISTRY`".into(),
            ));
        }
        let (repository, tag) = match name.rsplit_once(':') {
            Some((repository, tag)) if !tag.contains('/') => (repository, Some(tag)),
            _ => (name, None),
        };
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:/[]".contains(c);
        if !name.chars().all(is_plain)
            || name.starts_with('-')
            || repository.split('/').chain(tag).any(str::is_empty)
            || !digest.is_none_or(is_sha256)
        {
            return Err(LoadError::Unavailable(format!(
                "`{text}` is not an image: expected [REGISTRY/]NAME[:TAG][@sha256:DIGEST], or the \
                 path of an archive such as ./store.tar"
            )));
        }
        let tag = tag.map(Into::into);
        let digest = digest.map(Into::into);
        Ok(Self::Registry { repository: repository.into(), tag, digest })
    }

    /// Returns whether the registry is on this machine, where it need not have a certificate.
    pub(super) fn is_loopback(&self) -> bool {
        let Self::Registry { repository, .. } = self else { return false };
        let Some((host, _)) = repository.split_once('/') else { return false };
        let without_port = host.rsplit_once(':').filter(|(_, port)| !port.contains(']'));
        let host = without_port.map_or(host, |(host, _)| host).trim_matches(['[', ']']);
        host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }
}

impl fmt::Display for ImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Registry { repository, tag, digest } => {
                f.write_str(repository)?;
                tag.iter().try_for_each(|tag| write!(f, ":{tag}"))?;
                digest.iter().try_for_each(|digest| write!(f, "@sha256:{digest}"))
            }
            Self::File { format, path } => {
                format.iter().try_for_each(|format| write!(f, "{format}:"))?;
                write!(f, "{}", path.display())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<ImageReference, LoadError> {
        ImageReference::parse(text, "/base".as_ref())
    }

    #[test]
    fn the_printed_form_means_the_same_anywhere() {
        let pinned = format!("example.com:5000/a/b:1.2@sha256:{}", "0f".repeat(32));
        for (text, printed) in [
            ("store", "store"),
            ("docker://example.com/store:v1", "example.com/store:v1"),
            (&pinned, &pinned),
            ("store.tar", "/base/store.tar"),
            ("./layout", "/base/layout"),
            ("oci:layout:v1", "oci:/base/layout:v1"),
            ("docker-archive:/a.tar", "docker-archive:/a.tar"),
        ] {
            let reference = parse(text).unwrap();
            assert_eq!(reference.to_string(), printed);
            assert_eq!(ImageReference::parse(printed, "/other".as_ref()), Ok(reference));
        }
    }

    #[test]
    fn malformed_references_and_logins_are_refused() {
        for text in ["", "a b", "--help", "a:", "https://example.com/a", "a@sha256:../../x"] {
            assert!(parse(text).is_err(), "{text}");
        }
        let error = parse("me:hunter2@example.com/store").unwrap_err().to_string();
        assert!(error.contains("skopeo login") && !error.contains("hunter2"), "{error}");
    }

    #[test]
    fn only_a_registry_on_this_machine_may_lack_a_certificate() {
        for text in ["localhost/a", "localhost:5000/a", "127.0.0.1:5000/a:1", "[::1]/a"] {
            assert!(parse(text).unwrap().is_loopback(), "{text}");
        }
        for text in ["localhost", "localhost.example.com/a", "10.0.0.1:5000/a", "a/localhost/b"] {
            assert!(!parse(text).unwrap().is_loopback(), "{text}");
        }
    }
}
