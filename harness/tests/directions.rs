//! Enforces the dependency rules of `ARCHITECTURE.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

/// Direct normal dependencies of each workspace member.
fn dependencies() -> BTreeMap<String, BTreeSet<String>> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline"])
        .current_dir(root())
        .output()
        .expect("cargo metadata runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("it is JSON");
    let packages = metadata["packages"].as_array().expect("it lists packages");
    packages
        .iter()
        .map(|package| {
            let name = package["name"].as_str().expect("a name").to_owned();
            let normal = package["dependencies"]
                .as_array()
                .expect("dependencies")
                .iter()
                .filter(|d| d["kind"].is_null())
                .map(|d| d["name"].as_str().expect("a name").to_owned())
                .collect();
            (name, normal)
        })
        .collect()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("harness/ is in the workspace").into()
}

/// Every Rust source below a dir.
fn sources(dir: &Path, into: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a readable dir") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            sources(&path, into);
        } else if path.extension().is_some_and(|e| e == "rs") {
            into.push(path);
        }
    }
}

#[test]
fn crates_depend_only_on_lower_layers() {
    // The workspace crates that each crate may depend on.
    let allowed: BTreeMap<&str, &[&str]> = BTreeMap::from([
        ("deposed-history", &[][..]),
        ("deposed-checkers", &["deposed-history"]),
        ("deposed-analysis", &["deposed-core", "deposed-history", "deposed-checkers"]),
        (
            "deposed-report",
            &["deposed-analysis", "deposed-core", "deposed-history", "deposed-checkers"],
        ),
        ("deposed-core", &["deposed-history", "deposed-checkers", "deposed-agent"]),
        ("deposed-lab", &["deposed-core", "deposed-agent"]),
        // The agent must stay a small static binary.
        ("deposed-agent", &[]),
        ("deposed-nemeses", &["deposed-history", "deposed-core", "deposed-agent"]),
        // A store under test is independent of the harness.
        ("deposed-standby", &[]),
        (
            "deposed-workloads",
            &[
                "deposed-history",
                "deposed-checkers",
                "deposed-core",
                "deposed-standby",
                "deposed-agent",
            ],
        ),
        (
            "deposed",
            &[
                "deposed-history",
                "deposed-checkers",
                "deposed-core",
                "deposed-analysis",
                "deposed-lab",
                "deposed-report",
                "deposed-nemeses",
                "deposed-agent",
                "deposed-workloads",
                // This program is also the daemon of the bundled store.
                "deposed-standby",
            ],
        ),
    ]);
    for (name, dependencies) in dependencies() {
        let allowed = allowed
            .get(name.as_str())
            .unwrap_or_else(|| panic!("{name} is new: list its allowed dependencies here"));
        for dependency in dependencies.iter().filter(|d| d.starts_with("deposed")) {
            assert!(
                allowed.contains(&dependency.as_str()),
                "{name} must not depend on {dependency}"
            );
        }
    }
}

/// The paths within its own crate that a source file names, from the root of the crate.
fn internal_paths(src: &Path, file: &Path) -> Vec<String> {
    static PATH: LazyLock<regex::Regex> = LazyLock::new(|| {
        regex::Regex::new(r"\b(crate::|(?:super::)+)((?:\w+::)*)(\{[^}]*\}|[\w*]+)")
            .expect("a valid pattern")
    });
    let module = file.strip_prefix(src).expect("it is in the crate").with_extension("");
    let module =
        Vec::from_iter(module.iter().filter_map(|part| part.to_str()).filter(|&p| p != "mod"));
    let text = std::fs::read_to_string(file).expect("a readable source");
    let code = text.split("#[cfg(test)]\nmod tests {").next().expect("split has a first part");
    let code = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    let code = Vec::from_iter(code).join(" ").replace("pub(in crate::", "pub(in ");
    let mut paths = Vec::new();
    for found in PATH.captures_iter(&code) {
        let depth = match found[1].matches("super").count() {
            0 => 0,
            levels => module.len() - levels,
        };
        let parent: String = module[..depth].iter().map(|part| format!("{part}::")).collect();
        let names = found[3].trim_matches(['{', '}']).split(',');
        let names = names.filter_map(|name| name.split_whitespace().next());
        paths.extend(names.map(|name| format!("{parent}{}{name}", &found[2])));
    }
    paths
}

