//! Echo requests, as in RFC 792 and, for IPv6, RFC 4443, and TCP handshakes.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::{Request, Result};

/// Pings several addresses at once. The reply has the times of the round trips for each, in order.
/// They are measured in user space, and so include the time in the node's own queues.
#[derive(Debug, Serialize, Deserialize)]
pub struct Ping {
    /// The addresses.
    pub addresses: Vec<IpAddr>,
    /// The most requests to send to each.
    pub requests: u16,
    /// The number of replies from an address that is enough.
    pub replies: usize,
    /// The time between two requests.
    pub interval: Duration,
    /// The time after which to give up.
    pub within: Duration,
}

impl Request for Ping {
    type Reply = Vec<Vec<Duration>>;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<Self::Reply> {
        let ping = &self;
        Ok(std::thread::scope(|scope| {
            let start =
                |&address| scope.spawn(move || ping.round_trips(address).unwrap_or_default());
            let threads = Vec::from_iter(self.addresses.iter().map(start));
            threads.into_iter().map(|thread| thread.join().unwrap_or_default()).collect()
        }))
    }
}

impl Ping {
    fn round_trips(&self, address: IpAddr) -> io::Result<Vec<Duration>> {
        let echo = Echo::open(address)?;
        let start = Instant::now();
        let mut sent: Vec<Option<Instant>> = Vec::new();
        let mut round_trips = Vec::new();
        while round_trips.len() < self.replies && start.elapsed() < self.within {
            let has_more = sent.len() < self.requests.into();
            let next_request =
                if has_more { self.interval * sent.len() as u32 } else { self.within };
            let pause = next_request.min(self.within).saturating_sub(start.elapsed());
            if pause.is_zero() && has_more {
                sent.push(Some(Instant::now()));
                echo.send(sent.len() as u16 - 1);
            } else if let Some(sequence) = echo.receive(pause) {
                // A duplicate finds its request answered already.
                let request = sent.get_mut(usize::from(sequence)).and_then(Option::take);
                round_trips.extend(request.map(|time| time.elapsed()));
            }
        }
        Ok(round_trips)
    }
}

/// Opens a TCP connection and closes it at once. The reply says whether that worked.
#[derive(Debug, Serialize, Deserialize)]
pub struct Handshake {
    /// The addresses, which are tried in turn until one accepts.
    pub addresses: Vec<SocketAddr>,
    /// The time for each.
    pub within: Duration,
}

impl Request for Handshake {
    type Reply = bool;

    fn execute(self, _: &Session, _: Vec<u8>) -> Result<bool> {
        Ok(self.addresses.iter().any(|to| TcpStream::connect_timeout(to, self.within).is_ok()))
    }
}

/// A raw socket that is connected to one address.
struct Echo {
    /// This type serves for any socket that carries datagrams.
    socket: UdpSocket,
    is_ipv6: bool,
    identifier: [u8; 2],
}

impl Echo {
    fn open(address: IpAddr) -> io::Result<Self> {
        let (family, protocol) = match address {
            IpAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp),
            IpAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6),
        };
        let socket =
            UdpSocket::from(socket(family, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?);
        socket.connect((address, 0))?;
        Ok(Self { socket, is_ipv6: address.is_ipv6(), identifier: fastrand::u16(..).to_be_bytes() })
    }

    fn send(&self, sequence: u16) {
        let kind = if self.is_ipv6 { 128 } else { 8 };
        let mut words = [[kind, 0], [0, 0], self.identifier, sequence.to_be_bytes()];
        // The checksum of RFC 1071. For IPv6 the kernel replaces it.
        let sum: u32 = words.iter().map(|&word| u32::from(u16::from_be_bytes(word))).sum();
        let folded = (sum & 0xffff) + (sum >> 16);
        words[1] = (!((folded + (folded >> 16)) as u16)).to_be_bytes();
        // A request that cannot be sent is lost like any other.
        let _ = self.socket.send(words.as_flattened());
    }

    /// Waits for a packet, and returns its sequence number if it is a reply to this socket.
    fn receive(&self, limit: Duration) -> Option<u16> {
        self.socket.set_read_timeout(Some(limit)).ok()?;
        let mut packet = [0; 128];
        let length = self.socket.recv(&mut packet).ok()?;
        // Only IPv4 delivers its own header too.
        let start = if self.is_ipv6 { 0 } else { usize::from(packet[0] & 0xf) * 4 };
        let &[kind, _, _, _, first, second, high, low, ..] = packet.get(start..length)? else {
            return None;
        };
        let is_reply = kind == if self.is_ipv6 { 129 } else { 0 };
        (is_reply && [first, second] == self.identifier).then_some(u16::from_be_bytes([high, low]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_answers_in_both_families() {
        let ping = Ping {
            addresses: Vec::new(),
            requests: 3,
            replies: 3,
            interval: Duration::from_millis(1),
            within: Duration::from_secs(30),
        };
        for address in ["127.0.0.1", "::1"] {
            assert_eq!(ping.round_trips(address.parse().unwrap()).unwrap().len(), 3, "{address}");
        }
    }
}
