//! Descriptions whose instruments do not work, and the other things that `doctor` does for their author.

use std::fs;

use serde_json::{Value, json};

use crate::processes::signal;
use crate::sandbox::{Finished, Sandbox};
use crate::toy;
use crate::waiting::until;

fn extend_description(sandbox: &Sandbox, change: impl Fn(String) -> String) {
    let path = sandbox.dir.path().join("toy/system.toml");
    fs::write(&path, change(fs::read_to_string(&path).unwrap())).unwrap();
}

fn result_of(sandbox: &Sandbox, guarantee: &str) -> Value {
    let results = sandbox.json("results.json");
    let mut rows = results["guarantees"].as_array().unwrap().iter();
    rows.find(|row| row["guarantee"] == guarantee).unwrap().clone()
}

/// The toy's data is on the controller, so its client never needs its node.
#[test]
fn doctor_sees_each_instrument_that_does_not_respond() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, "echo ERROR: no such table", "");
    let constants =
        "[state]\nposition = 'echo 1'\ndigest = 'echo 1 same'\n[primaries]\nrun = 'echo n1'";
    extend_description(&sandbox, |text| format!("failover_time = '1s'\n{text}{constants}"));
    let mut doctor = sandbox.deposed("doctor toy --lab-nodes 3");
    Finished::of(doctor.env("TMPDIR", sandbox.dir.path()).output().unwrap()).exits(3).prints(&[
        "n1: ERROR: no such table",
        "ok    replacement",
        "FAIL  digest changes",
        "FAIL  node down",
        "FAIL  failover",
        "FAIL  data ",
    ]);
}

/// Expects `doctor` to refuse a client that never needs its node, but fails while n3 is down if `fails` holds.
/// That is Perl, in which `$outages` counts the outages of n3, and `$requests` the requests in the present one.
fn assert_routing_is_seen(fails: &str, on_node: &str) {
    let listen = "exec perl -MIO::Socket::INET -e '
        $socket = IO::Socket::INET->new(LocalPort => 7000, Listen => 99, ReuseAddr => 1);
        system qq(echo $$ >/run/toy.pid); 1 while $socket->accept'";
    let defect = "use IO::Socket::INET;
        sub count { open my $tally, '>>', $_[0]; syswrite $tally, 'x'; -s $_[0] }
        $missed = qq(.missed-$hello->{settings}{run});
        if (IO::Socket::INET->new(qq($hello->{nodes}[2]{addr}:7000))) { unlink $missed }
        else {
            $requests = count($missed);
            $outages = $requests == 1 ? count(qq($missed-times)) : -s qq($missed-times);
            @$reply{'type', 'error'} = ('info', 'no leader') if FAILS;
        }";
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, listen, &defect.replace("FAILS", fails));
    let mut doctor = sandbox.deposed("doctor toy --lab-nodes 3 --step node-down");
    let finished = Finished::of(doctor.env("TMPDIR", sandbox.dir.path()).output().unwrap());
    let seen = format!("while {on_node} was down, its client was served");
    finished.exits(3).prints(&["FAIL  node down", &seen]);
}

/// As in a sharded store whose node n3 has led the key, nobody is served right after that node has gone.
#[test]
fn doctor_sees_a_client_that_leaves_its_node_only_after_a_failover() {
    assert_routing_is_seen("$requests <= 3", "n3");
}

#[test]
fn doctor_sees_a_client_that_routes_but_fails_when_its_own_node_has_led() {
    let is_of_n3 = "$hello->{node}{name} eq 'n3'";
    assert_routing_is_seen(&format!("{is_of_n3} && $outages == 1"), "n3");
    // The lead returns to n3.
    assert_routing_is_seen(is_of_n3, "n2");
}

/// Two rounds within one second agree, and the next second would pass for the effect of a write.
#[test]
fn doctor_sees_a_digest_that_changes_by_itself() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, ":", "");
    let state = "[state]\nposition = 'echo 1'\ndigest = 'echo 1 $(date +%s)'";
    extend_description(&sandbox, |text| format!("{text}{state}"));
    let mut doctor = sandbox.deposed("doctor toy --lab-nodes 1");
    let finished = Finished::of(doctor.env("TMPDIR", sandbox.dir.path()).output().unwrap());
    finished.exits(3).prints(&["FAIL  digest changes", "differ at one position"]);
}

