//! Suites: their files, their executors, and triage across nights.

mod contention;
mod files;
mod local;
mod nights;
mod slurm;
mod soak;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};

use deposed_lab::packages::{self, Install, Package};
use serde_json::{Deserializer, Value};

use crate::sandbox::Sandbox;

/// A cell that must find the defect that it switches on.
const CANARY: &str = "{ name = 'canary', workload = 'lock', workload-option.suspend-one-in = 0, set.mistake = 'shared-token', expect.finds = ['duplicate-token'], expect.allow = ['lease-overlap', 'stale-token-accepted', 'token-regression', 'use-after-release', 'overclaimed-lease'] }";
/// The keys of a cell that runs until it is stopped.
const ENDLESS: &str = "scenario.steps = [{ wait = '1h' }], time = '2h'";

impl Sandbox {
    /// Writes `s.toml`, whose cells default to a short run without faults.
    fn write_suite(&self, text: &str) {
        let defaults = "system = 'standby', lab-nodes = 1, time = '5m', rate = 100, seeds = [1], \
                        scenario.steps = [{ wait = 'writes:50' }]";
        self.write("s.toml", &format!("defaults = {{ {defaults} }}\n{text}"));
    }

    /// The path of a file in the suite's latest execution.
    fn night(&self, file: &str) -> PathBuf {
        self.results().join("suites/s/latest").join(file)
    }

    /// Describes each cell of the latest execution as `NAME STATUS ATTEMPTS`.
    fn cells(&self) -> Vec<String> {
        let night: Value =
            serde_json::from_slice(&std::fs::read(self.night("summary.json")).unwrap()).unwrap();
        let describe = |cell: &Value| {
            format!("{} {} {}", cell["name"], cell["status"], cell["attempts"]).replace('"', "")
        };
        night["cells"].as_array().unwrap().iter().map(describe).collect()
    }

    /// Starts a suite and waits until a cell is recording its first attempt.
    fn start_until(&self, mut suite: Command, cell: &str) -> Child {
        let child = suite.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let history = self.night(&format!("cells/{cell}/1/history.jsonl"));
        crate::waiting::until(cell, || history.metadata().is_ok_and(|file| file.len() > 2000));
        child
    }
}

/// Serves a webhook on the loopback interface. Returns its URL and the messages that it receives.
fn webhook() -> (String, Receiver<String>) {
    let (listener, (sender, messages)) = (TcpListener::bind("127.0.0.1:0").unwrap(), channel());
    let url = format!("http://{}/hook", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut request = BufReader::new(&stream);
            (&mut request).lines().find(|line| line.as_ref().unwrap().is_empty());
            let body: Value =
                Deserializer::from_reader(request).into_iter().next().unwrap().unwrap();
            sender.send(body["text"].as_str().unwrap().to_owned()).unwrap();
            stream
                .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
                .unwrap();
        }
    });
    (url, messages)
}

/// Installs the packages whose programs are missing.
fn install(programs_and_packages: &[(&str, &str)]) {
    let requirements: Vec<_> = programs_and_packages
        .iter()
        .map(|&(program, package)| Package::providing(program, package))
        .collect();
    packages::ensure(&requirements, Install::Yes, &mut |_| {}).unwrap();
}
