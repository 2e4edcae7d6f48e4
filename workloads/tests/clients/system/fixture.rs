//! A described system whose nodes are this machine and whose files are in a temporary directory.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use deposed_core::{
    Cluster, Command, Node, NodeState, Process, Remote, Service, System, SystemSource,
};
use deposed_workloads::{DescribedSystem, LoadError, SystemOptions, load_source};

use crate::local_remote::{cluster, nodes};

/// The keys of a service that does nothing.
pub(super) const IDLE: &str = "start = 'exec sleep 600'\nready.run = 'true'";

pub(super) struct Fixture {
    pub(super) dir: tempfile::TempDir,
    pub(super) nodes: Vec<Node>,
    pub(super) cluster: Cluster,
    pub(super) options: SystemOptions,
}

impl Fixture {
    pub(super) fn new(count: u8) -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::set_permissions(dir.path(), PermissionsExt::from_mode(0o755)).unwrap();
        let nodes = nodes(count);
        Self { dir, cluster: cluster(&nodes), nodes, options: SystemOptions::default() }
    }

    /// Completes a description, in which `@` stands for the temporary directory.
    pub(super) fn source(&self, body: &str) -> SystemSource {
        let text = format!(
            "schema = 2\nname = '{}'\nsupports = ['read']\nclient.run = ['true']\nlogs.dir = '@/log{{{{ node.index }}}}'\n{body}",
            self.nodes[0].name
        );
        let text = text.replace('@', self.dir.path().to_str().unwrap());
        SystemSource { label: "s.toml".into(), text, dir: Some(self.dir.path().into()) }
    }

    pub(super) fn load(&self, body: &str) -> Result<DescribedSystem, LoadError> {
        load_source(&self.source(body), &self.nodes, &self.options)
    }

    /// Sets a system up, and returns it with the first service of the first node.
    pub(super) async fn start(&self, body: &str) -> (DescribedSystem, Service) {
        let system = self.load(body).unwrap();
        system.preflight(&self.cluster, self.remote()).await.unwrap();
        system.setup(&self.cluster).await.unwrap();
        let service = system.services(&self.nodes[0]).remove(0);
        (system, service)
    }

    pub(super) async fn assert_refused(&self, body: &str, expected: &str) {
        let error =
            self.load(body).unwrap().preflight(&self.cluster, self.remote()).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }

    pub(super) fn remote(&self) -> &dyn Remote {
        &*self.cluster.remotes()[0]
    }

    /// Runs a script in the temporary directory.
    pub(super) async fn sh(&self, script: &str) -> String {
        let script = format!("set -e; cd {}; {script}", self.dir.path().display());
        self.remote().run(Command::new(script)).await.unwrap()
    }

    /// Waits until a script prints `expected`.
    pub(super) async fn await_output(&self, script: &str, expected: &str) {
        let deadline = Instant::now() + Duration::from_secs(30);
        loop {
            let output = self.sh(&format!("{script} || :")).await;
            if output == expected {
                return;
            }
            assert!(Instant::now() < deadline, "`{script}` prints {output:?}, not {expected:?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    pub(super) async fn processes(&self, service: &Service) -> Vec<Process> {
        service.processes(self.remote()).await.unwrap()
    }

    pub(super) async fn teardown(&self) {
        for remote in self.cluster.remotes() {
            NodeState::new(&self.nodes[0].name, remote.node()).teardown(&**remote).await.unwrap();
        }
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        let teardown = || tokio::runtime::Runtime::new().unwrap().block_on(self.teardown());
        let result = std::thread::scope(|scope| scope.spawn(teardown).join());
        // The record of the log directory outlives teardown.
        let _ = std::fs::remove_dir_all(format!("/var/lib/deposed-state/{}", self.nodes[0].name));
        // So does the copy of a build.
        let upgrade = self.options.upgrade.iter().flat_map(|upgrade| &upgrade.build);
        for build in self.options.store.iter().chain(upgrade) {
            if build.dir.starts_with(self.dir.path()) {
                let _ = std::fs::remove_dir_all(&build.node_dir);
                let _ = std::fs::remove_file(format!("{}.deployed", build.node_dir));
            }
        }
        assert!(result.is_ok() || std::thread::panicking());
    }
}
