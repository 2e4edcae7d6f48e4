//! Tests of error classification and of the status query, against a gRPC server that fails in scripted ways.

use std::collections::BTreeMap;
use std::net::Shutdown;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes};
use deposed_core::{Client, ClientError, Endpoint, EndpointConfig, Invocation};
use deposed_history::Value;
use h2::Reason;
use h2::server::SendResponse;
use http::{HeaderMap, Response};
use prost::Message;
use tokio::net::{TcpListener, TcpStream};

use super::client::KIND;
use super::connection::RECONNECT_DELAY;
use super::messages::{Header, KeyValue, RangeResponse, StatusResponse};

/// The timeout of requests that are not meant to time out.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The server's response to every request.
#[derive(Debug, Clone)]
enum Script {
    /// A message, then `grpc-status` 0.
    Answer(Vec<u8>),
    /// `grpc-status` in the headers, as for errors before any message.
    Status(u32, &'static str),
    /// Half an answer, then an error status.
    LateStatus(u32, &'static str),
    /// A message and no status.
    NoTrailers,
    /// An HTTP error status.
    Http(u16),
    /// RST_STREAM.
    Reset(Reason),
    /// The connection breaks once the request is read.
    Hangup,
    /// No response.
    Silence,
    /// One of these for each request.
    InTurn(Vec<Script>),
}

/// A server that plays one script for every request, and counts them.
async fn server(script: Script) -> (Arc<dyn Endpoint>, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let timeout = if matches!(script, Script::Silence) { Duration::from_secs(1) } else { TIMEOUT };
    let endpoint = endpoint(&listener, timeout);
    let seen = Arc::new(AtomicUsize::new(0));
    let count = seen.clone();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(serve(stream, script.clone(), count.clone()));
        }
    });
    (endpoint, seen)
}

fn endpoint(listener: &TcpListener, timeout: Duration) -> Arc<dyn Endpoint> {
    let addr = listener.local_addr().unwrap();
    (KIND.endpoint)(EndpointConfig { addr, settings: BTreeMap::new(), timeout, service: None })
        .unwrap()
}

/// Makes a listener's address refuse connections. Closing it is not enough: a process that another
/// test is just starting has a copy of every descriptor. The listener needs an IP address of its
/// own, or another test may get its port.
fn stop_listening(listener: TcpListener) {
    let socket = std::net::TcpStream::from(OwnedFd::from(listener.into_std().unwrap()));
    socket.shutdown(Shutdown::Both).unwrap();
}

async fn serve(stream: TcpStream, script: Script, seen: Arc<AtomicUsize>) {
    let mut connection = h2::server::handshake(stream).await.unwrap();
    let mut held = Vec::new();
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let number = seen.fetch_add(1, Ordering::Relaxed);
        assert_eq!(request.headers()["content-type"], "application/grpc");
        match &script {
            Script::Hangup => return,
            Script::Silence => held.push((request, respond)),
            Script::InTurn(scripts) => play(&scripts[number], &mut respond),
            script => play(script, &mut respond),
        }
    }
}

fn play(script: &Script, respond: &mut SendResponse<Bytes>) {
    let ok = || Response::builder().status(200).body(()).unwrap();
    let trailers = |code: u32, message: &str| {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", code.into());
        trailers.insert("grpc-message", message.parse().unwrap());
        trailers
    };
    match script {
        Script::Answer(message) => {
            let mut body = respond.send_response(ok(), false).unwrap();
            body.send_data(frame(message), false).unwrap();
            body.send_trailers(trailers(0, "")).unwrap();
        }
        Script::Status(code, message) => {
            let mut response = ok();
            *response.headers_mut() = trailers(*code, message);
            respond.send_response(response, true).unwrap();
        }
        Script::LateStatus(code, message) => {
            let mut body = respond.send_response(ok(), false).unwrap();
            body.send_data(Bytes::from_static(&[0, 0]), false).unwrap();
            body.send_trailers(trailers(*code, message)).unwrap();
        }
        Script::NoTrailers => {
            let mut body = respond.send_response(ok(), false).unwrap();
            body.send_data(frame(&[]), true).unwrap();
        }
        Script::Http(status) => {
            let response = Response::builder().status(*status).body(()).unwrap();
            respond.send_response(response, true).unwrap();
        }
        Script::Reset(reason) => respond.send_reset(*reason),
        Script::Hangup | Script::Silence | Script::InTurn(_) => unreachable!("not answers"),
    }
}

fn frame(message: &[u8]) -> Bytes {
    let mut frame = Vec::new();
    frame.put_u8(0);
    frame.put_u32(message.len() as u32);
    frame.put_slice(message);
    frame.into()
}

