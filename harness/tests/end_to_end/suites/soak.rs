//! Twenty nights against standing hosts, with every kind of trouble and nobody to help.

use std::process::{Command, Stdio};
use std::time::Duration;

use deposed::checkers::Verdict;
use deposed::run_dir::RunDir;
use deposed_lab::control::Action;
use rand::RngExt;
use serde_json::Value;

use super::webhook;
use crate::lab::DetachedLab;
use crate::processes::process_tree;
use crate::sandbox::Sandbox;
use crate::waiting::until;

pub(super) const SUITE: &str = "
[[cells]]
name = 'failover'
system = 'store/system.toml'
time = '5m'
rate = 60
scenario.steps = [
    { wait = 'writes:40' }, { victim = 'leader' }, { inject = 'kill:victim' }, { wait = 'failover' },
    { wait = 'writes:20' }, { heal = 'kill:victim' }, { wait = 'writes:20' },
]
expect.failover-max = '5s'
";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Build {
    Correct,
    LosesWrites,
    FailsOverSlowly,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Trouble {
    /// As by the OOM killer. Its children live on.
    SuiteKilled,
    /// As by a power loss of the controller.
    EverythingKilled,
    HostOff,
    WebhookAway,
}

const NIGHTS: [(Build, &[Trouble]); 20] = {
    use Build::{Correct, FailsOverSlowly, LosesWrites};
    use Trouble::{EverythingKilled, HostOff, SuiteKilled, WebhookAway};
    [
        (Correct, &[]),
        (Correct, &[SuiteKilled]),
        (Correct, &[]),
        (Correct, &[EverythingKilled]),
        (Correct, &[HostOff]),
        (LosesWrites, &[WebhookAway]),
        (Correct, &[WebhookAway]),
        (Correct, &[]),
        (Correct, &[EverythingKilled, WebhookAway]),
        (LosesWrites, &[SuiteKilled]),
        (LosesWrites, &[EverythingKilled]),
        (Correct, &[HostOff]),
        (FailsOverSlowly, &[]),
        (FailsOverSlowly, &[HostOff, WebhookAway]),
        (Correct, &[SuiteKilled, WebhookAway]),
        (Correct, &[EverythingKilled]),
        (Correct, &[HostOff, EverythingKilled]),
        (LosesWrites, &[]),
        (Correct, &[SuiteKilled]),
        (Correct, &[]),
    ]
};

pub(super) fn install(sandbox: &Sandbox, build: Build) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/raftkv");
    std::fs::create_dir_all(sandbox.dir.path().join("store")).unwrap();
    let read = |name: &str| std::fs::read_to_string(format!("{source}/{name}")).unwrap();
    for name in ["system.toml", "client.py", "raftkv-admin"] {
        sandbox.write(&format!("store/{name}"), &read(name));
    }
    let (old, new) = match build {
        Build::Correct => ("", ""),
        Build::LosesWrites => (
            "registers[key] = value[1] if",
            "registers[key] = registers[key] if key in registers else value[1] if",
        ),
        Build::FailsOverSlowly => (
            "+ ELECTION * (1 + random.random())",
            "+ ELECTION * (1 + random.random()) + (7 if getattr(self, 'leader', None) else 0)",
        ),
    };
    assert!(read("raftkv.py").contains(old));
    sandbox.write("store/raftkv.py", &read("raftkv.py").replacen(old, new, 1));
}

#[test]
#[ignore = "takes about five minutes"]
fn twenty_nights_need_nobody() {
    let sandbox = Sandbox::new();
    let hosts = DetachedLab::new(&sandbox, "soak", 3);
    let (url, messages) = hosts.in_network(webhook);
    sandbox.write("s.toml", SUITE);
    let mut dirs = Vec::new();
    for (number, (build, troubles)) in NIGHTS.into_iter().enumerate() {
        install(&sandbox, build);
        if troubles.contains(&Trouble::HostOff) {
            let for_good = Action::PowerOff(Duration::from_secs(3600), String::new());
            hosts.control("n2").request(for_good).unwrap();
        }
        let url =
            if troubles.contains(&Trouble::WebhookAway) { "http://127.0.0.1:1" } else { &url };
        let mut suite = hosts.deposed(&format!("suite run s.toml --label night-{number}"));
        suite.envs([("DEPOSED_WEBHOOK", url), ("NO_PROXY", "127.0.0.1")]);
        let mut suite = suite.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        let latest = || sandbox.night("").canonicalize().ok();
        until("a new night", || {
            latest().as_ref() != dirs.last() && sandbox.night("untold").exists()
        });
        dirs.extend(latest());
        let kills_all = troubles.contains(&Trouble::EverythingKilled);
        if kills_all || troubles.contains(&Trouble::SuiteKilled) {
            let delay = Duration::from_millis(rand::rng().random_range(0..10_000));
            println!("night {number} is killed after {delay:?}");
            std::thread::sleep(delay);
            let victims = if kills_all { process_tree(suite.id()) } else { vec![suite.id()] };
            let pids = victims.iter().map(u32::to_string);
            Command::new("kill").args(["-s", "KILL"]).args(pids).status().unwrap();
        }
        let status = suite.wait().unwrap();
        println!("night {number}: {build:?}, {troubles:?}: {status}");
        if let Some(code) = status.code() {
            assert_eq!(code, i32::from(build != Build::Correct), "night {number}");
        }
    }

    let messages = Vec::from_iter(messages.try_iter());
    println!("{}", messages.join("\n\n"));
    for (number, ((build, _), dir)) in NIGHTS.into_iter().zip(dirs).enumerate() {
        let heading = format!("deposed s at night-{number}:");
        let own = Vec::from_iter(messages.iter().filter(|text| text.starts_with(&heading)));
        let summary: Value =
            serde_json::from_slice(&std::fs::read(dir.join("summary.json")).unwrap()).unwrap();
        let status = summary["cells"][0]["status"].as_str().unwrap();
        if status != "passed" || summary["has_died"] == true {
            assert_eq!(own.len(), 1, "night {number} is {status}");
        }
        let is_invalid =
            |run: &RunDir| run.results().is_ok_and(|results| results.verdict == Verdict::Invalid);
        if RunDir::all(&dir).iter().any(is_invalid) {
            assert!(own[0].contains("safety was violated"), "{}", own[0]);
        }
        match build {
            Build::Correct => assert_ne!(status, "failed", "night {number}"),
            Build::FailsOverSlowly => assert!(own[0].contains("against a bound of"), "{}", own[0]),
            Build::LosesWrites => assert_ne!(status, "passed", "night {number}"),
        }
    }
    let doctor = hosts.run("doctor").exits(0).text;
    assert!(!doctor.contains("deposed heal"), "{doctor}");
}
