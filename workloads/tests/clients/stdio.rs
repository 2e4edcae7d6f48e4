//! Tests of client programs: the protocol, its violations, and process trees.

use std::time::Duration;

use deposed_core::{Client, ClientError, ClientFactory, Invocation};
use deposed_workloads::client::{ClientSource, ClientSpec, OnNodes};
use serde_json::json;

use crate::local_remote;
use crate::support::{connect, op, spec};

/// A client that evaluates the key of each request as a shell command. It has a daemonized helper.
const CLIENT: &str = r#"
read -r hello; echo "$hello" >hello
(setsid sleep 60 >/dev/null 2>&1 & echo $$ $! >pids)
printf 'caf\351\n' >&2
echo '{"hello":1,"supports":["read","write"],"also":"ignored"}'
reply() { echo "{\"id\":$id,\"type\":\"$1\"${2:+,\"$2\":\"$3\"}}"; }
while read -r line; do
    id=${line#*'"id":'} && id=${id%%,*}
    key=${line#*'["'} && eval "${key%%'"'*}"
done
: >closed
"#;

struct Fixture {
    dir: tempfile::TempDir,
    spec: ClientSpec,
}

impl Fixture {
    fn new(script: &str) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display();
        std::fs::write(dir.path().join("client.sh"), format!("cd {path}\n{script}")).unwrap();
        let argv = vec!["sh".into(), format!("{path}/client.sh")];
        let log = format!("{path}/log");
        let mut spec = spec(ClientSource::Program { on_node: argv.clone(), argv, dir: None, log });
        spec.settings.insert("tls".into(), "no".into());
        Self { dir, spec }
    }

    async fn connect(&self, on_node: bool) -> Result<Box<dyn Client>, ClientError> {
        if !on_node {
            return connect(&self.spec).await;
        }
        let cluster = local_remote::cluster(&self.spec.nodes);
        let clients = OnNodes::install(vec![self.spec.clone()], &cluster).await.unwrap();
        clients.connect(&self.spec.node, 3).await
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.dir.path().join(name)).unwrap()
    }

    /// Waits until the program and its helper are in a process state. `Z` includes gone.
    async fn wait_for_state(&self, state: char) {
        let reached = |pid: &str| match std::fs::read_to_string(format!("/proc/{pid}/status")) {
            Ok(status) => status.contains(&format!("State:\t{state}")),
            Err(_) => state == 'Z',
        };
        for _ in 0..1000 {
            if self.read("pids").split_whitespace().all(reached) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the processes never reached state {state}");
    }
}

fn write(command: &str) -> Invocation {
    op("write", json!([command, 3]))
}

#[tokio::test]
async fn a_conforming_program_is_served_suspended_and_closed() {
    for on_node in [false, true] {
        let fixture = Fixture::new(CLIENT);
        let mut client = fixture.connect(on_node).await.unwrap();
        let node = json!({ "name": "n1", "addr": "127.0.0.1" });
        let hello = json!({ "hello": 1, "node": node, "nodes": [node], "process": 3, "settings": { "tls": "no" } });
        assert_eq!(fixture.read("hello").trim(), hello.to_string());

        let suspend = Invocation { then_suspend: true, ..write("reply ok") };
        assert_eq!(client.invoke(&suspend).await, Ok(suspend.value.clone()));
        fixture.wait_for_state('T').await;
        let result = client.invoke(&write("reply fail error precondition")).await;
        assert_eq!(result, Err(ClientError::Precondition));
        fixture.wait_for_state('S').await;
        let result = client.invoke(&write("echo more >&2; reply fail error refused")).await;
        assert_eq!(result, Err(ClientError::Definite("refused".into())));

        client.close().await;
        fixture.wait_for_state('Z').await;
        assert_eq!(fixture.read("closed"), "");
    }
}

#[tokio::test]
async fn a_failed_exchange_is_explained_and_kills_the_process_tree() {
    for (request, is_protocol_error, message) in [
        (write("reply info error timeout"), false, "timeout"),
        (write("printf half; exit 3"), false, "exit status: 3"),
        (write("echo traceback >&2; exit"), false, "traceback"),
        (write("sleep 9"), false, "no reply within 2s"),
        (write("echo stray"), true, "was `stray`"),
        (write("reply ok valeu 1"), true, "unknown field `valeu`"),
        (write("reply fine"), true, "unknown variant `fine`"),
        (write("id=7; reply ok"), true, "its id must be 1"),
        (op("read", json!(["reply ok", null])), true, r#"a `value` like ["k0",3]"#),
    ] {
        let mut fixture = Fixture::new(CLIENT);
        if message == "no reply within 2s" {
            fixture.spec.op_timeout = Duration::from_secs(2);
        }
        let mut client = fixture.connect(false).await.unwrap();
        match (client.invoke(&request).await, is_protocol_error) {
            (Err(ClientError::Protocol(why)), true)
            | (Err(ClientError::Indefinite(why)), false) => {
                assert!(why.contains(message), "{why}");
            }
            other => panic!("{request:?}: {other:?}"),
        }
        fixture.wait_for_state('Z').await;
        assert!(client.invoke(&write("reply ok")).await.is_err());
    }
}

#[tokio::test]
async fn a_failed_handshake_shows_the_output() {
    for (script, message) in [
        ("echo no such driver >&2; exit 4", "no such driver"),
        ("read -r x; echo usage: client FILE", "`usage: client FILE`"),
        (r#"read -r x; echo '{"hello":2,"supports":[]}'"#, "unknown protocol version"),
        (r#"read -r x; echo '{"hello":1,"supports":["read"]}'"#, "`write` is missing"),
    ] {
        for on_node in [false, true] {
            let error = Fixture::new(script).connect(on_node).await.err().unwrap().to_string();
            assert!(error.contains("client.sh") && error.contains(message), "{error}");
        }
    }
}

#[tokio::test]
async fn an_abandoned_operation_kills_the_process_tree() {
    for on_node in [false, true] {
        let fixture = Fixture::new(CLIENT);
        let mut client = fixture.connect(on_node).await.unwrap();
        let slow = write("sleep 60");
        tokio::time::timeout(Duration::from_millis(100), client.invoke(&slow)).await.unwrap_err();
        fixture.wait_for_state('Z').await;
    }
}

/// A client that names its parent and itself, or misbehaves if it is asked to.
const FORKING_CLIENT: &str = r#"
session = Session(["read", "write"], forks=True)
for request in session:
    if request["value"][0] == "exit":
        sys.exit("last words")
    kind = "info" if request["value"][0] == "doubt" else "fail"
    session.reply(request, {"type": kind, "error": f"{os.getppid()} {os.getpid()}"})
"#;

#[tokio::test]
async fn later_clients_of_a_program_that_forks_share_a_parent_and_end_one_by_one() {
    let source = format!("{}{FORKING_CLIENT}", deposed_workloads::PYTHON_CLIENT);
    let argv = vec!["python3".into(), "-c".into(), source];
    let source = ClientSource::Program { argv, dir: None, on_node: Vec::new(), log: String::new() };
    let endpoint = spec(source).endpoint().unwrap();
    let mut clients = Vec::new();
    let mut pids = Vec::new();
    for process in 0..4 {
        let mut client = endpoint.connect(process).await.unwrap();
        let Err(ClientError::Definite(reply)) = client.invoke(&write("who")).await else {
            panic!("the client has not answered");
        };
        pids.push(Vec::from_iter(reply.split(' ').map(str::to_owned)));
        clients.push(client);
    }
    drop(endpoint);
    assert!(pids[0][0] != pids[1][0] && pids[1][0] == pids[3][0], "{pids:?}");

    assert!(matches!(clients[1].invoke(&write("doubt")).await, Err(ClientError::Indefinite(_))));
    let is_killed = async {
        while std::path::Path::new("/proc").join(&pids[1][1]).exists() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), is_killed).await.unwrap();
    let exited = clients[2].invoke(&write("exit")).await.unwrap_err().to_string();
    assert!(exited.contains("unparsed") && exited.contains("last words"), "{exited}");
    assert!(matches!(clients[3].invoke(&write("who")).await, Err(ClientError::Definite(_))));
}
