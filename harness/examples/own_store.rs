//! Adds a store, its client, a workload, a checker and a fault to deposed, and gets the whole command
//! line for them.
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

use std::collections::{BTreeMap, HashSet};

use deposed::checkers::{
    Analysis, Anomaly, AnomalyKind, Budget, Checker, Guarantee, Guarantees, ModelOptions, checker,
};
use deposed::core::generator::{from_iter, once, reserve};
use deposed::core::*;
use deposed::history::{History, OpType, Value, ValueRef};
use deposed::nemeses::{FaultArgs, NemesisKind};
use deposed::rand::seq::IndexedRandom;
use deposed::serde_json::json;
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
        let threads = options.concurrency;
        // At the end, every thread reads the register back.
        let read = || once(Invocation::new("read", Value::Nil)).boxed();
        let read_back =
            Box::new(move || reserve((1..threads).map(|_| (1, read())).collect(), read()).boxed());
        Generators { read_back, ..Generators::new(from_iter((1..).flat_map(pair))) }
    }

    fn guarantees(&self, _: &Guarantees) -> Vec<Guarantee> {
        vec![Guarantee::Linearizability]
    }

    fn checkers(&self, _: &Guarantees) -> Vec<Box<dyn Checker>> {
        let register = checker("register", &ModelOptions::default());
        vec![register.expect("the register model is built in"), Box::new(WrittenValues)]
    }
}

/// Checks that a read returns only values that some client wrote.
struct WrittenValues;

impl Checker for WrittenValues {
    fn name(&self) -> &str {
        "written-values"
    }

    fn check(&self, history: &History, _: &Budget) -> Analysis {
        let mut written = HashSet::from([ValueRef::Nil]);
        let mut anomalies = Vec::new();
        for call in history.calls() {
            let request = history.op(call.invocation());
            if request.f() == "write" {
                written.insert(request.value());
            }
        }
        for reply in history.ops().filter(|op| op.f() == "read" && op.kind() == OpType::Ok) {
            if !written.contains(&reply.value()) {
                let summary = format!("a read returned {}, which nobody wrote", reply.value());
                let kind = AnomalyKind::ReadOfUnwrittenValue;
                let witness = vec![reply.position()];
                anomalies.push(Anomaly::new(kind, summary, Vec::new(), witness));
            }
        }
        let summary = format!("{} values were written", written.len() - 1);
        Analysis::from_findings(self.name(), summary, anomalies, Vec::new())
    }
}

/// Stops the server on one node with SIGSTOP, like a simple version of the built-in `pause`.
struct Stall {
    /// A script that prints the pid of the server, by node.
    pid_scripts: BTreeMap<String, String>,
}

impl Stall {
    fn new(args: &FaultArgs<'_>) -> Self {
        let script = |node: &Node| {
            let list = args.system.services(node)[0].shell_command("list");
            (node.name.to_string(), format!("({list}) | head -n 1 | cut -d ' ' -f 1"))
        };
        Self { pid_scripts: args.nodes.iter().map(script).collect() }
    }

    /// Returns a script that runs `command` with the server's `$pid`.
    fn script(&self, choice: &Choice, command: &str) -> String {
        format!("pid=$( {} ) && {command}", self.pid_scripts[&choice.nodes[0]])
    }

    async fn run(&self, cx: &FaultContext, choice: &Choice, command: &str) -> FaultResult<String> {
        Ok(cx.remote(&choice.nodes[0])?.run(Command::new(self.script(choice, command))).await?)
    }

    /// The evidence is proven if the server is stopped, or running, as expected.
    async fn observe(
        &self,
        cx: &FaultContext,
        choice: &Choice,
        stopped: bool,
    ) -> FaultResult<Evidence> {
        let state = self.run(cx, choice, "sed -n 's/^State:.//p' /proc/$pid/status").await?;
        let holds = state.starts_with('T') == stopped;
        let effect = if holds { Effect::Proven } else { Effect::Indeterminate };
        Ok(Evidence::new(effect, format!("the server is {state}")))
    }
}

type FaultResult<T> = Result<T, FaultError>;

#[async_trait]
impl Nemesis for Stall {
    fn choose(&self, view: &ClusterView, rng: &mut ChaCha8Rng) -> FaultResult<Choice> {
        let node = view.available.choose(rng);
        let node = node.ok_or(FaultError::NoTarget("other faults hold all nodes".into()))?;
        Ok(Choice { nodes: vec![node.clone()], parameters: json!({}) })
    }

    // The node runs this by itself if the controller dies.
    fn undo_steps(&self, choice: &Choice) -> Vec<(String, Steps)> {
        let script = self.script(choice, "kill -CONT $pid || true");
        vec![(choice.nodes[0].clone(), Steps::script(script, Command::DEADLINE))]
    }

    async fn inject(&mut self, cx: &FaultContext, choice: &Choice, _: &str) -> FaultResult<()> {
        self.run(cx, choice, "kill -STOP $pid").await.map(drop)
    }

    async fn verify(
        &mut self,
        cx: &FaultContext,
        choice: &Choice,
        _: &str,
    ) -> FaultResult<Evidence> {
        self.observe(cx, choice, true).await
    }

    async fn heal(&mut self, cx: &FaultContext, choice: &Choice, _: &str) -> FaultResult<Evidence> {
        self.run(cx, choice, "kill -CONT $pid").await?;
        self.observe(cx, choice, false).await
    }
}

impl NemesisHooks for Stall {}

fn main() -> std::process::ExitCode {
    let mut info = SystemInfo::new("cell", &["read", "write"]);
    info.defaults.workload = Some("read-write".into());
    let stall =
        NemesisKind::new("stall", "stop the server with SIGSTOP", |args| match args.spec.target {
            Some(_) => Err("this fault chooses its node itself".into()),
            None => Ok(Box::new(Stall::new(args))),
        })
        .causing(deposed::history::disturbance::Processes::Paused);
    let stall = NemesisKind { targets: Vec::new(), ..stall };
    let registry = Registry::builtin().with_system(Cell(info)).with_workload(ReadWrite);
    deposed::main(registry.with_nemesis(stall))
}
