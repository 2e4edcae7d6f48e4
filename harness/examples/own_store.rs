//! Adds a model, a workload, a store, its client and a fault to deposed, and gets the whole command
//! line for them. `docs/library.md` explains it.
//!
//! The store keeps high-water marks in files and does not replicate them. So it is linearizable on one
//! node, even when killed, and not on two:
//!
//! ```text
//! cargo run --example own_store -- run gauge --time 15s --lab-nodes 1 --faults kill   # valid
//! cargo run --example own_store -- run gauge --time 3s --lab-nodes 2 --faults none    # INVALID
//! ```
//!
//! `--faults stall` selects its own fault.

use deposed::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A high-water mark: a number that a write can raise, and never lower.
struct Watermark;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum WatermarkOp {
    Raise(i64),
    Read(i64),
}

impl Model for Watermark {
    type State = i64;
    type Op = WatermarkOp;

    fn name(&self) -> &str {
        "watermark"
    }

    fn parse(&self, call: &CallView<'_>) -> Result<Option<WatermarkOp>, Malformed> {
        let number = || call.value().as_int().ok_or_else(|| call.bad_value("an integer"));
        match (call.f(), call.outcome()) {
            // A write that timed out may have happened. Such a read says nothing.
            ("write", Outcome::Ok | Outcome::Info) => Ok(Some(WatermarkOp::Raise(number()?))),
            ("read", Outcome::Ok) => Ok(Some(WatermarkOp::Read(number()?))),
            ("write" | "read", _) => Ok(None),
            _ => Err(call.unknown_function(self.name(), "write, read")),
        }
    }

    fn init(&self) -> i64 {
        0
    }

    fn step(&self, &level: &i64, op: &WatermarkOp) -> Option<i64> {
        match *op {
            WatermarkOp::Raise(to) => Some(level.max(to)),
            WatermarkOp::Read(seen) => (seen == level).then_some(level),
        }
    }

    fn describe(&self, op: &WatermarkOp) -> String {
        match op {
            WatermarkOp::Raise(to) => format!("raised the level to at least {to}"),
            WatermarkOp::Read(seen) => format!("read {seen}"),
        }
    }

    fn describe_state(&self, level: &i64) -> String {
        format!("the level is {level}")
    }
}

impl Reductions for Watermark {
    fn is_read_only(&self, op: &WatermarkOp) -> bool {
        matches!(op, WatermarkOp::Read(_))
    }

    // A write can only help to explain a read of its own number.
    fn dispensable(&self, op: &WatermarkOp, kept: &[&WatermarkOp]) -> bool {
        match *op {
            WatermarkOp::Raise(to) => !kept.contains(&&WatermarkOp::Read(to)),
            WatermarkOp::Read(_) => true,
        }
    }
}

const OPS_PER_KEY: WorkloadOption = ops_per_key(40);

const WATERMARKS: Definition = Definition {
    name: "watermarks",
    about: "a read must return the highest number that was written",
    options: &[OPS_PER_KEY],
    requires: &["raise", "level"],
    properties: &[Property::Keyed],
    generators,
    guarantees: |_| vec![Guarantee::Linearizability],
    checkers: |_| vec![Box::new(Linearizable::with_model(Watermark))],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let raise = |to: i64| Invocation::new("raise", to.into()).recorded_as("write");
    let level = |value| Invocation::new("level", value).recorded_as("read");
    let ops_per_key = options.get(OPS_PER_KEY);
    // Four clients share a key, and then take the next. Values become `[key, value]`.
    let main = independent(4, numbered_keys("w"), move |_| {
        let writes = from_fn(move |_, rng| Some(raise(rng.random_range(1..1000))));
        let reads = from_fn(move |_, _| Some(level(Value::Nil)));
        mix(vec![(1, writes.boxed()), (1, reads.boxed())]).limit_unrefused(ops_per_key).boxed()
    });
    let final_read = move |key: &Value| level(Value::pair(key.clone(), Value::Nil));
    with_read_back(options, main, ReadBack::new(track_key, final_read))
}

const PORT: u16 = 7000;