/// The other top-level modules that each top-level module of a crate names, outside its tests.
fn module_imports(src: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let lib = std::fs::read_to_string(src.join("lib.rs")).expect("a library");
    let export = regex::Regex::new(r"(?m)^(?:pub\S* )?use (?:crate::)?(\w+)::([^;]*);");
    // The module behind each name that the root of the crate re-exports.
    let mut origins = BTreeMap::new();
    for found in export.expect("a valid pattern").captures_iter(&lib) {
        let (_, [module, names]) = found.extract();
        let names = names.split(',').filter_map(|name| {
            name.split([':', '{', '}', ' ', '\n']).rfind(|word| !word.is_empty())
        });
        origins.extend(names.map(|name| (name, module)));
    }
    let mut files = Vec::new();
    let mut imports = BTreeMap::<_, BTreeSet<_>>::new();
    sources(src, &mut files);
    for file in files {
        let place = file.strip_prefix(src).expect("it is in the crate").with_extension("");
        let place = Vec::from_iter(place.iter().filter_map(|part| part.to_str()));
        if place.contains(&"tests") {
            continue;
        }
        let used = imports.entry(place[0].to_owned()).or_default();
        for path in internal_paths(src, &file) {
            let first = path.split("::").next().expect("split has a first part");
            used.insert(origins.get(first).copied().unwrap_or(first).to_owned());
        }
        used.remove(place[0]);
    }
    imports
}

#[test]
fn the_modules_of_a_crate_do_not_import_each_other_in_a_cycle() {
    let workspace = std::fs::read_to_string(root().join("Cargo.toml")).expect("a manifest");
    let workspace: toml::Table = workspace.parse().expect("it is TOML");
    for member in workspace["workspace"]["members"].as_array().expect("a list of members") {
        let member = member.as_str().expect("a path");
        let mut imports = module_imports(&root().join(member).join("src"));
        let is_imported = |module| imports.values().any(|used| used.contains(module));
        assert!(imports.keys().any(is_imported), "no import was found in {member}");
        // A module that imports none of the others, or that none imports, is on no cycle.
        while let Some((module, _)) = imports.iter().find(|(module, used)| {
            used.iter().all(|name| !imports.contains_key(name))
                || imports.values().all(|used| !used.contains(*module))
        }) {
            imports.remove(&module.clone());
        }
        assert!(imports.is_empty(), "{member} has a cycle among {imports:#?}");
    }
}

/// A verifier that shared code with its checker would repeat the checker's mistakes.
#[test]
fn verifiers_import_nothing_from_the_checkers_that_they_verify() {
    const RESULTS_AND_LIMITS: &[&str] =
        &["Anomaly", "AnomalyKind", "Edge", "EdgeKind", "Budget", "Exhausted", "budget", "id"];
    // What else each verifier may use: the violation that it is handed, and the specification.
    let allowed: BTreeMap<&str, &[&str]> = BTreeMap::from([
        ("fencing", &["Guarantees"][..]),
        ("invariants", &[]),
        ("stream", &["stream::violation"]),
        (
            "linearizable",
            &[
                "linearizable::object::CallId",
                "linearizable::object::Scope",
                "linearizable::operation::TimedOp",
                "linearizable::reductions::Effect",
                "linearizable::reductions::Reductions",
                "linearizable::time::Time",
                "linearizable::witness::Label",
                "linearizable::witness::Start",
                "linearizable::witness::Witness",
            ],
        ),
        (
            "transactions",
            &[
                "transactions::witness::certificate",
                "transactions::dependencies::timing::OrderKind",
                "transactions::order::Isolation",
                "transactions::predicates::AbsentRows",
                "transactions::predicates::RANGE_MAX",
                "transactions::predicates::READ_RANGE",
                "graph::has_cycle",
            ],
        ),
    ]);
    let src = root().join("checkers/src");
    let mut files = Vec::new();
    let mut seen = BTreeSet::new();
    sources(&src, &mut files);
    for file in files {
        let name = file.strip_prefix(&src).expect("it is in the crate").to_string_lossy();
        let Some((checker, _)) = name.split_once("/verify") else { continue };
        let own = format!("{checker}::verify");
        let allowed = allowed.get(checker).expect("a new verifier must be listed here");
        for path in internal_paths(&src, &file) {
            let mut prefixes = RESULTS_AND_LIMITS.iter().chain(*allowed).copied().chain([&*own]);
            let is_allowed = prefixes.any(|p| path == p || path.starts_with(&format!("{p}::")));
            assert!(is_allowed, "{name} must not use {path}");
            seen.insert(checker.to_owned());
        }
    }
    assert!(seen.iter().eq(allowed.keys()), "only the verifiers of {seen:?} were found");
}

