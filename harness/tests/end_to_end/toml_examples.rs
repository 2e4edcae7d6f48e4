//! Every example of TOML in the guides is loaded, whether it is a block or a `key = value` in the text.
//!
//! Most are fragments. Each is put into a small file of its kind, at the place that [`place`] gives.

use std::fs;

use deposed::core::{Node, SystemSource};
use deposed::workloads::{SystemOptions, load_source};
use regex::Regex;
use toml::{Table, Value};

use crate::documentation::blocks;
use crate::sandbox::Sandbox;

const SYSTEM: &str = "schema = 2\nname = 'mystore'\nsupports = ['read', 'write']\n\
    options.sync.default = 'always'\noptions.compact_after.default = '1'\n";
const SERVICE: &str = "[service]\nstart = 'mystored'\nports = { client = 7000, peer = 9094 }\nready.port = 'client'\n";
const CLIENT: &str = "client.run = ['client']";
const PROTECTION: &str =
    "[protections.sync]\nprevents = ['durability']\non.sync = 'always'\noff.sync = 'never'";

#[derive(Clone, Copy)]
enum File {
    System,
    Cluster,
    Scenario,
    Suite,
    KnownIssues,
}

/// Returns the kind of file for an example that begins with `key`, and the text that has to precede it there.
fn place(guide: &str, key: &str) -> (File, &'static str) {
    match (guide, key) {
        ("real-hosts.md", _) | ("orchestrators.md", "orchestrator" | "nodes") => {
            (File::Cluster, "")
        }
        ("nightly.md", "user") => (File::Cluster, ""),
        ("nightly.md", "issues") => (File::KnownIssues, ""),
        ("nightly.md" | "suites.md", "faults" | "any-settings") => (
            File::KnownIssues,
            "[[issues]]\nsystem = 'etcd'\nanomalies = ['stale-read']\nlink = 'https://example.com'\nreason = 'known'",
        ),
        ("suites.md", "vary") => (File::Suite, "[[cells]]\nsystem = 'etcd'\ncompare = '10m'"),
        ("nightly.md" | "suites.md", _) => (File::Suite, ""),
        ("scenarios.md", "optional" | "within") => {
            (File::Scenario, "[[steps]]\nwait = 'writes:20'")
        }
        ("scenarios.md", "prefer") => (File::Scenario, "[[steps]]\ninject = 'kill'"),
        ("scenarios.md", "sync_first") => (File::Scenario, "steps = [{ inject = 'kill' }]"),
        ("scenarios.md", _) => (File::Scenario, ""),
        _ => (File::System, place_in_system(key)),
    }
}

fn place_in_system(key: &str) -> &'static str {
    match key {
        "durability"
        | "linearizable_reads"
        | "committed_reads"
        | "consistency"
        | "damage"
        | "fencing"
        | "lease"
        | "mutex"
        | "progress"
        | "one_leader_per_epoch"
        | "rests_on_clocks"
        | "tolerates_crashes"
        | "tolerates_lost_disks" => "[guarantees]",
        "ready" => "[service]\nstart = 'mystored'\nports.client = 7000",
        "joined" => SERVICE,
        "unit" => "[service]\nready.client = true",
        "client" => "[primaries]",
        "kind" | "settings" => "[client]",
        "retries" | "acks" => "[client]\nkind = 'kafka'\n[client.settings]",
        "begin" | "reads" => {
            "[client]\nkind = 'postgres'\n[client.settings]\nuser = 'ann'\ndatabase = 'shop'\nprimary_query = 'SELECT 1'"
        }
        "wipe" | "disk" => "[declines]",
        "alternatives" | "secret" => "[options.other]\ndefault = 'false'",
        "after" | "faults" => PROTECTION,
        "audit" => "[logs]",
        _ => "",
    }
}

/// Adds the entries of `defaults` that a table lacks.
fn complete(table: &mut Table, defaults: Table) {
    for (key, default) in defaults {
        if let (Value::Table(own), Value::Table(default)) =
            (table.entry(key).or_insert(default.clone()), default)
        {
            complete(own, default);
        }
    }
}

