//! The server process, which accepts connections and routes each request to a component.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::process::ExitCode;
use std::sync::Arc;

use clap::Parser;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::external::Service;
use crate::node::{Node, Session};
use crate::observer::Observer;
use crate::volume::Volume;
use crate::wire::{line, read_line};
use crate::{Config, Reply, Request, Role};

/// Runs `standbyd` with the given command line until it is killed.
#[expect(clippy::print_stderr, reason = "the log of a service is its standard error")]
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let config = match Config::try_parse_from(args) {
        Ok(config) => config,
        Err(error) => {
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { 64 } else { 0 });
        }
    };
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build();
    match runtime.and_then(|runtime| runtime.block_on(run(config))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("standbyd: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a process of the store.
///
/// # Errors
/// If its address or its data cannot be used.
pub async fn run(config: Config) -> io::Result<()> {
    std::fs::create_dir_all(&config.data)?;
    let listener = TcpListener::bind(config.listen).await?;
    let daemon = Daemon {
        node: config.is(Role::Node).then(|| Node::open(&config)).transpose()?,
        observer: config.is(Role::Observer).then(|| Observer::open(&config)).transpose()?,
        volume: config.is(Role::Volume).then(|| Volume::open(&config)).transpose()?,
        external: config.is(Role::External).then(|| Service::open(&config)).transpose()?,
        config,
    };
    if let Some(node) = &daemon.node {
        node.start();
    }
    if let Some(observer) = &daemon.observer {
        observer.start();
    }
    Arc::new(daemon).listen(listener).await
}

/// The components hosted by this process.
struct Daemon {
    config: Config,
    node: Option<Arc<Node>>,
    observer: Option<Arc<Observer>>,
    volume: Option<Volume>,
    external: Option<Service>,
}

impl Daemon {
    async fn listen(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        loop {
            let (stream, _) = listener.accept().await?;
            let daemon = self.clone();
            tokio::spawn(async move {
                // A broken connection affects only its peer.
                let _ = daemon.open_channel(stream).await;
            });
        }
    }

    /// Serves one connection until it closes, its node is deposed or its caller is revoked.
    async fn open_channel(&self, stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        let mut caller = String::new();
        // Created by the first client request.
        let mut session = None;
        let mut deposed = self.node.as_ref().map(|node| node.deposed());
        let mut revoked = self.volume.as_ref().map(Volume::revoked);
        loop {
            // Revocation is polled first, so that a revoked caller's request is never read.
            let request = tokio::select! {
                biased;
                () = is_revoked(&mut revoked, &caller) => return stream.get_mut().set_zero_linger(),
                () = is_deposed(&mut deposed, session.is_some()) => return Ok(()),
                read = read_line(&mut stream) => match read? {
                    Some(line) => serde_json::from_slice(&line)?,
                    None => return Ok(()),
                },
            };
            if let Request::Hello { from } = request {
                caller = from;
                continue;
            }
            if let (None, Some(node), true) = (&session, &self.node, is_for_clients(&request)) {
                session = Some(Session::new(node));
                deposed = Some(node.deposed());
            }
            let is_client = session.is_some();
            let reply = tokio::select! {
                reply = self.handle(&caller, &mut session, request) => reply?,
                () = is_deposed(&mut deposed, is_client) => {
                    let reply = Reply::info("the leader was deposed meanwhile");
                    return stream.get_mut().write_all(&line(&reply)).await;
                }
                () = is_revoked(&mut revoked, &caller) => return stream.get_mut().set_zero_linger(),
            };
            stream.get_mut().write_all(&line(&reply)).await?;
        }
    }

    async fn handle(
        &self,
        caller: &str,
        session: &mut Option<Session>,
        request: Request,
    ) -> io::Result<Reply> {
        let absent = || {
            Ok(Reply::fail(format!("{} has no role that handles this request", self.config.name)))
        };
        match request {
            Request::Renewal { .. } => match &self.observer {
                Some(observer) => Ok(observer.handle(request).await),
                None => absent(),
            },
            Request::VolumeWrite { .. }
            | Request::VolumeRead { .. }
            | Request::Revoke { .. }
            | Request::Admit { .. } => match &self.volume {
                Some(volume) => Ok(volume.handle(caller, request)),
                None => absent(),
            },
            Request::Perform { .. } => match &self.external {
                Some(external) => Ok(external.handle(request)),
                None => absent(),
            },
            request => match (&self.node, session) {
                (Some(node), Some(session)) if is_for_clients(&request) => {
                    Ok(node.serve(session, request).await)
                }
                (Some(node), _) => Ok(node.handle(request).await),
                (None, _) if matches!(request, Request::Status) => Ok(Reply::Status {
                    node: self.config.name.clone(),
                    leads: false,
                    term: 0,
                    last_index: 0,
                    last_term: 0,
                    commit: 0,
                }),
                (None, _) => absent(),
            },
        }
    }
}

/// Returns whether a request comes from a client, whose connection ends when the leader is deposed.
fn is_for_clients(request: &Request) -> bool {
    matches!(
        request,
        Request::Read { .. }
            | Request::Write { .. }
            | Request::Cas { .. }
            | Request::Append { .. }
            | Request::List { .. }
            | Request::Acquire { .. }
            | Request::Renew { .. }
            | Request::Release { .. }
            | Request::Put { .. }
            | Request::Get
            | Request::Call { .. }
    )
}

/// Resolves when the node is deposed, if this is a client connection.
async fn is_deposed(deposed: &mut Option<watch::Receiver<u64>>, is_client: bool) {
    match deposed {
        // An error means that the node is gone, and the process with it.
        Some(deposed) if is_client => drop(deposed.changed().await),
        _ => std::future::pending().await,
    }
}

/// Resolves when the volume revokes the caller's access.
async fn is_revoked(revoked: &mut Option<watch::Receiver<BTreeSet<String>>>, caller: &str) {
    match revoked {
        Some(revoked) => drop(revoked.wait_for(|revoked| revoked.contains(caller)).await),
        None => std::future::pending().await,
    }
}
