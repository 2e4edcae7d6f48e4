//! The plan of a store in containers, its dry run, and the consent to it. No orchestrator is started.

use std::fs;

use deposed::plan::{self, Consent};
use deposed::{Plan, Registry};

use crate::sandbox::{Finished, Sandbox};

const STORE: &str = r#"schema = 2
name = "db"
options.password.default = "hunter2"
service = { ports.client = 6379, ready.run = "ping-the-store" }
client.kind = "redis"

[containers]
orchestrator = "kubernetes"
namespace = "shop"
selector = "app=db"
members = ["db-0", "db-1", "db-2"]
up = "kubectl apply -k overlay && helm install db chart --set password={{ options.password }}"
down = "helm uninstall db"
"#;

/// Its one host cannot be reached.
const CLUSTER: &str = "orchestrator = { context = 'test', allow = ['hosts'] }\n\
    nodes = [{ name = 'worker', addr = '127.0.0.2', command = 'false' }]";

const MANIFESTS: [(&str, &str); 5] = [
    ("overlay/kustomization.yaml", "resources: [../base]"),
    ("base/db.yaml", "kind: StatefulSet"),
    ("base/login.yaml", "kind: Secret\ndata: {login: b3BlbnNlc2FtZQ==}"),
    ("chart/Chart.yaml", "name: db"),
    ("chart/templates/_helpers.tpl", "helpers"),
];

fn with_store() -> Sandbox {
    let sandbox = Sandbox::new();
    for (name, text) in MANIFESTS.into_iter().chain([("system.toml", STORE)]) {
        fs::create_dir_all(sandbox.dir.path().join("db").join(name).with_file_name("")).unwrap();
        sandbox.write(&format!("db/{name}"), text);
    }
    sandbox.write("cluster.toml", CLUSTER);
    sandbox
}

#[test]
fn a_dry_run_lists_every_member_host_and_command() {
    let sandbox = with_store();
    for command in ["run", "validate"] {
        let shown = sandbox
            .run(&format!("{command} db --cluster cluster.toml --dry-run"))
            .exits(0)
            .prints(&[
                "with the context test",
                "the namespace shop that match app=db",
                "| kubectl apply -k overlay",
                "| helm uninstall db",
                "host worker (127.0.0.2)",
                "member db-2",
                "| ping-the-store",
            ]);
        assert!(!shown.text.contains("hunter2"), "{}", shown.text);
    }
    sandbox.run("run db --dry-run").exits(0).prints(&["host n4"]);
}

#[test]
fn flags_that_cannot_work_are_refused() {
    let sandbox = with_store();
    for flag in ["--clients on-nodes", "--store-version 7", "--upgrade-to 8", "--lab-nodes 1"] {
        let name = flag.split(' ').next().unwrap();
        sandbox.run(&format!("run db --dry-run {flag}")).exits(64).prints(&["containers", name]);
    }
    sandbox.write("cluster.toml", &CLUSTER.replace("context = 'test', ", ""));
    sandbox.run("run db --cluster cluster.toml").exits(64).prints(&["never takes the current one"]);
}

#[test]
fn a_stored_plan_needs_consent_to_each_manifest() {
    let sandbox = with_store();
    let plan = Plan::new(sandbox.dir.path().join("db").display().to_string(), 1);
    let plan = plan::validate(plan, &Registry::builtin(), Consent::default()).unwrap().plan;
    let mut plan = serde_json::json!(plan);
    plan["faults"] = serde_json::json!(deposed::core::FaultPlan::none());
    sandbox.write("plan.json", &plan.to_string());
    let replay = |flags: &str| {
        let mut run =
            sandbox.deposed(&format!("run --plan plan.json --cluster cluster.toml {flags}"));
        Finished::of(run.env("XDG_CACHE_HOME", sandbox.dir.path().join("cache")).output().unwrap())
    };
    replay("").exits(64).prints(&["--trust-plan"]);
    replay("--trust-plan").exits(3);
    for (name, text) in MANIFESTS {
        sandbox.write(&format!("db/{name}"), &format!("{text}\n# changed"));
        replay("").exits(64).prints(&[name]);
        sandbox.write(&format!("db/{name}"), text);
    }
}
