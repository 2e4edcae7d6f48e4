//! The first steps with a store of one's own: `deposed new`, `doctor` and `run`.

use serde_json::json;

use crate::sandbox::{Finished, Sandbox, until_writes};

#[test]
fn the_template_runs_as_it_is_and_doctor_explains_a_broken_client() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    sandbox.run("new toy").exits(64).prints(&["cannot create toy"]);
    sandbox.run("doctor toy/system.toml").exits(0).prints(&["ok    version", "ok    cas"]);
    sandbox.run(&format!("run toy --concurrency 3 {}", until_writes(50))).exits(0);

    let client = std::fs::read_to_string(sandbox.dir.path().join("toy/client.py")).unwrap();
    sandbox.write("toy/client.py", &client.replace("and not result", "and False"));
    let toml = std::fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    let more = "[state]\nposition = 'echo 7'\n\
        [faults.squeeze]\noperation = 'maintenance'\ninject = 'false'\nverify = 'true'";
    sandbox.write("toy/system.toml", &(toml + more));
    let mut doctor = sandbox.deposed("doctor toy --lab-nodes 1");
    let doctor = Finished::of(doctor.env("TMPDIR", sandbox.dir.path()).output().unwrap());
    let doctor = doctor.exits(3).prints(&[
        "ok    read",
        "FAIL  cas",
        "precondition",
        "n1 is at 7",
        "FAIL  squeeze",
    ]);
    let logs = doctor.text.split_once("logs are in ").unwrap().1.lines().next().unwrap();
    assert!(std::fs::read_to_string(format!("{logs}/n1.log")).unwrap().contains("==> /var/log"));
}

#[test]
fn the_java_template_runs_as_it_is_and_its_programs_outlive_their_sessions() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy --language java").exits(0).prints(&["Client.java"]);
    // The driver takes longer to load than an operation may, and the first session of each node hangs at a write.
    let client = std::fs::read_to_string(sandbox.dir.path().join("toy/Client.java")).unwrap();
    let driver = r#"class Driver { static { try {
        File.createTempFile("jvm", "", new File("../loads")); Thread.sleep(5500);
    } catch (Exception error) { throw new Error(error); } } }"#;
    let hang =
        "new Driver(); if (session.process < 3 && argument != null) Thread.sleep(600_000); try (";
    sandbox.write("toy/Client.java", &(client.replace("try (", hang) + driver));
    sandbox.compile_java_client("toy");
    let loads = sandbox.dir.path().join("loads");
    std::fs::create_dir(&loads).unwrap();
    sandbox.run(&format!("run toy --concurrency 30 {}", until_writes(100))).exits(0);
    assert!(sandbox.history_text().contains(r#""type":"info""#));
    assert_eq!(loads.read_dir().unwrap().count(), 3);
}

/// The additions that make the toy store keep a list of members, in which a wiped node gets a new id.
const REJOIN: &str = r#"
rejoin_on_peer = """
[ {{ node.name }} = n1 ] || exit
# REMOVE
echo new {{ member.name }} >>{{ data }}/members"""
files = [{ to = "{{ data }}/members", content = "a n1\nb n2\nc n3\n" }]
[membership]
list = "cat {{ data }}/members"
[options.batch]
default = "100"
stress = "1"
[init]
run = "[ {{ options.batch }} -gt 1 ]"
[logs]"#;

#[test]
fn doctor_sees_a_dead_member_a_slow_client_and_a_bad_stress_value() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let toml = std::fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    let toml = toml.replace("\n[logs]", REJOIN);
    let doctor = |toml: &str| {
        sandbox.write("toy/system.toml", toml);
        let mut doctor = sandbox.deposed("doctor toy");
        Finished::of(doctor.env("TMPDIR", sandbox.dir.path()).output().unwrap()).exits(3)
    };
    let slow = r#""sh", "-c", "sleep 3; exec python3 client.py""#;
    let slow = toml.replace(r#""python3", "client.py""#, slow);
    doctor(&slow).prints(&["a client took", "ok    restart", "FAIL  wipe", "c n3", "new n3"]);

    let mended = toml.replace("# REMOVE", "sed -i /{{ member.name }}/d {{ data }}/members");
    doctor(&mended).prints(&["ok    wipe", "FAIL  stress", "--set batch=1"]);
}

#[test]
fn doctor_says_that_this_machine_can_host_a_lab() {
    Sandbox::new().run("doctor").exits(0).prints(&["available: ", "can host a lab"]);
}

#[test]
fn a_plan_from_elsewhere_runs_no_command_without_consent() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let toml = std::fs::read_to_string(sandbox.dir.path().join("toy/system.toml")).unwrap();
    let source = json!({ "label": "theirs", "text": toml, "dir": sandbox.dir.path().join("toy") });
    let plan = json!({ "schema": 2, "system": { "locator": "/gone", "source": source } });
    sandbox.write("plan.json", &plan.to_string());
    sandbox.run("run --plan plan.json").exits(64).prints(&["system.toml", "--trust-plan"]);
    sandbox.run("run --plan plan.json --dry-run").exits(0).prints(&["this machine", "client.py"]);
    let run = "run --plan plan.json --faults none --time 1s --lab-nodes 1 --concurrency 2";
    sandbox.run(&format!("{run} --trust-plan")).prints(&["ready"]);
    sandbox.run(run).prints(&["ready"]);
}

#[test]
fn the_python_module_reports_fail_only_if_nothing_can_have_happened() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    sandbox.write("toy/classification.py", include_str!("classification.py"));
    let mut python = sandbox.command("python3".as_ref(), "toy/classification.py");
    Finished::of(python.output().unwrap()).exits(0);
}
