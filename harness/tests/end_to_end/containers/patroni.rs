//! The bundled Patroni under Kubernetes, with its primary's host cut off.

use crate::sandbox::Sandbox;

const RUN: &str = "run patroni-kubernetes --faults host-partition:primaries --guarantee durability=true --time 30s";

#[test]
#[ignore = "it starts Kubernetes, and `.ci/soak` runs it"]
fn asynchronous_patroni_loses_writes_and_the_story_tells_who_moved_the_service() {
    let sandbox = Sandbox::new();
    sandbox.run(RUN).exits(1).prints(&["acknowledged writes lost"]);
    sandbox.assert_proven_and_healed(&["host-partition"]);
    let report = std::fs::read_to_string(sandbox.latest().join("report.md")).unwrap();
    let moves = ["s | After a change by Patroni, the Service", "s | Patroni points the Service"];
    assert!(moves.into_iter().any(|words| report.contains(words)), "{report}");
    sandbox.run("export latest --out out").exits(0);
}

#[test]
#[ignore = "it starts Kubernetes, and `.ci/soak` runs it"]
fn strictly_synchronous_patroni_loses_none() {
    let sandbox = Sandbox::new();
    sandbox.run(&format!("{RUN} --set synchronous_mode_strict=true")).exits(0);
    sandbox.assert_proven_and_healed(&["host-partition"]);
}
