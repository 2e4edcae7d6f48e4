//! The single reads that the setting `reads` sends elsewhere than to the primary.

use std::collections::HashMap;
use std::net::SocketAddr;

use deposed_core::ClientError;
use deposed_history::Server;
use redis::cmd;

use super::connection::{Connection, Failure, Login, replica_count};
use super::operations::Request;
use crate::client::driver::Destination;

/// One client's connections for those reads.
pub(super) struct Reader {
    login: Login,
    destination: Destination,
    /// The names and addresses of the servers to ask, in order.
    servers: Vec<(String, SocketAddr)>,
    /// Whether a replica redirects reads until it gets `READONLY`, as in Redis Cluster.
    pub(super) needs_readonly: bool,
    connections: HashMap<SocketAddr, Connection>,
    /// The index of the server that has answered the last request, and whether it was a master.
    answered: Option<(usize, bool)>,
}

impl Reader {
    /// `servers` begins with the client's own.
    pub(super) fn new(
        login: Login,
        destination: Destination,
        servers: Vec<(String, SocketAddr)>,
    ) -> Self {
        Self {
            login,
            destination,
            servers,
            needs_readonly: false,
            connections: HashMap::new(),
            answered: None,
        }
    }

    /// Returns the reply to each command, or `None` if the request is left to the primary.
    pub(super) async fn send(
        &mut self,
        request: &Request<'_>,
    ) -> Result<Option<Vec<redis::Value>>, ClientError> {
        self.answered = None;
        if !request.is_single_read || self.destination == Destination::Primary {
            return Ok(None);
        }
        let seeks_replica =
            self.destination.unless_read_back(request.is_read_back) == Destination::Replica;
        let candidates = if seeks_replica { self.servers.len() } else { 1 };
        for index in 0..candidates {
            let addr = self.servers[index].1;
            // It is put back only after a whole exchange, so that no reply is read late.
            let mut connection = match self.take_connection(addr, request).await {
                Err(_) if seeks_replica => continue,
                other => other?,
            };
            let commands = [&request.commands[..], &[cmd("ROLE")]].concat();
            let replies = match connection.execute(&commands, request.timeout).await {
                Err(Failure::Rejected(error)) if seeks_replica || error.code() == Some("MOVED") => {
                    None
                }
                other => Some(other?),
            };
            self.connections.insert(addr, connection);
            let Some(mut replies) = replies else { continue };
            let is_master = replies.pop().and_then(replica_count).is_some();
            if !(is_master && seeks_replica) {
                self.answered = Some((index, is_master));
                return Ok(Some(replies));
            }
        }
        Ok(None)
    }

    /// Returns the server of the last request, unless that was left to the primary.
    pub(super) fn server(&self) -> Option<Server<'_>> {
        let (index, leader) = self.answered?;
        Some(Server { node: &self.servers[index].0, epoch: None, leader })
    }

    async fn take_connection(
        &mut self,
        addr: SocketAddr,
        request: &Request<'_>,
    ) -> Result<Connection, ClientError> {
        if let Some(open) = self.connections.remove(&addr).filter(|open| !open.is_closed()) {
            return Ok(open);
        }
        let mut connection = self.login.connect(addr).await.map_err(ClientError::Definite)?;
        if self.needs_readonly {
            connection.execute(&[cmd("READONLY")], request.timeout).await?;
        }
        Ok(connection)
    }
}
