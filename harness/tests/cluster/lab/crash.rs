//! Cleanup after the lab's controller is killed.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use deposed_agent::procfs;
use deposed_lab::control::{Action, ControlClient};
use nix::sched::{CloneFlags, setns};

use crate::support::{PROGRAM, eventually, kill_9, runs, succeeded};

/// Children of a process, of all its threads.
fn children(pid: u32) -> Vec<i32> {
    procfs::children(pid).into_iter().map(u32::cast_signed).collect()
}

/// Returns a process's mounted loop devices with their `diskseq`, which changes when a device is
/// reused.
fn loop_devices(pid: i32) -> BTreeMap<String, String> {
    let mounts = fs::read_to_string(format!("/proc/{pid}/mounts")).unwrap();
    let devices =
        mounts.lines().filter_map(|line| line.split(' ').next()?.strip_prefix("/dev/loop"));
    devices.map(|number| (number.to_string(), sequence(number))).collect()
}

fn sequence(number: &str) -> String {
    fs::read_to_string(format!("/sys/block/loop{number}/diskseq")).unwrap()
}

fn attached(number: &str) -> bool {
    fs::exists(format!("/sys/block/loop{number}/loop/backing_file")).unwrap()
}

fn links_here() -> String {
    succeeded(Command::new("ip").args(["-br", "link"]).output().unwrap())
}

/// Starts a controller whose lab lasts until its stdin closes.
fn controller(nodes: u8) -> Child {
    let mut controller = Command::new(PROGRAM)
        .args(["lab", "with", "--nodes", &nodes.to_string(), "--", "sh", "-c", "echo up; cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    let start = Instant::now();
    BufReader::new(controller.stdout.take().unwrap()).read_line(&mut line).unwrap();
    println!("{nodes} nodes up in {:?}", start.elapsed());
    assert_eq!(line, "up\n");
    controller
}

pub(super) fn inits(controller: u32) -> Vec<i32> {
    let is_init = |pid: &i32| {
        fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains("lab-init")
    };
    children(controller).into_iter().filter(is_init).collect()
}

#[test]
fn sigkill_leaves_no_processes_links_or_disks() {
    let mut controller = controller(3);
    let inits = inits(controller.id());
    assert_eq!(inits.len(), 3);
    let listeners: Vec<i32> = inits.iter().flat_map(|pid| children(*pid as u32)).collect();
    assert_eq!(listeners.len(), 3, "one sshd each");
    let disks: BTreeMap<String, String> = inits.iter().flat_map(|pid| loop_devices(*pid)).collect();
    assert_eq!(disks.len(), 6, "two disks each");

    // Watch the links from inside the lab's network.
    setns(
        File::open(format!("/proc/{}/ns/net", controller.id())).unwrap(),
        CloneFlags::CLONE_NEWNET,
    )
    .unwrap();
    assert!(links_here().contains("n3@"));
    assert!(!fs::exists("/run/deposed/private/id").unwrap(), "keys are the controller's alone");

    let killed = Instant::now();
    kill_9(controller.id() as i32);
    eventually("processes are gone", || !inits.iter().chain(&listeners).any(|pid| runs(*pid)));
    eventually("links are gone", || !links_here().contains('@'));
    eventually("disks are detached", || {
        disks.iter().all(|(number, before)| !attached(number) || sequence(number) != *before)
    });
    println!("all gone {:?} after SIGKILL", killed.elapsed());

    controller.wait().unwrap();
}

/// Returns the host's directory for a process's cgroup v2.
fn cgroup_of(pid: i32) -> Option<PathBuf> {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    let path = groups.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let mounts = fs::read_to_string("/proc/self/mounts").unwrap();
    let mount = mounts.lines().find(|line| line.contains(" cgroup2 "))?;
    Some(PathBuf::from(mount.split(' ').nth(1)?).join(path))
}

#[test]
fn sigkill_during_an_outage_removes_only_the_labs_cgroups() {
    let mut controller = controller(2);
    let inits = inits(controller.id());
    let disks: BTreeMap<String, String> = inits.iter().flat_map(|pid| loop_devices(*pid)).collect();
    let sshd = children(inits[0] as u32)[0];
    let own: Vec<PathBuf> =
        inits.iter().map(|pid| cgroup_of(*pid).unwrap().parent().unwrap().into()).collect();
    // A cgroup created on a node is nested in the node's own.
    fs::create_dir_all(format!("/proc/{sshd}/root/sys/fs/cgroup/service/child")).unwrap();
    assert!(own[0].join("service/child").exists());
    // A lab whose sweeper was killed leaves such a cgroup. No process has this start time.
    let left_in = |namespace: u64| {
        let group = own[0].with_file_name(format!("deposed.lab-{namespace}-1-99999999999-n1"));
        fs::create_dir_all(&group).unwrap();
        group
    };
    let abandoned = left_in(fs::metadata("/proc/self/ns/pid").unwrap().ino());
    // Whether a sweeper in another PID namespace is alive cannot be seen from this one.
    let elsewhere = left_in(u32::MAX.into());
    // The socket is in the controller's private mount namespace.
    let socket = format!("/proc/{}/root/run/deposed/private/control", controller.id());
    let line = |node: &str| ControlClient::new(&socket, node);
    line("n2").request(Action::PowerOff(Duration::from_secs(300), String::new())).unwrap();
    let processes = line("n1").request(Action::Status).unwrap().processes;
    assert!(processes.contains(&(inits[0] as u32)), "{processes:?}");

    let killed = Instant::now();
    kill_9(controller.id() as i32);
    eventually("processes are gone", || !processes.iter().any(|pid| runs(*pid as i32)));
    eventually("the nodes' own groups are gone", || !own.iter().any(|group| group.exists()));
    eventually("the abandoned group is gone", || !abandoned.exists());
    eventually("disks are detached", || {
        disks.iter().all(|(number, before)| !attached(number) || sequence(number) != *before)
    });
    println!("all gone {:?} after SIGKILL", killed.elapsed());
    fs::remove_dir(elsewhere).unwrap();
    controller.wait().unwrap();
}
