//! The words of a test: nodes, remotes, systems, clients, generators, workloads and faults.
//!
//! Traits are small. What only some systems can do is a trait of its own, reached through an
//! `Option<&dyn …>`, so that a fault that needs it is simply not offered where it is absent.

mod client;
mod clock_error;
mod cluster;
mod endpoint;
pub mod generator;
mod lane;
mod legacy;
mod machine;
mod nemesis;
mod records;
mod remote;
mod schedule;
mod service;
mod shell;
mod system;
mod workload;

pub use client::{Client, ClientError, ClientFactory, Invocation};
pub use clock_error::wrong_times;
pub use cluster::{Cluster, Node};
pub use endpoint::{ClientKind, Endpoint, EndpointConfig, NodeStatus, Probe, ReadRecords};
pub use generator::{Context, Generator, Next, Thread};
pub use lane::{EventSender, Lane, NemesisEvent, NotRecorded, Stop, StopSender};
pub use legacy::ProcessControl;
pub use machine::{Hold, Loss, Machine, MachineControl, MachineError};
pub use nemesis::{Choice, Effect, Evidence, FaultContext, FaultError, Nemesis};
pub use records::{NodeClock, Records, WrongTime};
pub use remote::{Command, LineChannel, Output, Remote, RemoteError};
pub use schedule::{FaultPlan, Injection, SCHEDULE_FILE};
pub use service::{
    LogFile, NodeState, Package, Process, ProcessSet, Readiness, Service, SystemError,
    preflight_services, run_step,
};
pub use shell::quote;
pub use system::{
    CustomFault, FaultScripts, OpSet, Primaries, Primary, RunDefaults, StoreBuild, System,
    SystemInfo, SystemSource,
};
pub use workload::{Generators, Workload, WorkloadOption, WorkloadOptions};
