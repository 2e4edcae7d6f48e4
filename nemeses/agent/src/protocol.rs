//! The messages between the controller and the agent. Each is one line of JSON.
//!
//! The agent begins with a [`Message::Greeting`]. The controller then sends any number of
//! [`Envelope`]s, without waiting for replies, and each gets one [`Message::Reply`] with its id.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::member::Member;
use crate::{AgentError, Process};

/// The time between two [`Message::Heartbeat`]s.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A [request](crate::Request) on its way to the agent. The line is followed by its binary input.
#[derive(Debug, Serialize, Deserialize)]
pub struct Envelope {
    /// A number that no other request of the connection has.
    pub id: u64,
    /// The token of the sender's [claim](crate::claim), if it has one.
    pub token: Option<u64>,
    /// The member that the request is for, unless it is for the host itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<Member>,
    /// The [name](crate::Listed::NAME) of the request's type.
    pub name: String,
    /// The request.
    pub body: Box<RawValue>,
    /// The length of the input in bytes.
    pub input_length: usize,
}

/// A line from the agent.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Message {
    /// The agent has started.
    Greeting {
        /// Its process, by which the next connection can [end](crate::EndSession) this one.
        process: Process,
        /// The user that it runs as.
        uid: u32,
    },
    /// The connection is alive.
    Heartbeat,
    /// A request has ended.
    Reply {
        /// The [`Envelope::id`].
        id: u64,
        /// The request's [reply](crate::Request::Reply), or the reason why there is none.
        result: Result<Box<RawValue>, Rejection>,
    },
}

/// The reason why a request has no reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rejection {
    /// Somebody else has claimed the node, so nothing was done. The text names them.
    Fenced(String),
    /// The request failed.
    Failed(AgentError),
}
