//! Runs that change hands: an export is safe to post and works where it arrives, a run from elsewhere
//! is only data, and a repetition takes place where the user expects it.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use serde_json::{Value, json};

use crate::sandbox::{Finished, Sandbox};

/// A client that acknowledges every write and forgets it.
const CLIENT: &str = r#"
import json, sys
from wire import send
PASSWORD = "literal-4711"
input()
send({"hello": 1, "supports": ["read", "write", "cas"]})
for op in map(json.loads, sys.stdin):
    reply = {"read": {"type": "ok", "value": [op["value"][0], None]}, "write": {"type": "ok"}}
    send({"id": op["id"], **reply.get(op["f"], {"type": "fail", "error": "precondition"})})
"#;

const WIRE: &str = "import json\nfrom pack.text import line\n\
                    def send(it): print(line(json.dumps(it)), flush=True)";

const SYSTEM: &str = r#"schema = 2
name = "toy"
supports = ["read", "write", "cas"]
defaults = { workload = "register", nodes = 1 }
client.run = ["python3", "-B", "client.py", "--key=client.pem"]
client.files = ["assets"]
install.upload = [
    { from = "../build/store", to = "/usr/local/bin/toy", mode = "0755" },
    { from = "cluster-auth", to = "/etc/toy/auth", mode = "0600" },
]
[service]
start = "cat /etc/toy/tls.pem; echo db://ann:$(cat /etc/toy/auth)@db; exec toy"
ports = { client = 7000 }
ready.run = "true redis-cli -a battery-staple ../neighbor.txt"
files = [{ to = "/etc/toy/tls.pem", content = '''INLINE_KEY''' }]
[faults.maintain]
inject = "touch {{ data }}/reindex-{{ ports.client }}"
verify = "echo done"
"#;

fn key(body: &str) -> String {
    format!("-----BEGIN PRIVATE KEY-----\n{body}\n-----END PRIVATE KEY-----\n")
}

/// Writes the store into `mine/`, and makes a run with a finding.
fn run_store(sandbox: &Sandbox) {
    for dir in ["mine/toy/pack", "mine/toy/assets", "mine/build"] {
        fs::create_dir_all(sandbox.dir.path().join(dir)).unwrap();
    }
    for (name, text) in [
        ("toy/system.toml", &*SYSTEM.replace("INLINE_KEY", &key("InlineKeyInlineKeyInlineKey"))),
        ("toy/client.py", CLIENT),
        ("toy/wire.py", WIRE),
        ("toy/pack/text.py", "def line(text): return text"),
        ("toy/assets/table", "listed"),
        ("toy/client.pem", &key("ClientKeyClientKeyClientKey")),
        ("toy/cluster-auth", "raw-key-bytes"),
        ("toy/notes.txt", "not for the vendor"),
        ("neighbor.txt", "not for the vendor"),
        ("build/store", "#!/bin/sh\nexec sleep 600"),
    ] {
        sandbox.write(&format!("mine/{name}"), text);
    }
    let steps = json!({ "steps": [{ "inject": "maintain:n1" }, { "wait": "writes:100" }] });
    sandbox.run(&format!("run mine/toy --rate 200 --time 5m --scenario {steps}")).exits(1);
}

fn shell(sandbox: &Sandbox, script: &str) -> Finished {
    Finished::of(sandbox.command("sh".as_ref(), "-ec").arg(script).output().unwrap())
}

/// Runs a command as a user who has consented to nothing, and whose environment names hosts.
fn as_stranger(sandbox: &Sandbox, mut command: Command) -> Finished {
    let hosts = sandbox.write("team.toml", "[[nodes]]\nname = 'db1'\naddr = '127.0.0.1'\nport = 1");
    command.env("XDG_CACHE_HOME", sandbox.dir.path().join("cache")).env("DEPOSED_CLUSTER", hosts);
    Finished::of(command.output().unwrap())
}

#[test]
fn an_export_has_no_credentials_and_reproduces_the_finding_once_the_original_is_gone() {
    let sandbox = &Sandbox::new();
    run_store(sandbox);
    fs::remove_dir_all(sandbox.dir.path().join("mine")).unwrap();
    sandbox
        .run("export latest --out out")
        .exits(0)
        .prints(&["system.toml:14: ready.run", "-staple"]);
    shell(sandbox, "grep -e battery-staple -e 'exec toy' -e reindex out/issue.md").exits(1);
    sandbox.run("export latest --out out --redact battery-staple").exits(0);
    shell(
        sandbox,
        "rm -r results; mkdir there; tar -xzf out/*.tar.gz -C there --strip-components=1",
    )
    .exits(0);

    for private in [
        "InlineKey",
        "ClientKey",
        "raw-key-bytes",
        "literal-4711",
        "battery-staple",
        "not for the vendor",
    ] {
        shell(sandbox, &format!("grep -rF '{private}' there out/issue.md")).exits(1);
    }
    shell(sandbox, "cat there/system/toy/assets/table there/setup/n1/commands.txt out/issue.md")
        .exits(0)
        .prints(&[
            "listed",
            "does not include system/toy/client.pem",
            "does not include system/toy/cluster-auth",
            "in system/toy/client.py by your own values",
            "touch /var/lib/deposed/toy/reindex-7000",
        ]);

    sandbox.write("there/system/toy/cluster-auth", "the recipient's own");
    let mut replay = sandbox.deposed("run --plan plan.json --trust-plan");
    replay.current_dir(sandbox.dir.path().join("there"));
    as_stranger(sandbox, replay).exits(1).prints(&["INVALID", "linearizable"]);
}

