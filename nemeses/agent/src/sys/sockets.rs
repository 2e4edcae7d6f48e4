//! The node's sockets, as the kernel lists them.
//!
//! TCP sockets come from sock_diag(7). To list them in `/proc`, the kernel would walk its whole table
//! of connections, and would not tell when data last arrived.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;
use std::str::FromStr;
use std::time::Duration;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket,
};
use serde::{Deserialize, Serialize};

use super::procfs;

/// The kernel's numbers for two states. An unconnected UDP or raw socket counts as closed.
const CLOSED: u32 = 7;
const LISTENING: u32 = 10;

/// A port on which a service listens, or an IP protocol without ports that it receives.
///
/// It is written as `7000` or `tcp/7000`, `udp/8301`, and `ip/112`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServicePort {
    /// A TCP port.
    Tcp(u16),
    /// A UDP port.
    Udp(u16),
    /// The number of an IP protocol that the service reads from a raw socket, such as 112 for VRRP.
    Ip(u8),
}

impl ServicePort {
    /// Returns the number of the port or of the IP protocol.
    pub fn number(self) -> u16 {
        match self {
            Self::Tcp(number) | Self::Udp(number) => number,
            Self::Ip(number) => number.into(),
        }
    }
}

impl std::fmt::Display for ServicePort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp(number) => write!(f, "{number}"),
            Self::Udp(number) => write!(f, "udp/{number}"),
            Self::Ip(number) => write!(f, "ip/{number}"),
        }
    }
}

impl FromStr for ServicePort {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let port = match text.split_once('/').unwrap_or(("tcp", text)) {
            ("tcp", number) => number.parse().ok().map(Self::Tcp),
            ("udp", number) => number.parse().ok().map(Self::Udp),
            ("ip", number) => number.parse().ok().map(Self::Ip),
            _ => None,
        };
        match port.filter(|port| port.number() > 0) {
            // These would count the packets of every other program as the store's.
            Some(Self::Ip(6 | 17)) => {
                Err(format!("`{text}` has ports; write tcp/PORT or udp/PORT"))
            }
            Some(port) => Ok(port),
            None => Err(format!("`{text}` is not a port such as 7000, udp/8301 or ip/112")),
        }
    }
}

/// A listening TCP socket, or an unconnected UDP or raw socket.
pub(crate) struct ListeningSocket {
    pub(crate) port: ServicePort,
    pub(crate) address: IpAddr,
    pub(crate) inode: u64,
}

/// One end of a TCP connection, in any state from opening to TIME-WAIT.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    /// The node's end.
    pub local: SocketAddr,
    /// The other end.
    pub peer: SocketAddr,
    /// The time since payload last arrived, if any ever did.
    pub last_received: Option<Duration>,
    /// Whether it has sent any payload.
    pub has_sent: bool,
}

impl Connection {
    /// Returns whether this and `other` are the two ends of one connection without NAT.
    pub fn mirrors(&self, other: &Self) -> bool {
        (self.local, self.peer) == (other.peer, other.local)
    }
}

/// Lists the sockets of all kinds that listen.
pub(crate) fn listening() -> Vec<ListeningSocket> {
    let mut sockets = listening_on_tcp();
    sockets.extend(read_table("udp", CLOSED, |number| Some(ServicePort::Udp(number))));
    // In place of a port, a raw socket has its protocol.
    sockets.extend(read_table("raw", CLOSED, |number| number.try_into().ok().map(ServicePort::Ip)));
    sockets
}

/// Lists the sockets that listen on one of `ports`.
pub(crate) fn listening_on(ports: &[ServicePort]) -> Vec<ListeningSocket> {
    let are_all_tcp = ports.iter().all(|port| matches!(port, ServicePort::Tcp(_)));
    let mut sockets = if are_all_tcp { listening_on_tcp() } else { listening() };
    sockets.retain(|socket| ports.contains(&socket.port));
    sockets
}

/// Lists the TCP ports on which some program of this machine listens on all addresses.
pub fn wildcard_ports() -> BTreeSet<u16> {
    let sockets = listening_on_tcp().into_iter().filter(|socket| socket.address.is_unspecified());
    sockets.map(|socket| socket.port.number()).collect()
}

