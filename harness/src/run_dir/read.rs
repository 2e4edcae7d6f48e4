//! Reads plans, schedules and other JSON files, and upgrades plans written with an earlier schema.

use std::path::Path;

use anyhow::{Context, anyhow};
use deposed_core::Injection;
use deposed_core::plan::{PLAN_SCHEMA, Plan};
use deposed_core::scenario::Scenario;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::Failure;

/// Reads a JSON file. The error names the file and the offending field.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let read = || -> anyhow::Result<T> {
        let bytes = std::fs::read(path)?;
        Ok(serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_slice(&bytes))?)
    };
    read().with_context(|| format!("read {}", path.display())).map_err(Failure::usage)
}

/// Reads a plan of the current or an earlier schema.
pub fn read_plan(path: &Path) -> Result<Plan, Failure> {
    let value: Value = read_json(path)?;
    let plan = match value["schema"].as_u64() {
        Some(1) => serde_path_to_error::deserialize(from_schema_1(&value)).map_err(Into::into),
        Some(schema) if schema > PLAN_SCHEMA.into() => {
            Err(anyhow!("schema {schema} needs a newer version of deposed"))
        }
        _ => serde_path_to_error::deserialize(value).map_err(Into::into),
    };
    plan.with_context(|| format!("read {}", path.display())).map_err(Failure::usage)
}

/// Reads a fault schedule.
pub fn read_schedule(path: &Path) -> Result<Vec<Injection>, Failure> {
    let text = std::fs::read_to_string(path).with_context(|| format!("read {}", path.display()));
    Injection::parse_lines(&text.map_err(Failure::usage)?).map_err(|mut errors| {
        // A file of another kind has an error on every line.
        if errors.len() > 3 {
            let more = errors.split_off(3).len();
            errors.push(format!("and {more} more"));
        }
        Failure::usage(anyhow!("{} is not a schedule:\n  {}", path.display(), errors.join("\n  ")))
    })
}

/// Reads a scenario from the path of a TOML file, or from a JSON object as in `plan.json`. One
/// without a name is named after its file.
pub fn read_scenario(source: &str) -> Result<Scenario, Failure> {
    let (scenario, name) = if source.starts_with('{') {
        (serde_json::from_str(source).context("read the scenario"), "scenario".into())
    } else {
        let read = || anyhow::Ok(toml::from_str(&std::fs::read_to_string(source)?)?);
        let name = Path::new(source).file_stem().unwrap_or_default().to_string_lossy();
        (read().with_context(|| format!("read the scenario {source}")), name)
    };
    let mut scenario: Scenario = scenario.map_err(Failure::usage)?;
    if scenario.name.is_empty() {
        scenario.name = name.into_owned();
    }
    Ok(scenario)
}

fn from_schema_1(old: &Value) -> Value {
    let (system, faults, limits) = (&old["system"], &old["faults"], &old["limits"]);
    let ms = |value: &Value| format!("{}ms", value.to_string().trim_matches('"'));
    let object = |value: &Value| value.as_object().cloned().unwrap_or_default();
    let mut options = object(&system["options"]);
    let locator = options.remove("file").unwrap_or_else(|| system["name"].clone());
    // Schema 1 recorded the register's options for every workload.
    let workload_options: serde_json::Map<_, _> = object(&old["workload"]["options"])
        .into_iter()
        .filter(|_| old["workload"]["name"] == "register")
        .filter_map(|(name, value)| {
            let name = name.replace("threads", "clients").replace('_', "-");
            Some((name, value.as_str()?.parse::<u64>().ok()?.into()))
        })
        .collect();
    let specs = if faults["lanes"][0].is_null() { &json!(["none"]) } else { &faults["lanes"] };
    let mut guarantees = object(&system["guarantees"]);
    if let Some(lease) = guarantees.remove("lease") {
        guarantees.insert("lease".into(), lease.is_object().into());
        guarantees.extend(
            object(&lease)
                .into_iter()
                .map(|(name, bound)| (name.replace("drift", "clock_drift"), bound)),
        );
    }
    let mut load = object(&old["load"]);
    load.entry("rate").or_insert(Value::Null);
    json!({
        "schema": 1, "id": old["id"], "created": old["created"], "deposed": old["deposed"],
        "argv": old["argv"], "seed": old["seed"], "cluster": old["cluster"], "load": load,
        "environment": old["environment"],
        "system": {
            "locator": locator, "name": system["name"], "set": options, "options": options,
            "guarantees": guarantees,
        },
        "workload": { "name": old["workload"]["name"], "options": workload_options },
        "faults": {
            "faults": specs,
            "interval": ms(&faults["interval_ms"]),
            "duration": ms(&faults["options"]["hold_ms"]),
        },
        "required": { "faults": object(&faults["required"]) },
        "limits": {
            "time": ms(&limits["time_ms"]), "op_timeout": ms(&limits["op_ms"]),
            "check_time": ms(&limits["check_ms"]), "check_memory_bytes": limits["check_memory_bytes"],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_of_schema_1_is_upgraded() {
        let old = json!({
            "schema": 1, "id": "ab", "created": "2026-01-01T00:00:00Z", "deposed": "0.1.0", "argv": [], "seed": 7,
            "system": {
                "name": "mine", "options": { "file": "./s.toml" },
                "guarantees": { "durability": false, "lease": { "clock_error_ms": 20, "drift": 0.0 } },
            },
            "workload": { "name": "register", "options": { "threads_per_key": "4" } },
            "faults": { "lanes": ["kill"], "interval_ms": 10000, "options": { "hold_ms": "5000" } },
            "cluster": { "origin": "embedded lab", "nodes": [{ "name": "n1", "addr": "10.0.0.1" }] },
            "load": { "concurrency": 3 },
            "limits": { "time_ms": 9000, "op_ms": 1, "check_ms": 1, "check_memory_bytes": 1 },
        });
        let plan: Plan = serde_json::from_value(from_schema_1(&old)).unwrap();
        assert_eq!((&*plan.system.locator, &*plan.cell()), ("./s.toml", "register+kill"));
        assert_eq!((plan.load.rate, plan.limits.time.as_secs()), (None, 9));
        assert_eq!(plan.workload.options["clients-per-key"], 4);
        assert_eq!(
            (plan.system.guarantees.durability, plan.system.guarantees.clock_error_ms),
            (false, 20)
        );
    }
}
