//! Generation of a lab's throwaway SSH keys.

use std::path::Path;
use std::process::Command;

use crate::error::{Context, LabError};
use crate::packages::program;

/// A key pair in OpenSSH's text format.
#[derive(Debug, Clone)]
pub(crate) struct KeyPair {
    /// The private key file's content.
    pub(crate) private: String,
    /// The public key's line.
    pub(crate) public: String,
}

/// Makes a key pair at `path` and `path.pub`.
pub(crate) fn make(path: &Path, comment: &str) -> Result<KeyPair, LabError> {
    // ssh-keygen would prompt before replacing the key of an earlier lab.
    let _ = std::fs::remove_file(path);
    let mut keygen = Command::new(program("ssh-keygen")?);
    keygen.args(["-q", "-t", "ed25519", "-N", "", "-C", comment, "-f"]).arg(path);
    let output = keygen.output().context("run ssh-keygen")?;
    if !output.status.success() {
        let command = format!("ssh-keygen -f {}", path.display());
        return Err(LabError::command(&command, &output.stderr));
    }
    let read = |path: &Path| std::fs::read_to_string(path).context_at("read", path);
    Ok(KeyPair { private: read(path)?, public: read(&path.with_extension("pub"))? })
}
