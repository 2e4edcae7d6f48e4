//! The `fenced-register` and `external-calls` workloads: a primary's writes to an outside resource.
//!
//! Clients send writes to the primary, which passes them on under its own fencing token. The
//! resource's audit log is collected after the run and compared with what the clients saw.

use deposed_checkers::{Fencing, Guarantee, LogContents};
use deposed_core::generator::from_fn;
use deposed_core::{Generators, Invocation, WorkloadOption, WorkloadOptions};
use rand::RngExt;
use serde_json::json;

use super::definition::Property::{Keyed, NeedsAuditLog, TestsFailover};
use super::definition::{Definition, Sequence, read, read_percent};
use super::read_back::{ReadBack, track_key, with_read_back};
use crate::client::VOLUME;

const READS: WorkloadOption = read_percent(20);

pub(super) const FENCED_REGISTER: Definition = Definition {
    name: "fenced-register",
    about: "a deposed primary must not write to a shared volume",
    options: &[READS],
    requires: &["fenced-write", "read"],
    properties: &[Keyed, NeedsAuditLog, TestsFailover],
    generators: |o| generators(o, VOLUME, o.get(READS)),
    guarantees: |_| {
        vec![
            Guarantee::Durability,
            Guarantee::LinearizableReads,
            Guarantee::WritesOnce,
            Guarantee::Integrity,
            Guarantee::Fencing,
            Guarantee::OneLeader,
        ]
    },
    checkers: |guarantees| vec![Box::new(Fencing::new(guarantees)), Box::new(LogContents)],
};

pub(super) const EXTERNAL_CALLS: Definition = Definition {
    name: "external-calls",
    about: "a primary's requests to a service without tokens must take effect once",
    options: &[],
    requires: &["fenced-write"],
    properties: &[Keyed, NeedsAuditLog, TestsFailover],
    generators: |o| generators(o, "external", 0),
    guarantees: |_| vec![Guarantee::WritesOnce, Guarantee::OneLeader],
    checkers: |guarantees| {
        // No system can make a service that ignores tokens reject stale ones.
        let mut guarantees = guarantees.clone();
        guarantees.fencing = false;
        vec![Box::new(Fencing::new(&guarantees).without_final_reads())]
    },
};

/// A `read_percent` of 0 means that the resource cannot be read.
fn generators(
    options: &WorkloadOptions,
    resource: &'static str,
    read_percent: usize,
) -> Generators {
    let ids = Sequence::default();
    let write = move || {
        let n = ids.next() + 1;
        let write = json!([resource, { "token": null, "id": format!("w{n}"), "value": n }]);
        Invocation::new("fenced-write", write.into())
    };
    let main = from_fn(move |_, rng| {
        Some(if rng.random_range(0..100) < read_percent { read(&resource.into()) } else { write() })
    });
    if read_percent == 0 {
        return Generators::new(main);
    }
    with_read_back(options, main, ReadBack::new(track_key, read))
}
