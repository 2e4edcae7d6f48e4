//! The `fenced-register` and `external-calls` workloads: a primary's writes to an outside resource.
//!
//! Clients send writes to the primary, which passes them on under its own fencing token. The
//! resource's audit log is collected after the run and compared with what the clients saw.

use deposed_checkers::Fencing;
use deposed_core::generator::from_fn;
use deposed_core::{Generator, Generators, Invocation, WorkloadOption};
use rand::RngExt;
use serde_json::json;

use super::definition::Property::{Keyed, NeedsAuditLog, TestsFailover};
use super::definition::{Definition, read, read_percent};
use super::final_reads::{track_key, with_final_reads};

const READS: WorkloadOption = read_percent(20);

pub(super) const FENCED_REGISTER: Definition = Definition {
    name: "fenced-register",
    about: "a deposed primary must not write to a shared volume",
    options: &[READS],
    requires: &["fenced-write", "read"],
    properties: &[Keyed, NeedsAuditLog, TestsFailover],
    generators: |o| with_final_reads(operations("volume", o.get(READS)), track_key, read),
    checkers: |guarantees| vec![Box::new(Fencing::new(guarantees))],
};

pub(super) const EXTERNAL_CALLS: Definition = Definition {
    name: "external-calls",
    about: "a primary's requests to a service without tokens must take effect once",
    options: &[],
    requires: &["fenced-write"],
    properties: &[Keyed, NeedsAuditLog, TestsFailover],
    generators: |_| Generators { main: operations("external", 0).boxed(), final_reads: None },
    checkers: |guarantees| {
        // No system can make a service that ignores tokens reject stale ones.
        let mut guarantees = guarantees.clone();
        guarantees.fencing = false;
        vec![Box::new(Fencing::new(&guarantees).without_final_reads())]
    },
};

fn operations(resource: &'static str, read_percent: usize) -> impl Generator {
    let mut count = 0_i64;
    from_fn(move |_, rng| {
        if rng.random_range(0..100) < read_percent {
            return Some(read(&resource.into()));
        }
        count += 1;
        let write = json!([resource, { "token": null, "id": format!("w{count}"), "value": count }]);
        Some(Invocation::new("fenced-write", write.into()))
    })
}
