//! Freezing and powering off machines through the control socket.

use std::fs;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use deposed_core::Hold;
use deposed_lab::control::{Action, ControlClient};
use deposed_lab::{DATA_DIR, Hub, Lab, LabNode, LabSpec};

use crate::support::{PROGRAM, TIMEOUT, eventually, kill_9, runs};

const LONG: Duration = Duration::from_secs(300);
/// The wait for an answer that must not come.
const SILENCE: Duration = Duration::from_secs(1);

fn lab(hub: &Hub, nodes: u8) -> Lab {
    Lab::up(hub, &LabSpec { nodes, program: PROGRAM.into(), ..LabSpec::default() }).unwrap()
}

fn control(lab: &Lab, node: &str) -> ControlClient {
    ControlClient::new(lab.directory().join("control"), node)
}

fn pings(node: LabNode) -> bool {
    pings_within(node, TIMEOUT)
}

fn pings_within(node: LabNode, limit: Duration) -> bool {
    let mut ping = Command::new("ping");
    ping.args(["-c", "1", "-W", &limit.as_secs().to_string(), &node.v4().to_string()]);
    ping.stdout(Stdio::null()).status().unwrap().success()
}

fn sshd_responds(node: LabNode) -> bool {
    sshd_responds_within(node, TIMEOUT)
}

fn sshd_responds_within(node: LabNode, limit: Duration) -> bool {
    let address = SocketAddr::from((node.v4(), 22));
    let Ok(mut stream) = TcpStream::connect_timeout(&address, limit) else { return false };
    stream.set_read_timeout(Some(limit)).unwrap();
    matches!(stream.read(&mut [0]), Ok(1))
}

/// Returns the host's path to a file on a node.
fn on(node: LabNode, path: &str) -> PathBuf {
    format!("/proc/{}/root{path}", node.pid()).into()
}

#[test]
fn frozen_node_only_answers_pings_until_released() {
    let hub = Hub::enter().unwrap();
    let lab = lab(&hub, 2);
    let [one, two] = lab.nodes()[..] else { panic!("two nodes") };
    let held = control(&lab, "n1");
    let before = held.request(Action::Status).unwrap();
    assert!(before.held.is_none() && before.processes.len() >= 2, "{before:?}");
    held.request(Action::Check(Hold::Frozen)).unwrap();
    held.request(Action::Hold(Hold::Frozen, LONG, None)).unwrap();
    let first = held.request(Action::Status).unwrap();
    assert_eq!(first.held, Some(Hold::Frozen));
    assert!(pings(one) && !sshd_responds_within(one, SILENCE));
    assert!(pings(two) && sshd_responds(two));
    assert_eq!(held.request(Action::Status).unwrap(), first, "something ran");
    let error = held.request(Action::Hold(Hold::Off, LONG, None)).unwrap_err().to_string();
    assert!(error.contains("n1 is held already"), "{error}");

    held.request(Action::Release).unwrap();
    assert!(sshd_responds(one));
    assert_eq!(held.request(Action::Status).unwrap().held, None);
    // A child of sshd that was frozen as it served the check for readiness has exited by now.
    eventually("every process has run", || {
        let now = held.request(Action::Status).unwrap().processes;
        first.processes.iter().all(|(pid, before)| now.get(pid).is_none_or(|now| now > before))
    });
    assert_eq!(lab.nodes(), [one, two], "nobody was booted");
    held.request(Action::Release).unwrap();
}

