//! The JSON Schema accepts real files and rejects mistakes, as judged by an independent validator.

use std::path::{Path, PathBuf};
use std::process::Command;

use deposed_lab::packages::{Install, Package, ensure};

use crate::sandbox::{Finished, Sandbox};

/// Prints each violation of the schema `argv[1]` in the other files, and fails if there is one.
const VALIDATE: &str = r#"
import json, sys, tomllib
from jsonschema import Draft7Validator
schema = json.load(open(sys.argv[1]))
Draft7Validator.check_schema(schema)
errors = []
for path in sys.argv[2:]:
    data = (json if path.endswith(".json") else tomllib).load(open(path, "rb"))
    # Editors treat a TOML date as a string.
    data = json.loads(json.dumps(data, default=str))
    errors += [f"{path}: {e.json_path}: {e.message}" for e in Draft7Validator(schema).iter_errors(data)]
sys.exit("\n".join(errors) or 0)
"#;

/// Validates files against the output of `deposed schema`.
fn validate(sandbox: &Sandbox, files: &[PathBuf]) -> Finished {
    let validator = Package { program: None, name: "python3-jsonschema".into() };
    ensure(&[validator], Install::Yes, &mut |_| {}).unwrap();
    assert!(!files.is_empty());
    let schema = sandbox.run("schema").exits(0).text;
    let schema = sandbox.write("schema.json", &schema);
    let mut python = Command::new("/usr/bin/python3");
    Finished::of(python.args(["-c", VALIDATE]).arg(schema).args(files).output().unwrap())
}

/// Lists the TOML files in directories of the repository.
fn toml_files(dirs: &[&str]) -> Vec<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let files = dirs.iter().flat_map(|dir| std::fs::read_dir(root.join(dir)).unwrap());
    let files = files.map(|file| file.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "toml")).collect()
}

#[test]
fn bundled_files_match_the_schema() {
    let sandbox = Sandbox::new();
    let systems = ["workloads/systems", "workloads/systems/attach", "harness/template"];
    validate(&sandbox, &toml_files(&systems)).exits(0);
}

#[test]
fn mistakes_do_not_match() {
    let sandbox = Sandbox::new();
    let file = sandbox.write("bad.toml", "nmae = 'x'\nmin_nodes = 'two'");
    validate(&sandbox, &[file]).exits(1).prints(&["'nmae'", "'two' is not of type"]);
}
