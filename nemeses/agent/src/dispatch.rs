//! The table of all requests. To add one, implement [`Request`] and list it here.

use serde_json::value::{RawValue, to_raw_value};

use crate::request::{Listed, Request, RequestKind};
use crate::session::Session;
use crate::{
    AgentError, EndSession, FaultRequest, Heal, ListFaults, Result, brought_up, claim, command,
    deployment, disk, files, host, image, network, power_switch, relay, store_build, watch,
};

/// A function that decodes a request, carries it out with its input, and encodes the reply.
pub(crate) type Handler = fn(&RawValue, &Session, Vec<u8>) -> Result<Box<RawValue>>;

fn handle<R: Request>(body: &RawValue, session: &Session, input: Vec<u8>) -> Result<Box<RawValue>> {
    let malformed = |error| AgentError::new(format!("handle {}", R::NAME), error);
    let request: R = serde_json::from_str(body.get()).map_err(malformed)?;
    to_raw_value(&request.execute(session, input)?).map_err(malformed)
}

macro_rules! requests {
    ($($kind:ident: $($request:ty),+;)*) => {
        $($(impl Listed for $request {
            const NAME: &'static str = stringify!($request);
            const KIND: RequestKind = RequestKind::$kind;
        })+)*

        /// Looks a request up by its name.
        pub(crate) fn find(name: &str) -> Option<(RequestKind, Handler)> {
            $($(if name == <$request>::NAME {
                return Some((RequestKind::$kind, handle::<$request>));
            })+)*
            None
        }
    };
}

requests! {
    Read:
        ListFaults,
        brought_up::ListBroughtUp,
        claim::ReadClaim,
        deployment::CheckPrerequisites,
        deployment::FindOwnedData,
        deployment::InspectProcesses,
        deployment::ListLeftovers,
        deployment::ListMemberProcesses,
        deployment::ListPreexistingLogs,
        deployment::ListProcesses,
        deployment::ListProcessesUsing,
        disk::FindInData,
        files::InspectPath,
        files::ReadFile,
        host::DescribeHost,
        host::FindPackages,
        host::FindPrograms,
        host::InspectThread,
        host::MeasureDisks,
        host::ReadClock,
        host::UserExists,
        network::InspectFirewall,
        network::ListConnections,
        network::ListInterfaces,
        network::ListListeners,
        network::ListRules,
        network::Handshake,
        network::Ping,
        watch::AwaitChange,
        watch::FileQuery,
        watch::Query;
    Claim:
        claim::ReleaseClaim,
        claim::RenewClaim,
        claim::TakeClaim,
        EndSession;
    Change:
        brought_up::BroughtUp,
        brought_up::ForgetBroughtUp,
        claim::KeepStore,
        command::AskClient,
        command::CloseClient,
        command::RunScript,
        command::SignalClient,
        command::StartClient,
        deployment::ArchiveData,
        deployment::AwaitReady,
        deployment::ChangeRecord,
        deployment::DumpStacks,
        deployment::FindCoreDumps,
        deployment::MakeDataDisk,
        deployment::ReadLogTail,
        deployment::RegisterService,
        deployment::RemoveDataDisk,
        deployment::RemoveLeftover,
        deployment::Steps,
        deployment::Terminate,
        files::ChangeFile,
        files::TryWrite,
        image::PrepareImage,
        image::UnpackLayer,
        power_switch::ExchangeWithSwitch,
        relay::Connect,
        relay::Disconnect,
        relay::Receive,
        relay::Transmit,
        store_build::FindBuild,
        store_build::FindLayer,
        store_build::InstallBuild;
    Fault:
        FaultRequest,
        Heal;
}
