//! Starting the agent on a new channel: through sudo if need be, and after uploading it if it is missing.
//!
//! This is the only script of deposed's own that a node runs, apart from that for the package manager.

use std::io::{self, ErrorKind, Read, Write};

use deposed_nemeses::{AGENT_PATH, AGENT_PROGRAM};

use super::error::ConnectError;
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

/// Returns a random word, which tells the shell's answers from other output.
pub(super) fn new_token() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Takes a stream that leads to a shell to the point where the agent is at its other end.
pub(super) fn run_agent(stream: &mut (impl Read + Write), token: &str) -> Result<(), ConnectError> {
    stream.write_all(script(token).as_bytes())?;
    loop {
        let (said, _) =
            read_until(stream, &[&format!("{token}\n")]).map_err(|(said, error)| match error {
                Some(error) => ConnectError::from(error),
                None => ConnectError::Permanent(format!("the agent cannot be installed: {said}")),
            })?;
        let refusal = match Vec::from_iter(said.lines().last().unwrap_or_default().split(' '))[..] {
            ["ready"] => return Ok(()),
            ["missing", "x86_64", "0"] => {
                stream.write_all(AGENT_PROGRAM)?;
                continue;
            }
            ["missing", arch, "0"] => {
                format!("this is an {arch} machine, but deposed's agent runs only on x86_64")
            }
            ["missing", _, uid] => {
                format!("commands run as uid {uid}: log in as root, or let the user use sudo")
            }
            _ => "the node cannot execute the agent; mount /var/lib/deposed-agent without noexec"
                .into(),
        };
        return Err(ConnectError::Permanent(refusal));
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
pub(super) fn await_shell(
    stream: &mut (impl Read + Write),
    token: &str,
    launch: &Launch,
    user: &str,
) -> Result<(), ConnectError> {
    let refusal = |message: &str| ConnectError::Permanent(no_shell(user, launch, message));
    let mut password = match launch {
        Launch::SudoPassword(password) => Some(password),
        Launch::Plain | Launch::Sudo => None,
    };
    loop {
        match read_until(stream, &[&format!("{token}\n"), &prompt(token)]) {
            Ok((_, 0)) => return Ok(()),
            Ok(_) => {
                let password =
                    password.take().ok_or_else(|| refusal("sudo: the password is wrong"))?;
                stream.write_all(format!("{}\n", password.expose()).as_bytes())?;
            }
            Err((_, Some(error))) if error.kind() == ErrorKind::TimedOut => {
                return Err(error.into());
            }
            Err((said, _)) if said.is_empty() => return Err(refusal("the node closed it")),
            Err((said, _)) => return Err(refusal(&said)),
        }
    }
}

fn no_shell(user: &str, launch: &Launch, message: &str) -> String {
    if matches!(launch, Launch::Plain) {
        return format!("{user} logged in, but /bin/sh did not start: {message}");
    }
    let fix = if message.contains("password is required") {
        "set `sudo_password`, or use NOPASSWD in sudoers"
    } else if message.contains("password is wrong") {
        "check `sudo_password`"
    } else if message.contains("not found") {
        "install sudo, or log in as root"
    } else if message.contains("must have a tty") {
        "switch off `requiretty` in sudoers"
    } else {
        "check that sudoers lets it run /bin/sh as root, or log in as root"
    };
    format!("{user} logged in, but got no root shell: {message}; {fix}")
}

/// Reads up to the first of some endings, and not a byte further. Returns the text before it, and which
/// ending it was. An error has the text so far, and the cause unless that is the end of the stream.
pub(super) fn read_until(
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
