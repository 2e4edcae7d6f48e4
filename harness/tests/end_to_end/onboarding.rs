//! The first steps with a store of one's own: `deposed new`, `doctor` and `run`.

use crate::sandbox::Sandbox;

#[test]
fn the_template_runs_as_it_is_and_doctor_explains_a_broken_client() {
    let sandbox = Sandbox::new();
    sandbox.run("new toy").exits(0);
    sandbox.run("new toy").exits(64).prints(&["cannot create toy"]);
    sandbox.run("doctor toy/system.toml").exits(0).prints(&["ok    version", "ok    cas"]);
    sandbox.run("run toy --time 6s --concurrency 3 --rate 50 --faults none").exits(0);

    let client = std::fs::read_to_string(sandbox.dir.path().join("toy/client.py")).unwrap();
    sandbox.write("toy/client.py", &client.replace("and not result", "and False"));
    sandbox.run("doctor toy --lab-nodes 1").exits(3).prints(&[
        "ok    read",
        "FAIL  cas",
        "precondition",
    ]);
}
