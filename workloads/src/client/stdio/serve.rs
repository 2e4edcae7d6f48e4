//! The program's side of the stdio protocol, which lets a built-in client run on a node.

use std::io;
use std::time::Duration;

use crate::client::shapes::check_reply;
use deposed_core::{
    Client, ClientError, ClientKind, EndpointConfig, GARBLED, Invocation, StatusError,
};
use deposed_history::Value;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

use super::protocol::{Hello, Request, VERSION};
use super::status::{PRIMARIES, READY};

/// Serves requests from standard input with the client named `kind`, connected to `addr`.
///
/// # Errors
/// If the arguments or the requests are malformed, or standard output is closed.
pub async fn serve_client(
    kinds: &[ClientKind],
    kind: &str,
    addr: &str,
    timeout_ms: u64,
) -> io::Result<()> {
    let unknown = || io::Error::other(format!("there is no built-in client `{kind}`"));
    let kind = kinds.iter().find(|known| known.name == kind).ok_or_else(unknown)?;
    let addr = addr.parse().map_err(io::Error::other)?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let Some(hello) = lines.next_line().await? else { return Ok(()) };
    let Hello { process, settings, .. } = serde_json::from_str(&hello)?;
    let config = EndpointConfig {
        addr,
        settings,
        timeout: Duration::from_millis(timeout_ms),
        service: None,
    };
    let endpoint = match (kind.endpoint)(config) {
        Ok(endpoint) => endpoint,
        // The controller shows a malformed handshake to the user.
        Err(error) => return send(json!({ "error": error.to_string() })).await,
    };
    send(json!({ "hello": VERSION, "supports": kind.supports })).await?;
    // Connect lazily, so that a node that is down fails operations instead of ending the program.
    let mut client: Option<Box<dyn Client>> = None;
    while let Some(line) = lines.next_line().await? {
        let Request { id, f, value, patience_ms, read_back } = serde_json::from_str(&line)?;
        let patience = patience_ms.map(Duration::from_millis);
        let op =
            Invocation { patience, is_read_back: read_back, ..Invocation::new(f, value.into()) };
        let result = match (&*op.name, endpoint.status_query(), &mut client) {
            (READY, Some(status_query), _) => {
                status_query.ready().await.map(|()| Value::Nil).map_err(refusal)
            }
            (PRIMARIES, Some(status_query), _) => {
                status_query.primaries().await.map(|reports| json!(reports).into()).map_err(refusal)
            }
            (.., Some(client)) => client.invoke(&op).await,
            (.., None) => match endpoint.connect(process).await {
                Ok(connected) => client.insert(connected).invoke(&op).await,
                Err(error) => Err(error),
            },
        };
        send(match result {
            // A built-in client passes on what it cannot parse. That is no error in the protocol.
            Ok(value) if check_reply(&op, Some(value.clone())).is_err() => {
                let value = deposed_core::excerpt(&value.to_string(), 200);
                json!({ "id": id, "type": "info", "error": format!("{GARBLED}{value}") })
            }
            Ok(value) => {
                let server = client.as_ref().and_then(|client| client.server());
                let mut reply = server.map_or(json!({}), |server| json!(server.to_value()));
                (reply["id"], reply["type"], reply["value"]) =
                    (json!(id), json!("ok"), json!(value));
                reply
            }
            Err(ClientError::Protocol(error)) => json!({ "error": error }),
            Err(ClientError::Indefinite(error)) => {
                json!({ "id": id, "type": "info", "error": error })
            }
            Err(error) => json!({ "id": id, "type": "fail", "error": error.to_string() }),
        })
        .await?;
    }
    if let Some(mut client) = client {
        client.close().await;
    }
    Ok(())
}

/// Turns the failure of a status query into a reply that does not have the program replaced.
fn refusal(error: StatusError) -> ClientError {
    match error {
        StatusError::Failed(reason) | StatusError::NotReady(reason) => {
            ClientError::Definite(reason)
        }
        StatusError::Broken(reason) => ClientError::Protocol(reason),
    }
}

async fn send(message: serde_json::Value) -> io::Result<()> {
    let mut stdout = tokio::io::stdout();
    stdout.write_all(format!("{message}\n").as_bytes()).await?;
    stdout.flush().await
}