fn load_system(mut file: Table) -> anyhow::Result<()> {
    complete(&mut file, SYSTEM.parse()?);
    if !file.contains_key("service") && !file.contains_key("services") {
        let without_start = SERVICE.replace("start = 'mystored'", "");
        let service = if file.contains_key("containers") { &without_start } else { SERVICE };
        complete(&mut file, service.parse()?);
    }
    match file.get("client") {
        Some(client) if client.get("kind").is_some() => drop(file.remove("supports")),
        _ => complete(&mut file, CLIENT.parse()?),
    }
    if file["client"].get("kind").and_then(Value::as_str) == Some("nats") {
        complete(&mut file, "client.settings = { stream = 'log' }".parse()?);
    }
    let source = SystemSource { label: "example".into(), text: file.to_string(), dir: None };
    let nodes = [1, 2, 3].map(|i| Node::new(format!("n{i}"), [10, 0, 0, i].into()));
    load_source(&source, &nodes, &SystemOptions::default())?;
    Ok(())
}

fn load(guide: &str, example: &str) -> anyhow::Result<()> {
    let key = example.parse::<Table>()?.keys().next().cloned().unwrap_or_default();
    let (kind, before) = place(guide, &key);
    let before = if example.starts_with('[') { "" } else { before };
    let mut file: Table = format!("{before}\n{example}").parse()?;
    let sandbox = Sandbox::new();
    sandbox.write("suite.toml", include_str!("../../examples/nightly/suite.toml"));
    sandbox.write("known-issues.toml", include_str!("../../examples/nightly/known-issues.toml"));
    let (name, command) = match kind {
        File::System => return load_system(file),
        File::Cluster => {
            complete(
                &mut file,
                "nodes = [{ addr = '127.0.0.2' }]\npower = { off = 'true', on = 'true' }"
                    .parse()?,
            );
            ("cluster.toml", "run etcd --cluster cluster.toml --faults none --dry-run")
        }
        File::Scenario => ("scenario.toml", "run etcd --scenario scenario.toml --dry-run"),
        File::Suite => ("suite.toml", "suite list suite.toml"),
        File::KnownIssues => ("known-issues.toml", "suite list suite.toml"),
    };
    sandbox.write(name, &file.to_string());
    let finished = sandbox.run(command);
    anyhow::ensure!(finished.code == Some(0), finished.text);
    Ok(())
}

fn examples(guide: &str) -> Vec<&str> {
    let assignment = Regex::new(r"`([a-z_.-]+ = [^`]+)`").unwrap();
    // These show a syntax, as in `inject = "FAULT"`.
    let placeholder = Regex::new(r#""[A-Z:]+"|= N$|\.\.\."#).unwrap();
    let inline = assignment.captures_iter(guide).map(|found| found.extract::<1>().1[0]);
    inline.filter(|example| !placeholder.is_match(example)).chain(blocks(guide, "toml")).collect()
}

#[test]
fn every_example_in_the_guides_loads() {
    let mut count = 0;
    let mut errors = Vec::new();
    for entry in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/docs")).unwrap() {
        let path = entry.unwrap().path();
        let guide = path.file_name().unwrap().to_str().unwrap();
        // The changelog also quotes what is no longer accepted, and the library's guide only Cargo.toml.
        if !guide.ends_with(".md") || ["changelog.md", "library.md"].contains(&guide) {
            continue;
        }
        for example in examples(&fs::read_to_string(&path).unwrap()) {
            count += 1;
            errors.extend(
                load(guide, example).err().map(|error| format!("{guide}: {example}\n{error}\n")),
            );
        }
    }
    assert!(count > 50, "only {count} examples were found");
    assert!(errors.is_empty(), "correct these, or give them a `place`:\n{}", errors.join("\n"));
}

#[test]
fn a_mistake_is_refused_in_each_kind_of_file() {
    for (guide, example) in [
        ("waivers.md", "rests_on_clocks = ['durable']"),
        ("real-hosts.md", "clock = 'mine'"),
        ("scenarios.md", "prefer = 'boss'"),
        ("nightly.md", "budget = 'long'"),
        ("nightly.md", "faults = 7"),
    ] {
        assert!(load(guide, example).is_err(), "{example}");
    }
}
