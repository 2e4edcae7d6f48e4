//! The messages of the stdio protocol, and the controller's side of the exchange.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{Client, ClientError, Invocation, MemberNames, Node, OpSet, UNPARSED};
use deposed_history::{PRECONDITION, Server, Value};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::json;

use super::spec::ClientSpec;
use crate::client::shapes::{check_reply, with_server};

pub(super) const VERSION: u32 = 1;
/// The time allowed for the handshake. Interpreters start slowly on a busy machine.
pub(super) const HELLO_TIMEOUT: Duration = Duration::from_secs(20);
/// The operation that a program lists if it wants to load its driver before any operation is timed.
const WARM_UP: &str = "warm-up";

/// The reason why a program gave no reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoReply {
    /// It ended, perhaps on something that the store had returned.
    #[error("{0}")]
    Ended(String),
    /// It took too long, or could not be reached.
    #[error("{0}")]
    Silent(String),
}

/// A running client program. Dropping it kills its whole process tree, unless it is only a
/// [session](super::sessions).
#[async_trait]
pub(super) trait Program: Send {
    /// Sends one line and waits for one in reply.
    async fn exchange(&mut self, line: &str, timeout: Duration) -> Result<String, NoReply>;

    /// Stops or resumes all of the program's processes.
    async fn set_suspended(&mut self, suspended: bool);

    /// The most recent output on standard error.
    async fn stderr(&mut self) -> String;

    /// Closes standard input and gives the program a moment to exit.
    async fn close(&mut self);

    /// Kills the program, even if this is only a session.
    async fn crash(self: Box<Self>) {}

    /// As [`Client::is_session`].
    fn is_session(&self) -> bool {
        false
    }

    /// Whether its processes serve other sessions too.
    fn is_shared(&self) -> bool {
        false
    }
}

/// The first line sent to a program.
#[derive(Serialize, Deserialize)]
pub(super) struct Hello {
    hello: u32,
    node: Node,
    nodes: Vec<Node>,
    pub(super) process: u32,
    pub(super) settings: BTreeMap<String, String>,
}

