//! The interfaces that the parts of deposed share: the test [`plan`], [`generator`]s, and the traits
//! for systems, clients, workloads, faults and remote commands.

mod activity;
mod client;
mod clock_error;
mod cluster;
mod configuration;
mod containers;
mod damage;
mod endpoint;
mod event_sender;
mod excerpt;
mod fault_plan;
mod fault_spec;
mod function;
pub mod generator;
mod input_error;
mod instrument;
mod leadership;
mod limits;
mod load_control;
mod losses;
mod machine;
mod member_names;
mod membership;
mod nemesis;
mod node;
mod observed;
pub mod plan;
mod procedure;
mod protection;
mod records;
pub mod recovery;
mod regions;
mod remote;
mod remote_clock;
mod role;
pub mod scenario;
mod service;
mod shell;
mod spelling;
mod state;
mod stop;
mod store_build;
mod storm;
mod system;
mod target;
pub mod text_value;
mod upgrade;
mod waiver_forecast;
mod waivers;
mod workload;

pub use activity::{AcknowledgedWrite, Activity, Prolongation};
pub use client::{Client, ClientError, ClientFactory, Invocation};
pub use clock_error::{excessive_clock_offset, wrong_times};
pub use cluster::{Cluster, Orchestrator, OrchestratorError, Placement, Placements};
pub use configuration::{Configuration, Upload};
pub use containers::{Consent, Containers, OperatorSelector, OrchestratorAccess, data_mounts};
pub use damage::{DamageOutcome, DigestDifference, corruption_of};
pub use deposed_agent::member::OrchestratorKind;
pub use deposed_checkers::Guarantees;
pub use deposed_history::{Build, CrashPoint, FaultFamily, PointCall, Trigger, When};
pub use endpoint::{
    ClientKind, Endpoint, EndpointConfig, PrimaryReport, RETRIES_SETTING, ReadRecords,
    ServiceRoute, SettingError, StatusError, StatusQuery,
};
pub use event_sender::{EventSender, NemesisEvent, NotRecorded};
pub use excerpt::{TRUNCATED, excerpt, visible};
pub use fault_plan::FaultPlan;
pub use fault_spec::FaultSpec;
pub use function::{
    Answer, CONFLICT, DAMAGED, Function, GARBLED, LOCKED, ROLLED_BACK, SUSPENSION_OPTION, UNPARSED,
    WITHHELD,
};
pub use generator::{Context, Generator, Next, Thread};
pub use input_error::InputError;
pub use instrument::Instrument;
pub use leadership::{LEADER_POLL_INTERVAL, NoAnswer, Primaries, PrimariesAnswer, Primary};
pub use load_control::{InspectionKind, InspectionReport, LoadControl, LoadOrder};
pub use losses::Losses;
pub use machine::{Loss, Machine, MachineControl, MachineError, POWER_SWITCH};
pub use member_names::MemberNames;
pub use membership::{MEMBERSHIP_FAULT, Membership, MembershipScripts};
pub use nemesis::{
    Choice, Effect, Evidence, FaultContext, FaultError, Nemesis, NemesisHooks, Series,
};
pub use node::Node;
pub use observed::{Batch, CollectedLog, Death, MachineSample, Span};
pub use procedure::{ProcedureOccasion, RecoveryProcedure};
pub use rand_chacha::ChaCha8Rng;
pub use records::{NodeClock, Records, RecordsError, WrongTime};
pub use regions::Regions;
pub use remote::{AgentRemote, Call, Command, Output, Remote, RemoteError, Transport};
pub use remote_clock::ClockReading;
pub use service::{
    Exit, ExitStatus, NodeState, Package, Process, Readiness, Service, ServiceAction, ServicePort,
    ServiceStatus, Steps, SystemError, Termination, preflight_services, run_step,
};
pub use service::{ImageMount, ServiceImage, data_disk};
pub use shell::quote;
pub use spelling::{check_anomaly_name, closest};
pub use state::{StateDetail, StateSource, sample_states};
pub use stop::{Stop, StopSender};
pub use store_build::{BuildChoice, StoreBuild};
pub use storm::{ELECTIONS_FIGURE, STORM_FAULT, StormRule, elections_in};
pub use system::{
    CustomFault, DEFAULT_FAILOVER_TIME, DeclaredEffect, FaultScripts, OpSet, Operation,
    RunDefaults, System, SystemInfo, SystemSource,
};
pub use target::{ClusterView, PartitionShape, Target, TargetBias, majority, minority};
pub use upgrade::{Upgradable, UpgradePlan};
pub use waiver_forecast::WaiverForecast;
pub use waivers::{ProbeStart, Waivers};
pub use workload::{
    Generators, MixedWorkload, Obstacle, Workload, WorkloadOption, WorkloadOptions,
};
