//! The deployment of one system on a node: its services, and the record of the
//! directories and files that it has created or replaced.
//!
//! All of it works from files on the node, so a fault's undo can restart a service without the
//! controller, and `deposed heal` can clean up after a run that was killed.

mod data_disk;
mod evidence;
mod id;
mod prerequisites;
mod record;
mod service;
mod steps;
mod teardown;

pub use data_disk::{DATA_ROOT, MakeDataDisk, RemoveDataDisk};
pub use evidence::{
    ArchiveData, CoreDumps, FindCoreDumps, FindOwnedData, InspectProcesses, ListProcessesUsing,
    ProcessDetails,
};
pub use id::{DeploymentId, ServiceId};
pub use prerequisites::{CheckPrerequisites, Prerequisites};
pub use record::{ChangeRecord, Directory, DirectoryKind, HostNames, RecordChange};
pub(crate) use service::Service;
pub(crate) use service::container::hold;
pub use service::container::{ListMemberProcesses, hold::run_guard};
pub use service::{
    AwaitReady, DumpStacks, Exit, ExitStatus, ListPreexistingLogs, ListProcesses, ReadLogTail,
    ReadyCheck, ReadyState, RegisterService, ServiceSpec, ServiceStatus, Terminate, Termination,
};
pub(crate) use steps::processes_of;
pub use steps::{ServiceAction, Step, Steps, service_command};
pub use teardown::{Leftover, ListLeftovers, RemoveLeftover};
