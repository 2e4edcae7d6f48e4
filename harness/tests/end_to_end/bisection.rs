//! `deposed bisect` on real runs. The search itself has unit tests.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::sandbox::{Sandbox, until_writes};

/// Logs a crash if the second operation is a write, which the seed decides.
const DEFECT: &str = r#"
def execute(operation, key, argument, seen=[]):
    seen.append(operation)
    if len(seen) == 2 and operation == "write":
        threading.Thread(target=exec, args=["raise OSError('defect')"]).start()
"#;

#[test]
fn a_defect_that_shows_in_half_the_runs_is_traced_to_its_build() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    let system = include_str!("../../template/system.toml");
    let lines = system.lines().filter(|line| !line.starts_with("upload"));
    let builds = "\n[builds]\nprogram = 'mystore-server'\n";
    sandbox.write("toy/system.toml", &(Vec::from_iter(lines).join("\n") + builds));
    let server = include_str!("../../template/server.py");
    for number in 1..=4 {
        let mut text = format!("{server}# build {number}\n");
        if number >= 3 {
            text = text.replace("\ndef execute(operation, key, argument):\n", DEFECT);
        }
        fs::create_dir(sandbox.dir.path().join(format!("b{number}"))).unwrap();
        let program = sandbox.write(&format!("b{number}/mystore-server"), &text);
        fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let flags = format!("--lab-nodes 1 --concurrency 1 --rate 200 --seed 1 {}", until_writes(40));
    sandbox.run(&format!("run toy/system.toml --store-path b4 {flags}")).exits(1);

    sandbox.run("bisect latest b1 b2 b3 b4").exits(0).prints(&["b2 and first in ", "% confidence"]);
    let bisection = sandbox.json("bisect.json");
    assert!(bisection["boundary"]["bad"]["path"].as_str().unwrap().ends_with("b3"));
    let rates = bisection["builds"].as_array().unwrap().iter().map(|build| &build["rate"]);
    let missed = rates.skip(2).any(|rate| rate["hits"] != rate["runs"]);
    assert!(missed, "the defect must be intermittent: {bisection}");
}
