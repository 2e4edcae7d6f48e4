//! The byte stream to an SSH server: direct TCP, a tunnel through a bastion, or a proxy command.
//!
//! libssh2 needs a socket, so both kinds of proxy are connected to one end of a socket pair.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::linux::net::TcpStreamExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{Signal, killpg};
use nix::sys::socket::{self, MsgFlags, setsockopt, sockopt};
use nix::unistd::Pid;
use ssh2::{Channel, ErrorCode, Session};
use tempfile::NamedTempFile;

use super::error::ConnectError;
use super::host_key::{self, Fingerprint};
use super::login::login;
use crate::cluster::inventory::{Proxy, SshHost};

/// A connected socket. Dropping it ends the tunnel or proxy command behind it.
pub(super) struct Transport {
    socket: OwnedFd,
    /// The proxy command and its stderr.
    command: Option<(Child, NamedTempFile)>,
}

impl Transport {
    pub(super) fn open(host: &SshHost, deadline: Instant) -> Result<Self, ConnectError> {
        let Some(proxy) = &host.proxy else {
            return Ok(Self { socket: connect_tcp(host, deadline)?.into(), command: None });
        };
        let (near, far) = UnixStream::pair()?;
        let command = match proxy {
            Proxy::Jump(bastion) => {
                let context = format!("bastion {}", bastion.host);
                tunnel(bastion, host, far, deadline).map_err(|error| error.context(&context))?;
                None
            }
            Proxy::Command(script) => {
                let far = OwnedFd::from(far);
                let log = NamedTempFile::new()?;
                let mut command = Command::new("/bin/sh");
                command
                    .args(["-c", script])
                    .stdin(far.try_clone()?)
                    .stdout(far)
                    .stderr(log.reopen()?);
                // A separate process group survives Ctrl-C, after which faults must still be healed.
                Some((command.process_group(0).spawn()?, log))
            }
        };
        Ok(Self { socket: near.into(), command })
    }

    /// Performs the handshake, checks the host key and logs in.
    pub(super) fn authenticate(
        &self,
        host: &SshHost,
        deadline: Instant,
    ) -> Result<(Session, Fingerprint), ConnectError> {
        let mut session = Session::new()?;
        session.set_tcp_stream(self.socket.try_clone()?);
        set_deadline(&session, deadline)?;
        host_key::prefer_known(&session, host)?;
        session.handshake().map_err(|error| match &self.command {
            None => ConnectError::from(error),
            Some((_, log)) => {
                let stderr = std::fs::read_to_string(log).unwrap_or_default();
                ConnectError::Transient(format!(
                    "{} (proxy command: {})",
                    error.message(),
                    stderr.trim()
                ))
            }
        })?;
        let fingerprint = host_key::check(&session, host).map_err(ConnectError::Permanent)?;
        set_deadline(&session, deadline)?;
        login(&session, host)?;
        set_deadline(&session, deadline)?;
        Ok((session, fingerprint))
    }

    /// Starts a thread that copies bytes between a channel on this transport and `local`, until either closes.
    pub(super) fn relay_in_background(
        self,
        session: &Session,
        mut channel: Channel,
        local: UnixStream,
    ) -> io::Result<()> {
        local.set_nonblocking(true)?;
        session.set_blocking(false);
        let relay = move || {
            // The other end of `local` sees any failure as a closed socket.
            let _ = relay(&mut channel, &self.socket, &local);
            drop(local);
            drop(self);
        };
        std::thread::Builder::new().name("ssh relay".into()).spawn(relay).map(drop)
    }

    /// Returns 1 if input is pending, 0 at end-of-file, and otherwise `EAGAIN`.
    fn peek(&self) -> nix::Result<usize> {
        socket::recv(self.socket.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK | MsgFlags::MSG_DONTWAIT)
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        shut_down(&self.socket);
        if let Some((child, _)) = &mut self.command {
            let _ = killpg(Pid::from_raw(child.id().cast_signed()), Signal::SIGKILL);
            let _ = child.wait();
        }
    }
}

/// Ends a connection, waking any thread that is blocked on it.
fn shut_down(socket: &OwnedFd) {
    let _ = socket::shutdown(socket.as_raw_fd(), socket::Shutdown::Both);
}

/// Limits the next libssh2 call to the time left until `deadline`.
pub(super) fn set_deadline(session: &Session, deadline: Instant) -> io::Result<()> {
    session.set_timeout(time_left(deadline)?.as_millis().try_into().unwrap_or(u32::MAX));
    Ok(())
}