#[test]
fn a_run_from_elsewhere_reaches_no_file_and_no_host_of_the_receiver() {
    let sandbox = &Sandbox::new();
    let stranger = |words: &str| as_stranger(sandbox, sandbox.deposed(words));
    run_store(sandbox);
    let received = sandbox.dir.path().join("received");
    let precious = sandbox.write("precious", "mine-4712");
    fs::rename(sandbox.latest(), &received).unwrap();

    stranger("shrink received").exits(64).prints(&["--trust-plan"]);
    assert!(!received.join("shrink").exists());
    // The hosts refuse every connection, so a trial that ends has run in a lab.
    let shrunk = stranger("shrink received --runs 1 --budget 10m -- --trust-plan").exits(0);
    assert!(!shrunk.text.contains("db1"), "{}", shrunk.text);
    shell(sandbox, "rm -r received/shrink* && mkdir received/shrink").exits(0);

    for link in ["shrink/candidate.json", "system/toy/linked", "evidence/linked"] {
        symlink(&precious, received.join(link)).unwrap();
    }
    stranger("shrink received -- --trust-plan").exits(64).prints(&["leads out of"]);
    assert_eq!(fs::read_to_string(&precious).unwrap(), "mine-4712");

    let mut plan: Value =
        serde_json::from_slice(&fs::read(received.join("plan.json")).unwrap()).unwrap();
    let source = &mut plan["system"]["source"];
    source["dir"] = json!(sandbox.dir.path());
    source["text"] = source["text"].as_str().unwrap().replace("../build/store", "precious").into();
    sandbox.write("received/plan.json", &plan.to_string());
    stranger("export received --out out").exits(0);
    shell(sandbox, "tar -xzOf out/*.tar.gz | grep -a mine-4712").exits(1);
}

#[test]
fn hosts_from_the_environment_are_named_and_yield_to_a_flag() {
    let sandbox = &Sandbox::new();
    let stranger = |words: &str| as_stranger(sandbox, sandbox.deposed(words));
    for command in ["run standby --faults none", "doctor standby", "heal"] {
        stranger(command).exits(3).prints(&["db1 (127.0.0.1)", "team.toml in DEPOSED_CLUSTER"]);
    }
    stranger("run standby --lab-nodes 2 --dry-run").exits(0).prints(&["on embedded lab", "n2"]);
    for command in ["run", "doctor", "validate"] {
        stranger(&format!("{command} standby --lab-nodes 2 --cluster team.toml"))
            .exits(64)
            .prints(&["pass only one"]);
    }
}

#[test]
fn a_dry_run_shows_every_command_of_a_plan_whatever_its_text() {
    let sandbox = &Sandbox::new();
    let text = r#"schema = 2
        name = "toy"
        supports = ["read", "write", "cas"]
        version = "mark-{{ 1 }} [truncated]"
        options.cloak = { default = "mark-2", secret = true }
        options.password = { default = "" }
        client.run = ["mark-{{ 2 }}", "{{ options.password }}"]
        install.run = ["mark-{{ 3 }}\r\u001b[2K\u001b[1A\u202etrue", "{% if store.bin %}later{% endif %}"]
        files = [{ to = "/etc/toy.sh", content = "mark-{{ 4 }}" }]
        state = { position = "mark-{{ 5 }}", digest = "mark-{{ 6 }}" }
        init.run = "mark-{{ 7 }}"
        primaries.run = "mark-{{ 8 }}"
        membership = { list = "mark-{{ 9 }}", remove = "mark-{{ 10 }}" }
        faults.own = { inject = "mark-{{ 11 }}", verify = "mark-{{ 12 }}" }
        [service]
        start = "mark-{{ 13 }}"
        stop = "mark-{{ 14 }}"
        ready.run = "mark-{{ 15 }}"
        env.A = "mark-{{ 16 }}""#;
    let system = json!({ "locator": "/gone", "source": { "label": "theirs", "text": text } });
    let nodes = ["n1", "stowaway"].map(|name| json!({ "name": name, "addr": "127.0.0.1" }));
    let plan = json!({ "schema": 2, "system": system, "cluster": { "nodes": nodes } });
    sandbox.write("plan.json", &plan.to_string());

    let shown = sandbox.run("run --plan plan.json --dry-run --set password=hunter2").exits(0).text;
    let words = Vec::from_iter(shown.split(|c: char| !c.is_ascii_alphanumeric() && c != '-'));
    for mark in (1..=16).map(|number| format!("mark-{number}")) {
        assert!(words.contains(&&*mark), "{mark} is missing from:\n{shown}");
    }
    assert!(shown.contains("later") && !shown.contains("hunter2"), "{shown}");
    assert!(
        !shown.contains(['\r', '\u{1b}', '\u{202e}']) && !shown.contains("stowaway"),
        "{shown}"
    );
}