fn listening_on_tcp() -> Vec<ListeningSocket> {
    let listener = |socket: TcpSocket| ListeningSocket {
        port: ServicePort::Tcp(socket.connection.local.port()),
        address: socket.connection.local.ip(),
        inode: socket.inode,
    };
    match tcp_sockets(1 << LISTENING) {
        Ok(sockets) => sockets.into_iter().map(listener).collect(),
        Err(_) => read_table("tcp", LISTENING, |number| Some(ServicePort::Tcp(number))),
    }
}

pub(crate) fn connections() -> io::Result<Vec<Connection>> {
    let sockets = tcp_sockets(!(1 << LISTENING | 1 << CLOSED))?;
    Ok(sockets.into_iter().map(|socket| socket.connection).collect())
}

/// Lists the inodes of the sockets that a process has open.
pub(crate) fn held_by(pid: u32) -> impl Iterator<Item = u64> {
    procfs::descriptors(pid).into_iter().filter_map(|link| {
        let target = fs::read_link(link).ok()?;
        target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
    })
}

/// Reads the sockets in one state from `/proc/net/NAME` and its IPv6 twin.
fn read_table(
    name: &str,
    state: u32,
    port: fn(u16) -> Option<ServicePort>,
) -> Vec<ListeningSocket> {
    let parse = |line: &str| {
        let columns = Vec::from_iter(line.split_whitespace());
        if u32::from_str_radix(columns.get(3)?, 16) != Ok(state) {
            return None;
        }
        let (address, number) = columns[1].split_once(':')?;
        Some(ListeningSocket {
            port: port(u16::from_str_radix(number, 16).ok()?)?,
            address: parse_address(address)?,
            inode: columns.get(9)?.parse().ok()?,
        })
    };
    let read = |version| procfs::read("thread-self", &format!("net/{name}{version}"));
    (read("") + &read("6")).lines().filter_map(parse).collect()
}

/// Parses an address that is printed as 32-bit words in the machine's byte order.
fn parse_address(text: &str) -> Option<IpAddr> {
    let mut bytes = Vec::new();
    for start in (0..text.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(text.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    address_of(&bytes)
}

fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_canonical())
}

struct TcpSocket {
    connection: Connection,
    inode: u64,
}

/// The lengths of `struct nlmsghdr`, `struct inet_diag_req_v2` and `struct inet_diag_msg`.
const HEADER_LENGTH: usize = 16;
const REQUEST_LENGTH: usize = 56;
const SOCKET_LENGTH: usize = 72;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The attribute that holds a `struct tcp_info`.
const INET_DIAG_INFO: u16 = 2;

/// Lists the TCP sockets whose state has its bit in `states`.
fn tcp_sockets(states: u32) -> io::Result<Vec<TcpSocket>> {
    let mut sockets = dump(libc::AF_INET, states)?;
    // A kernel may have no IPv6.
    sockets.extend(dump(libc::AF_INET6, states).unwrap_or_default());
    Ok(sockets)
}

