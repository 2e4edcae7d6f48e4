//! Powering off machines through the control socket.

use std::fs;
use std::io::Read;
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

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
    ping.args(["-c", "1", "-W", &limit.as_secs().to_string(), &address_of(node).to_string()]);
    ping.stdout(Stdio::null()).status().unwrap().success()
}

fn sshd_responds(node: LabNode) -> bool {
    sshd_responds_within(node, TIMEOUT)
}

fn sshd_responds_within(node: LabNode, limit: Duration) -> bool {
    let address = SocketAddr::from((address_of(node), 22));
    let Ok(mut stream) = TcpStream::connect_timeout(&address, limit) else { return false };
    stream.set_read_timeout(Some(limit)).unwrap();
    matches!(stream.read(&mut [0]), Ok(1))
}

/// Returns the host's path to a file on a node.
fn on(node: LabNode, path: &str) -> PathBuf {
    format!("/proc/{}/root{path}", node.pid()).into()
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
    let before = held.request(Action::Release).unwrap();
    assert!(!before.is_off && before.processes.len() >= 2, "{before:?}");
    assert_eq!(lab.nodes(), [one, two], "nobody was booted");
    let start = "echo started by $(id -un) on $(hostname) >/run/started".to_owned();
    held.request(Action::PowerOff(LONG, start)).unwrap();
    let view = held.request(Action::Status).unwrap();
    assert!(view.is_off);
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
    held.request(Action::PowerOff(LONG, String::new())).unwrap();
    held.request(Action::Release).unwrap();
    assert!(sshd_responds(lab.nodes()[0]));
}

#[test]
fn outage_expires_unless_renewed() {
    let hub = Hub::enter().unwrap();
    let lab = lab(&hub, 2);
    let short = Duration::from_secs(2);
    let one = control(&lab, "n1");
    let two = control(&lab, "n2");
    one.request(Action::PowerOff(short, String::new())).unwrap();
    two.request(Action::PowerOff(short, String::new())).unwrap();
    for held in [&one, &two] {
        eventually("it ends by itself", || !held.request(Action::Status).unwrap().is_off);
    }
    assert!(lab.nodes().into_iter().all(sshd_responds));
    let error = one.request(Action::Renew(short)).unwrap_err().to_string();
    assert!(error.contains("n1 is not off any more"), "{error}");
    // Powering off may take longer than a short outage lasts.
    one.request(Action::PowerOff(LONG, String::new())).unwrap();
    one.request(Action::Renew(short)).unwrap();
    one.request(Action::Renew(LONG)).unwrap();
    std::thread::sleep(2 * short);
    assert!(one.request(Action::Status).unwrap().is_off);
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
    let error = held.request(Action::PowerOff(LONG, String::new())).unwrap_err().to_string();
    assert!(error.contains("n1 does not run"), "{error}");
    held.request(Action::Release).unwrap();
    assert!(sshd_responds(node));
}

fn address_of(node: LabNode) -> std::net::Ipv4Addr {
    deposed_lab::node_v4(node.name()[1..].parse().unwrap())
}
