//! The fault that powers off whole nodes.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use deposed_lab::control::Action;

use crate::interruptions::HEALED_WITHIN;
use crate::lab::DetachedLab;
use crate::processes::process_tree;
use crate::sandbox::{Sandbox, until_writes};
use crate::toy;
use crate::waiting::{until, within};

#[test]
fn whole_nodes_lose_their_power() {
    let sandbox = Sandbox::new();
    sandbox.run("run etcd --time 6s --lab-nodes 3 --faults power-off:one").exits(0).prints(&[
        "valid",
        "unsynced bytes lost",
        "no answer over SSH",
    ]);
    sandbox.assert_proven_and_healed(&["power-off"]);
}

#[test]
fn faults_on_a_powered_off_node_do_not_fail_the_run() {
    let sandbox = Sandbox::new();
    let finished = sandbox.run(
        "run etcd --time 20s --lab-nodes 3 --fault-interval 6s --fault-duration 5s \
         --faults power-off:n2,partition:n1/n2,packets,kill:n3",
    );
    // A fault that was skipped every time makes the verdict unknown.
    assert!(matches!(finished.code, Some(0 | 2)), "{}", finished.text);
    sandbox.assert_proven_and_healed(&["power-off"]);
    let results = sandbox.json("results.json");
    for (fault, counts) in results["faults"].as_object().unwrap() {
        let number = |of: &str| counts[of].as_u64().unwrap();
        assert_eq!(number("injected") - number("skipped"), number("healed"), "{fault}: {counts}");
    }
}

#[test]
fn powered_off_nodes_recover_without_their_controller() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "off", 3);
    let stores = || {
        let runs = |node: &&&str| lab.on(node, "grep -qx etcd /proc/[0-9]*/comm").code == Some(0);
        ["n1", "n2", "n3"].iter().filter(runs).count()
    };
    for healed in [false, true] {
        let mut run = lab
            .deposed(
                "run etcd --output plain \
                 --faults power-off:n2 --fault-interval 60s --fault-duration 55s",
            )
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(run.stdout.take().unwrap()).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains(" fault ")), "the fault did not come");
        sandbox.run(&format!("lab exec --name {} -- ping -c 1 -W 1 10.73.0.2", lab.name)).exits(1);
        for pid in process_tree(run.id()) {
            let _ = Command::new("kill").args(["-s", "KILL", &pid.to_string()]).status();
        }

        run.wait().unwrap();
        if !healed {
            within(3 * HEALED_WITHIN, "etcd on every node", || stores() == 3);
        }
        lab.run("heal").exits(0).prints(&["n2  healed; removed etcd"]);
        assert_eq!(stores(), 0);
    }
    lab.run(&format!("run etcd {}", until_writes(100))).exits(0);
}

#[test]
fn machine_faults_are_refused_without_machine_control() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "bare", 1);
    let inventory = format!("/run/deposed/labs/{}/cluster.toml", lab.name);
    let text = std::fs::read_to_string(inventory).unwrap();
    let lines = text.lines().filter(|line| !line.starts_with("lab_socket"));
    let bare = lines.map(|line| format!("{line}\n")).collect::<String>();
    assert_ne!(bare, text);
    let file = sandbox.write("bare.toml", &bare);
    lab.run(&format!("run etcd --cluster {} --faults power-off:n1", file.display()))
        .exits(3)
        .prints(&["power-off:n1", "n1: no machine control"]);
    lab.on("n1", "test ! -e /var/lib/deposed/etcd").exits(0);
}

#[test]
fn heal_spares_a_run_whose_nodes_are_all_off_and_data_outside_its_own_directory() {
    let sandbox = Sandbox::new();
    let lab = DetachedLab::new(&sandbox, "dark", 1);
    toy::write_store(&sandbox, ":", "");
    let system =
        toy::SYSTEM.replace("DEFECT", ":").replace("/var/lib/deposed/toy", "/var/lib/mine");
    sandbox.write("toy/system.toml", &system);
    sandbox.write("off.toml", "steps = [{ inject = 'power-off:all' }, { wait = '1h' }]");
    let mut run = lab.deposed("run toy --scenario off.toml --time 2h");
    let mut run = run.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    until("the outage", || lab.control("n1").request(Action::Status).unwrap().is_off);
    lab.run("heal").exits(3).prints(&["counts as claimed for 45s", "n1 is claimed by"]);
    run.kill().unwrap();
    run.wait().unwrap();
    lab.on("n1", "touch /var/lib/mine/precious").exits(0);
    lab.run("heal").exits(0).prints(&["/var/lib/mine stays"]);
    lab.on("n1", "test -e /var/lib/mine/precious && ! pgrep -f 'sleep 60[0]'").exits(0);
}
