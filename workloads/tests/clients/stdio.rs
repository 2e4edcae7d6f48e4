//! Tests of client programs: the protocol, its violations, and process trees.

use std::sync::Arc;
use std::time::Duration;

use deposed_agent::procfs::Stat;
use deposed_core::{Client, ClientError, ClientFactory, Endpoint, Invocation};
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

    /// Waits until the program and its helper are in a process state.
    async fn wait_for_state(&self, state: char) {
        for pid in self.read("pids").split_whitespace() {
            wait_for_state(pid.parse().unwrap(), state).await;
        }
    }
}

/// Waits until a process is in a state. `Z` includes gone.
async fn wait_for_state(pid: u32, state: char) {
    for _ in 0..3000 {
        if Stat::of(pid).map_or('Z', |stat| stat.state) == state {
            return;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    panic!("process {pid} never reached state {state}");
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

#[tokio::test]
async fn a_program_is_warmed_up_before_its_first_operation_even_if_that_fails() {
    let warm_up =
        r#"read -r line; echo "$line" >first; id=0; reply fail error refused; while read"#;
    let script =
        CLIENT.replace(r#""write""#, r#""write","warm-up""#).replace("while read", warm_up);
    for on_node in [false, true] {
        let fixture = Fixture::new(&script);
        let mut client = fixture.connect(on_node).await.unwrap();
        assert!(fixture.read("first").contains("warm-up"));
        client.invoke(&write("reply ok")).await.unwrap();
    }
}

/// A program with sessions. The key of a write is the type of its reply, whose error is the program's pid.
const SESSIONS_CLIENT: &str = r#"
import json, os, sys, threading, time
def serve(requests, replies):
    send = lambda **message: print(json.dumps(message), file=replies, flush=True)
    for request in map(json.loads, requests):
        if "hello" in request:
            send(hello=1, supports=["read", "write", "open-session"])
        elif request["f"] == "open-session":
            threading.Thread(target=serve, args=list(map(open, request["value"], "rw"))).start()
            send(id=request["id"], type="ok")
        elif request["value"][0] == "hang":
            send(id=request["id"], type="info")
            time.sleep(600)
        elif request["value"][0] == "exit":
            os._exit(1)
        else:
            send(id=request["id"], type=request["value"][0], error=str(os.getpid()))
    replies.close()
serve(sys.stdin, sys.stdout)
"#;

fn with_sessions() -> Arc<dyn Endpoint> {
    let argv = vec!["python3".into(), "-c".into(), SESSIONS_CLIENT.into()];
    let source = ClientSource::Program { argv, dir: None, on_node: Vec::new(), log: String::new() };
    spec(source).endpoint().unwrap()
}

async fn pid_of(client: &mut Box<dyn Client>) -> u32 {
    client.invoke(&write("fail")).await.unwrap_err().to_string().parse().unwrap()
}

#[tokio::test]
async fn a_session_is_dropped_alone_unless_it_does_not_close() {
    let endpoint = with_sessions();
    let (first, second) = tokio::join!(endpoint.connect(0), endpoint.connect(1));
    let (mut first, mut second) = (first.unwrap(), second.unwrap());
    let pid = pid_of(&mut first).await;
    first.invoke(&write("info")).await.unwrap_err();
    let mut third = endpoint.connect(2).await.unwrap();
    assert_eq!([pid_of(&mut second).await, pid_of(&mut third).await], [pid; 2]);

    third.invoke(&write("hang")).await.unwrap_err();
    wait_for_state(pid, 'Z').await;
    let killed = second.invoke(&write("ok")).await.unwrap_err().to_string();
    assert!(killed.starts_with("the program was killed"), "{killed}");

    let mut fourth = endpoint.connect(3).await.unwrap();
    let exited = fourth.invoke(&write("exit")).await.unwrap_err().to_string();
    assert!(exited.starts_with("unparsed"), "{exited}");
    endpoint.connect(4).await.unwrap().invoke(&write("ok")).await.unwrap();
}

#[tokio::test]
async fn only_an_isolated_session_is_suspended_or_crashed_and_no_other_with_it() {
    let endpoint = with_sessions();
    let mut shared = endpoint.connect(0).await.unwrap();
    let mut isolated = endpoint.connect_isolated(1, 1).await.unwrap();
    let pid = pid_of(&mut isolated).await;
    let suspend = Invocation { then_suspend: true, ..write("ok") };
    isolated.invoke(&suspend).await.unwrap();
    wait_for_state(pid, 'T').await;
    assert_ne!(pid_of(&mut shared).await, pid);

    isolated.invoke(&write("info")).await.unwrap_err();
    let mut successor = endpoint.connect_isolated(3, 1).await.unwrap();
    assert_eq!(pid_of(&mut successor).await, pid);
    successor.invoke(&Invocation { then_crash: true, ..write("ok") }).await.unwrap();
    wait_for_state(pid, 'Z').await;
    endpoint.connect_isolated(5, 1).await.unwrap().invoke(&write("ok")).await.unwrap();

    shared.invoke(&write("ok")).await.unwrap();
    assert!(matches!(shared.invoke(&suspend).await, Err(ClientError::Protocol(_))));
}
