//! The layout of a cluster that spans several regions: which nodes are where, and how far apart.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use humantime_serde::re::humantime::{format_duration, parse_duration};
use serde::{Deserialize, Serialize};

use crate::{FaultSpec, InputError, Target};

const EXAMPLE: &str = "east=n1+n2,west=n3,east/west=40ms";
/// No two places on Earth are nearly as far apart.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(2);

/// Regions with their nodes and the round-trip times between them. The text form, in which it is also
/// serialized, is `east=n1+n2,west=n3,south=n4+n5,east/west=40ms,80ms`. A time without names is that of all
/// other pairs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Regions {
    nodes: BTreeMap<String, Vec<String>>,
    /// The names of each pair are in order.
    round_trips: BTreeMap<[String; 2], Duration>,
    other_round_trips: Option<Duration>,
}

impl Regions {
    /// Returns the name and the nodes of each region.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[String])> {
        self.nodes.iter().map(|(name, nodes)| (name.as_str(), &nodes[..]))
    }

    /// Returns the name of a node's region.
    pub fn region_of(&self, node: &str) -> Option<&str> {
        let mut regions = self.iter();
        Some(regions.find(|(_, nodes)| nodes.iter().any(|name| name == node))?.0)
    }

    /// Returns the time that is added to a round trip between two regions. Within one, it is zero.
    pub fn round_trip(&self, first: &str, second: &str) -> Duration {
        let named = self.round_trips.get(&pair(first, second)).copied();
        named.or(self.other_round_trips).filter(|_| first != second).unwrap_or_default()
    }

    /// Returns a message for each way in which the layout does not fit a cluster with these nodes.
    pub fn errors(&self, cluster: &[String]) -> Vec<String> {
        let mut errors = Vec::new();
        for (region, nodes) in self.iter() {
            if cluster.iter().any(|node| node == region) {
                errors.push(format!("--regions: `{region}` is the name of a node; choose another"));
            }
            for node in nodes.iter().filter(|node| !cluster.contains(node)) {
                let known = cluster.join(", ");
                errors.push(format!("--regions: there is no node `{node}`; the nodes are {known}"));
            }
        }
        for node in cluster.iter().filter(|node| self.region_of(node).is_none()) {
            errors.push(format!("--regions: {node} is in no region; add it to one"));
        }
        errors
    }

    /// Replaces the names of regions in the target of a fault by those of their nodes.
    pub fn expand(&self, spec: &FaultSpec) -> FaultSpec {
        let target = spec.target.as_ref().map(|target| self.expand_target(target));
        FaultSpec { target, ..spec.clone() }
    }

    fn expand_target(&self, target: &Target) -> Target {
        match target {
            Target::Between(sides) => {
                Target::between(self.expand_target(&sides[0]), self.expand_target(&sides[1]))
            }
            Target::Nodes(names) => {
                let nodes_of =
                    |name: &String| self.nodes.get(name).cloned().unwrap_or(vec![name.clone()]);
                Target::Nodes(names.iter().flat_map(nodes_of).collect())
            }
            other => other.clone(),
        }
    }

    fn add(&mut self, part: &str) -> Result<(), String> {
        let Some((name, value)) = part.split_once('=') else {
            self.other_round_trips = Some(parse_round_trip(part)?);
            return Ok(());
        };
        if let Some((first, second)) = name.split_once('/') {
            self.round_trips.insert(pair(first, second), parse_round_trip(value)?);
            return Ok(());
        }
        let is_word = name.starts_with(char::is_alphabetic)
            && name.chars().all(|c| c.is_alphanumeric() || c == '-' || c == '_');
        if !is_word || !matches!(Target::parse(name), Target::Nodes(_)) {
            return Err(format!(
                "`{name}` cannot name a region, since faults could not refer to it"
            ));
        }
        for node in value.split('+') {
            if let Some(region) = self.region_of(node) {
                return Err(format!("{node} is already in {region}"));
            }
            self.nodes.entry(name.into()).or_default().push(node.into());
        }
        Ok(())
    }

    fn check_pairs(&self) -> Result<(), String> {
        if self.nodes.len() < 2 {
            return Err(format!("expected at least two regions, as in {EXAMPLE}"));
        }
        for [first, second] in self.round_trips.keys() {
            if let Some(unknown) =
                [first, second].iter().find(|name| !self.nodes.contains_key(**name))
            {
                return Err(format!("there is no region `{unknown}`"));
            }
            if first == second {
                return Err(format!("{first}/{second}: the nodes of one region have no delay"));
            }
        }
        for first in self.nodes.keys() {
            for second in self.nodes.keys().filter(|second| first < *second) {
                let is_named = self.round_trips.contains_key(&pair(first, second));
                if !is_named && self.other_round_trips.is_none() {
                    return Err(format!("add a round-trip time such as {first}/{second}=40ms"));
                }
            }
        }
        Ok(())
    }
}

