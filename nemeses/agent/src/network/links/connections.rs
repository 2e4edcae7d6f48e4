//! The choice of the clients that a fault cuts off, while the others on the same node go on working.
//!
//! All clients have the controller's address, so a node tells them apart by their connections. It chooses
//! among those that carry data. New connections fail too, or a client would simply connect again.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::packet::Packet;

/// The share of a node's busy connections that is cut off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ConnectionShare {
    /// The first that carries data.
    One,
    /// The first, the third, and so on.
    Half,
}

/// The connections that have carried data, each with whether it is cut off.
#[derive(Default)]
pub(super) struct Connections(BTreeMap<(IpAddr, u16), bool>);

impl Connections {
    /// Returns whether a packet is to be dropped.
    pub(super) fn is_cut_off(&mut self, packet: &Packet, share: ConnectionShare) -> bool {
        let Some(headers) = packet.headers else { return false };
        let Some((address, port, _)) = packet.ends() else { return false };
        if headers.opens_connection {
            return true;
        }
        let client = (address, port);
        if !headers.has_data {
            return self.0.get(&client) == Some(&true);
        }
        let is_next_chosen = match share {
            ConnectionShare::One => self.0.is_empty(),
            ConnectionShare::Half => self.0.len().is_multiple_of(2),
        };
        *self.0.entry(client).or_insert(is_next_chosen)
    }
}

#[cfg(test)]
mod tests {
    use super::super::packet::tests::datagram;
    use super::*;

    #[test]
    fn a_chosen_client_stays_cut_off_and_the_others_go_on() {
        for (share, expected) in
            [(ConnectionShare::One, vec![2, 2]), (ConnectionShare::Half, vec![2, 4, 4, 2])]
        {
            let mut connections = Connections::default();
            let mut hosts = vec![2, 3, 4, 5, 4, 3, 2];
            hosts.retain(|&host| connections.is_cut_off(&datagram(0, host), share));
            assert_eq!(hosts, expected);

            let mut handshake = datagram(0, 9);
            handshake.headers.as_mut().unwrap().opens_connection = true;
            assert!(connections.is_cut_off(&handshake, share));
        }
    }
}