#[test]
fn a_running_replica_is_asked_for_its_last_digest_until_it_answers() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, ":", "");
    let digest = "echo >>/run/asked; test $(wc -l </run/asked) -gt 6 && echo 1 same";
    extend_description(&sandbox, |text| {
        format!("{text}[state]\nposition = 'echo 1'\ndigest = '{digest}'")
    });
    sandbox.run(&format!("run toy {}", crate::sandbox::until_writes(10))).exits(0);
}

#[test]
fn doctor_passes_the_instruments_of_etcd_and_measures_its_failover() {
    Sandbox::new().run("doctor etcd --lab-nodes 3").exits(0).prints(&[
        "ok    digest changes",
        "ok    node down",
        "succeeded the paused",
        "ok    minority down",
        "ok    majority down",
        "ok    all down",
        "ok    data ",
    ]);
}

#[test]
fn a_client_that_does_without_its_node_gives_no_challenge() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, ":", "");
    let steps = json!([{ "wait": "writes:10" }, { "inject": "pause:n3" }, { "wait": "writes:60" }, { "heal": "pause:n3" }]);
    sandbox
        .run(&format!(
            "run toy --lab-nodes 3 --rate 200 --time 5m --scenario {}",
            json!({ "steps": steps })
        ))
        .exits(0);
    let row = result_of(&sandbox, "linearizable_reads").to_string();
    assert!(row.contains("not-challenged") && row.contains("name its server"), "{row}");
}

#[test]
fn an_edit_of_the_client_is_tried_on_the_store_that_is_running() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, ":", toy::FORGETS_WRITES);
    // The client's own files would pass for edits.
    let client = sandbox.dir.path().join("toy/client.pl");
    let broken = fs::read_to_string(&client).unwrap().replace("\"key-", "\".key-");
    fs::write(&client, &broken).unwrap();
    let output = sandbox.dir.path().join("output");
    let mut doctor = sandbox.deposed("doctor toy --watch");
    doctor.env("TMPDIR", sandbox.dir.path()).stdout(fs::File::create(&output).unwrap());
    let mut doctor = doctor.spawn().unwrap();
    let printed = || fs::read_to_string(&output).unwrap();
    until("the first attempt", || printed().contains("FAIL  read"));
    fs::write(&client, broken.replace(toy::FORGETS_WRITES, "")).unwrap();
    until("the second attempt", || printed().contains("ok    replacement"));
    signal(&doctor, "INT");
    assert_eq!(doctor.wait().unwrap().code(), Some(130));
    assert_eq!(printed().matches("ok    setup").count(), 1, "{}", printed());
}

#[test]
fn a_fault_that_is_declined_is_left_out_and_listed_as_assumed() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, ":", "");
    let plans_pauses = || sandbox.run("validate toy --dry-run").exits(0).text.contains("  pause: ");
    assert!(plans_pauses());
    extend_description(&sandbox, |text| text + "[declines]\npause = 'the manual rules it out'");
    assert!(!plans_pauses());
    sandbox.run("validate toy --budget 1s --jobs 1 --guarantee damage=false").exits(2);
    let page = fs::read_to_string(sandbox.results().join("validations/toy/latest/scorecard.html"))
        .unwrap();
    assert!(page.contains("The fault pause does not happen (the manual rules it out)"));
    assert!(page.contains("files are damaged or lost") && !page.contains("No guarantee is waived"));
    extend_description(&sandbox, |text| text.replace("pause =", "paws ="));
    sandbox.run("validate toy --dry-run").exits(64).prints(&["unknown fault `paws`"]);
}

#[test]
fn a_report_says_that_the_driver_has_retried() {
    let sandbox = Sandbox::new();
    toy::write_store(&sandbox, ":", "");
    extend_description(&sandbox, |text| {
        text.replace("settings = { ", "settings = { retries = 'true', ")
    });
    sandbox
        .run(&format!("run toy {}", crate::sandbox::until_writes(10)))
        .exits(0)
        .prints(&["driver's own retries"]);
}
