//! Starting the agent on a new SSH channel: through sudo if need be, and after uploading it if it is missing.
//!
//! This is the only script of deposed's own that a node runs, apart from that for the package manager.

use std::io::{self, ErrorKind, Read, Write};

use deposed_nemeses::{AGENT_ARCH, AGENT_PATH, AGENT_PROGRAM};

use crate::cluster::inventory::Secret;

/// The limit on banners and other login output before the shell starts.
const NOISE_BYTES_MAX: usize = 64 << 10;

/// The way in which the login user starts the shell.
#[derive(Debug, Clone)]
pub(super) enum Launch {
    Plain,
    /// Through passwordless sudo.
    Sudo,
    /// Through a sudo that may ask for this password.
    SudoPassword(Secret),
}

impl Launch {
    /// Returns the command line, in syntax that all login shells share. The random `token` tells the
    /// shell's output from that of the login.
    pub(super) fn command(&self, token: &str) -> String {
        let shell = format!("/bin/sh -c 'echo {token}; exec /bin/sh'");
        match self {
            Self::Plain => shell,
            Self::Sudo => format!("sudo -n {shell}"),
            Self::SudoPassword(_) => format!("sudo -S -p {} {shell}", prompt(token)),
        }
    }
}

/// Returns a sudo prompt that is recognizable and needs no quoting.
fn prompt(token: &str) -> String {
    format!("sudo-{token}:")
}

/// The reason why the agent did not start.
#[derive(Debug)]
pub(super) enum BootstrapError {
    /// The login got no shell, and printed this.
    NoShell(String),
    /// The node cannot run the agent. This is the cause and its remedy.
    NoAgent(String),
    /// The connection failed.
    Io(io::Error),
}

impl From<io::Error> for BootstrapError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Takes a stream that runs [`Launch::command`] to the point where the agent is at its other end.
pub(super) fn start_agent(
    stream: &mut (impl Read + Write),
    token: &str,
    launch: &Launch,
) -> Result<(), BootstrapError> {
    // The agent rewrites code and registers of the store's processes, which untried code must not do.
    if AGENT_ARCH != "x86_64" {
        return Err(BootstrapError::NoAgent(format!(
            "this build is for {AGENT_ARCH}, where the agent has never been tested; use a controller and nodes with \
             x86-64. `deposed check` needs no agent"
        )));
    }
    await_shell(stream, token, launch)?;
    stream.write_all(script(token).as_bytes())?;
    loop {
        let (said, _) =
            read_until(stream, &[&format!("{token}\n")]).map_err(|(said, error)| match error {
                Some(error) => BootstrapError::Io(error),
                None => BootstrapError::NoAgent(format!("the agent cannot be installed: {said}")),
            })?;
        let refusal = match Vec::from_iter(said.lines().last().unwrap_or_default().split(' '))[..] {
            ["ready"] => return Ok(()),
            ["missing", arch, "0"] if arch == AGENT_ARCH => {
                stream.write_all(AGENT_PROGRAM)?;
                continue;
            }
            ["missing", arch, "0"] => {
                format!("this is an {arch} machine, but deposed's agent runs only on {AGENT_ARCH}")
            }
            ["missing", _, uid] => {
                format!("commands run as uid {uid}: log in as root, or let the user use sudo")
            }
            _ => "the node cannot execute the agent; mount /var/lib/deposed-agent without noexec"
                .into(),
        };
        return Err(BootstrapError::NoAgent(refusal));
    }
}

/// Returns the script for the shell's standard input. It is one compound command, so the shell has read all
/// of it before it answers, and reads nothing of what follows.
fn script(token: &str) -> String {
    let length = AGENT_PROGRAM.len();
    format!(
        r#"{{
export PATH="$PATH:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin" LC_ALL=C
umask 022; cd /; agent={AGENT_PATH}
if [ ! -e $agent ]; then
    echo "missing $(uname -m) $(id -u) {token}"
    mkdir -p ${{agent%/*}} && head -c {length} >$agent.$$ && [ "$(wc -c <$agent.$$)" = {length} ] &&
        chmod 755 $agent.$$ && sync $agent.$$ && mv $agent.$$ $agent && sync ${{agent%/*}} ||
        {{ rm -f $agent.$$; exit 1; }}
fi
[ -x $agent ] || {{ echo "noexec {token}"; exit 1; }}
echo "ready {token}"
exec $agent serve
}}
"#
    )
}

/// Waits for the shell's first line, answering sudo's prompt once.
fn await_shell(
    stream: &mut (impl Read + Write),
    token: &str,
    launch: &Launch,
) -> Result<(), BootstrapError> {
    let mut password = match launch {
        Launch::SudoPassword(password) => Some(password),
        Launch::Plain | Launch::Sudo => None,
    };
    loop {
        match read_until(stream, &[&format!("{token}\n"), &prompt(token)]) {
            Ok((_, 0)) => return Ok(()),
            Ok(_) => {
                let wrong = || BootstrapError::NoShell("sudo: the password is wrong".into());
                stream.write_all(
                    format!("{}\n", password.take().ok_or_else(wrong)?.expose()).as_bytes(),
                )?;
            }
            Err((_, Some(error))) if error.kind() == ErrorKind::TimedOut => {
                return Err(error.into());
            }
            Err((said, _)) if said.is_empty() => {
                return Err(BootstrapError::NoShell("the node closed it".into()));
            }
            Err((said, _)) => return Err(BootstrapError::NoShell(said)),
        }
    }
}

/// Reads up to the first of some endings, and not a byte further. Returns the text before it, and which
/// ending it was. An error has the text so far, and the cause unless that is the end of the stream.
fn read_until(
    stream: &mut impl Read,
    endings: &[&str],
) -> Result<(String, usize), (String, Option<io::Error>)> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    let mut bytes = Vec::new();
    while bytes.len() < NOISE_BYTES_MAX {
        let mut byte = [0];
        match stream.read(&mut byte) {
            Ok(0) => return Err((text(&bytes), None)),
            Ok(_) => bytes.push(byte[0]),
            Err(error) => return Err((text(&bytes), Some(error))),
        }
        if let Some(index) = endings.iter().position(|ending| bytes.ends_with(ending.as_bytes())) {
            return Ok((text(&bytes[..bytes.len() - endings[index].len()]), index));
        }
    }
    Err(("the login shell printed too much output".into(), None))
}
