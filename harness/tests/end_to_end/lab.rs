//! A detached lab for tests that need access to the nodes.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use deposed_lab::control::ControlClient;
use nix::sched::{CloneFlags, setns};

use crate::sandbox::{Finished, Sandbox, with_test_defaults};

/// A lab that is taken down when dropped.
pub(crate) struct DetachedLab<'a> {
    sandbox: &'a Sandbox,
    pub(crate) name: String,
}

impl<'a> DetachedLab<'a> {
    /// Starts a lab with etcd installed, whose name begins with `word`.
    pub(crate) fn new(sandbox: &'a Sandbox, word: &str, nodes: u8) -> Self {
        Self::with_flags(sandbox, word, &format!("--nodes {nodes} --for etcd"))
    }

    /// Starts a lab with these flags of `lab up`.
    pub(crate) fn with_flags(sandbox: &'a Sandbox, word: &str, flags: &str) -> Self {
        let lab = Self { sandbox, name: format!("{word}{}", std::process::id()) };
        sandbox.run(&format!("lab up {flags} --name {}", lab.name)).exits(0);
        lab
    }

    /// A command that runs deposed in the lab's network.
    pub(crate) fn deposed(&self, words: &str) -> Command {
        let name = &self.name;
        let binary = env!("CARGO_BIN_EXE_deposed");
        let words = with_test_defaults(words);
        self.sandbox.deposed(&format!("lab exec --name {name} -- {binary} {words}"))
    }

    pub(crate) fn run(&self, words: &str) -> Finished {
        Finished::of(self.deposed(words).output().unwrap())
    }

    /// Runs a script on the controller, where `kubectl` or the engine's client leads to this lab.
    pub(crate) fn shell(&self, script: &str) -> Finished {
        let mut shell = self.sandbox.deposed(&format!("lab exec --name {} -- sh -ec", self.name));
        Finished::of(shell.arg(script).output().unwrap())
    }

    /// A command that runs a script on a node.
    pub(crate) fn ssh(&self, node: &str, script: &str) -> Command {
        let mut ssh = self.sandbox.deposed(&format!("lab ssh --name {} {node}", self.name));
        ssh.arg(script);
        ssh
    }

    /// The power switch of a node.
    pub(crate) fn control(&self, node: &str) -> ControlClient {
        ControlClient::new(format!("/run/deposed/labs/{}/control", self.name), node)
    }

    /// Calls a function in the network of the lab's controller.
    pub(crate) fn in_network<T: Send>(&self, call: fn() -> T) -> T {
        let hold = format!("lab exec --name {} -- sh -c", self.name);
        let mut hold = self.sandbox.deposed(&hold);
        hold.arg("echo $$; exec cat").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut holder = hold.spawn().unwrap();
        let mut pid = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut pid).unwrap();
        let network = File::open(format!("/proc/{}/ns/net", pid.trim())).unwrap();
        holder.wait().unwrap();
        let enter = || setns(&network, CloneFlags::CLONE_NEWNET).map(|()| call()).unwrap();
        std::thread::scope(|scope| scope.spawn(enter).join().unwrap())
    }

    pub(crate) fn on(&self, node: &str, script: &str) -> Finished {
        Finished::of(self.ssh(node, script).output().unwrap())
    }
}

impl Drop for DetachedLab<'_> {
    fn drop(&mut self) {
        let down = self.sandbox.run(&format!("lab down --name {}", self.name));
        if !std::thread::panicking() {
            down.exits(0);
        }
    }
}
