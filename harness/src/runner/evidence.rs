//! Keeps the state of the store after a violation or a hang, before teardown deletes it.

use std::collections::BTreeSet;
use std::fs;

use anyhow::{Context, bail};
use deposed_agent::deployment::{ArchiveData, FindCoreDumps};
use deposed_analysis::Results;
use deposed_checkers::Guarantee;
use deposed_core::{Death, Remote, Service, StateDetail};
use serde_json::json;

use super::deployment::{Deployment, on_each};
use super::shutdown::is_program_error;
use crate::plan::Test;
use crate::redact::{REDACTED, Redactor};
use crate::run_dir::RunDir;

/// The largest archive of one data directory, and the largest core dump, after compression.
const ARCHIVE_BYTES_MAX: u64 = 32 << 20;
const CORE_DUMP_BYTES_MAX: u64 = 256 << 20;

/// The numbers of files that were kept, and what was not.
#[derive(Default)]
pub(super) struct Kept {
    pub(super) archives: u64,
    pub(super) core_dumps: u64,
    /// A message for each thing that was not kept.
    pub(super) problems: Vec<String>,
}

/// Saves each node's core dumps, its data directories and the answer of the state query below
/// `evidence/<node>/`.
///
/// The data of an attached store is not deposed's to copy, and neither data nor memory can be redacted.
pub(super) async fn keep(
    test: &Test,
    deployment: &Deployment,
    dir: &RunDir,
    deaths: &[Death],
) -> Kept {
    let Deployment { cluster, system } = deployment;
    if system.info().attached {
        return Default::default();
    }
    on_each(cluster, |remote| async move {
        let source = system.state_source().filter(|source| source.covers(remote))?;
        let state = source.state(remote, StateDetail::Digest).await;
        let position = state.as_ref().map(|state| state.0);
        let digest = state.and_then(|s| s.1);
        let text = format!("{:#}\n", json!({ "position": position, "digest": digest }));
        save(remote, dir, "state.json", text.as_bytes()).ok()
    })
    .await;
    let has_secret_option = test.plan.system.set.values().any(|value| value.contains(REDACTED));
    if has_secret_option || !test.plan.secrets.is_empty() || !system.info().secrets.is_empty() {
        let message = "the data directories and core dumps were not kept: they may contain secrets";
        return Kept { problems: vec![message.into()], ..Kept::default() };
    }
    let results =
        on_each(cluster, |remote| keep_files(remote, system.services(remote.node()), dir, deaths))
            .await;
    let mut all = Kept::default();
    for kept in results.into_values() {
        all.archives += kept.archives;
        all.core_dumps += kept.core_dumps;
        all.problems.extend(kept.problems);
    }
    all
}

async fn keep_files(
    remote: &dyn Remote,
    services: Vec<Service>,
    dir: &RunDir,
    deaths: &[Death],
) -> Kept {
    let node = &*remote.node().name;
    let mut kept = Kept::default();
    let mut archived = BTreeSet::new();
    for service in
        services.iter().filter(|service| service.unit.is_none() && service.data.is_some())
    {
        let name = &service.name;
        let has_crashed = deaths
            .iter()
            .any(|death| death.node == node && death.service == *name && is_program_error(death));
        // This takes the dumps out of the data directory, so it comes first.
        match keep_core_dumps(remote, service, dir, has_crashed).await {
            Ok(count) => kept.core_dumps += count,
            Err(error) => {
                kept.problems.push(format!("a core dump of {name} on {node} was not kept: {error}"))
            }
        }
        if archived.insert(&service.data) {
            match archive(remote, service, dir).await {
                Ok(()) => kept.archives += 1,
                Err(error) => kept
                    .problems
                    .push(format!("the data of {name} on {node} was not kept: {error}")),
            }
        }
    }
    kept
}

async fn keep_core_dumps(
    remote: &dyn Remote,
    service: &Service,
    dir: &RunDir,
    has_crashed: bool,
) -> anyhow::Result<u64> {
    let dumps =
        remote.ask(FindCoreDumps { service: service.id(), bytes_max: CORE_DUMP_BYTES_MAX }).await?;
    if let Some(pattern) = dumps.elsewhere.filter(|_| has_crashed) {
        bail!(
            "the node's kernel sends them to `{pattern}`; look there, for example with coredumpctl"
        );
    }
    for (number, file) in (1..).zip(&dumps.files) {
        let file = file.as_ref().with_context(|| too_large(CORE_DUMP_BYTES_MAX))?;
        let name = format!("{}-core-{number}.gz", service.name);
        save(remote, dir, &name, &remote.download(file).await?)?;
    }
    Ok(dumps.files.len() as u64)
}

fn too_large(bytes_max: u64) -> String {
    format!("it exceeds {} MiB when compressed; see --keep", bytes_max >> 20)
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
            results.push(
                saved.map(|()| path).map_err(|error| format!("{name} was not kept: {error}")),
            );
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
    let archive =
        remote.ask(ArchiveData { service: service.id(), bytes_max: ARCHIVE_BYTES_MAX }).await?;
    let archive = archive.with_context(|| too_large(ARCHIVE_BYTES_MAX))?;
    save(remote, dir, &format!("{}.tar.gz", service.name), &remote.download(&archive).await?)
}

fn save(remote: &dyn Remote, dir: &RunDir, name: &str, bytes: &[u8]) -> anyhow::Result<()> {
    let folder = format!("evidence/{}", remote.node().name);
    fs::create_dir_all(dir.file(&folder)).with_context(|| format!("create {folder}"))?;
    dir.write(&format!("{folder}/{name}"), bytes).map_err(|error| anyhow::anyhow!("{error}"))
}
