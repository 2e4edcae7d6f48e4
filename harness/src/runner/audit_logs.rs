//! Appends server-side records, such as a resource's log of accepted writes, to the history.

use std::fs::{self, File};
use std::io::Write;

use anyhow::anyhow;
use deposed_core::{ClockReading, CollectedLog, NodeClock, wrong_times};
use deposed_history::{Op, ReadOptions, injections, jsonl, read};

use super::deployment::{Deployment, on_each};
use crate::run_dir::{HISTORY, RunDir};

/// Parses the collected logs with the system's record parser, if it has one, and appends the
/// events to the history. Returns their number. Truncations of files that hold state are
/// forgotten.
pub(super) async fn append(
    deployment: &Deployment,
    dir: &RunDir,
    logs: &mut [CollectedLog],
) -> anyhow::Result<u64> {
    let Some(records) = deployment.system.records() else { return Ok(0) };
    let readings = on_each(&deployment.cluster, ClockReading::take).await;
    let path = dir.file(HISTORY);
    let history = tokio::task::spawn_blocking(move || {
        anyhow::Ok(read(File::open(path)?, &ReadOptions::default())?.history)
    })
    .await??;
    let time = history.ops().next_back().map_or(0, |op| op.time());
    // The readings above cannot see clock faults that have been healed since.
    let wrong = wrong_times(&injections(&history), time);
    let (mut bytes, mut count) = (Vec::new(), 0);
    for CollectedLog { node, file, truncations, .. } in logs {
        let reading = readings[&*node].clone()?;
        let clock = NodeClock {
            zero_ns: history.header().start_wall_ns.unwrap_or(0) + reading.offset_ns,
            error_ns: reading.error.as_nanos() as u64,
            wrong: wrong.get(&*node).cloned().unwrap_or_default(),
        };
        let name = file.rsplit('/').next().unwrap_or(file);
        if records.is_state(name) {
            truncations.clear();
        }
        let parsed =
            records.read(name, &String::from_utf8_lossy(&fs::read(dir.file(file))?), &clock);
        for op in parsed.map_err(|error| anyhow!("{node}: {error}"))? {
            let index = history.len() as u64 + count;
            jsonl::write_op(
                &mut bytes,
                &Op { index, time, node: Some(node.as_str().into()), ..op },
            );
            count += 1;
        }
    }
    let mut file = File::options().append(true).open(dir.file(HISTORY))?;
    file.write_all(&bytes)?;
    file.sync_all()?;
    Ok(count)
}
