//! The links between nodes on which active faults lose or hold packets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use crate::lock;

/// A link as the names of its two ends.
type Link = (String, String);

/// The links that each active injection obstructs. A healed link has to answer pings only if no other
/// injection is still on it. Clones share the record.
#[derive(Clone, Default)]
pub struct ObstructedLinks(Arc<Mutex<BTreeMap<String, BTreeSet<Link>>>>);

impl ObstructedLinks {
    pub(crate) fn add<'a>(&self, injection: &str, links: impl Iterator<Item = (&'a str, &'a str)>) {
        let links = links.map(|(first, second)| (first.to_owned(), second.to_owned()));
        lock(&self.0).insert(injection.into(), links.collect());
    }

    pub(crate) fn remove(&self, injection: &str) {
        lock(&self.0).remove(injection);
    }

    /// Returns whether either direction between two nodes is obstructed.
    pub(crate) fn separate(&self, first: &str, second: &str) -> bool {
        let directions = [(first.into(), second.into()), (second.into(), first.into())];
        lock(&self.0).values().flatten().any(|link| directions.contains(link))
    }
}
