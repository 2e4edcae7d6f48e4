//! Looking up the node's users.

use serde::{Deserialize, Serialize};

use super::tool::Tool;
use crate::{AgentError, Result};

/// A user and a group, by number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl Owner {
    /// Returns a user with their login group. This asks id(1), because a static program cannot load
    /// the modules through which a machine may get its users, such as that for LDAP.
    pub(crate) fn of_user(user: &str) -> Result<Self> {
        let id = |flag| {
            let output = Tool::new("id").args([flag, "--", user]).run()?;
            output.trim().parse().map_err(|error| AgentError::new(format!("look up {user}"), error))
        };
        Ok(Self { uid: id("-u")?, gid: id("-g")? })
    }

    /// Parses `UID:GID`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (uid, gid) = text.trim().split_once(':')?;
        Some(Self { uid: uid.parse().ok()?, gid: gid.parse().ok()? })
    }
}
