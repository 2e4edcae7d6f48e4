//! Carries the connections of clients from a loopback address of the controller through a host's agent.
//!
//! A client is refused only before it has sent anything. Whatever goes wrong later is a reset, after which it
//! cannot know what the server has got, just as without the relay.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use deposed_agent::relay::{CHUNK_BYTES, Connect, Connected, Disconnect, Receive, Transmit};
use deposed_core::{OrchestratorError, Remote};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// The time for which a server's answer to a new connection is awaited.
const CONNECT_TIME: Duration = Duration::from_secs(10);
/// The pause between two probes of a server that refuses connections, and the time limit of each.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which one direction may outlast the other. Clients abandon many connections to a server that
/// is paused, and these must not use up the agent's file descriptors.
const HALF_CLOSED_TIME: Duration = Duration::from_secs(5);

/// The host from which a new connection is made, and the server's address there.
pub(super) type Route = (Arc<dyn Remote>, SocketAddr);

/// Fails if a server of the controller listens on all addresses, unless its port is `unrelated` or that of SSH.
/// It answers at the members' addresses too, and only root could keep a client program away from it.
pub(super) fn ensure_no_other_server(unrelated: &BTreeSet<u16>) -> Result<(), OrchestratorError> {
    const SSH_PORT: u16 = 22;
    let mut ports = Vec::from_iter(deposed_agent::wildcard_ports());
    ports.retain(|port| *port != SSH_PORT && !unrelated.contains(port));
    if ports.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "servers of this machine listen on all addresses at the ports {ports:?}, and would get whatever the \
         program sends to a member there; bind them to one address or, if the program uses none of these \
         ports, add them to `unrelated_ports` in the cluster file's [orchestrator]"
    );
    Err(OrchestratorError::new("relay the client program", reason))
}

/// Relays each connection to `address` along the route of that moment.
///
/// A connection is accepted before it is known whether the server takes it. So after one refusal the relay stops
/// listening for as long as the server refuses, and clients can tell that their operations have failed.
pub(super) async fn serve(address: SocketAddr, route: impl Fn() -> Option<Route>) -> Infallible {
    let mut connections = JoinSet::new();
    loop {
        if let Ok(listener) = TcpListener::bind(address).await {
            accept_until_refused(&listener, &route, &mut connections).await;
        } else {
            sleep(PROBE_INTERVAL).await;
        }
        while carry(None, route()).await == Connected::Refused {
            sleep(PROBE_INTERVAL).await;
        }
        // These refusals are older than the probe.
        while connections.try_join_next().is_some() {}
    }
}

async fn accept_until_refused(
    listener: &TcpListener,
    route: &impl Fn() -> Option<Route>,
    connections: &mut JoinSet<Connected>,
) {
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((client, _)) => drop(connections.spawn(carry(Some(client), route()))),
                Err(_) => sleep(PROBE_INTERVAL).await,
            },
            Some(ended) = connections.join_next() => {
                if matches!(ended, Ok(Connected::Refused)) {
                    return;
                }
            }
        }
    }
}

/// Connects to the server, and carries the bytes of a client until the end. Without a client, this is a probe.
async fn carry(client: Option<TcpStream>, route: Option<Route>) -> Connected {
    let Some((host, to)) = route else {
        client.into_iter().for_each(reset);
        return Connected::Refused;
    };
    let id = rand::random();
    let within = if client.is_some() { CONNECT_TIME } else { PROBE_INTERVAL };
    let answer = timeout(within + CONNECT_TIME / 5, host.ask(Connect { id, to, within })).await;
    // A client on a host that is down connects to nothing.
    let connected = answer.ok().and_then(Result::ok).unwrap_or(Connected::Refused);
    if let Some(mut client) = client
        && (connected != Connected::Yes || exchange(&mut client, &*host, id).await.is_err())
    {
        reset(client);
    }
    if connected == Connected::Yes {
        let _ = host.ask(Disconnect(id)).await;
    }
    connected
}

fn reset(client: TcpStream) {
    let _ = client.set_zero_linger();
}

async fn exchange(client: &mut TcpStream, host: &dyn Remote, id: u64) -> anyhow::Result<()> {
    client.set_nodelay(true)?;
    let (requests, replies) = client.split();
    let mut sending = std::pin::pin!(send_all(requests, host, id));
    let mut receiving = std::pin::pin!(receive_all(replies, host, id));
    tokio::select! {
        sent = &mut sending => match sent {
            Ok(()) => timeout(HALF_CLOSED_TIME, receiving).await?,
            // The server's last reply may still be on its way.
            Err(error) => timeout(PROBE_INTERVAL, receiving).await?.and(Err(error)),
        },
        received = &mut receiving => {
            received?;
            timeout(HALF_CLOSED_TIME, sending).await?
        }
    }
}