fn read() -> Invocation {
    Invocation::new("read", Value::pair("k", Value::Nil))
}

fn write() -> Invocation {
    Invocation::new("write", Value::pair("k", 1))
}

fn cas() -> Invocation {
    Invocation::new("cas", Value::pair("k", Value::pair(1, 2)))
}

async fn client(endpoint: &Arc<dyn Endpoint>) -> Box<dyn Client> {
    endpoint.connect(0).await.unwrap()
}

#[tokio::test]
async fn errors_after_sending_are_indefinite_for_writes_and_never_retried() {
    let scripts = [
        Script::Status(14, "etcdserver: request timed out"),
        Script::Status(14, "etcdserver: leader changed"),
        Script::LateStatus(2, "raft proposal dropped"),
        Script::Status(8, "etcdserver: mvcc: database space exceeded"),
        Script::Status(4, "context deadline exceeded"),
        Script::NoTrailers,
        Script::Answer(b"\xff\xff".to_vec()),
        Script::Http(503),
        Script::Reset(Reason::CANCEL),
        Script::Reset(Reason::INTERNAL_ERROR),
        Script::Hangup,
        Script::Silence,
    ];
    for script in scripts {
        let (endpoint, seen) = server(script.clone()).await;
        for op in [write(), cas()] {
            let answer = client(&endpoint).await.invoke(&op).await;
            assert!(matches!(answer, Err(ClientError::Indefinite(_))), "{script:?}: {answer:?}");
        }
        let answer = client(&endpoint).await.invoke(&read()).await;
        assert!(matches!(answer, Err(ClientError::Definite(_))), "{script:?}: {answer:?}");
        assert_eq!(seen.load(Ordering::Relaxed), 3, "{script:?}");
    }
}

#[tokio::test]
async fn refusals_are_definite() {
    let scripts = [
        Script::Status(3, "etcdserver: request is too large"),
        Script::Status(7, "etcdserver: permission denied"),
        Script::Status(16, "etcdserver: invalid auth token"),
        Script::Status(8, "etcdserver: too many requests"),
        Script::Status(12, "unknown service etcdserverpb.KV"),
    ];
    for script in scripts {
        let (endpoint, seen) = server(script.clone()).await;
        let answer = client(&endpoint).await.invoke(&write()).await;
        assert!(matches!(answer, Err(ClientError::Definite(_))), "{script:?}: {answer:?}");
        assert_eq!(seen.load(Ordering::Relaxed), 1, "{script:?}");
    }
}

#[tokio::test]
async fn a_refused_connection_is_definite() {
    let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
    let endpoint = endpoint(&listener, TIMEOUT);
    stop_listening(listener);
    let refused = endpoint.connect(0).await.err();
    let Some(ClientError::Definite(why)) = refused else { panic!("{refused:?}") };
    assert!(why.contains("refused"), "{why}");
}

#[tokio::test]
async fn a_failure_to_reconnect_is_definite_and_delayed() {
    let listener = TcpListener::bind("127.0.0.3:0").await.unwrap();
    let mut client = client(&endpoint(&listener, TIMEOUT)).await;
    stop_listening(listener);
    assert!(client.invoke(&read()).await.is_err());
    let start = Instant::now();
    for _ in 0..2 {
        let answer = client.invoke(&write()).await;
        assert!(matches!(answer, Err(ClientError::Definite(_))), "{answer:?}");
    }
    assert!(start.elapsed() >= RECONNECT_DELAY);
}

#[tokio::test]
async fn a_corrupt_value_reaches_the_history() {
    let kvs = vec![KeyValue { value: "x7".into(), ..KeyValue::default() }];
    let (endpoint, _) = server(Script::Answer(RangeResponse { kvs }.encode_to_vec())).await;
    assert_eq!(client(&endpoint).await.invoke(&read()).await, Ok(Value::pair("k", "x7")));
}

#[tokio::test]
async fn a_new_leader_is_not_reported_in_its_predecessors_term() {
    let status = |raft_term| {
        let header = Header { member_id: 1, ..Header::default() };
        Script::Answer(StatusResponse { header, leader: 1, raft_term }.encode_to_vec())
    };
    let read = || Script::Answer(RangeResponse::default().encode_to_vec());
    let no_quorum = Script::Status(14, "etcdserver: request timed out");
    for replies in [vec![status(2), no_quorum], vec![status(2), read(), status(3)]] {
        let (endpoint, _) = server(Script::InTurn(replies)).await;
        let reports = endpoint.status_query().unwrap().primaries().await.unwrap();
        assert_eq!(reports, deposed_core::PrimaryReport::own(true, None));
    }
}