fn dump(family: i32, states: u32) -> io::Result<Vec<TcpSocket>> {
    let kind = SockType::Datagram;
    let protocol = SockProtocol::NetlinkSockDiag;
    let netlink = socket(AddressFamily::Netlink, kind, SockFlag::SOCK_CLOEXEC, protocol)?;
    let mut request = Vec::new();
    request.extend(((HEADER_LENGTH + REQUEST_LENGTH) as u32).to_ne_bytes());
    request.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    request.extend(((libc::NLM_F_REQUEST | libc::NLM_F_DUMP) as u16).to_ne_bytes());
    request.resize(HEADER_LENGTH, 0);
    request.extend([family as u8, libc::IPPROTO_TCP as u8, 1 << (INET_DIAG_INFO - 1), 0]);
    request.extend(states.to_ne_bytes());
    request.resize(HEADER_LENGTH + REQUEST_LENGTH, 0);
    send(netlink.as_raw_fd(), &request, MsgFlags::empty())?;

    let malformed = || io::Error::other("the kernel's list of sockets is malformed");
    let mut sockets = Vec::new();
    let mut buffer = vec![0; 32 << 10];
    loop {
        let count = recv(netlink.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
        let mut rest = &buffer[..count];
        while let Some(length) = field(rest, 0).map(u32::from_ne_bytes) {
            let body = rest.get(HEADER_LENGTH..length as usize).ok_or_else(malformed)?;
            let kind = field(rest, 4).map_or(0, u16::from_ne_bytes).into();
            if matches!(kind, libc::NLMSG_DONE | libc::NLMSG_ERROR) {
                return match field(body, 0).map_or(0, i32::from_ne_bytes) {
                    0.. => Ok(sockets),
                    errno => Err(io::Error::from_raw_os_error(-errno)),
                };
            }
            sockets.push(parse_socket(body).ok_or_else(malformed)?);
            rest = rest.get((length as usize).next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

/// Parses a `struct inet_diag_msg` and its attributes.
fn parse_socket(body: &[u8]) -> Option<TcpSocket> {
    let address_length = if i32::from(*body.first()?) == libc::AF_INET { 4 } else { 16 };
    let end = |port_at, address_at: usize| {
        let address = address_of(body.get(address_at..address_at + address_length)?)?;
        Some(SocketAddr::new(address, u16::from_be_bytes(field(body, port_at)?)))
    };
    // A socket in TIME-WAIT has none.
    let (_, info) = attributes(body.get(SOCKET_LENGTH..)?)
        .find(|(kind, _)| *kind == INET_DIAG_INFO)
        .unwrap_or_default();
    let last_data_recv_ms = field(info, 52).map_or(0, u32::from_ne_bytes);
    let bytes_received = field(info, 128).map_or(0, u64::from_ne_bytes);
    let data_segs_out = field(info, 156).map_or(0, u32::from_ne_bytes);
    let connection = Connection {
        local: end(4, 8)?,
        peer: end(6, 24)?,
        last_received: (bytes_received > 0)
            .then(|| Duration::from_millis(last_data_recv_ms.into())),
        has_sent: data_segs_out > 0,
    };
    Some(TcpSocket { connection, inode: u32::from_ne_bytes(field(body, 68)?).into() })
}

/// Iterates over the type and the payload of netlink attributes.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(field(bytes, 0)?));
        let attribute = (u16::from_ne_bytes(field(bytes, 2)?), bytes.get(4..length)?);
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(attribute)
    })
}

/// Reads `N` bytes of a message, unless it is too short.
pub(crate) fn field<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..offset + N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream, UdpSocket};

    use super::*;

    #[test]
    fn a_port_is_tcp_unless_it_names_a_protocol() {
        for port in [ServicePort::Tcp(7000), ServicePort::Udp(53), ServicePort::Ip(112)] {
            assert_eq!(port.to_string().parse(), Ok(port));
        }
        assert_eq!("tcp/80".parse(), Ok(ServicePort::Tcp(80)));
        for text in ["0", "70000", "udp/", "ip/256", "ip/6", "sctp/80", "80/udp"] {
            assert!(text.parse::<ServicePort>().is_err(), "{text}");
        }
    }

    #[test]
    fn listeners_are_found_with_their_address_and_their_holder() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::ffff:127.0.0.1]:0"] {
            let tcp = TcpListener::bind(address).unwrap();
            let udp = UdpSocket::bind(address).unwrap();
            let bound = tcp.local_addr().unwrap();
            let ports = [
                ServicePort::Tcp(bound.port()),
                ServicePort::Udp(udp.local_addr().unwrap().port()),
            ];
            let held = Vec::from_iter(held_by(std::process::id()));
            for port in ports {
                let is_own = |socket: &ListeningSocket| {
                    socket.address == bound.ip().to_canonical() && held.contains(&socket.inode)
                };
                assert!(listening_on(&[port]).iter().any(is_own), "{port} on {address}");
            }
        }
    }

    #[test]
    fn a_connection_shows_in_which_direction_payload_has_gone() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        sender.write_all(b"x").unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        receiver.read_exact(&mut [0]).unwrap();
        let all = connections().unwrap();
        let [sending, receiving] = [sender, receiver].map(|stream| {
            let ends = (stream.local_addr().unwrap(), stream.peer_addr().unwrap());
            all.iter().find(|end| (end.local, end.peer) == ends).unwrap()
        });
        assert!(sending.mirrors(receiving));
        assert!(sending.has_sent && sending.last_received.is_none(), "{sending:?}");
        assert!(!receiving.has_sent && receiving.last_received.is_some(), "{receiving:?}");
    }
}
