//! A packet that waits in the kernel, and the few fields of its headers that faults look at.

use std::net::IpAddr;

use crate::sys::sockets::field;
use crate::{Mac, ServicePort};

const ICMP: u8 = 1;
const TCP: u8 = 6;
const UDP: u8 = 17;
const ICMP_V6: u8 = 58;

/// The TCP flags that end a connection.
const FIN_OR_RST: u8 = 0x01 | 0x04;
const SYN: u8 = 0x02;

/// A packet that waits for its verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Packet {
    /// The kernel's number for it.
    pub(super) id: u32,
    /// The full length in bytes.
    pub(super) length: u64,
    /// Whether this node sends it.
    pub(super) is_outgoing: bool,
    /// The Ethernet address that it came from.
    pub(super) sender_mac: Option<Mac>,
    /// `None` if it is no well-formed IP packet.
    pub(super) headers: Option<Headers>,
}

/// The IP and transport headers of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Headers {
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    pub(super) ip_protocol: u8,
    /// The source and destination ports. A later fragment of a datagram has none.
    pub(super) ports: Option<[ServicePort; 2]>,
    /// Whether a program will get something from it: bytes, or the end of its connection. TCP's
    /// handshake, its bare acknowledgements and ICMP only concern the kernels.
    pub(super) has_data: bool,
    /// Whether it is a TCP segment with the flag SYN.
    pub(super) opens_connection: bool,
}

impl Packet {
    /// Returns the address and the port of the peer, and the port of this node.
    pub(super) fn ends(&self) -> Option<(IpAddr, u16, u16)> {
        let headers = self.headers?;
        let [source_port, destination_port] = headers.ports?.map(ServicePort::number);
        Some(match self.is_outgoing {
            true => (headers.destination, destination_port, source_port),
            false => (headers.source, source_port, destination_port),
        })
    }

    pub(super) fn has_data(&self) -> bool {
        self.headers.is_some_and(|headers| headers.has_data)
    }
}

impl Headers {
    /// Parses the first bytes of an IPv4 (RFC 791) or IPv6 (RFC 8200) packet of `length` bytes.
    pub(super) fn parse(bytes: &[u8], length: u64) -> Option<Self> {
        let is_ipv4 = bytes.first()? >> 4 == 4;
        let ip_protocol = *bytes.get(if is_ipv4 { 9 } else { 6 })?;
        let address = |v4_offset: usize, v6_offset: usize| match is_ipv4 {
            true => field::<4>(bytes, v4_offset).map(IpAddr::from),
            false => field::<16>(bytes, v6_offset).map(IpAddr::from),
        };
        let mut headers = Self {
            source: address(12, 8)?,
            destination: address(16, 24)?,
            ip_protocol,
            ports: None,
            has_data: !matches!(ip_protocol, ICMP | ICMP_V6),
            opens_connection: false,
        };
        let is_later_fragment = is_ipv4 && u16::from_be_bytes(field(bytes, 6)?) & 0x1fff != 0;
        let protocol = match ip_protocol {
            TCP if !is_later_fragment => ServicePort::Tcp,
            UDP if !is_later_fragment => ServicePort::Udp,
            _ => return Some(headers),
        };
        let ip_length = if is_ipv4 { usize::from(bytes[0] & 0x0f) * 4 } else { 40 };
        let transport = bytes.get(ip_length..)?;
        let port = |offset| field(transport, offset).map(u16::from_be_bytes);
        headers.ports = Some([port(0)?, port(2)?].map(protocol));
        if ip_protocol == TCP {
            let [data_offset, flags] = field(transport, 12)?;
            let tcp_length = usize::from(data_offset >> 4) * 4;
            headers.has_data = length > (ip_length + tcp_length) as u64 || flags & FIN_OR_RST != 0;
            headers.opens_connection = flags & SYN != 0;
        }
        Some(headers)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// Returns a datagram that 10.0.0.`host` sends to port 7000.
    pub(in crate::network::links) fn datagram(id: u32, host: u8) -> Packet {
        let headers = Headers {
            source: [10, 0, 0, host].into(),
            destination: [10, 0, 0, 1].into(),
            ip_protocol: UDP,
            ports: Some([7000, 7000].map(ServicePort::Udp)),
            has_data: true,
            opens_connection: false,
        };
        Packet { id, length: 100, is_outgoing: false, sender_mac: None, headers: Some(headers) }
    }

    fn segment(flags: u8) -> Vec<u8> {
        let ip = [0x45, 0, 0, 0, 0, 0, 0x40, 0, 64, TCP, 0, 0, 10, 0, 0, 2, 10, 0, 0, 1];
        let tcp = [0x1b, 0x58, 0, 22, 0, 0, 0, 0, 0, 0, 0, 0, 0x50, flags, 0, 0, 0, 0, 0, 0];
        [ip, tcp].concat()
    }

    #[test]
    fn only_bytes_and_the_end_of_a_connection_are_data() {
        let syn = 0x02;
        let ack = 0x10;
        let fin = 0x11;
        for (flags, length, has_data) in
            [(syn, 40, false), (ack, 40, false), (ack, 41, true), (fin, 40, true)]
        {
            let headers = Headers::parse(&segment(flags), length).unwrap();
            assert_eq!(headers.has_data, has_data, "{flags:#x}, {length} bytes");
            assert_eq!(headers.opens_connection, flags == syn);
            assert_eq!(headers.ports, Some([7000, 22].map(ServicePort::Tcp)));
            assert_eq!(headers.source, IpAddr::from([10, 0, 0, 2]));
        }
    }

    #[test]
    fn a_truncated_packet_has_no_headers() {
        for length in 0..34 {
            assert_eq!(Headers::parse(&segment(0)[..length], 40), None);
        }
    }
}