/// The server. It reads a line `KEY NUMBER`, raises the key to that number, and answers with its level.
const SERVER: &str = r#"
    $server = IO::Socket::INET->new(LocalPort => shift, Listen => 64, ReuseAddr => 1) or die;
    while ($client = $server->accept) {
        if (<$client> =~ /(\w+) (\d+)\n/) {
            if ($2 > readlink($1)) { unlink "new"; symlink $2, "new"; rename "new", $1 }
            print $client readlink($1) || 0, "\n";
        }
        close $client;
    }"#;

struct Gauge(SystemInfo);

impl System for Gauge {
    fn info(&self) -> &SystemInfo {
        &self.0
    }

    fn services(&self, node: &Node) -> Vec<Service> {
        let start = format!("exec perl -MIO::Socket::INET -e {} {PORT}", quote(SERVER));
        let service = Service::new("gauge", node, "gauge", start);
        let data = Some("/var/lib/deposed/gauge".into());
        let port = ServicePort::Tcp(PORT);
        vec![Service { data, ports: vec![port], ready: Readiness::Port(port), ..service }]
    }

    fn clients(&self) -> &dyn ClientFactory {
        self
    }
}

#[async_trait]
impl ClientFactory for Gauge {
    async fn connect(&self, node: &Node, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        Ok(Box::new(GaugeClient(node.clone())))
    }
}

struct GaugeClient(Node);

#[async_trait]
impl Client for GaugeClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        let Some([Value::Str(key), number]) = op.value.as_list() else {
            return Err(ClientOperation::unsupported(op));
        };
        // Only a failure to connect is definite. After that, a write may have happened.
        let stream = tokio::net::TcpStream::connect((self.0.client_addr(), PORT)).await;
        let mut stream = stream.map_err(|error| ClientError::Definite(error.to_string()))?;
        let lost = |error: std::io::Error| ClientError::Indefinite(error.to_string());
        let request = format!("{key} {}\n", number.as_int().unwrap_or(0));
        stream.write_all(request.as_bytes()).await.map_err(lost)?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.map_err(lost)?;
        let Some(Ok(level)) = reply.strip_suffix('\n').map(str::parse::<i64>) else {
            return Err(ClientError::Indefinite(format!("the reply is {reply:?}")));
        };
        Ok(if &*op.name == "level" { Value::pair(&**key, level) } else { op.value.clone() })
    }
}

/// Stops the server with SIGSTOP, like a simple version of the built-in `pause`.
struct Stall;

/// Returns a script that runs `command` with the server's `$pid`.
fn with_pid(server: &Service, command: &str) -> String {
    let list = server.shell_command("list");
    format!("pid=$( ({list}) | head -n 1 | cut -d ' ' -f 1) && {command}")
}

/// Observes whether the server is stopped, or running, as expected.
async fn observe(node: &TargetNode, stopped: bool) -> Result<Observation, FaultError> {
    let script = with_pid(&node.services[0].service, "sed -n 's/^State:.//p' /proc/$pid/status");
    let state = node.sh(script).await?;
    let holds = state.starts_with('T') == stopped;
    Ok(Observation { holds, summary: format!("the server is {state}"), figures: json!({}) })
}

#[async_trait]
impl NodeFault for Stall {
    type State = ();

    // The node runs this by itself if the controller dies.
    fn undo_steps(&self, _node: &str, services: &[Service], _: &Json) -> Option<Steps> {
        Some(Steps::script(with_pid(&services[0], "kill -CONT $pid || true"), Command::DEADLINE))
    }

    async fn inject(&self, node: &TargetNode, _: &mut ()) -> Result<(), FaultError> {
        node.sh(with_pid(&node.services[0].service, "kill -STOP $pid")).await.map(drop)
    }

    async fn verify(&self, node: &TargetNode, _: &mut ()) -> Result<Observation, FaultError> {
        observe(node, true).await
    }

    async fn heal(&self, node: &TargetNode, _: &mut ()) -> Result<Observation, FaultError> {
        node.sh(with_pid(&node.services[0].service, "kill -CONT $pid")).await?;
        observe(node, false).await
    }
}

fn main() -> std::process::ExitCode {
    let mut info = SystemInfo::new("gauge", &["raise", "level"]);
    info.defaults.workload = Some("watermarks".into());
    let stall = NemesisKind::new("stall", "stop the server", |args| adapt(Stall, args))
        .causing(disturbance::Processes::Paused);
    let registry = Registry::builtin().with_system(Gauge(info)).with_workload(WATERMARKS);
    deposed::main(registry.with_nemesis(stall))
}
