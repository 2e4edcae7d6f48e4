//! The ports and IP protocols on which a service receives traffic.

use std::str::FromStr;

use crate::InputError;

/// A port on which a service listens, or an IP protocol without ports that it receives.
///
/// It is written as `7000` or `tcp/7000`, `udp/8301`, and `ip/112`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::Display)]
pub enum ServicePort {
    /// A TCP port.
    #[strum(to_string = "{0}")]
    Tcp(u16),
    /// A UDP port.
    #[strum(to_string = "udp/{0}")]
    Udp(u16),
    /// The number of an IP protocol that the service reads from a raw socket, such as 112 for VRRP.
    #[strum(to_string = "ip/{0}")]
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

impl FromStr for ServicePort {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        let port = match text.split_once('/').unwrap_or(("tcp", text)) {
            ("tcp", number) => number.parse().ok().map(Self::Tcp),
            ("udp", number) => number.parse().ok().map(Self::Udp),
            ("ip", number) => number.parse().ok().map(Self::Ip),
            _ => None,
        };
        match port.filter(|port| port.number() > 0) {
            // These would count the packets of every other program as the store's.
            Some(Self::Ip(6 | 17)) => {
                Err(format!("`{text}` has ports; write tcp/PORT or udp/PORT").into())
            }
            Some(port) => Ok(port),
            None => Err(format!("`{text}` is not a port such as 7000, udp/8301 or ip/112").into()),
        }
    }
}

#[cfg(test)]
mod tests {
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
}
