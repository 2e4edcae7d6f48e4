//! Starting and stopping the nodes of a lab.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;
use std::time::Instant;

use crate::error::{Context, LabError};
use crate::lifecycle::control::{ControlServer, SOCKET};
use crate::lifecycle::machine::Machine;
use crate::lifecycle::sweeper::Sweeper;
use crate::network::address::{
    CONTROLLER_V4, NODE_INTERFACE, PREFIX_V4, SPARE_V4, node_name, node_v4,
};
use crate::network::hub::Hub;
use crate::network::ip;
use crate::network::veth::{BRIDGE, LINK_GROUP};
use crate::node::init::Boot;
use crate::node::keys::{self, KeyPair};
use crate::node::sshd;
use crate::node::{BOOT_TIMEOUT, Node};
use crate::orchestrator::{self, Setup};
use crate::packages::{self, lab_requirements};
use crate::process::Process;
use crate::spec::LabSpec;
use crate::storage::disks::Disks;

/// A running lab. It is removed on drop, or when the process exits.
#[derive(Debug)]
pub struct Lab {
    server: ControlServer,
    directory: PathBuf,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) sweeper: Option<Process>,
}

/// A snapshot of one lab node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LabNode {
    index: u8,
    pid: i32,
}

impl LabNode {
    /// Returns the node's name, such as `n1`, which also names its bridge port.
    pub fn name(&self) -> String {
        node_name(self.index)
    }

    /// Returns the host pid of the node's init process, or 0 while it is powered off.
    pub const fn pid(&self) -> i32 {
        self.pid
    }
}

impl Lab {
    /// Starts a lab in `hub` and waits until every node accepts SSH connections, and the orchestrator
    /// can run containers. Leaves nothing behind on failure.
    ///
    /// # Errors
    /// If `spec` is invalid, a package is missing, the kernel lacks a feature that the lab needs,
    /// or a node does not boot in time.
    pub fn up(hub: &Hub, spec: &LabSpec) -> Result<Lab, LabError> {
        spec.check()?;
        packages::check(&lab_requirements())?;
        let directory = spec.directory.clone().unwrap_or_else(|| hub.private_directory());
        let prepare = |kind| orchestrator::prepare(kind, spec, &directory);
        let setup = spec.orchestrator.map(prepare).transpose()?;
        let deadline = Instant::now() + BOOT_TIMEOUT;
        let sshd_config = sshd::config()?;
        let client = keys::make(&directory.join("id"), "deposed")?;
        let host_key = |name: String| keys::make(&directory.join(format!("host-{name}")), &name);
        let hosts: Vec<KeyPair> =
            (1..=spec.nodes).map(node_name).map(host_key).collect::<Result<_, _>>()?;
        let sweeper = Arc::new(Sweeper::start(&spec.program)?);

        let disks = make_disks(spec)?;
        let machines = (1..).zip(&hosts).zip(disks).map(|((index, host), disks)| {
            // An earlier lab may have used this directory.
            let _ = fs::remove_file(directory.join(format!("{}.log", node_name(index))));
            let boot = Boot {
                index,
                nodes: spec.nodes,
                base: directory.clone(),
                root_device: disks.root.path.clone(),
                data_device: disks.data.path.clone(),

                host_key: host.private.clone(),
                authorized_key: client.public.clone(),
                sshd_config: sshd_config.clone(),

                has_cgroup: false,
                start: None,
                orchestrator: setup.as_ref().map(|setup| setup.boot.clone()),
            };
            Machine::new(&spec.program, boot, disks, Arc::clone(&sweeper))
        });
        let server = ControlServer::start(machines.collect(), &directory)?;
        let mut lab =
            Lab { server, directory, environment: Vec::new(), sweeper: sweeper.process() };
        lab.write_inventory(&hosts, setup.as_ref())?;
        lab.boot(deadline)?;
        if let Some(setup) = setup {
            lab.wait_for_orchestrator()?;
            lab.environment = setup.environment;
        }
        Ok(lab)
    }

    fn wait_for_orchestrator(&self) -> Result<(), LabError> {
        let deadline = Instant::now() + orchestrator::START_TIMEOUT;
        let machines: Vec<_> = self.server.machines().collect();
        // The last node has the control plane, whose failure would explain that of the others.
        let mut nodes = machines.iter().rev().filter_map(|machine| machine.node.as_ref());
        nodes.try_for_each(|node| node.wait_for_orchestrator(deadline))
    }

    /// Boots all machines concurrently.
    fn boot(&self, deadline: Instant) -> Result<(), LabError> {
        let mut machines: Vec<_> = self.server.machines().collect();
        for machine in &mut machines {
            machine.start()?;
        }
        ip::batch(&bridge())?;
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

    /// The directory of keys, inventory and node logs.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Returns a command whose environment leads the orchestrator's client, such as `kubectl`, to this lab.
    pub fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        orchestrator::set_environment(&mut command, &self.environment);
        command
    }

    /// Returns the path of `cluster.toml`.
    pub fn nodes_file(&self) -> PathBuf {
        self.directory.join("cluster.toml")
    }

    /// Writes `known_hosts`, with every node's name and address, and `cluster.toml`.
    fn write_inventory(&self, hosts: &[KeyPair], setup: Option<&Setup>) -> Result<(), LabError> {
        let quoted = |file: &str| toml::Value::from(&*self.directory.join(file).to_string_lossy());
        let mut inventory = format!(
            "user = \"root\"\nport = 22\nkey = {}\nknown_hosts = {}\nlab_socket = {}\n\
             interface = \"{NODE_INTERFACE}\"\nspare_addr = \"{SPARE_V4}\"\n",
            quoted("id"),
            quoted("known_hosts"),
            quoted(SOCKET)
        );
        if let Some(setup) = setup {
            inventory += &format!("\n[orchestrator]\n{}", setup.access);
        }
        let mut known_hosts = String::new();
        for (index, host) in (1..).zip(hosts) {
            let name = node_name(index);
            let addr = node_v4(index);
            inventory += &format!("\n[[nodes]]\nname = \"{name}\"\naddr = \"{addr}\"\n");
            let key = Vec::from_iter(host.public.split_whitespace().take(2)).join(" ");
            known_hosts += &format!("{name},{addr} {key}\n");
        }
        let write = |path: &Path, text| fs::write(path, text).context_at("write", path);
        write(&self.directory.join("known_hosts"), known_hosts)?;
        write(&self.nodes_file(), inventory)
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
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .map(|result| result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn bridge() -> Vec<String> {
    vec![
        "link set lo up".into(),
        // Snooping would drop multicast until the bridge has learned the listeners.
        format!("link add {BRIDGE} group {LINK_GROUP} type bridge mcast_snooping 0"),
        format!("addr add {CONTROLLER_V4}/{PREFIX_V4} dev {BRIDGE}"),
        format!("link set {BRIDGE} up"),
    ]
}
