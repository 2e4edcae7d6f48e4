//! The types, traits and helpers for a custom store, workload, model or fault.
//!
//! Import them with `use deposed::prelude::*`. The [crate's page](crate) says where to begin.

// The program.
#[doc(no_inline)]
pub use crate::{Failure, Registry};
#[doc(no_inline)]
pub use async_trait::async_trait;
#[doc(no_inline)]
pub use rand::{RngExt, seq::IndexedRandom};
#[doc(no_inline)]
pub use rand_chacha::ChaCha8Rng;
#[doc(no_inline)]
pub use serde_json::{Value as Json, json};

// Stores.
pub use deposed_core::{
    Cluster, Command, NoAnswer, Node, OpSet, Package, Primaries, PrimariesAnswer, Primary,
    Readiness, Remote, RemoteError, RunDefaults, Service, ServicePort, System, SystemError,
    SystemInfo, quote,
};

// Clients.
pub use deposed_core::{
    Client, ClientError, ClientFactory, ClientKind, Endpoint, EndpointConfig, Invocation,
    PrimaryReport, SettingError, StatusError, StatusQuery,
};
pub use deposed_workloads::client::driver::{
    Attempt, Connection, Destination, Driver, DriverEndpoint, DriverError, query_status,
};
pub use deposed_workloads::client::{ClientOperation, MicroOp, StreamStep};

// Workloads.
pub use deposed_core::generator::{from_fn, from_iter, independent, mix, once, phases, reserve};
pub use deposed_core::{
    Context, Function, Generator, Generators, Next, Thread, Workload, WorkloadOption,
    WorkloadOptions,
};
pub use deposed_workloads::helpers::*;

// Histories.
pub use deposed_history::{
    Call, History, Op, OpRef, OpType, Outcome, PRECONDITION, Position, Value, ValueRef,
};

// Models and checkers.
pub use deposed_checkers::linearizable::{
    CallView, Effect as StateEffect, Malformed, Model, Reductions,
};
pub use deposed_checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Guarantees, Linearizable,
    ModelKind, ModelOptions, Undecided, Verdict, Waived, checker,
};

// Faults.
pub use deposed_core::{
    Choice, ClusterView, Effect, Evidence, FaultContext, FaultError, InputError, Nemesis,
    NemesisHooks, Steps,
};
pub use deposed_history::{Disturbance, disturbance};
pub use deposed_nemeses::{
    FaultArgs, FaultScope, Keyword, NemesisKind, NodeFault, Observation, TargetNode, TargetService,
    adapt,
};
