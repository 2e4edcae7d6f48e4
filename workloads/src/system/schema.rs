//! The syntax of `system.toml`. Editors show the comments on the fields, through the JSON Schema;
//! `harness/docs/system-toml.md` is the full reference.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::path::PathBuf;
use std::time::Duration;

use deposed_core::{
    OpSet, Operation, OrchestratorKind, Package, ProcedureOccasion, RunDefaults, SystemSource,
};
use indexmap::IndexMap;
use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde::{Deserialize, Deserializer, de};

use super::source::LoadError;
use super::spanned::Spanned;

/// A Jinja template and its position in the file.
pub(super) type Template = Spanned<String>;

/// The version of the format. As with plans and histories, only a newer one is refused.
const SCHEMA: u32 = 2;

/// A number or a boolean, or a template that renders to one.
pub(super) type Scalar = Spanned<ScalarValue>;

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a string, a number or a boolean")]
pub(super) enum ScalarValue {
    Template(String),
    Integer(i64),
    Float(f64),
    Boolean(bool),
}

/// The value of a setting under `[guarantees]`. A list stands for its words, with commas between.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a string, a number, a boolean or a list of strings")]
pub(super) enum GuaranteeValue {
    One(ScalarValue),
    List(Vec<String>),
}

impl GuaranteeValue {
    pub(super) fn to_scalar(&self) -> ScalarValue {
        match self {
            Self::One(value) => value.clone(),
            Self::List(words) => ScalarValue::Template(words.join(", ")),
        }
    }
}

/// The templates of the directories in which an image keeps its data.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a path or a list of paths")]
pub(super) enum ImageData {
    Whole(String),
    Parts(Vec<String>),
}

