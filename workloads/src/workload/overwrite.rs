//! The `overwrite` workload: many registers that are written, overwritten and deleted.
//!
//! It needs no compare-and-set, and of a store that promises only convergence it asks only that each
//! key ends with its last acknowledged change. Most operations go to recent keys, where they overlap.
//! The rest reach keys of any age, whose earlier values the store may have moved or compacted.

use deposed_checkers::{Guarantee, LastWrite};
use deposed_core::generator::from_fn;
use deposed_core::text_value::{READ_TEXT, WRITE_TEXT};
use deposed_core::{Generators, Invocation, WorkloadOption, WorkloadOptions};
use deposed_history::Value;
use rand::RngExt;

use super::definition::Property::{Keyed, WritesText};
use super::definition::{Definition, Sequence, delete, distance, option, read_percent};
use super::read_back::{ReadBack, with_read_back};

const OBJECTS: WorkloadOption =
    option("objects", 500, 1, "Keys after which the first is used again");
const READS: WorkloadOption = read_percent(30);

/// The operations for each new key, on average. Only a key's last change can be seen to be lost.
const OPS_PER_KEY: u32 = 8;
/// The share of changes that are deletes, if the client has them.
const DELETE_SHARE: f64 = 0.3;

pub(super) const OVERWRITE: Definition = Definition {
    name: "overwrite",
    about: "the last acknowledged write or delete of each key must win, with its contents intact",
    options: &[OBJECTS, READS],
    requires: &["read", "write"],
    properties: &[Keyed, WritesText],
    generators,
    guarantees: |_| vec![Guarantee::Durability, Guarantee::LinearizableReads, Guarantee::Integrity],
    checkers: |_| vec![Box::new(LastWrite)],
};

fn generators(options: &WorkloadOptions) -> Generators {
    let has = |name| options.supports.contains(name);
    let has_text = has(WRITE_TEXT) && has(READ_TEXT);
    let can_delete = has("delete");
    let (write_name, read_name) =
        if has_text { (WRITE_TEXT, READ_TEXT) } else { ("write", "read") };
    let values = Sequence::starting_at(1);
    let write = move |key: Value| {
        Invocation::new(write_name, Value::pair(key, values.next())).recorded_as("write")
    };
    let read = move |key: &Value| {
        Invocation::new(read_name, Value::pair(key.clone(), Value::Nil)).recorded_as("read")
    };

    let objects = options.get(OBJECTS) as i64;
    let reads = options.get(READS);
    let mut used = 1;
    let main = from_fn(move |_, rng| {
        used += i64::from(rng.random_ratio(1, OPS_PER_KEY));
        let number = (used - distance(rng, used.min(objects))) % objects;
        let key = Value::from(format!("object-{number}"));
        Some(if rng.random_range(0..100) < reads {
            read(&key)
        } else if can_delete && rng.random_bool(DELETE_SHARE) {
            delete(key)
        } else {
            write(key)
        })
    });
    with_read_back(options, main, ReadBack::of_registers(read))
}
