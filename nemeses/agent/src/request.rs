//! The interface that every request of the controller implements.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::session::Session;

/// The time limit of a request that sets none.
pub(crate) const TIME_LIMIT: Duration = Duration::from_secs(30);

/// Something that the controller can ask of a node.
pub trait Request: Listed + Serialize + DeserializeOwned + Send {
    /// The answer if it succeeds.
    type Reply: Serialize + DeserializeOwned + Send;

    /// The time for which the controller waits for the reply.
    const TIME_LIMIT: Duration = TIME_LIMIT;

    /// Returns that time, for a request in which it depends on the contents.
    fn time_limit(&self) -> Duration {
        Self::TIME_LIMIT
    }

    /// Returns whether the request may be sent again after a lost connection.
    fn is_idempotent(&self) -> bool {
        true
    }

    /// Carries the request out on the node. `input` is the binary data that came with it.
    ///
    /// # Errors
    /// If it failed, possibly after taking partial effect.
    fn execute(self, session: &Session, input: Vec<u8>) -> Result<Self::Reply>;
}

/// The entry of a [`Request`] in the table of `dispatch.rs`.
pub trait Listed {
    /// The name under which it is sent.
    const NAME: &'static str;
    /// The request's effect on the node.
    const KIND: RequestKind;
}

/// The effect of a request on a node, which decides who may send it and when it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestKind {
    /// It changes nothing, so it needs no claim.
    Read,
    /// It takes, renews or releases the claim itself.
    Claim,
    /// It changes the node, which nobody else may have claimed.
    Change,
    /// A change that waits for the earlier ones of this kind, so that no undo overtakes its fault.
    Fault,
}

/// Any bytes in a reply. They are serialized in base 64.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Bytes(pub Vec<u8>);

impl From<Bytes> for String {
    fn from(bytes: Bytes) -> Self {
        BASE64_STANDARD.encode(bytes.0)
    }
}

impl TryFrom<String> for Bytes {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> std::result::Result<Self, Self::Error> {
        BASE64_STANDARD.decode(text).map(Self)
    }
}