/// Returns the JSON Schema of `system.toml`, in the latest draft that common TOML editors understand.
pub fn system_schema() -> String {
    let schema = SchemaSettings::draft07().into_generator().into_root_schema_for::<SystemFile>();
    format!("{:#}\n", schema.as_value())
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SystemFile {
    /// The version of the format: 2.
    pub(super) schema: u32,
    /// The name, which becomes part of paths.
    pub(super) name: Spanned<String>,
    /// A one-line description.
    #[serde(default)]
    pub(super) about: String,
    /// The operations of the client. A built-in client knows its own.
    pub(super) supports: Option<Spanned<OpSet>>,
    /// A command whose first line of output is the version in reports.
    pub(super) version: Option<Template>,
    /// The time that replacing a failed leader normally takes, such as `10s`. Without a leader, the time
    /// until the other nodes give up on a failed one.
    pub(super) failover_time: Option<Template>,
    /// The longest other time that the store measures, such as a lock's lease. Long faults outlast it.
    pub(super) longest_timer: Option<Template>,
    /// The number of writes after which a replica that has missed them needs a snapshot.
    pub(super) snapshot_after: Option<Template>,
    /// Whether anyone who can reach the store can use it. A run on real hosts then warns.
    #[serde(default)]
    pub(super) unauthenticated: bool,
    /// The size of the smallest cluster that the store supports.
    pub(super) min_nodes: Option<usize>,
    /// The size of each lab node's data disk in GiB. The default is 1.
    pub(super) lab_disk_gib: Option<NonZeroU16>,
    /// The role of the nodes that hold the data, if not all do.
    pub(super) replicas: Option<Spanned<String>>,
    /// The host names of each node, separated by spaces. In a lab, the first becomes the node's own.
    pub(super) hosts: Option<Spanned<Vec<String>>>,
    /// The settings of a run without flags.
    #[serde(default)]
    pub(super) defaults: RunDefaults,
    /// The options that users choose with `--set NAME=VALUE`.
    #[serde(default)]
    pub(super) options: BTreeMap<String, SystemOption>,
    /// Names for sets of nodes, each with the Jinja expression that selects them.
    #[serde(default)]
    pub(super) roles: IndexMap<String, Template>,
    /// The containers of a store that Kubernetes, Docker or Podman runs.
    pub(super) containers: Option<Spanned<ContainersSection>>,
    /// The software that every node needs.
    #[serde(default)]
    pub(super) install: InstallSection,
    /// The source of other versions, for `--store-version` and `--store-path`.
    pub(super) builds: Option<BuildsSection>,
    /// The files that are written on every node.
    #[serde(default)]
    pub(super) files: Vec<FileSection>,
    /// The only service, which is named after the system.
    service: Option<Spanned<ServiceSection>>,
    /// The services by name, in the order in which they start.
    #[serde(default)]
    services: IndexMap<String, Spanned<ServiceSection>>,
    /// A command that initializes the cluster, or several in order as `[[init]]`.
    #[serde(default, deserialize_with = "one_or_several")]
    #[schemars(with = "InitSections")]
    pub(super) init: Vec<InitSection>,
    /// The logs to follow, and the lines in them that matter.
    #[serde(default)]
    pub(super) logs: LogsSection,
    /// The way to find the current leaders.
    pub(super) primaries: Option<Spanned<PrimariesSection>>,
    /// The way to ask a replica for its position and a digest of its data.
    pub(super) state: Option<StateSection>,
    /// The way in which nodes leave and join a running cluster.
    pub(super) membership: Option<MembershipSection>,
    /// The procedure from the store's manual for an operator whose store does not recover by itself.
    pub(super) recover: Option<RecoverSection>,
    /// The client that performs the operations.
    pub(super) client: Spanned<ClientSection>,
    /// The store's own faults and administrative operations, by name.
    #[serde(default)]
    pub(super) faults: IndexMap<String, Spanned<FaultSection>>,
    /// The vendor's statement on an anomaly, a guarantee or a checker, followed by `(URL)`.
    #[serde(default, alias = "claims")]
    pub(super) vendor_statements: IndexMap<String, Template>,
    /// The mechanisms that prevent anomalies, by name, each with the options that switch it on and off.
    #[serde(default)]
    pub(super) protections: IndexMap<String, Spanned<ProtectionSection>>,
    /// The timers on which the time of a failover depends, by their names in the store's manual.
    #[serde(default)]
    pub(super) timers: IndexMap<String, TimerEntry>,
    /// The faults that the store's manual rules out, each with the reason. A validation leaves them out.
    #[serde(default)]
    pub(super) declines: BTreeMap<String, String>,
    /// The guarantees that the store gives. Any that is not waived is checked.
    #[serde(default)]
    pub(super) guarantees: IndexMap<String, Spanned<GuaranteeValue>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ContainersSection {
    /// The program that runs the containers.
    #[schemars(with = "String", extend("enum" = ["kubernetes", "docker", "podman"]))]
    pub(super) orchestrator: OrchestratorKind,
    /// The Kubernetes namespace to which the description is confined.
    pub(super) namespace: Option<Template>,
    /// The same for Docker and Podman: the Compose project.
    pub(super) project: Option<Template>,
    /// The labels of the members, such as `app=db`. For an engine, the default is the whole project.
    pub(super) selector: Option<Template>,
    /// The names of the members, which are those of their pods or Compose services, or else their number.
    pub(super) members: Spanned<Members>,
    /// The store's container in a pod that has several.
    pub(super) container: Option<Template>,
    /// The command that brings the store up, on the controller. Without one, deposed attaches to what is running.
    pub(super) up: Option<Template>,
    /// The command that takes it down with its data.
    pub(super) down: Option<Template>,
    /// The command that begins a rolling update. The default restarts the owner of the pods.
    pub(super) update: Option<Template>,
    /// The time limit of each command, and of the wait for the members. The default is `5m`.
    #[serde(default, with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    pub(super) timeout: Option<Duration>,
    /// The Service through which clients go. If it is absent or empty, each goes to its member.
    pub(super) service: Option<Template>,
    /// The store's operator, for the faults on it.
    pub(super) operator: Option<OperatorSection>,
    /// The image archives to load into a lab, relative to this file.
    #[serde(default)]
    pub(super) images: Vec<PathBuf>,
    /// Files and directories that the commands use but do not name, for an export.
    #[serde(default)]
    pub(super) files: Vec<PathBuf>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a list of names, or a number")]
pub(super) enum Members {
    Names(Vec<String>),
    Count(u8),
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OperatorSection {
    /// The labels of its containers.
    pub(super) selector: Template,
    /// Its namespace or project. The default is the store's.
    pub(super) namespace: Option<Template>,
}

/// A mechanism that prevents anomalies, such as a quorum, a lease, a fencing token or a sync.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProtectionSection {
    /// The anomalies that it prevents, or the guarantees or checkers that rely on it.
    pub(super) prevents: Vec<String>,
    /// The options that switch it on.
    pub(super) on: BTreeMap<String, String>,
    /// The options that switch it off. They apply on top of `on`.
    pub(super) off: BTreeMap<String, String>,
    /// The workloads that use what it protects. By default, one is chosen by its guarantees.
    #[serde(default)]
    pub(super) workloads: Vec<String>,
    /// The faults that challenge it, as for `--faults`. The default is those that depose a leader.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub(super) faults: Vec<deposed_core::FaultSpec>,
    /// A fault that must come first, such as one that lets followers fall behind. It ends once the other has begun.
    /// Both may target `victim`, the leader at the start.
    #[schemars(with = "Option<String>")]
    pub(super) after: Option<deposed_core::FaultSpec>,
    /// A sentence on how it helps, or on its limits.
    pub(super) note: Option<String>,
}

/// A timer of the store.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TimerEntry {
    /// The duration to which this description sets it, such as `{{ options.election_ms }}ms`.
    pub(super) value: Template,
    /// The vendor's default, such as `10s`.
    pub(super) vendor: Template,
}

/// An option that users choose with `--set NAME=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SystemOption {
    /// A one-line description.
    #[serde(default)]
    pub about: String,
    /// The default value.
    pub default: String,
    /// The permitted values. If empty, any value is permitted.
    #[serde(default)]
    pub values: Vec<String>,
    /// A value that makes rare work, such as a snapshot, happen in a short run.
    pub stress: Option<String>,
    /// Values that select other common ways to use the store. Half of a validation's walks use one.
    #[serde(default)]
    pub alternatives: Vec<String>,
    /// Whether the value is kept out of all output. By default, this depends on the option's name.
    pub secret: Option<bool>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct InstallSection {
    /// Debian packages, as a list or as a table `{ PROGRAM = "PACKAGE" }`.
    #[serde(deserialize_with = "packages")]
    #[schemars(with = "Packages")]
    pub(super) packages: Vec<Package>,
    /// The files to copy from the controller.
    pub(super) upload: Vec<FileSection>,
    /// Commands that run as root, and are safe to repeat.
    pub(super) run: Vec<Template>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BuildsSection {
    /// The executable whose directory is put first in the `PATH` of all commands.
    pub(super) program: String,
    /// The version to fetch if no flag selects a build. The default is the installed one.
    pub(super) version: Option<String>,
    /// The conda-forge package.
    pub(super) conda: Option<String>,
    /// The Debian packages. The first determines the version.
    #[serde(default)]
    pub(super) debian: Vec<String>,
    /// The Maven artifacts, as `GROUP:NAME` or, with a version of their own, `GROUP:NAME:VERSION`. The first
    /// determines the version.
    #[serde(default)]
    pub(super) maven: Vec<String>,
    /// The major version of the JDK for a build from Maven, which is fetched from conda-forge. The default is the
    /// `java` of the node.
    pub(super) jdk: Option<u16>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FileSection {
    /// The absolute path on the node, or in the image for a file of a service with an `image`.
    pub(super) to: Template,
    /// The template of the contents.
    pub(super) content: Option<Template>,
    /// Instead of `content`, a file on the controller, relative to this one. A node for which the path
    /// is empty gets no file.
    pub(super) from: Option<Template>,
    /// The permissions in octal. The default is `0644`.
    #[serde(default)]
    #[schemars(with = "String", pattern("^[0-7]{1,5}$"))]
    pub(super) mode: Mode,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ServiceSection {
    /// The role whose nodes this applies to. The default is all nodes.
    pub(super) role: Option<Spanned<String>>,
    /// The existing systemd unit to attach to, instead of `start`.
    pub(super) unit: Option<Template>,
    /// The container image that the service runs in: a registry reference, or an archive.
    pub(super) image: Option<Spanned<String>>,
    /// The directory of the image at which the data directory is mounted, or a list of directories
    /// that each get a part of it.
    pub(super) image_data: Option<Spanned<ImageData>>,
    /// The command that starts the service on its existing data.
    pub(super) start: Option<Template>,
    /// The replacement for `start` at the first start.
    pub(super) bootstrap: Option<Template>,
    /// Whether `bootstrap` may be run again after a crash during the first start.
    pub(super) repeat_bootstrap: bool,
    /// The replacement for `start` when the data directory is empty.
    pub(super) rejoin: Option<Template>,
    /// A command that another node runs before the wiped node `member` starts again.
    pub(super) rejoin_on_peer: Option<Template>,
    /// The command for a graceful shutdown.
    pub(super) stop: Option<Template>,
    /// The command that makes the hung process `$MAINPID` print its threads' stacks.
    pub(super) stacks: Option<Template>,
    /// The environment variables of these commands.
    pub(super) env: BTreeMap<String, Scalar>,
    /// The account that runs the service and owns its files. The default is root.
    pub(super) user: Option<Template>,
    /// The capabilities that this account keeps, such as `net_admin`.
    pub(super) capabilities: Vec<Spanned<String>>,
    /// The data directory. The default is below `/var/lib/deposed`.
    pub(super) data: Option<Template>,
    /// All its ports by name: `7000` for TCP, `"udp/8301"`, or `"ip/112"` for an IP protocol.
    pub(super) ports: BTreeMap<String, Scalar>,
    /// The files that are written on the service's nodes. With an `image`, they appear only in that.
    pub(super) files: Vec<FileSection>,
    /// Glob patterns of logs to follow besides its standard output and error.
    pub(super) logs: Vec<Template>,
    /// The check that the service is up: one of `port`, `run` and `client`. Without `joined`, it means that too.
    pub(super) ready: Option<Spanned<ReadySection>>,
    /// The check that it has joined the cluster with its data, in the same form. Its time begins once it is up.
    pub(super) joined: Option<Spanned<ReadySection>>,
    /// Patterns of the paths in `data` that have no checksum, and that `corrupt` leaves alone.
    pub(super) unverified: Vec<String>,
    /// Whether setup starts it on one node at a time.
    pub(super) sequential: bool,
    /// Whether the main process only supervises its children.
    pub(super) supervised: bool,
    /// Whether process faults skip the service unless they name it.
    pub(super) auxiliary: bool,
}

impl ServiceSection {
    /// Iterates over the checks that ask the client, each after its key.
    pub(super) fn client_checks(&self) -> impl Iterator<Item = (&str, &Spanned<ReadySection>)> {
        let ready = self.ready.iter().map(|check| ("ready", check));
        let joined = self.joined.iter().map(|check| ("joined", check));
        ready.chain(joined).filter(|(_, check)| check.client)
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReadySection {
    /// A command that must succeed.
    pub(super) run: Option<Template>,
    /// The name of a port on which the service must listen.
    pub(super) port: Option<String>,
    /// Whether to ask the client.
    #[serde(default)]
    pub(super) client: bool,
    /// The time limit. The default is `30s`.
    #[serde(default, with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    pub(super) within: Option<Duration>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct InitSection {
    /// The command, which runs as root on one node.
    pub(super) run: Template,
    /// The role whose first node runs it.
    pub(super) role: Option<Spanned<String>>,
    /// The service that it precedes. By default it runs when all are up.
    pub(super) before: Option<Spanned<String>>,
    /// The environment variables of the command.
    #[serde(default)]
    pub(super) env: BTreeMap<String, Scalar>,
    /// The container image that `deposed_entrypoint` and `deposed_image` lead to, instead of the store's.
    pub(super) image: Option<Spanned<String>>,
    /// The account in that image.
    pub(super) user: Option<Template>,
    /// The files that appear in that image.
    #[serde(default)]
    pub(super) files: Vec<FileSection>,
}

/// The two forms of `init`, for the JSON Schema. Parsing an untagged enum would lose the positions.
#[derive(JsonSchema)]
#[serde(untagged)]
#[expect(dead_code)]
enum InitSections {
    One(Box<InitSection>),
    Several(Vec<InitSection>),
}

fn one_or_several<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<InitSection>, D::Error> {
    struct Tables;

    impl<'de> de::Visitor<'de> for Tables {
        type Value = Vec<InitSection>;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("a table [init], or tables [[init]]")
        }

        fn visit_map<A: de::MapAccess<'de>>(self, table: A) -> Result<Self::Value, A::Error> {
            Ok(vec![InitSection::deserialize(de::value::MapAccessDeserializer::new(table))?])
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, tables: A) -> Result<Self::Value, A::Error> {
            Vec::deserialize(de::value::SeqAccessDeserializer::new(tables))
        }
    }
    deserializer.deserialize_any(Tables)
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct LogsSection {
    /// The replacement for `/var/log/deposed/NAME`.
    pub(super) dir: Option<Template>,
    /// Glob patterns of further logs to follow.
    pub(super) files: Vec<Template>,
    /// The logs of fenced resources, with one JSON line for each write.
    pub(super) audit: Vec<Template>,
    /// The names of collected files whose truncation loses no evidence.
    pub(super) rewritten: Vec<String>,
    /// Regular expressions whose match is a crash.
    pub(super) crash: Vec<Spanned<String>>,
    /// Regular expressions that announce a stop on purpose.
    pub(super) shutdown: Vec<Spanned<String>>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct PrimariesSection {
    /// A command that prints `NODE [EPOCH] [group=NAME]` for each leader that the node knows.
    pub(super) run: Option<Template>,
    /// Whether to ask the client instead.
    pub(super) client: bool,
    /// The role whose nodes this applies to. The default is all nodes.
    pub(super) role: Option<Spanned<String>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct StateSection {
    /// A command that prints the number of the last committed change that the node has.
    pub(super) position: Template,
    /// A command that prints `POSITION DIGEST`.
    pub(super) digest: Option<Template>,
    /// Whether a position covers everything that any node had committed before.
    #[serde(default)]
    pub(super) linearizable: bool,
    /// The role whose nodes this applies to. The default is all nodes.
    pub(super) role: Option<Spanned<String>>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct RecoverSection {
    /// A command that runs on one replica after another, if the healed store does not serve.
    pub(super) run: Template,
    /// The events after which the manual calls for it: `lost-majority`, which is the default, or families of faults
    /// such as `power-loss`. To need it after anything else is a failure to recover.
    #[schemars(with = "Option<Vec<String>>")]
    pub(super) after: Option<Vec<ProcedureOccasion>>,
    /// The time limit on each node. The default is `30s`.
    #[serde(default, with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    pub(super) timeout: Option<Duration>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MembershipSection {
    /// A command that prints the name or address of each member, and fails if it may be out of date.
    pub(super) list: Template,
    /// A command that removes the node `member`. It runs on another member. Without one, the list only
    /// serves `doctor`.
    pub(super) remove: Option<Template>,
    /// The same for adding it. Without one, a node joins by itself when it starts.
    pub(super) add: Option<Template>,
    /// Whether a node returns with an empty data directory, and so starts with `rejoin`.
    #[serde(default)]
    pub(super) wipe: bool,
    /// Whether a node has to be stopped before it is removed.
    #[serde(default)]
    pub(super) stop_first: bool,
    /// Whether a node has to run before it is added.
    #[serde(default)]
    pub(super) start_first: bool,
    /// The time limit of each command. The default is `10s`.
    #[serde(default, with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    pub(super) timeout: Option<Duration>,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ClientSection {
    /// The name of a built-in client, instead of `run`.
    pub(super) kind: Option<Spanned<String>>,
    /// The `ADDRESS:PORT` that a built-in client connects to. The default is the node's port `client`.
    pub(super) endpoint: Option<Template>,
    /// Strings that are passed to the client.
    pub(super) settings: BTreeMap<String, Template>,
    /// The argument list of a client program, which runs in this file's directory.
    pub(super) run: Vec<Template>,
    /// The same for `--clients on-nodes`.
    pub(super) on_nodes: Vec<Template>,
    /// Files and directories that the program needs but neither imports nor names, for an export.
    pub(super) files: Vec<PathBuf>,
    /// The role whose nodes this applies to. The default is all nodes.
    pub(super) role: Option<Spanned<String>>,
    /// The time limit of an operation in every command. It replaces `--op-timeout`.
    #[serde(with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    pub(super) op_timeout: Option<Duration>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FaultSection {
    /// A one-line description.
    #[serde(default)]
    pub(super) about: String,
    /// The role whose nodes this applies to. The default is all nodes.
    pub(super) role: Option<Spanned<String>>,
    /// The default target, such as `one` or `primaries`.
    pub(super) target: Option<String>,
    /// The kind of administrative operation that this is, if it is one.
    pub(super) operation: Option<Operation>,
    /// The command that injects the fault.
    pub(super) inject: Template,
    /// A command that succeeds only if it took effect, and prints the evidence.
    pub(super) verify: Template,
    /// The command that undoes a lasting fault. It must be safe to repeat.
    pub(super) heal: Option<Template>,
    /// A command that succeeds only if the fault is healed.
    pub(super) verify_healed: Option<Template>,
    /// The effect on the node, if it is that of a built-in fault.
    pub(super) effect: Option<deposed_core::DeclaredEffect>,
    /// Whether the node is out of service until it is healed.
    #[serde(default)]
    pub(super) disruptive: bool,
    /// Whether the fault can destroy data.
    #[serde(default)]
    pub(super) destructive: bool,
    /// The time limit of each command. The default is `30s`.
    #[serde(default, with = "humantime_serde")]
    #[schemars(with = "Option<String>")]
    pub(super) timeout: Option<Duration>,
}

/// File permissions, written as an octal string.
pub(super) struct Mode(pub(super) u32);

impl Default for Mode {
    fn default() -> Self {
        Self(0o644)
    }
}

impl<'de> Deserialize<'de> for Mode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        match u32::from_str_radix(&text, 8) {
            Ok(mode) if mode <= 0o7777 => Ok(Self(mode)),
            _ => Err(de::Error::custom(format!("`{text}` is not a file mode such as 0644"))),
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected [\"PACKAGE\", ...] or { PROGRAM = \"PACKAGE\", ... }")]
enum Packages {
    List(Vec<String>),
    ByProgram(IndexMap<String, String>),
}

fn packages<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Package>, D::Error> {
    Ok(match Packages::deserialize(deserializer)? {
        Packages::List(names) => {
            names.into_iter().map(|name| Package { name, program: None }).collect()
        }
        Packages::ByProgram(table) => table
            .into_iter()
            .map(|(program, name)| Package { name, program: Some(program) })
            .collect(),
    })
}

impl SystemFile {
    /// Returns whether a start command runs the program of `[builds]` by name, as in `exec etcd` but
    /// not `exec /usr/bin/etcd`, or refers to the variable `store`.
    pub(super) fn starts_build(&self) -> bool {
        let program = self.builds.as_ref().map(|builds| builds.program.as_str());
        let names_build = |command: &Template| {
            let mut words = command.split(|c: char| c.is_whitespace() || "{};|&(".contains(c));
            words.any(|word| Some(word) == program || matches!(word, "store.bin" | "store.dir"))
        };
        self.services().iter().any(|(.., service)| {
            let ServiceSection { start, bootstrap, .. } = service.get_ref();
            bootstrap.as_ref().or(start.as_ref()).is_some_and(names_build)
        })
    }

    /// Returns whether the store is already deployed, as a systemd unit or in containers.
    pub(super) fn is_attached(&self) -> bool {
        self.services().iter().any(|(.., service)| service.unit.is_some())
            || self.containers.as_ref().is_some_and(|containers| containers.up.is_none())
    }

    /// Parses a description without rendering its templates.
    pub(super) fn parse(source: &SystemSource) -> Result<Self, LoadError> {
        let invalid =
            |offset, message: &str| LoadError::Invalid(vec![locate(source, offset, message)]);
        let offset = |error: &toml::de::Error| error.span().map_or(0, |span| span.start);
        let deserializer = toml::Deserializer::parse(&source.text)
            .map_err(|error| invalid(offset(&error), error.message()))?;
        let file: Self = serde_path_to_error::deserialize(deserializer).map_err(|error| {
            // `Spanned` appears in the path as a field of its own.
            let path = error.path().to_string().replace(".$__serde_spanned_private_value", "");
            let field = if path == "." { String::new() } else { format!("{path}: ") };
            invalid(offset(error.inner()), &(field + error.inner().message()))
        })?;
        if file.schema > SCHEMA {
            let message = format!("schema {} needs a newer version of deposed", file.schema);
            return Err(invalid(0, &message));
        }
        if file.service.is_some() != file.services.is_empty() {
            return Err(invalid(0, "needs either one [service] or [services.NAME] tables"));
        }
        if !is_identifier(&file.name) {
            return Err(invalid(file.name.span().start, &format!("name: {IDENTIFIER_RULE}")));
        }
        Ok(file)
    }

    /// The services in start order, each with its name and its field path for error messages.
    /// A lone `[service]` is named after the system.
    pub(super) fn services(&self) -> Vec<(&str, String, &Spanned<ServiceSection>)> {
        let lone = self
            .service
            .iter()
            .map(|section| (&**self.name.get_ref(), "service".to_owned(), section));
        let named = self
            .services
            .iter()
            .map(|(name, section)| (&**name, format!("services.{name}"), section));
        lone.chain(named).collect()
    }
}

pub(super) const IDENTIFIER_RULE: &str =
    "a name starts with a letter or digit, and may also contain `-`, `_` and `.`";

/// Whether a name is safe as a path component.
pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Prefixes a message with `file:line:column:` for a byte offset in the source.
pub(super) fn locate(source: &SystemSource, offset: usize, message: &str) -> String {
    let before = source.text.get(..offset).unwrap_or(&source.text);
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|&c| c != '\n').count() + 1;
    format!("{}:{line}:{column}: {}", source.label, message.trim())
}
