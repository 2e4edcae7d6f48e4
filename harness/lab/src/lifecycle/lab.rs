//! Starting and stopping the nodes of a lab.

use std::fs;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Instant;

use crate::error::LabError;
use crate::lifecycle::control::{ControlServer, SOCKET};
use crate::lifecycle::inventory::{Inventory, InventoryNode, known_host};
use crate::lifecycle::machine::Machine;
use crate::lifecycle::sweeper::Sweeper;
use crate::network::address::{
    CONTROLLER_V4, CONTROLLER_V6, PREFIX_V4, PREFIX_V6, node_name, node_v4, node_v6,
};
use crate::network::hub::Hub;
use crate::network::ip;
use crate::network::veth::{BRIDGE, LINK_GROUP};
use crate::node::init::Boot;
use crate::node::keys::{self, KeyPair};
use crate::node::sshd;
use crate::node::{BOOT_TIMEOUT, Node};
use crate::packages::check_lab_requirements;
use crate::spec::LabSpec;
use crate::storage::disks::Disks;

/// A running lab. It is removed on drop, or when the process exits.
#[derive(Debug)]
pub struct Lab {
    server: ControlServer,
    directory: PathBuf,
    boots: Mutex<Receiver<()>>,
}

/// A snapshot of one lab node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LabNode {
    index: u8,
    pid: i32,
}

impl LabNode {
    /// Returns the node's name, `n1` to `n9`, which also names its bridge port.
    pub fn name(&self) -> String {
        node_name(self.index)
    }

    /// Returns the node's IPv4 address.
    pub const fn v4(&self) -> Ipv4Addr {
        node_v4(self.index)
    }

    /// Returns the node's IPv6 address, which is assigned only if the kernel supports IPv6.
    pub const fn v6(&self) -> Ipv6Addr {
        node_v6(self.index)
    }

    /// Returns the host pid of the node's init process, or 0 while it is powered off.
    pub const fn pid(&self) -> i32 {
        self.pid
    }
}

impl Lab {
    /// Starts a lab in `hub` and waits until every node accepts SSH connections. Leaves nothing
    /// behind on failure.
    ///
    /// # Errors
    /// If `spec` is invalid, a package is missing, the kernel lacks a feature that the lab needs,
    /// or a node does not boot in time.
    pub fn up(hub: &Hub, spec: &LabSpec) -> Result<Lab, LabError> {
        spec.check()?;
        check_lab_requirements()?;
        let deadline = Instant::now() + BOOT_TIMEOUT;
        let directory = spec.directory.clone().unwrap_or_else(|| hub.private_directory());
        let sshd_config = sshd::config()?;
        let v6 = ip::has_v6();
        let (client, hosts) = make_keys(spec, &directory)?;
        let sweeper = Arc::new(Sweeper::start(&spec.program)?);

        let disks = make_disks(spec)?;
        let machines = (1..).zip(&hosts).zip(disks).map(|((index, host), disks)| {
            // An earlier lab may have used this directory.
            let _ = fs::remove_file(directory.join(format!("{}.log", node_name(index))));
            let boot = Boot {
                index,
                nodes: spec.nodes,
                v6,
                base: directory.clone(),
                root_device: PathBuf::new(),
                data_device: PathBuf::new(),

                host_key: host.private.clone(),
                authorized_key: client.public.clone(),
                sshd_config: sshd_config.clone(),

                has_cgroup: false,
                start: None,
            };
            Machine::new(&spec.program, &directory, boot, disks, Arc::clone(&sweeper))
        });
        let (booted, boots) = channel();
        let server = ControlServer::start(machines.collect(), &directory, booted)?;
        let lab = Lab { server, directory, boots: Mutex::new(boots) };
        lab.write_inventory(&hosts)?;
        lab.boot(v6, deadline)?;
        Ok(lab)
    }

    /// Boots all machines concurrently.
    fn boot(&self, v6: bool, deadline: Instant) -> Result<(), LabError> {
        let mut machines: Vec<_> = self.server.machines().collect();
        for machine in &mut machines {
            machine.start()?;
        }
        ip::batch(&bridge(v6))?;
        let mut links = Vec::new();
        for machine in &mut machines {
            links.extend(machine.wait_isolated(deadline)?);
        }
        let mut nodes: Vec<&mut Node> =
            machines.iter_mut().filter_map(|machine| machine.node.as_mut()).collect();
        let link_ready = ip::batch(&links)
            .and_then(|()| nodes.iter_mut().try_for_each(|node| node.link_ready()));
        // Linking fails if a node has died, and then the node's own error is more useful.
        link_ready.map_err(|error| {
            nodes.iter_mut().find_map(|node| node.boot_error()).unwrap_or(error)
        })?;
        nodes.iter_mut().try_for_each(|node| node.wait_ready(deadline))
    }

