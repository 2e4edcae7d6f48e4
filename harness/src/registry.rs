//! The registry of everything that a plan can name: systems, clients, workloads, faults, checkers.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::anyhow;
use deposed_checkers::{Checker, Guarantees};
use deposed_core::{ClientKind, System, SystemSource, Workload};
use deposed_nemeses::{Nemeses, NemesisKind};
use deposed_workloads::{LoadError, SystemSummary, describe_source, find_system};

use crate::Failure;

/// The components available to plans. One added under an existing name takes precedence.
#[derive(Clone)]
pub struct Registry {
    pub(crate) systems: BTreeMap<String, RegisteredSystem>,
    pub(crate) clients: Vec<ClientKind>,
    pub(crate) workloads: BTreeMap<&'static str, Arc<dyn Workload>>,
    pub(crate) nemeses: Nemeses,
    pub(crate) checkers: BTreeMap<&'static str, CheckerKind>,
}

/// The definition of a system.
#[derive(Clone)]
pub enum RegisteredSystem {
    /// A `system.toml`.
    Described(SystemSource),
    /// An implementation in Rust. It has no options, and all guarantees apply unless overridden.
    Native(Arc<dyn System>),
}

/// A checker for `deposed run --checker NAME` and `deposed check --model NAME`.
#[derive(Debug, Clone, Copy)]
pub struct CheckerKind {
    /// The name on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// Creates the checker.
    pub make: fn(&Guarantees) -> Box<dyn Checker>,
}

impl Registry {
    /// Creates a registry of the bundled components.
    pub fn builtin() -> Self {
        let systems = deposed_workloads::bundled_systems().into_iter().map(|source| {
            (source.label.trim_end_matches(".toml").to_owned(), RegisteredSystem::Described(source))
        });
        let workloads = deposed_workloads::workloads().into_iter();
        Self {
            systems: systems.collect(),
            clients: deposed_workloads::client::KINDS.to_vec(),
            workloads: workloads.map(|workload| (workload.name(), workload.into())).collect(),
            nemeses: Nemeses::builtin(),
            checkers: BTreeMap::new(),
        }
    }

    /// Adds a system implemented in Rust.
    pub fn with_system(mut self, system: impl System + 'static) -> Self {
        self.systems.insert(system.name().to_owned(), RegisteredSystem::Native(Arc::new(system)));
        self
    }

    /// Adds a system from the text of its `system.toml`.
    pub fn with_system_toml(mut self, name: &str, text: &str) -> Self {
        let source = SystemSource { label: format!("{name}.toml"), text: text.into(), dir: None };
        self.systems.insert(name.into(), RegisteredSystem::Described(source));
        self
    }

    /// Adds a client that a `system.toml` can select with `client.kind`.
    pub fn with_client(mut self, kind: ClientKind) -> Self {
        self.clients.insert(0, kind);
        self
    }

    /// Adds a workload.
    pub fn with_workload(mut self, workload: impl Workload + 'static) -> Self {
        self.workloads.insert(workload.name(), Arc::new(workload));
        self
    }

    /// Adds a fault.
    pub fn with_nemesis(mut self, kind: NemesisKind) -> Self {
        self.nemeses.register(kind);
        self
    }

    /// Adds a checker.
    pub fn with_checker(mut self, kind: CheckerKind) -> Self {
        self.checkers.insert(kind.name, kind);
        self
    }

    /// Finds a system by name, or reads it from the path of a `system.toml`.
    pub fn system(&self, locator: &str) -> Result<RegisteredSystem, Failure> {
        lookup("system", &self.systems, locator).or_else(|unknown| match find_system(locator) {
            Ok(source) => Ok(RegisteredSystem::Described(source)),
            Err(LoadError::Unknown { .. }) => {
                Err(Failure::nothing_selected(anyhow!("{unknown}, or the path of a system.toml")))
            }
            Err(error) => Err(Failure::usage(error)),
        })
    }

    /// Finds a workload by name.
    pub fn workload(&self, name: &str) -> Result<Arc<dyn Workload>, Failure> {
        lookup("workload", &self.workloads, name)
    }

    /// Finds an added checker by name.
    pub fn checker(&self, name: &str) -> Result<CheckerKind, Failure> {
        lookup("checker", &self.checkers, name)
    }
}

impl RegisteredSystem {
    /// Returns the properties of the system that do not depend on a cluster.
    pub fn summary(&self) -> Result<SystemSummary, Failure> {
        match self {
            Self::Described(source) => describe_source(source).map_err(Failure::usage),
            Self::Native(system) => {
                Ok(SystemSummary { info: system.info().clone(), ..Default::default() })
            }
        }
    }
}

fn lookup<K: std::borrow::Borrow<str> + Ord, T: Clone>(
    kind: &str,
    all: &BTreeMap<K, T>,
    name: &str,
) -> Result<T, Failure> {
    all.get(name).cloned().ok_or_else(|| {
        let names: Vec<&str> = all.keys().map(K::borrow).collect();
        let names = if names.is_empty() { "none".into() } else { names.join(", ") };
        Failure::nothing_selected(anyhow!("unknown {kind} `{name}`; available: {names}"))
    })
}