async fn send_all(mut client: ReadHalf<'_>, host: &dyn Remote, id: u64) -> anyhow::Result<()> {
    let mut pending = Vec::with_capacity(CHUNK_BYTES);
    while client.read_buf(&mut pending).await? > 0 {
        while !pending.is_empty() {
            let written = host.ask_with_input(Transmit(id), pending.clone()).await?;
            pending.drain(..written.min(pending.len()));
        }
    }
    host.ask(Transmit(id)).await?;
    Ok(())
}

async fn receive_all(mut client: WriteHalf<'_>, host: &dyn Remote, id: u64) -> anyhow::Result<()> {
    while let Some(bytes) = host.ask(Receive(id)).await? {
        client.write_all(&bytes.0).await?;
    }
    Ok(client.shutdown().await?)
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, ErrorKind};
    use std::os::unix::net::UnixStream;

    use deposed_agent::StateDir;
    use deposed_core::{AgentRemote, Node, Transport};
    use tokio::net::TcpSocket;

    use super::*;

    /// The agent, in a thread of this process.
    struct LocalAgent(tempfile::TempDir);

    impl Transport for LocalAgent {
        fn address(&self) -> String {
            "a thread".into()
        }

        fn open(&self) -> Result<UnixStream, String> {
            let (near, far) = UnixStream::pair().unwrap();
            let state = StateDir::new(self.0.path().join("run"), self.0.path().join("lib"));
            std::thread::spawn(move || deposed_agent::serve(&state, BufReader::new(&far), &far));
            Ok(near)
        }
    }

    /// Starts a relay to a server that does not listen yet.
    fn start() -> (SocketAddr, TcpSocket, Arc<dyn Remote>) {
        let server = TcpSocket::new_v4().unwrap();
        server.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let to = server.local_addr().unwrap();
        let agent = Arc::new(LocalAgent(tempfile::tempdir().unwrap()));
        let host: Arc<dyn Remote> =
            Arc::new(AgentRemote::new(Node::new("n1", to.ip()), agent, None));
        let address = SocketAddr::from(([127, 9, 9, 9], to.port()));
        let route = (Arc::clone(&host), to);
        tokio::spawn(serve(address, move || Some(route.clone())));
        (address, server, host)
    }

    async fn connect(address: SocketAddr) -> TcpStream {
        loop {
            match TcpStream::connect(address).await {
                Ok(stream) => return stream,
                Err(_) => sleep(PROBE_INTERVAL / 10).await,
            }
        }
    }

    #[test]
    fn a_server_on_all_addresses_is_refused_unless_it_is_declared_unrelated() {
        let server = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let port = server.local_addr().unwrap().port();
        let mut unrelated = BTreeSet::from_iter(0..=u16::MAX);
        ensure_no_other_server(&unrelated).unwrap();
        unrelated.remove(&port);
        let error = ensure_no_other_server(&unrelated).unwrap_err().to_string();
        assert!(error.contains(&format!("[{port}]")), "{error}");
    }

    #[tokio::test]
    async fn all_bytes_arrive_in_order_and_each_direction_ends_by_itself() {
        let (address, server, _) = start();
        let server = server.listen(8).unwrap();
        let mut ends = [connect(address).await, server.accept().await.unwrap().0];
        let sent = Vec::from_iter((0..100_000u32).flat_map(u32::to_le_bytes));
        for _ in 0..2 {
            let [from, to] = &mut ends;
            let mut received = Vec::new();
            let send = async { from.write_all(&sent).await.and(from.shutdown().await) };
            tokio::try_join!(send, to.read_to_end(&mut received)).unwrap();
            assert!(received == sent);
            ends.reverse();
        }
    }

    #[tokio::test]
    async fn a_reset_and_a_lost_agent_do_not_look_like_an_orderly_end() {
        let (address, server, host) = start();
        let server = server.listen(8).unwrap();
        for loses_agent in [false, true] {
            let mut client = connect(address).await;
            let (mut accepted, _) = server.accept().await.unwrap();
            client.write_u8(1).await.unwrap();
            accepted.read_u8().await.unwrap();
            if loses_agent {
                host.disconnect()
            } else {
                reset(accepted)
            }
            assert_eq!(client.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        }
    }

    #[tokio::test]
    async fn clients_are_refused_for_as_long_as_the_server_refuses() {
        let (address, server, _) = start();
        connect(address).await.read_u8().await.unwrap_err();
        while let Ok(mut client) = TcpStream::connect(address).await {
            client.read_u8().await.unwrap_err();
        }
        let server = server.listen(8).unwrap();
        tokio::spawn(async move {
            while let Ok((mut accepted, _)) = server.accept().await {
                let _ = accepted.write_u8(7).await;
            }
        });
        while connect(address).await.read_u8().await.ok() != Some(7) {}
    }
}
