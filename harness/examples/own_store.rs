//! Adds a store, its client, a workload and a fault to deposed, and gets the whole command line for them.
//!
//! The store keeps one register in a file and does not replicate it. So it is linearizable on one
//! node, even when killed, and not on two:
//!
//! ```text
//! cargo run --example own_store -- run cell --time 15s --lab-nodes 1 --faults kill   # valid
//! cargo run --example own_store -- run cell --time 3s --lab-nodes 2 --faults none    # INVALID
//! ```
//!
//! `--faults stall` selects its own fault. A workload brings its own checkers.

use deposed::checkers::{Checker, Guarantee, Guarantees, ModelOptions, checker};
use deposed::core::generator::{from_iter, once, reserve};
use deposed::core::*;
use deposed::history::Value;
use deposed::nemeses::{NemesisKind, NodeFault, Observation, TargetNode, adapt};
use deposed::serde_json::{self, json};
use deposed::{Registry, async_trait};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PORT: u16 = 7000;

/// The server. It reads a number to write, or an empty line, and answers with the current value.
const SERVER: &str = r#"
    $server = IO::Socket::INET->new(LocalPort => shift, Listen => 64, ReuseAddr => 1) or die;
    while ($client = $server->accept) {
        if (<$client> =~ /(\d+)\n/) { unlink "new"; symlink $1, "new"; rename "new", "value" }
        print $client readlink("value"), "\n"; close $client;
    }"#;

struct Cell(SystemInfo);

impl System for Cell {
    fn info(&self) -> &SystemInfo {
        &self.0
    }

    fn services(&self, node: &Node) -> Vec<Service> {
        let start = format!("exec perl -MIO::Socket::INET -e {} {PORT}", quote(SERVER));
        let service = Service::new("cell", node, "cell", start);
        let data = Some("/var/lib/deposed/cell".into());
        let port = ServicePort::Tcp(PORT);
        vec![Service { data, ports: vec![port], ready: Readiness::Port(port), ..service }]
    }

    fn clients(&self) -> &dyn ClientFactory {
        self
    }
}

#[async_trait]
impl ClientFactory for Cell {
    async fn connect(&self, node: &Node, _process: u32) -> Result<Box<dyn Client>, ClientError> {
        Ok(Box::new(CellClient(node.clone())))
    }
}

struct CellClient(Node);

#[async_trait]
impl Client for CellClient {
    async fn invoke(&mut self, op: &Invocation) -> Result<Value, ClientError> {
        // Only a failure to connect is definite. After that, a write may have happened.
        let stream = tokio::net::TcpStream::connect((self.0.client_addr(), PORT)).await;
        let mut stream = stream.map_err(|error| ClientError::Definite(error.to_string()))?;
        let lost = |error: std::io::Error| ClientError::Indefinite(error.to_string());
        let request = if &*op.f == "write" { format!("{}\n", op.value) } else { "\n".into() };
        stream.write_all(request.as_bytes()).await.map_err(lost)?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply).await.map_err(lost)?;
        let value = reply.strip_suffix('\n').ok_or(ClientError::Indefinite("no reply".into()))?;
        Ok(value.parse().map_or(Value::Nil, Value::Int))
    }
}

struct ReadWrite;

impl Workload for ReadWrite {
    fn name(&self) -> &'static str {
        "read-write"
    }

    fn about(&self) -> &'static str {
        "alternating reads and unique writes of one register"
    }

    fn requires(&self) -> OpSet {
        ["read".into(), "write".into()].into()
    }

    fn keyed(&self) -> bool {
        false
    }

    fn generators(&self, options: &WorkloadOptions) -> Generators {
        let pair =
            |n| [Invocation::new("write", Value::Int(n)), Invocation::new("read", Value::Nil)];
        // After healing, a write and then a read on every thread show that the store has recovered.
        let read = || once(Invocation::new("read", Value::Nil)).boxed();
        let reads = reserve((1..options.concurrency).map(|_| (1, read())).collect(), read());
        let final_phase = once(Invocation::new("write", Value::Int(0))).then(reads).boxed();
        let main = from_iter((1..).flat_map(pair)).boxed();
        Generators { main, timed_threads: Vec::new(), final_phase }
    }

    fn guarantees(&self, _: &Guarantees) -> Vec<Guarantee> {
        vec![Guarantee::Linearizability]
    }

    fn checkers(&self, _: &Guarantees) -> Vec<Box<dyn Checker>> {
        let register = checker("register", &ModelOptions::default());
        vec![register.expect("the register model is built in")]
    }
}

/// Stops the server with SIGSTOP, like a simple version of the built-in `pause`.
struct Stall;

/// Returns a script that sends a signal to all processes of a service.
fn signal(name: &str, service: &Service) -> String {
    format!("({}) | while read -r pid _; do kill -{name} $pid; done", service.list_script())
}

/// Observes whether the main process is stopped, and whether that is as `expected`.
async fn observe(node: &TargetNode, expected: bool) -> Result<Observation, FaultError> {
    let pid = node.processes()[0].pid;
    let state = node.sh(format!("sed -n 's/^State:.//p' /proc/{pid}/status")).await?;
    let (holds, summary) = (state.starts_with('T') == expected, format!("pid {pid} is {state}"));
    Ok(Observation { holds, summary, figures: json!({ "pid": pid }) })
}

#[async_trait]
impl NodeFault for Stall {
    type State = ();

    // The node runs this by itself if the controller dies.
    fn undo_script(&self, _: &str, services: &[Service], _: &serde_json::Value) -> Option<String> {
        Some(signal("CONT", &services[0]))
    }

    async fn inject(&self, node: &TargetNode, (): &mut ()) -> Result<(), FaultError> {
        node.sh(signal("STOP", &node.services[0].service)).await.map(drop)
    }

    async fn verify(&self, node: &TargetNode, (): &mut ()) -> Result<Observation, FaultError> {
        observe(node, true).await
    }

    async fn heal(&self, node: &TargetNode, (): &mut ()) -> Result<Observation, FaultError> {
        node.sh(signal("CONT", &node.services[0].service)).await?;
        observe(node, false).await
    }
}

fn main() -> std::process::ExitCode {
    let mut info = SystemInfo::new("cell", &["read", "write"]);
    info.defaults.workload = Some("read-write".into());
    let stall = NemesisKind::new("stall", "stop the server with SIGSTOP", |args| {
        adapt(Stall, args, args.argument)
    })
    .causing(deposed::history::disturbance::Processes::Paused);
    let registry = Registry::builtin().with_system(Cell(info)).with_workload(ReadWrite);
    deposed::main(registry.with_nemesis(stall))
}
