//! A command does only what the user has named: consent, the place of a suite, dry runs and `--keep`.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use deposed::exit;
use serde_json::json;

use crate::lab::DetachedLab;
use crate::sandbox::{Finished, Sandbox, until_writes};

/// Hosts that refuse every connection, and whose clocks and power may be touched.
const HOSTS: &str = "clock = 'own'
    power = { off = 'rack-switch -P hunter2 off', on = 'PASSWORD=hunter2 rack-switch on' }
    port = 1
    nodes = [{ name = 'db1', addr = '127.0.0.1' }, { name = 'db2', addr = '127.0.0.2' }]";

/// Runs a command as a user with a cache of their own, whose environment names [`HOSTS`].
fn with_hosts(sandbox: &Sandbox, words: &str) -> Finished {
    let mut command = sandbox.deposed(words);
    command.env("XDG_CACHE_HOME", sandbox.dir.path().join("cache"));
    command.env("DEPOSED_CLUSTER", sandbox.write("hosts.toml", HOSTS));
    Finished::of(command.output().unwrap())
}

#[test]
fn consent_ends_when_anything_that_would_run_has_changed() {
    let sandbox = &Sandbox::new();
    let path = |name: &str| sandbox.dir.path().join(name);
    sandbox.run("new system").exits(0);
    let description = fs::read_to_string(path("system/system.toml")).unwrap();
    sandbox.write("system/system.toml", &(description + "[builds]\nprogram = 'store'\n"));
    fs::create_dir(path("build")).unwrap();
    let program = sandbox.write("build/store", "#!/bin/sh\n");
    fs::set_permissions(program, fs::Permissions::from_mode(0o755)).unwrap();
    let system = json!({ "locator": "system/system.toml", "path": "build" });
    sandbox.write("plan.json", &json!({ "schema": 2, "system": system }).to_string());

    // A run that is allowed gets as far as the connection.
    let run = "run --plan plan.json --cluster hosts.toml --faults none";
    let is_allowed = || drop(with_hosts(sandbox, run).exits(exit::INFRASTRUCTURE));
    let is_refused =
        |part| drop(with_hosts(sandbox, run).exits(64).prints(&[part, "--trust-plan"]));
    is_refused("system.toml");
    with_hosts(sandbox, &format!("{run} --trust-plan")).exits(exit::INFRASTRUCTURE);
    is_allowed();
    for (file, part) in [
        ("system/system.toml", "the system.toml"),
        ("system/client.py", "system/client.py"),
        ("system/deposed_client.py", "system/deposed_client.py"),
        ("system/server.py", "system/server.py"),
        ("build/store", "the build"),
    ] {
        let text = fs::read_to_string(path(file)).unwrap();
        sandbox.write(file, &format!("{text}# changed\n"));
        is_refused(part);
        sandbox.write(file, &text);
    }
    is_allowed();
    // Nothing names this file, but Python's own modules would import it.
    sandbox.write("system/copyreg.py", "");
    is_refused("system/copyreg.py");
}

#[test]
fn a_suite_that_asks_for_labs_gets_hosts_only_from_a_flag() {
    let sandbox = &Sandbox::new();
    let lab = "on embedded lab";
    let hosts = "hosts.toml:";
    for (defaults, cell, flags, place, other) in [
        ("", "", "", hosts, lab),
        ("", "lab-nodes = 1", "", lab, hosts),
        ("", "lab-nodes = 1", "--only first", lab, hosts),
        ("", "matrix.lab-nodes = [1, 2]", "", lab, hosts),
        ("lab-nodes = 1", "", "", lab, hosts),
        ("lab-nodes = 1", "", "--cluster hosts.toml", hosts, lab),
    ] {
        let cells = format!("[[cells]]\nname = 'first'\n[[cells]]\n{cell}");
        let suite = format!("[defaults]\nsystem = 'standby'\nfaults = 'none'\n{defaults}\n{cells}");
        sandbox.write("s.toml", &suite);
        let shown = with_hosts(sandbox, &format!("suite run s.toml --dry-run {flags}"));
        let shown = shown.exits(0).prints(&[place]).text;
        assert!(!shown.contains(other), "{suite}\n{shown}");
    }
}

#[test]
fn a_dry_run_names_the_power_commands_and_the_clock_and_changes_nothing() {
    let sandbox = &Sandbox::new();
    sandbox.write("runs.toml", "cells = [{ system = 'etcd', faults = 'power-off,clock:jump' }]");
    sandbox.write("searches.toml", "cells = [{ system = 'etcd', validate = '1h' }]");
    let harms = ["`power.off` (rack-switch ...)", "set the machine's own clock"];
    for command in [
        "run etcd --faults power-off,clock:jump",
        "validate etcd",
        "suite run runs.toml",
        "suite run searches.toml",
    ] {
        let shown = with_hosts(sandbox, &format!("{command} --dry-run")).exits(0);
        let shown = shown.prints(&harms).prints(&["`power.on`", "time-sync"]).text;
        assert!(!shown.contains("hunter2"), "{shown}");
    }
    for command in ["run etcd --faults kill", "validate etcd --lab-nodes 3"] {
        let shown = with_hosts(sandbox, &format!("{command} --dry-run")).exits(0).text;
        assert!(harms.iter().all(|harm| !shown.contains(harm)), "{shown}");
    }
    sandbox.write("wrong.toml", "cells = [{ system = 'etcd', faults = 'kil' }]");
    with_hosts(sandbox, "suite run wrong.toml --dry-run").exits(64);
    assert!(!sandbox.results().exists() && !sandbox.dir.path().join("cache").exists());
}

#[test]
fn a_store_that_is_kept_runs_until_the_next_run_cleans_up() {
    let sandbox = &Sandbox::new();
    sandbox.run("new toy").exits(0);
    sandbox.run("run toy --keep always").exits(64).prints(&["deposed lab up"]);
    let lab = DetachedLab::new(sandbox, "kept", 1);
    let run = format!("run toy --rate 200 {}", until_writes(100));
    let has_data = "test -d /var/lib/deposed/toy";
    let listens = "ss -Hltn | grep :7000";
    let assert_kept = |is_kept: bool| {
        for script in [has_data, listens] {
            lab.on("n1", script).exits(u8::from(!is_kept));
        }
    };

    lab.run(&format!("{run} --keep always")).exits(0).prints(&["left on the nodes"]);
    assert_kept(true);
    lab.run(&format!("{run} --keep on-violation")).exits(0);
    assert_kept(false);

    // This server acknowledges every write and forgets it.
    let server = fs::read_to_string(sandbox.dir.path().join("toy/server.py")).unwrap();
    sandbox.write("toy/server.py", &server.replace("from kv where", "from kv where 0 and"));
    lab.run(&format!("{run} --keep on-violation")).exits(1).prints(&["left on the nodes"]);
    assert_kept(true);
}
