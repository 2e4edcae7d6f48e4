//! The commands with which a store's manual changes the members of a cluster.

use std::collections::BTreeMap;
use std::time::Duration;

/// The name of the fault that removes a member and adds it back.
pub const MEMBERSHIP_FAULT: &str = "remove-member";

/// The way in which nodes leave and join a running cluster. Its scripts run as root, contain no
/// secrets, and may be repeated after a failure.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Membership {
    /// Whether a node has to be stopped before it is removed.
    pub stop_first: bool,
    /// Whether a node has to run before it is added.
    pub start_first: bool,
    /// Whether a node returns with empty data directories.
    pub wipe: bool,
    /// The time limit of each script.
    pub timeout: Duration,
    /// The scripts that run on each replica, by its name.
    pub scripts: BTreeMap<String, MembershipScripts>,
}

impl Membership {
    /// Returns whether it has a command that removes a member, besides the one that lists them.
    pub fn can_remove(&self) -> bool {
        // A single replica has nobody to remove, which is for the fault to say.
        self.scripts.len() == 1 || self.scripts.values().any(|scripts| !scripts.remove.is_empty())
    }
}

/// The scripts with which one member inspects and changes the membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MembershipScripts {
    /// Prints the name or address of each member. It fails rather than print an outdated list.
    pub list: String,
    /// Removes another node, by that node's name. Empty if the system only lists its members.
    pub remove: BTreeMap<String, String>,
    /// Adds another node, by that node's name. Empty if a node joins by itself when it starts.
    pub add: BTreeMap<String, String>,
}
