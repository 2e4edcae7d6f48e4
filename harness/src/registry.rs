//! The registry of everything that a plan can name: systems, clients, workloads and faults.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::anyhow;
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
}

/// The definition of a system.
#[derive(Clone)]
pub enum RegisteredSystem {
    /// A `system.toml`.
    Described(SystemSource),
    /// An implementation in Rust. It has no options, and all guarantees apply unless overridden.
    Native(Arc<dyn System>),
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
        }
    }

    /// Adds a system implemented in Rust.
    pub fn with_system(mut self, system: impl System + 'static) -> Self {
        self.systems.insert(system.name().to_owned(), RegisteredSystem::Native(Arc::new(system)));
        self
    }

    /// Adds a system from the text of its `system.toml`.
    ///
    /// # Examples
    /// ```
    /// use deposed::plan::{self, Consent};
    /// use deposed::{Plan, Registry};
    ///
    /// let description = r#"
    ///     schema = 2
    ///     name = "mystore"
    ///     supports = ["read", "write", "cas"]
    ///     service.start = "exec mystore --peers {{ others(7000) }}"
    ///     service.ports = { client = 7000 }
    ///     service.ready = { port = "client" }
    ///     client.run = ["mystore-client"]
    /// "#;
    /// let registry = Registry::builtin().with_system_toml("mystore", description);
    ///
    /// let plan = Plan { cluster: plan::embedded_lab(3), ..Plan::new("mystore", 7) };
    /// let test = plan::validate(plan, &registry, Consent::default())?;
    /// assert!(plan::dry_run(&test, &[]).contains("mystore --peers"));
    /// # Ok::<(), deposed::Failure>(())
    /// ```
    pub fn with_system_toml(mut self, name: &str, text: &str) -> Self {
        let source = SystemSource { label: format!("{name}.toml"), text: text.into(), dir: None };
        self.systems.insert(name.into(), RegisteredSystem::Described(source));
        self
    }

    /// Adds a client that a `system.toml` can select with `client.kind`.
    ///
    /// # Examples
    /// A client for a server that answers the line `INCR 2` with `OK`. The
    /// [`DriverEndpoint`](crate::prelude::DriverEndpoint) supplies deadlines and reconnection.
    ///
    /// ```
    /// use std::net::SocketAddr;
    ///
    /// use deposed::prelude::*;
    /// use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
    /// use tokio::net::TcpStream;
    ///
    /// const TALLY: ClientKind = ClientKind {
    ///     name: "tally",
    ///     supports: &["counter-add"],
    ///     settings: &[],
    ///     namespace: None,
    ///     endpoint: |config| Ok(DriverEndpoint::shared(Tally(config.addr), &config)),
    ///     records: None,
    /// };
    ///
    /// struct Tally(SocketAddr);
    /// struct Session(BufReader<TcpStream>);
    ///
    /// fn unknown(error: std::io::Error) -> DriverError {
    ///     DriverError::Unknown(error.to_string())
    /// }
    ///
    /// #[async_trait]
    /// impl Driver for Tally {
    ///     async fn open(&self) -> Result<Box<dyn Connection>, DriverError> {
    ///         let stream = TcpStream::connect(self.0).await.map_err(unknown)?;
    ///         Ok(Box::new(Session(BufReader::new(stream))))
    ///     }
    /// }
    ///
    /// #[async_trait]
    /// impl StatusQuery for Tally {
    ///     async fn ready(&self) -> Result<(), StatusError> {
    ///         query_status(self.open()).await.map(drop)
    ///     }
    ///
    ///     async fn primaries(&self) -> Result<Vec<PrimaryReport>, StatusError> {
    ///         self.ready().await.map(|()| PrimaryReport::own(true, None))
    ///     }
    /// }
    ///
    /// #[async_trait]
    /// impl Connection for Session {
    ///     fn is_usable(&self) -> bool {
    ///         true
    ///     }
    ///
    ///     async fn perform(
    ///         &mut self,
    ///         op: &Invocation,
    ///         attempt: &mut Attempt,
    ///     ) -> Result<Value, ClientError> {
    ///         let ClientOperation::CounterAdd(amount) = ClientOperation::parse(op)? else {
    ///             return Err(ClientOperation::unsupported(op));
    ///         };
    ///         let request = async {
    ///             let line = format!("INCR {amount}\n");
    ///             let mut reply = String::new();
    ///             self.0.write_all(line.as_bytes()).await.map_err(unknown)?;
    ///             self.0.read_line(&mut reply).await.map_err(unknown)?;
    ///             match reply.trim() {
    ///                 "OK" => Ok(Value::Nil),
    ///                 "READONLY" => Err(DriverError::Rejected("read-only".into())),
    ///                 other => Err(DriverError::Unknown(format!("the reply is {other:?}"))),
    ///             }
    ///         };
    ///         attempt.mutate(request).await
    ///     }
    /// }
    ///
    /// let registry = Registry::builtin().with_client(TALLY);
    ///
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    /// # let addr = listener.local_addr()?;
    /// # let timeout = std::time::Duration::from_secs(30);
    /// # let config = EndpointConfig { addr, settings: Default::default(), timeout, service: None };
    /// // This server accepts one request, refuses the next, and then hangs up.
    /// let mut client = (TALLY.endpoint)(config)?.connect(0).await?;
    /// let (mut server, _) = listener.accept().await?;
    /// server.write_all(b"OK\nREADONLY\n").await?;
    /// server.shutdown().await?;
    ///
    /// let add = Invocation::new("counter-add", Value::Int(2));
    /// assert_eq!(client.invoke(&add).await, Ok(Value::Int(2)));
    /// assert!(matches!(client.invoke(&add).await, Err(ClientError::Definite(_))));
    /// assert!(matches!(client.invoke(&add).await, Err(ClientError::Indefinite(_))));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn with_client(mut self, kind: ClientKind) -> Self {
        self.clients.insert(0, kind);
        self
    }

    /// Adds a workload.
    pub fn with_workload(mut self, workload: impl Workload + 'static) -> Self {
        self.workloads.insert(workload.name(), Arc::new(workload));
        self
    }

    /// Adds a fault. `examples/own_store.rs` has one.
    pub fn with_nemesis(mut self, kind: NemesisKind) -> Self {
        self.nemeses.register(kind);
        self
    }

    /// Finds a system by name, or reads it from the path of a `system.toml`.
    ///
    /// # Errors
    /// If there is no such system, or the file cannot be read.
    #[doc(hidden)]
    pub fn system(&self, locator: &str) -> Result<RegisteredSystem, Failure> {
        lookup("system", &self.systems, locator).or_else(|unknown| match find_system(locator) {
            Ok(source) => Ok(RegisteredSystem::Described(source)),
            Err(LoadError::Unknown { .. }) => {
                Err(Failure::nothing_selected(anyhow!("{unknown}, or the path of a system.toml")))
            }
            Err(error) => Err(Failure::usage(error)),
        })
    }

    /// Finds a workload by name, or mixes several whose names are separated by commas.
    ///
    /// # Errors
    /// If there is none, with the available names, or if the workloads cannot be mixed.
    pub fn workload(&self, names: &str) -> Result<Arc<dyn Workload>, Failure> {
        let find = |name: &str| lookup("workload", &self.workloads, name.trim());
        if !names.contains(',') {
            return find(names);
        }
        let parts = names.split(',').map(find).collect::<Result<_, _>>()?;
        Ok(Arc::new(deposed_core::MixedWorkload::new(parts).map_err(Failure::usage)?))
    }
}

impl RegisteredSystem {
    /// Returns the properties of the system that do not depend on a cluster.
    ///
    /// # Errors
    /// If its `system.toml` does not parse.
    pub fn summary(&self) -> Result<SystemSummary, Failure> {
        match self {
            Self::Described(source) => describe_source(source).map_err(Failure::usage),
            Self::Native(system) => {
                let (info, has_audit_log) = (system.info().clone(), system.records().is_some());
                Ok(SystemSummary { info, has_audit_log, ..Default::default() })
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
