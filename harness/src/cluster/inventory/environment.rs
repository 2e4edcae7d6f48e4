//! The controller's environment: home directory, variables, SSH agent and terminal.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

use nix::sys::termios::{LocalFlags, SetArg, tcgetattr, tcsetattr};

/// A function that looks up an environment variable.
type Lookup = Box<dyn Fn(&str) -> Option<String>>;
/// A function that prompts for a secret with the given label.
type Prompter = Box<dyn Fn(&str) -> std::io::Result<String>>;

/// The inputs to an inventory that come from the controller's environment.
pub struct ControllerEnv {
    /// The expansion of `~`.
    pub home: PathBuf,
    /// The default OpenSSH configuration file.
    pub ssh_config: Option<PathBuf>,
    /// The socket of an SSH agent.
    pub agent: Option<PathBuf>,
    /// Looks up an environment variable.
    pub env: Lookup,
    /// Prompts for a secret.
    pub ask: Prompter,
}

impl ControllerEnv {
    /// Returns the environment of this process.
    pub fn here() -> Self {
        let home = std::env::home_dir().unwrap_or_else(|| PathBuf::from("/"));
        Self {
            ssh_config: Some(home.join(".ssh/config")),
            home,
            agent: std::env::var_os("SSH_AUTH_SOCK").map(PathBuf::from),
            env: Box::new(|name| std::env::var(name).ok()),
            ask: Box::new(ask),
        }
    }

    /// Expands `~` and resolves a relative path against `base`.
    pub(super) fn path(&self, written: &Path, base: &Path) -> PathBuf {
        match written.strip_prefix("~") {
            Ok(rest) => self.home.join(rest),
            Err(_) => base.join(written),
        }
    }
}

/// Prompts on the controlling terminal, with echo off.
fn ask(what: &str) -> std::io::Result<String> {
    let mut terminal = std::fs::OpenOptions::new().read(true).write(true).open("/dev/tty")?;
    write!(terminal, "{what}: ")?;
    let before = tcgetattr(&terminal)?;
    let mut silent = before.clone();
    silent.local_flags.remove(LocalFlags::ECHO);
    tcsetattr(&terminal, SetArg::TCSAFLUSH, &silent)?;
    let mut line = String::new();
    let read = BufReader::new(&terminal).read_line(&mut line);
    tcsetattr(&terminal, SetArg::TCSAFLUSH, &before)?;
    writeln!(terminal)?;
    read?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}
