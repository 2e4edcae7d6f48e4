//! The ports and IP protocols by which a fault recognizes the store's packets, or some of them.

use std::collections::BTreeSet;
use std::fmt;

use deposed_core::{Service, ServicePort};

use crate::kind::FaultArgs;
use crate::syntax::unknown;

/// A set of ports, and of IP protocols without ports.
#[derive(Default)]
pub(super) struct Traffic(pub(super) BTreeSet<ServicePort>);

impl Traffic {
    /// Returns the ports that a fault is limited to. A service stands for the ports that it declares.
    pub(super) fn of(args: &FaultArgs<'_>) -> Result<Self, String> {
        let services = args.nodes.iter().flat_map(|node| args.system.services(node));
        let services = Vec::from_iter(services);
        let mut ports = BTreeSet::new();
        for word in &args.spec.services {
            if word.contains('/') {
                ports.insert(word.parse::<ServicePort>().map_err(|error| error.to_string())?);
            } else {
                ports.extend(ports_of(word, &services)?);
            }
        }
        Ok(Self(ports))
    }

    /// Returns the part that is not in `other`, if there is any.
    pub(super) fn without(&self, other: &Self) -> Option<Self> {
        Some(Self(&self.0 - &other.0)).filter(|rest| !rest.0.is_empty())
    }
}

/// Returns the ports that the service `name` declares on any node.
fn ports_of(name: &str, services: &[Service]) -> Result<Vec<ServicePort>, String> {
    let names = BTreeSet::from_iter(services.iter().map(|service| &*service.name));
    if !names.contains(name) {
        return Err(format!("{}, or a port such as tcp/2380", unknown("service", name, names)));
    }
    let named = services.iter().filter(|service| service.name == name);
    let ports = Vec::from_iter(named.flat_map(|service| service.ports.clone()));
    if ports.is_empty() {
        return Err(format!("the service {name} declares no `ports`"));
    }
    Ok(ports)
}

impl fmt::Display for Traffic {
    /// `tcp/2379+tcp/2380`, as in a fault's specification.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.0.iter().map(|port| match port {
            ServicePort::Tcp(number) => format!("tcp/{number}"),
            other => other.to_string(),
        });
        f.write_str(&Vec::from_iter(words).join("+"))
    }
}