    /// The nodes, in order.
    pub fn nodes(&self) -> Vec<LabNode> {
        let machines = self.server.machines();
        machines.map(|machine| LabNode { index: machine.index(), pid: machine.pid() }).collect()
    }

    /// Waits for the next reboot of a node, counted from the previous call.
    pub fn wait_for_boot(&self) {
        let boots = self.boots.lock().unwrap_or_else(PoisonError::into_inner);
        // The sender lives as long as the lab.
        let _ = boots.recv();
    }

    /// The directory of keys, inventory and node logs.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns the path of `cluster.toml`.
    pub fn nodes_file(&self) -> PathBuf {
        self.directory.join("cluster.toml")
    }

    /// The private key that root of every node accepts.
    pub fn key(&self) -> PathBuf {
        self.directory.join("id")
    }

    /// The host keys of all nodes, under names and addresses.
    pub fn known_hosts(&self) -> PathBuf {
        self.directory.join("known_hosts")
    }

    fn write_inventory(&self, hosts: &[KeyPair]) -> Result<(), LabError> {
        let lines = (1..).zip(hosts).map(|(index, host)| {
            known_host(&node_name(index), node_v4(index), node_v6(index), &host.public)
        });
        let path = self.known_hosts();
        fs::write(&path, lines.collect::<String>())
            .map_err(|error| LabError::path("write", &path, error))?;
        let nodes = self
            .nodes()
            .into_iter()
            .map(|node| InventoryNode { name: node.name(), addr: node.v4() });
        let inventory = Inventory {
            user: "root".into(),
            port: 22,
            key: self.key(),
            known_hosts: self.known_hosts(),
            lab_socket: self.directory.join(SOCKET),
            interface: crate::NODE_INTERFACE,
            spare_addr: crate::SPARE_V4,
            nodes: nodes.collect(),
        };
        inventory.write(&self.nodes_file())
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let mut machines: Vec<_> = self.server.machines().collect();
        for node in machines.iter_mut().filter_map(|machine| machine.node.as_mut()) {
            node.kill();
        }
        machines.iter_mut().for_each(|machine| machine.end());
        drop(machines);
        // The kernel removes the links asynchronously, but the next lab may need their names at
        // once.
        let _ = ip::batch(&[format!("link del group {LINK_GROUP}")]);
    }
}

/// Creates all nodes' disks concurrently.
fn make_disks(spec: &LabSpec) -> Result<Vec<Disks>, LabError> {
    thread::scope(|scope| {
        let threads: Vec<_> = (0..spec.nodes).map(|_| scope.spawn(|| Disks::make(spec))).collect();
        threads.into_iter().map(joined).collect()
    })
}

fn joined<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Generates the controller's login key and a host key for each node.
fn make_keys(spec: &LabSpec, directory: &Path) -> Result<(KeyPair, Vec<KeyPair>), LabError> {
    let at = |name: &str| directory.join(name);
    let names =
        (1..=spec.nodes).map(|index| (at(&format!("host-{}", node_name(index))), node_name(index)));
    let all: Vec<(PathBuf, String)> =
        [(at("id"), "deposed".into())].into_iter().chain(names).collect();
    for (path, _) in &all {
        // ssh-keygen would prompt before replacing the key of an earlier lab.
        let _ = fs::remove_file(path);
    }
    let made: Result<Vec<KeyPair>, LabError> = thread::scope(|scope| {
        let threads: Vec<_> =
            all.iter().map(|(path, comment)| scope.spawn(|| keys::make(path, comment))).collect();
        threads.into_iter().map(joined).collect()
    });
    let mut made = made?;
    let client = made.remove(0);
    Ok((client, made))
}

fn bridge(v6: bool) -> Vec<String> {
    let mut lines = vec![
        "link set lo up".into(),
        // Snooping would drop multicast until the bridge has learned the listeners.
        format!("link add {BRIDGE} group {LINK_GROUP} type bridge mcast_snooping 0"),
        format!("addr add {CONTROLLER_V4}/{PREFIX_V4} dev {BRIDGE}"),
        format!("link set {BRIDGE} up"),
    ];
    if v6 {
        lines.push(format!("addr add {CONTROLLER_V6}/{PREFIX_V6} dev {BRIDGE} nodad"));
    }
    lines
}