fn pair(first: &str, second: &str) -> [String; 2] {
    [first.min(second).into(), first.max(second).into()]
}

fn parse_round_trip(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(time) if time <= ROUND_TRIP_MAX => Ok(time),
        Ok(_) => Err(format!("a round trip of {text} is a fault; inject `packets:delay` instead")),
        Err(_) => Err(format!("`{text}` is no round-trip time; expected the like of {EXAMPLE}")),
    }
}

impl FromStr for Regions {
    type Err = InputError;

    fn from_str(text: &str) -> Result<Self, InputError> {
        let mut regions = Self::default();
        text.split(',').try_for_each(|part| regions.add(part.trim()))?;
        regions.check_pairs()?;
        Ok(regions)
    }
}

impl fmt::Display for Regions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = |time: Duration| format_duration(time).to_string().replace(' ', "");
        let mut parts =
            Vec::from_iter(self.iter().map(|(name, nodes)| format!("{name}={}", nodes.join("+"))));
        for ([first, second], &round_trip) in &self.round_trips {
            parts.push(format!("{first}/{second}={}", time(round_trip)));
        }
        parts.extend(self.other_round_trips.map(time));
        f.write_str(&parts.join(","))
    }
}

impl TryFrom<String> for Regions {
    type Error = InputError;

    fn try_from(text: String) -> Result<Self, InputError> {
        text.parse()
    }
}

impl From<Regions> for String {
    fn from(regions: Regions) -> Self {
        regions.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE: &str = "east=n1+n2,south=n4,west=n3,east/west=40ms,80ms";

    #[test]
    fn a_pair_has_its_own_time_or_else_the_common_one() {
        let regions: Regions = THREE.parse().unwrap();
        assert_eq!(regions.to_string(), THREE);
        let ms = |first, second| regions.round_trip(first, second).as_millis();
        assert_eq!([ms("west", "east"), ms("west", "south"), ms("east", "east")], [40, 80, 0]);
    }

    #[test]
    fn a_region_stands_for_its_nodes_in_a_fault() {
        let regions: Regions = THREE.parse().unwrap();
        let expand = |spec: &str| regions.expand(&spec.parse().unwrap()).to_string();
        assert_eq!(expand("kill:east+n3"), "kill:n1+n2+n3");
        assert_eq!(expand("partition:primaries/east"), "partition:primaries/n1+n2");
    }

    #[test]
    fn mistakes_are_explained() {
        for (text, expected) in [
            ("east=n1,40ms", "at least two regions"),
            ("east=n1,west=n2", "such as east/west=40ms"),
            ("east=n1,west=n1,40ms", "n1 is already in east"),
            ("east=n1,west=n2,east/north=1ms", "no region `north`"),
            ("east=n1,all=n2,1ms", "`all` cannot name a region"),
            ("east=n1,west=n2,40", "`40` is no round-trip time"),
        ] {
            let error = text.parse::<Regions>().unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
        let regions: Regions = "east=n1,west=n9,1ms".parse().unwrap();
        let errors = regions.errors(&["n1".into(), "n2".into()]).join("; ");
        assert!(
            errors.contains("no node `n9`") && errors.contains("n2 is in no region"),
            "{errors}"
        );
    }
}