#[test]
fn power_cycle_keeps_only_synced_data() {
    let hub = Hub::enter().unwrap();
    let lab = lab(&hub, 2);
    let [one, two] = lab.nodes()[..] else { panic!("two nodes") };
    let data = |name: &str| format!("{DATA_DIR}/{name}");
    fs::write(on(one, &data("synced")), "s").unwrap();
    let synced = fs::File::open(on(one, &data("synced"))).unwrap();
    synced.sync_all().unwrap();
    drop(synced);
    fs::File::open(on(one, DATA_DIR)).unwrap().sync_all().unwrap();
    fs::write(on(one, &data("unsynced")), vec![1; 100_000]).unwrap();
    fs::write(on(one, "/opt/settings"), "kept").unwrap();
    fs::write(on(one, "/run/state"), "in memory").unwrap();
    let key = fs::read(on(one, "/etc/ssh/ssh_host_ed25519_key")).unwrap();

    let held = control(&lab, "n1");
    let start = "echo started by $(id -un) on $(hostname) >/run/started".to_owned();
    held.request(Action::Hold(Hold::Off, LONG, Some(start))).unwrap();
    let view = held.request(Action::Status).unwrap();
    assert_eq!(view.held, Some(Hold::Off));
    assert!(view.processes.is_empty(), "{view:?}");
    let loss = view.loss.unwrap();
    assert!(loss.synced && loss.lost > 0, "{loss:?}");
    assert!(!runs(one.pid()) && !pings_within(one, SILENCE) && !sshd_responds_within(one, SILENCE));
    assert!(sshd_responds(two));
    assert_eq!(lab.nodes()[0].pid(), 0);

    held.request(Action::Release).unwrap();
    let again = lab.nodes()[0];
    assert!(sshd_responds(again) && pings(again) && again.pid() != one.pid());
    eventually("the start script has run", || {
        fs::read_to_string(on(again, "/run/started"))
            .is_ok_and(|output| output == "started by root on n1\n")
    });
    let mut left: Vec<String> = fs::read_dir(on(again, DATA_DIR))
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name != "lost+found")
        .collect();
    left.sort();
    assert!(left == ["synced"] || left == ["synced", "unsynced"], "{left:?}");
    let unsynced = fs::metadata(on(again, &data("unsynced"))).map_or(0, |found| found.len());
    assert!(unsynced < 100_000, "{unsynced}");
    assert_eq!(fs::read_to_string(on(again, "/opt/settings")).unwrap(), "kept");
    assert!(!on(again, "/run/state").exists());
    assert_eq!(fs::read(on(again, "/etc/ssh/ssh_host_ed25519_key")).unwrap(), key);
    // A second power cycle works too.
    held.request(Action::Hold(Hold::Off, LONG, None)).unwrap();
    held.request(Action::Release).unwrap();
    assert!(sshd_responds(lab.nodes()[0]));
}

#[test]
fn outage_expires_unless_renewed() {
    let hub = Hub::enter().unwrap();
    let lab = lab(&hub, 2);
    let short = Duration::from_secs(2);
    let (one, two) = (control(&lab, "n1"), control(&lab, "n2"));
    one.request(Action::Hold(Hold::Frozen, short, None)).unwrap();
    two.request(Action::Hold(Hold::Off, short, None)).unwrap();
    for held in [&one, &two] {
        eventually("it ends by itself", || held.request(Action::Status).unwrap().held.is_none());
    }
    assert!(lab.nodes().into_iter().all(sshd_responds));
    let error = one.request(Action::Renew(short)).unwrap_err().to_string();
    assert!(error.contains("n1 is not held any more"), "{error}");
    one.request(Action::Hold(Hold::Frozen, short, None)).unwrap();
    one.request(Action::Renew(LONG)).unwrap();
    std::thread::sleep(2 * short);
    assert_eq!(one.request(Action::Status).unwrap().held, Some(Hold::Frozen));
    let error = control(&lab, "n7").request(Action::Status).unwrap_err().to_string();
    assert!(error.contains("no node \"n7\""), "{error}");
}

#[test]
fn release_boots_a_dead_node() {
    let hub = Hub::enter().unwrap();
    let lab = lab(&hub, 1);
    let node = lab.nodes()[0];
    kill_9(node.pid());
    let held = control(&lab, "n1");
    eventually("it is gone", || held.request(Action::Status).unwrap().processes.is_empty());
    let error = held.request(Action::Hold(Hold::Frozen, LONG, None)).unwrap_err().to_string();
    assert!(error.contains("n1 does not run"), "{error}");
    held.request(Action::Release).unwrap();
    assert!(sshd_responds(node));
}