/// Returns whether an SSH server sends its banner `within` that time. Does not log in to it.
pub(super) fn responds(host: &SshHost, within: Duration) -> bool {
    Transport::open(host, Instant::now() + within).is_ok_and(|transport| {
        let timeout = PollTimeout::try_from(within).unwrap_or(PollTimeout::MAX);
        let _ = poll(&mut [PollFd::new(transport.socket.as_fd(), PollFlags::POLLIN)], timeout);
        transport.peek() == Ok(1)
    })
}

/// Fails when less than a millisecond is left, since libssh2 takes 0 to mean no timeout.
fn time_left(deadline: Instant) -> io::Result<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    if left.as_millis() == 0 { Err(ErrorKind::TimedOut.into()) } else { Ok(left) }
}

fn connect_tcp(host: &SshHost, deadline: Instant) -> io::Result<TcpStream> {
    let mut result = Err(ErrorKind::AddrNotAvailable.into());
    for addr in (&*host.host, host.port).to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&addr, time_left(deadline)?));
    }
    let socket = result.map_err(|error| {
        let hint = match error.kind() {
            ErrorKind::ConnectionRefused => &format!("no SSH server listens on port {}", host.port),
            _ => "check the address, or set `proxy_jump` if the host is behind a bastion",
        };
        io::Error::new(error.kind(), format!("{error}; {hint}"))
    })?;
    socket.set_nodelay(true)?;
    // Send a keepalive after 10 idle seconds, and give up after 20 s without an acknowledgement.
    setsockopt(&socket, sockopt::KeepAlive, &true)?;
    setsockopt(&socket, sockopt::TcpKeepIdle, &10)?;
    setsockopt(&socket, sockopt::TcpUserTimeout, &20_000)?;
    Ok(socket)
}

/// Logs in to `bastion` and starts a thread that relays between `local` and `target`.
fn tunnel(
    bastion: &SshHost,
    target: &SshHost,
    local: UnixStream,
    deadline: Instant,
) -> Result<(), ConnectError> {
    let transport = Transport::open(bastion, deadline)?;
    let (session, _) = transport.authenticate(bastion, deadline)?;
    let channel =
        session.channel_direct_tcpip(&target.host, target.port, None).map_err(|error| {
            shut_down(&transport.socket);
            match error.code() {
                // LIBSSH2_ERROR_CHANNEL_FAILURE.
                ErrorCode::Session(-21) => ConnectError::Permanent(format!(
                    "cannot forward to {}: {}; is that host up, and does the bastion have \
                 AllowTcpForwarding on?",
                    target.host,
                    error.message()
                )),
                _ => error.into(),
            }
        })?;
    Ok(transport.relay_in_background(&session, channel, local)?)
}

/// Copies bytes in both directions until either side closes.
fn relay(channel: &mut Channel, remote: &OwnedFd, mut local: &UnixStream) -> io::Result<()> {
    let mut outgoing = Vec::new();
    let mut incoming = Vec::new();
    let mut buffer = vec![0; 32 << 10];
    let socket = TcpStream::from(remote.try_clone()?);
    loop {
        let sent = copy_some(&mut local, channel, &mut outgoing, &mut buffer)?;
        let received = copy_some(channel, &mut local, &mut incoming, &mut buffer)?;
        if received {
            // Without a terminal, sshd holds a small reply back until the last is acknowledged, which
            // would take 40 ms. This fails behind a proxy, whose socket is not TCP.
            let _ = socket.set_quickack(true);
        }
        if sent || received {
            continue;
        }
        let mut sockets =
            [(local.as_fd(), &outgoing), (remote.as_fd(), &incoming)].map(|(fd, pending)| {
                PollFd::new(
                    fd,
                    if pending.is_empty() { PollFlags::POLLIN } else { PollFlags::empty() },
                )
            });
        // libssh2 buffers internally, so poll cannot show when a blocked write may continue.
        let idle = outgoing.is_empty() && incoming.is_empty();
        let _ = poll(&mut sockets, PollTimeout::from(if idle { 1000u16 } else { 1 }));
        if sockets[0].revents().is_some_and(|events| events.contains(PollFlags::POLLHUP)) {
            return Ok(());
        }
    }
}

/// Performs one non-blocking read or write, and returns whether it made progress.
fn copy_some(
    from: &mut impl Read,
    to: &mut impl Write,
    pending: &mut Vec<u8>,
    buffer: &mut [u8],
) -> io::Result<bool> {
    let result = if pending.is_empty() {
        from.read(buffer).inspect(|&count| pending.extend_from_slice(&buffer[..count]))
    } else {
        to.write(pending).inspect(|&count| drop(pending.drain(..count)))
    };
    match result {
        Ok(0) if pending.is_empty() => Err(ErrorKind::UnexpectedEof.into()),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
        result => result.map(|count| count > 0),
    }
}
