//! Passwords and passphrases: their sources, and a wrapper that keeps them out of logs.

use std::fmt;
use std::path::{Path, PathBuf};

use super::ControllerEnv;

/// A password or passphrase. `Debug` hides the value, and it cannot be serialized.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Wraps a secret.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the plain text.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(hidden)")
    }
}

/// The source of a secret. Configuration names a source, never the secret itself.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(try_from = "String")]
pub enum SecretSource {
    /// `env:NAME`: an environment variable.
    Env(String),
    /// `file:PATH`: the first line of a file that only its owner can read.
    File(PathBuf),
}

/// An invalid [`SecretSource`]. The message omits the value, which may be the secret.
#[derive(Debug, thiserror::Error)]
#[error("secrets cannot be given literally: use env:NAME or file:PATH")]
pub struct LiteralSecretError;

impl TryFrom<String> for SecretSource {
    type Error = LiteralSecretError;

    fn try_from(text: String) -> Result<Self, LiteralSecretError> {
        match text.split_once(':') {
            Some(("env", name)) if !name.is_empty() => Ok(Self::Env(name.to_owned())),
            Some(("file", path)) if !path.is_empty() => Ok(Self::File(path.into())),
            _ => Err(LiteralSecretError),
        }
    }
}

impl SecretSource {
    /// Reads the secret.
    pub(super) fn find(&self, env: &ControllerEnv) -> Result<Secret, String> {
        match self {
            Self::Env(name) => (env.env)(name)
                .map(Secret)
                .ok_or_else(|| format!("the environment variable {name} is not set")),
            Self::File(path) => read(path),
        }
    }
}

fn read(path: &Path) -> Result<Secret, String> {
    use std::os::unix::fs::PermissionsExt;
    let shown = path.display();
    let unreadable = |error: std::io::Error| format!("{shown} cannot be read: {error}");
    let mode = std::fs::metadata(path).map_err(unreadable)?.permissions().mode();
    if mode & 0o077 != 0 {
        return Err(format!("{shown} can be read by others: chmod 600 {shown}"));
    }
    let text = std::fs::read_to_string(path).map_err(unreadable)?;
    let line = text.lines().next().unwrap_or_default();
    if line.is_empty() {
        return Err(format!("the first line of {shown} is empty"));
    }
    Ok(Secret::new(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_hides_the_value() {
        let secret = Secret::new("hunter2");
        assert_eq!(format!("{secret:?}"), "Secret(hidden)");

        assert_eq!(secret.expose(), "hunter2");
    }

    #[test]
    fn literal_secret_is_refused_without_being_echoed() {
        let error = SecretSource::try_from("hunter2".to_owned()).unwrap_err().to_string();
        assert!(!error.contains("hunter2"));
        assert_eq!(
            SecretSource::try_from("env:X".to_owned()).unwrap(),
            SecretSource::Env("X".to_owned())
        );
        assert!(SecretSource::try_from("env:".to_owned()).is_err());
    }

    #[test]
    fn file_readable_by_others_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "hunter2\nnext\n").unwrap();
        assert_eq!(read(file.path()).unwrap().expose(), "hunter2");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
        assert!(read(file.path()).unwrap_err().contains("chmod 600"));
    }
}
