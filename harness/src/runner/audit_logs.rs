//! Appends server-side records, such as a resource's log of accepted writes, to the history.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;

use anyhow::anyhow;
use deposed_agent::files::{InspectPath, PathKind};
use deposed_core::{ClockReading, CollectedLog, NodeClock, wrong_times};
use deposed_history::{Op, ReadOptions, injections, jsonl, read};

use super::deployment::{Deployment, on_each};
use crate::run_dir::{HISTORY, RunDir};

/// Parses the collected logs with the system's record parser, if it has one, and appends the
/// events to the history. Returns their number. Of a file that holds state, only the last contents count.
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
    let mut bytes = Vec::new();
    let mut count = 0;
    for CollectedLog { node, file, truncations, .. } in logs {
        let reading = readings[&*node].clone()?;
        let clock = NodeClock {
            zero_ns: history.header().start_wall_ns.unwrap_or(0) + reading.offset_ns,
            error_ns: reading.error.as_nanos() as u64,
            wrong: wrong.get(&*node).cloned().unwrap_or_default(),
        };
        let name = file.rsplit('/').next().unwrap_or(file);
        let mut contents = fs::read(dir.file(file))?;
        if records.is_state(name) {
            truncations.clear();
            contents = last_contents(deployment, node, name).await?;
        }
        let parsed = records.read(name, &String::from_utf8_lossy(&contents), &clock);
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

/// Reads a log from its node. The collected copy has every line that the file has ever had, so a write that
/// the store has rolled back would seem to have survived.
async fn last_contents(deployment: &Deployment, node: &str, name: &str) -> anyhow::Result<Vec<u8>> {
    let remote =
        deployment.cluster.remote(node).ok_or_else(|| anyhow!("{node} is not connected"))?;
    let services = deployment.system.services(remote.node());
    let mut patterns =
        Vec::from_iter(services.iter().flat_map(|service| &service.logs).map(Path::new));
    patterns.sort_by_key(|pattern| !pattern.ends_with(name));
    for path in patterns.iter().map(|pattern| pattern.with_file_name(name)) {
        if let PathKind::File { .. } = remote.ask(InspectPath { path: path.clone() }).await? {
            return remote.download(&path).await.map_err(|error| anyhow!("{node}: {error}"));
        }
    }
    Err(anyhow!(
        "{node}: the rewritten log {name} is gone, or a wildcard hides its directory; name that in `logs`"
    ))
}