#[test]
fn pure_crates_use_no_runtime_and_no_transport() {
    let dependencies = dependencies();
    for name in ["deposed-history", "deposed-checkers", "deposed-analysis", "deposed-report"] {
        for forbidden in ["tokio", "ssh2", "nix", "libc", "tonic", "tracing", "async-trait"] {
            assert!(
                !dependencies[name].contains(forbidden),
                "{name} must not depend on {forbidden}"
            );
        }
    }
    for (name, dependencies) in &dependencies {
        assert!(
            name == "deposed" || !dependencies.contains("ssh2"),
            "{name} must not depend on ssh2"
        );
    }
}

#[test]
fn pure_sources_read_no_clock_and_no_file() {
    let root = root();
    let mut files = Vec::new();
    for dir in [
        "checkers/history/src",
        "checkers/src",
        "harness/core/src/generator",
        "harness/analysis/src",
        "harness/report/src",
    ] {
        sources(&root.join(dir), &mut files);
    }
    assert!(files.len() > 10, "the pure sources were not found");
    for file in files {
        let text = std::fs::read_to_string(&file).expect("a readable source");
        // Unit tests are exempt.
        let code = text.split("#[cfg(test)]").next().expect("split has a first part");
        for forbidden in ["Instant::now", "SystemTime::now", "Utc::now", "std::fs", "rand::rng("] {
            assert!(!code.contains(forbidden), "{} uses {forbidden}", file.display());
        }
    }
}

#[test]
fn only_one_module_names_ssh2_and_only_the_cli_prints() {
    let root = root();
    let mut files = Vec::new();
    sources(&root.join("harness/src"), &mut files);
    for file in files {
        let text = std::fs::read_to_string(&file).expect("a readable source");
        let code = text.split("#[cfg(test)]").next().expect("split has a first part");
        let code: String = code.lines().filter(|l| !l.trim_start().starts_with("//")).collect();
        let place = file.strip_prefix(root.join("harness/src")).expect("it is below harness/src");
        if !place.starts_with("cluster/ssh") {
            assert!(!code.contains("ssh2::"), "{} names ssh2", file.display());
        }
        if !place.starts_with("cli") && !place.starts_with("main.rs") {
            for printing in ["println!(", "print!(", "std::process::exit("] {
                assert!(!code.contains(printing), "{} uses {printing}", file.display());
            }
        }
    }
}

#[test]
fn a_store_is_named_only_in_workloads() {
    let root = root();
    let mut files = Vec::new();
    for dir in ["harness", "nemeses", "checkers"] {
        sources(&root.join(dir), &mut files);
    }
    // The etcd that a lab installs is a part of Kubernetes, and not under test.
    files.retain(|file| !file.ends_with("lab/src/orchestrator/kubernetes/mod.rs"));
    for file in files {
        if file
            .components()
            .any(|c| matches!(c.as_os_str().to_str(), Some("tests" | "tests.rs" | "target")))
        {
            continue;
        }
        let text = std::fs::read_to_string(&file).expect("a readable source");
        let code = text.split("#[cfg(test)]").next().expect("split has a first part");
        let code: Vec<&str> = code.lines().filter(|l| !l.trim_start().starts_with("//")).collect();
        for store in ["\"etcd\"", "etcdctl", "redis", "zookeeper"] {
            let hit = code.iter().find(|line| line.contains(store));
            assert!(hit.is_none(), "{} names a store: {}", file.display(), hit.unwrap_or(&""));
        }
    }
}
