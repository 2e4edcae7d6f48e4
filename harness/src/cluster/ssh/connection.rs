//! An authenticated SSH connection with a root shell running on it.

use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::time::Instant;

use ssh2::{Channel, ExtendedData, Session};

use super::error::ConnectError;
use super::host_key::Fingerprint;
use super::shell::{Launch, Shell, ShellError, Stream};
use super::transport::{Transport, set_deadline};
use crate::cluster::inventory::{NodeSpec, Sudo};

/// The SSH channel on which a shell runs.
pub(super) struct Connection {
    /// Dropped first, because libssh2 waits for the peer when it closes a channel on a live socket.
    pub(super) transport: Transport,
    channel: Channel,
    session: Session,
    deadline: Instant,
}

impl Stream for Connection {
    fn set_deadline(&mut self, deadline: Instant) {
        self.deadline = deadline;
    }
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        set_deadline(&self.session, self.deadline)?;
        self.channel.read(buffer)
    }
}

impl Write for Connection {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        set_deadline(&self.session, self.deadline)?;
        self.channel.write(bytes)
    }

    /// Does nothing: writes are unbuffered, and libssh2's flush would discard received data.
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Connects, logs in and starts a shell. `opened` receives the socket as soon as it exists, so
/// that another thread can shut it down.
pub(super) fn open(
    spec: &NodeSpec,
    token: &str,
    orphan: Option<&str>,
    deadline: Instant,
    opened: &dyn Fn(&OwnedFd),
) -> Result<(Shell<Connection>, Fingerprint), ConnectError> {
    let transport = Transport::open(&spec.ssh, deadline)?;
    opened(&transport.socket);
    let (session, fingerprint) = transport.authenticate(&spec.ssh, deadline)?;
    let mut stream =
        Connection { transport, channel: session.channel_session()?, session, deadline };
    // Errors from sudo or the login shell arrive on stderr. The framing shell never writes there.
    stream.channel.handle_extended_data(ExtendedData::Merge)?;
    let launch = launch(spec);
    stream.channel.exec(&launch.command(token))?;
    match Shell::start(stream, token, &launch, orphan, deadline) {
        Ok(shell) => Ok((shell, fingerprint)),
        Err(ShellError::Lost(message)) => {
            Err(ConnectError::Permanent(no_shell(spec, &launch, &message)))
        }
        Err(_) => Err(ConnectError::TimedOut),
    }
}

fn launch(spec: &NodeSpec) -> Launch {
    if spec.sudo == Sudo::None || spec.ssh.user == "root" {
        return Launch::Plain;
    }
    let password = spec.sudo_password.as_ref().or(spec.ssh.password.as_ref());
    password.map_or(Launch::Sudo, |password| Launch::SudoPassword(password.clone()))
}

fn no_shell(spec: &NodeSpec, launch: &Launch, message: &str) -> String {
    let user = &spec.ssh.user;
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
