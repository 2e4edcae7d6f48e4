//! Logging in to a node, and starting its agent there.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use ssh2::{Channel, ExtendedData, Session};

use super::bootstrap::{Launch, await_shell, new_token, run_agent};
use super::error::ConnectError;
use super::host_key::Fingerprint;
use super::transport::{Transport, set_deadline};
use crate::cluster::inventory::{NodeSpec, Sudo};

const TIME_AFTER_PROGRESS: Duration = Duration::from_secs(20);

/// The SSH channel on which the agent is being started.
struct Connection {
    /// Dropped first, because libssh2 waits for the peer when it closes a channel on a live socket.
    transport: Transport,
    channel: Channel,
    session: Session,
    deadline: Instant,
}

impl Read for Connection {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        set_deadline(&self.session, self.deadline)?;
        self.channel.read(buffer)
    }
}

impl Write for Connection {
    /// Progress extends the deadline, so that the agent can be uploaded over a slow link.
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        set_deadline(&self.session, self.deadline)?;
        let count = self.channel.write(bytes)?;
        self.deadline = self.deadline.max(Instant::now() + TIME_AFTER_PROGRESS);
        Ok(count)
    }

    /// Does nothing: writes are unbuffered, and libssh2's flush would discard received data.
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Connects, logs in and starts the agent. Returns the socket that leads to it, and the host key.
pub(super) fn open(
    spec: &NodeSpec,
    deadline: Instant,
) -> Result<(UnixStream, Fingerprint), ConnectError> {
    let transport = Transport::open(&spec.ssh, deadline)?;
    let (session, fingerprint) = transport.authenticate(&spec.ssh, deadline)?;
    let mut stream =
        Connection { transport, channel: session.channel_session()?, session, deadline };
    // Errors from sudo or the login shell arrive on stderr. The agent writes there only when it fails.
    stream.channel.handle_extended_data(ExtendedData::Merge)?;
    let launch = launch(spec);
    let token = new_token();
    stream.channel.exec(&launch.command(&token))?;
    await_shell(&mut stream, &token, &launch, &spec.ssh.user)?;
    run_agent(&mut stream, &token)?;
    let (near, far) = UnixStream::pair()?;
    stream.transport.relay_in_background(&stream.session, stream.channel, far)?;
    Ok((near, fingerprint))
}

fn launch(spec: &NodeSpec) -> Launch {
    if spec.sudo == Sudo::None || spec.ssh.user == "root" {
        return Launch::Plain;
    }
    let password = spec.sudo_password.as_ref().or(spec.ssh.password.as_ref());
    password.map_or(Launch::Sudo, |password| Launch::SudoPassword(password.clone()))
}
