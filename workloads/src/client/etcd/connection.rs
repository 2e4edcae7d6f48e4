//! A gRPC connection to one etcd member, with optional TLS and password authentication.

use std::net::SocketAddr;
use std::time::Duration;

use deposed_core::{ClientError, EndpointConfig, SettingError};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status, Streaming};
use tonic_prost::ProstCodec;

use super::errors::{classify, definite, root_cause};
use super::messages::{Authenticate, Rpc};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The delay after a failure, so that a node that is down does not flood the history.
pub(super) const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// A connection that is opened on first use, and again after any error.
#[derive(Clone)]
pub(super) struct Connection {
    endpoint: Endpoint,
    login: Option<Authenticate>,
    channel: Option<AuthenticatedChannel>,
    reconnect_at: Instant,
    deadline: Instant,
}

#[derive(Clone)]
struct AuthenticatedChannel {
    grpc: Grpc<Channel>,
    token: Option<AsciiMetadataValue>,
}

impl Connection {
    pub(super) fn new(addr: SocketAddr, config: &EndpointConfig) -> Result<Self, SettingError> {
        let endpoint = match tls_config(addr, config)? {
            Some(tls) => {
                Endpoint::from_shared(format!("https://{addr}")).and_then(|e| e.tls_config(tls))
            }
            None => Endpoint::from_shared(format!("http://{addr}")),
        };
        let endpoint = endpoint
            .map_err(|error| SettingError(root_cause(&error)))?
            .connect_timeout(CONNECT_TIMEOUT);
        let login = match config.optional("user") {
            Some(name) => {
                Some(Authenticate { name: name.into(), password: config.required("password")? })
            }
            None => None,
        };
        let now = Instant::now();
        Ok(Self { endpoint, login, channel: None, reconnect_at: now, deadline: now })
    }

    /// Sets the time that the following requests may take together.
    pub(super) fn allow(&mut self, timeout: Duration) -> &mut Self {
        self.deadline = Instant::now() + timeout;
        self
    }

    pub(super) async fn open(&mut self) -> Result<(), ClientError> {
        self.channel = Some(self.take_channel().await?);
        Ok(())
    }

    /// Sends a request that does not change the data under test.
    pub(super) async fn query<R: Rpc>(&mut self, request: R) -> Result<R::Response, ClientError> {
        self.mutate(request).await.map_err(definite)
    }

    /// Sends a request that may change data.
    pub(super) async fn mutate<R: Rpc>(&mut self, request: R) -> Result<R::Response, ClientError> {
        let mut channel = self.take_channel().await?;
        let response = by_deadline(self.deadline, channel.unary(request)).await?;
        self.channel = Some(channel);
        Ok(response)
    }

    /// Sends one request and leaves the stream open for any number of responses.
    pub(super) async fn subscribe<R: Rpc>(
        &mut self,
        request: R,
    ) -> Result<Streaming<R::Response>, ClientError> {
        let mut channel = self.take_channel().await?;
        let call = async {
            let request = channel.prepare(stream::iter([request]).chain(stream::pending())).await?;
            let path = PathAndQuery::from_static(R::PATH);
            channel.grpc.streaming(request, path, ProstCodec::default()).await
        };
        let response = by_deadline(self.deadline, call).await.map_err(definite)?;
        self.channel = Some(channel);
        Ok(response.into_inner())
    }

    /// Takes the open channel or opens one. Callers put it back only after a success.
    async fn take_channel(&mut self) -> Result<AuthenticatedChannel, ClientError> {
        if self.channel.is_none() {
            sleep_until(self.reconnect_at).await;
        }
        self.reconnect_at = Instant::now() + RECONNECT_DELAY;
        if let Some(channel) = self.channel.take() {
            return Ok(channel);
        }
        let connect = async {
            let channel = self.endpoint.connect().await;
            let grpc = Grpc::new(channel.map_err(|error| Status::unavailable(root_cause(&error)))?);
            let grpc = grpc.max_decoding_message_size(usize::MAX);
            let mut channel = AuthenticatedChannel { grpc, token: None };
            if let Some(login) = self.login.clone() {
                channel.token = channel.unary(login).await?.token.parse().ok();
            }
            Ok(channel)
        };
        let channel = by_deadline(self.deadline, connect).await;
        channel.map_err(|error| definite(format!("connect to {}: {error}", self.endpoint.uri())))
    }
}

impl AuthenticatedChannel {
    async fn prepare<T>(&mut self, body: T) -> Result<Request<T>, Status> {
        self.grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        let mut request = Request::new(body);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(request)
    }

    async fn unary<R: Rpc>(&mut self, request: R) -> Result<R::Response, Status> {
        let request = self.prepare(request).await?;
        let path = PathAndQuery::from_static(R::PATH);
        Ok(self.grpc.unary(request, path, ProstCodec::default()).await?.into_inner())
    }
}

async fn by_deadline<T>(
    deadline: Instant,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, ClientError> {
    match timeout_at(deadline, call).await {
        Ok(result) => result.map_err(|status| classify(&status)),
        Err(_) => Err(ClientError::Indefinite("timed out".into())),
    }
}

fn tls_config(
    addr: SocketAddr,
    config: &EndpointConfig,
) -> Result<Option<ClientTlsConfig>, SettingError> {
    let read = |setting| {
        let path: String = config.required(setting)?;
        std::fs::read(&path)
            .map_err(|error| SettingError::unusable(setting, format!("read {path}: {error}")))
    };
    let has_identity = config.optional("cert_file").or(config.optional("key_file")).is_some();
    if !has_identity && config.optional("ca_file").is_none() {
        return Ok(None);
    }
    let name = config.optional("server_name").map_or_else(|| addr.ip().to_string(), str::to_owned);
    let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(read("ca_file")?));
    if has_identity {
        tls = tls.identity(Identity::from_pem(read("cert_file")?, read("key_file")?));
    }
    Ok(Some(tls.domain_name(name)))
}