#[derive(Deserialize)]
pub(super) struct HelloReply {
    hello: u32,
    pub(super) supports: OpSet,
    #[serde(default)]
    pub(super) forks: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Request {
    pub(super) id: u64,
    pub(super) f: String,
    pub(super) value: serde_json::Value,
    /// As [`Invocation::patience`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) patience_ms: Option<u64>,
    /// As [`Invocation::is_read_back`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) read_back: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reply {
    id: u64,
    r#type: ReplyType,
    #[serde(default, deserialize_with = "present")]
    value: Option<Value>,
    error: Option<String>,
    node: Option<String>,
    epoch: Option<u64>,
    #[serde(default)]
    role: Role,
}

#[derive(Deserialize, Default, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
enum Role {
    #[default]
    Leader,
    Follower,
}

impl Reply {
    fn server(&self) -> Option<Server<'_>> {
        let leader = self.role == Role::Leader;
        Some(Server { node: self.node.as_deref()?, epoch: self.epoch, leader })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum ReplyType {
    Ok,
    Fail,
    Info,
}

/// Distinguishes `"value": null`, an empty queue for example, from a missing field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Value>, D::Error> {
    serde_json::Value::deserialize(field).map(|json| Some(json.into()))
}

/// Returns a command for messages. An argument may be a whole script.
pub(super) fn shown_command(argv: &[String]) -> String {
    let words = argv.iter().map(|word| if word.contains('\n') { "..." } else { word.as_str() });
    Vec::from_iter(words).join(" ")
}

/// Greets a program that was started as `command`, and warms it up if it asks for that.
pub(super) async fn prepare(
    program: &mut dyn Program,
    command: &str,
    spec: &ClientSpec,
    process: u32,
) -> Result<HelloReply, ClientError> {
    let hello = greet(program, command, spec, process).await?;
    if !hello.supports.contains(WARM_UP) {
        return Ok(hello);
    }
    let why = match ask(program, WARM_UP, json!(null), HELLO_TIMEOUT).await {
        Ok(Ok(())) => return Ok(hello),
        // Its node may be down, and the driver is loaded all the same.
        Ok(Err(ClientError::Definite(why))) => {
            tracing::info!(node = %spec.node.name, process, "client: `{WARM_UP}` failed: {why}");
            return Ok(hello);
        }
        Ok(Err(error @ ClientError::Protocol(_))) => return Err(error),
        Ok(Err(error)) => error.to_string(),
        Err(no_reply) => no_reply.to_string(),
    };
    let why = format!("`{command}` did not finish `{WARM_UP}`: {why}");
    Err(ClientError::Definite(with_stderr(why, program).await))
}

/// Makes a request that concerns the program itself, and is no part of the history.
pub(super) async fn ask(
    program: &mut dyn Program,
    f: &str,
    value: serde_json::Value,
    limit: Duration,
) -> Result<Result<(), ClientError>, NoReply> {
    let request = json!(Request { id: 0, f: f.into(), value, patience_ms: None, read_back: false });
    let line = program.exchange(&request.to_string(), limit).await?;
    Ok(match serde_json::from_str(&line) {
        Ok(Reply { r#type: ReplyType::Ok, .. }) => Ok(()),
        Ok(Reply { r#type: ReplyType::Fail, error, .. }) => {
            Err(ClientError::Definite(error.unwrap_or_default()))
        }
        Ok(Reply { error, .. }) => Err(ClientError::Indefinite(error.unwrap_or_default())),
        Err(why) => Err(ClientError::Protocol(format!(
            "the reply to `{f}` was `{}`: {why}",
            excerpt(&line)
        ))),
    })
}

/// Exchanges `hello` with a program that was started as `command`, or with one of its sessions.
pub(super) async fn greet(
    program: &mut dyn Program,
    command: &str,
    spec: &ClientSpec,
    process: u32,
) -> Result<HelloReply, ClientError> {
    let ClientSpec { node, nodes, settings, supports, .. } = spec.clone();
    let hello = json!(Hello { hello: VERSION, node, nodes, process, settings });
    let line = match program.exchange(&hello.to_string(), HELLO_TIMEOUT).await {
        Ok(line) => line,
        // Not a protocol error: a program may exit because its node is down.
        Err(why) => {
            let why = format!("`{command}` did not get as far as `hello`: {why}");
            return Err(ClientError::Definite(with_stderr(why, program).await));
        }
    };
    let problem = match serde_json::from_str::<HelloReply>(&line) {
        Err(error) => error.to_string(),
        Ok(reply) if reply.hello != VERSION => "unknown protocol version".into(),
        Ok(reply) => match supports.iter().find(|name| !reply.supports.contains(*name)) {
            Some(name) => format!("`{name}` is missing, although system.toml declares it"),
            None => return Ok(reply),
        },
    };
    let line = excerpt(&line);
    let expected = json!({ "hello": VERSION, "supports": supports });
    let why = format!("`{command}` started with `{line}`: {problem}; expected {expected}");
    Err(ClientError::Protocol(with_stderr(why, program).await))
}

/// Returns the client for a program or a session that has been greeted.
pub(super) fn client_of(program: Box<dyn Program>, spec: &ClientSpec) -> Box<dyn Client> {
    Box::new(ProgramClient {
        program: Some(program),
        op_timeout: spec.op_timeout,
        nodes: spec.nodes.clone(),
        member_names: spec.member_names.clone(),
        last_id: 0,
        last_reply: None,
        suspended: false,
    })
}

struct ProgramClient {
    program: Option<Box<dyn Program>>,
    op_timeout: Duration,
    nodes: Vec<Node>,
    member_names: Option<MemberNames>,
    last_id: u64,
    last_reply: Option<Reply>,
    suspended: bool,
}

impl ProgramClient {
    /// Takes the program and resumes it. It is put back only after a clean exchange, so that a
    /// late reply can never be mistaken for the reply to the next request.
    async fn take_program(&mut self) -> Option<Box<dyn Program>> {
        let mut program = self.program.take()?;
        if self.suspended {
            program.set_suspended(false).await;
        }
        Some(program)
    }
}

#[async_trait]
impl Client for ProgramClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let Some(mut program) = self.take_program().await else {
            return Err(ClientError::Indefinite("the client was ended after an error".into()));
        };
        if (op.then_suspend || op.then_crash) && program.is_shared() {
            let why = "the workload suspends or crashes a thread that is not among its `isolated_threads`";
            return Err(ClientError::Protocol(why.into()));
        }
        self.last_id += 1;
        let id = self.last_id;
        let value = serde_json::json!(op.value);
        let patience_ms = op.patience.map(|time| time.as_millis() as u64);
        let request = json!(Request {
            id,
            f: op.name.to_string(),
            value,
            patience_ms,
            read_back: op.is_read_back
        })
        .to_string();
        let line = match program.exchange(&request, op.patience.unwrap_or(self.op_timeout)).await {
            Ok(line) => line,
            Err(no_reply) => {
                let why = match no_reply {
                    NoReply::Ended(why) => format!("{UNPARSED}{why}"),
                    NoReply::Silent(why) => why,
                };
                return Err(ClientError::Indefinite(with_stderr(why, &mut *program).await));
            }
        };
        let explain =
            |why| format!("the reply to {} was `{}`: {why}", excerpt(&request), excerpt(&line));
        let reply = parse_reply(id, &line, &self.nodes, self.member_names.as_ref())
            .map_err(|why| ClientError::Protocol(explain(why)))?;
        let value = reply.value.clone();
        let result = outcome(op, self.last_reply.insert(reply)).map_err(|why| match value {
            Some(value) => ClientError::WrongShape {
                value: excerpt(&json!(value).to_string()),
                reason: explain(why),
            },
            None => ClientError::Protocol(explain(why)),
        })?;
        self.suspended = op.then_suspend && result.is_ok();
        if self.suspended {
            program.set_suspended(true).await;
        }
        if op.then_crash {
            program.crash().await;
        } else if !matches!(result, Err(ClientError::Indefinite(_))) {
            self.program = Some(program);
        }
        result
    }

    fn server(&self) -> Option<Server<'_>> {
        self.last_reply.as_ref()?.server()
    }

    fn is_session(&self) -> bool {
        self.program.as_ref().is_some_and(|program| program.is_session())
    }

    async fn close(&mut self) {
        if let Some(mut program) = self.take_program().await {
            program.close().await;
        }
    }
}

/// Parses the reply to request `id`, or explains how the line violates the protocol.
fn parse_reply(
    id: u64,
    line: &str,
    nodes: &[Node],
    member_names: Option<&MemberNames>,
) -> Result<Reply, String> {
    let mut reply: Reply = serde_json::from_str(line).map_err(|error| {
        let example = json!({ "id": id, "type": "ok" });
        format!("{error}; a reply looks like {example}, and logging belongs on standard error")
    })?;
    if reply.id != id {
        return Err(format!("its id must be {id}"));
    }
    if let Some(word) = &reply.node {
        let node = nodes.iter().find(|node| *node.name == *word || node.addr.to_string() == *word);
        reply.node = match (node, member_names) {
            (Some(node), _) => Some(node.name.to_string()),
            // The orchestrator may not have told of a new container yet.
            (None, Some(names)) => names.find(word),
            (None, None) => {
                return Err("`node` must be the name or address of one of the `nodes`".into());
            }
        };
    } else if reply.epoch.is_some() {
        return Err("`epoch` needs `node`, the node that served the operation".into());
    }
    Ok(reply)
}

/// Takes the outcome of an operation from its reply, or explains why it has the wrong shape.
fn outcome(op: &Invocation, reply: &mut Reply) -> Result<Result<Value, ClientError>, String> {
    let error = reply.error.take().unwrap_or_else(|| "no reason given".into());
    Ok(match reply.r#type {
        ReplyType::Ok => {
            let value = check_reply(op, reply.value.take())?;
            Ok(with_server(op, value, reply.server()))
        }
        ReplyType::Fail if error == PRECONDITION => Err(ClientError::Precondition),
        ReplyType::Fail => Err(ClientError::Definite(error)),
        ReplyType::Info => Err(ClientError::Indefinite(error)),
    })
}

async fn with_stderr(message: String, program: &mut dyn Program) -> String {
    match program.stderr().await.trim() {
        "" => message,
        stderr => format!("{message}; its standard error ends with:\n{stderr}"),
    }
}

fn excerpt(line: &str) -> String {
    deposed_core::excerpt(line.trim_end(), 200)
}
