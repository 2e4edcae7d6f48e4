//! The first request on a connection that replaces another.

use serde::{Deserialize, Serialize};

use crate::session::Session;
use crate::{Process, Request, Result};

/// Ends the session of a connection that the controller has given up. A request may still be
/// buffered there, for example after the node was frozen.
#[derive(Debug, Serialize, Deserialize)]
pub struct EndSession {
    /// The process from that session's greeting.
    pub process: Process,
}

impl Request for EndSession {
    type Reply = ();

    fn execute(self, session: &Session, _: Vec<u8>) -> Result<()> {
        session.end_other(self.process)
    }
}
