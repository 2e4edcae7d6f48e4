//! Keeps the state of the store after a violation or a hang, before teardown deletes it.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use deposed_analysis::Results;
use deposed_checkers::Guarantee;
use deposed_core::{Command, Remote, Service, StateDetail, quote};
use serde_json::json;

use super::deployment::{Deployment, on_each};
use crate::redact::Redactor;
use crate::run_dir::RunDir;

/// The largest archive of one data directory, after compression.
const ARCHIVE_BYTES_MAX: usize = 32 << 20;
const ARCHIVE_LIMIT: Duration = Duration::from_secs(60);

/// Saves each node's data directories and the answer of the state probe below `evidence/<node>/`. Returns the number of archives, and
/// a message for each directory that was not kept.
///
/// The data of an attached store is not deposed's to copy, and data cannot be redacted.
pub(super) async fn keep(deployment: &Deployment, dir: &RunDir) -> (usize, Vec<String>) {
    let Deployment { cluster, system } = deployment;
    if system.info().attached {
        return (0, Vec::new());
    }
    on_each(cluster, |remote| async move {
        let probe = system.state_probe().filter(|probe| probe.covers(remote))?;
        let state = probe.state(remote, StateDetail::Digest).await;
        let (position, digest) = (state.as_ref().map(|state| state.0), state.and_then(|s| s.1));
        let text = format!("{:#}\n", json!({ "position": position, "digest": digest }));
        save(remote, dir, "state.json", text.as_bytes()).ok()
    })
    .await;
    if !system.info().secrets.is_empty() {
        return (0, vec!["the data directories were not kept: they may contain secrets".into()]);
    }
    let results = on_each(cluster, |remote| async move {
        let (node, mut seen, mut results) = (&remote.node().name, BTreeSet::new(), Vec::new());
        for service in system.services(remote.node()) {
            if service.unit.is_none()
                && service.data.as_ref().is_some_and(|data| seen.insert(data.clone()))
            {
                let saved = archive(remote, &service, dir).await;
                results.push(saved.map_err(|error| {
                    format!("the data of {} on {node} was not kept: {error}", service.name)
                }));
            }
        }
        results
    });
    let results: Vec<_> = results.await.into_values().flatten().collect();
    (results.iter().flatten().count(), results.into_iter().filter_map(Result::err).collect())
}

/// Whether some part of the store did not serve at the end of a run, or failed to make progress.
pub(super) fn is_hung(results: &Results) -> bool {
    let mut violations = results.findings.iter().filter(|finding| finding.is_violation());
    results.recovery.results.iter().any(|result| result.failure().is_some())
        || violations.any(|finding| finding.signature.guarantee() == Guarantee::Progress)
}

/// Saves the stacks of each running service that declares how, as
/// `evidence/<node>/<service>-stacks.txt`. Returns those paths, and a message for each failure.
///
/// All nodes are asked, because the one that fails its clients may be waiting for another.
pub(super) async fn keep_stacks(
    Deployment { cluster, system }: &Deployment,
    dir: &RunDir,
    redactor: &Redactor,
) -> (Vec<String>, Vec<String>) {
    let results = on_each(cluster, |remote| async move {
        let mut results = Vec::new();
        for service in system.services(remote.node()) {
            let name = format!("{}-stacks.txt", service.name);
            let saved = match service.dump_stacks(remote).await {
                Ok(None) => continue,
                Ok(Some(text)) => save(remote, dir, &name, redactor.text(&text).as_bytes()),
                Err(error) => Err(error.into()),
            };
            let path = format!("evidence/{}/{name}", remote.node().name);
            results.push(saved.map(|()| path).map_err(|it| format!("{name} was not kept: {it}")));
        }
        results
    });
    let results: Vec<_> = results.await.into_values().flatten().collect();
    (
        results.iter().flatten().cloned().collect(),
        results.into_iter().filter_map(Result::err).collect(),
    )
}

async fn archive(remote: &dyn Remote, service: &Service, dir: &RunDir) -> anyhow::Result<()> {
    let data = service.owned_data(remote).await?;
    // tar exits with 1 if a file changes while it is read, and the store is still running.
    let script = format!(
        "{{ tar -C {} -cS --one-file-system --exclude=./lost+found --exclude='./.deposed*' . 2>/dev/null
           [ $? -le 1 ] || echo 'tar failed' >&2; }} | gzip -1 | head -c {}",
        quote(&data),
        ARCHIVE_BYTES_MAX + 1
    );
    let output = remote.exec(Command::new(script).idempotent().deadline(ARCHIVE_LIMIT)).await;
    let output = output.map_err(|error| error.in_step("tar"))?;
    let limit = ARCHIVE_BYTES_MAX >> 20;
    ensure!(
        output.stdout.len() <= ARCHIVE_BYTES_MAX,
        "it exceeds {limit} MiB when compressed; see --keep"
    );
    ensure!(output.stderr.is_empty(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    save(remote, dir, &format!("{}.tar.gz", service.name), &output.stdout)
}

fn save(remote: &dyn Remote, dir: &RunDir, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let folder = format!("evidence/{}", remote.node().name);
    fs::create_dir_all(dir.file(&folder)).with_context(|| format!("create {folder}"))?;
    dir.write(&format!("{folder}/{name}"), bytes).map_err(|error| anyhow::anyhow!("{error}"))
}
