//! Collects node logs, and notes their length before each fault that may crash the store.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use deposed_core::{Command, EventSender, FaultError, Lane, LogFile, Remote, Stop, quote};
use deposed_history::{Episode, Header, History, Op, Process, episodes};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::deployment::{Deployment, on_each};
use crate::redact::Redactor;
use crate::run_dir::{CollectedLog, RunDir, write_atomically};

/// Time limit for collecting the logs of one node.
const COLLECT_LIMIT: Duration = Duration::from_secs(120);
/// Time by which measuring the logs may delay an injection.
const MARK_LIMIT: Duration = Duration::from_secs(10);

/// Line counts by file identity. A file is identified by the checksum of its first line, which
/// follows the contents through any kind of rotation.
type Lengths = BTreeMap<String, u64>;

/// The log collector of one run.
#[derive(Clone)]
pub(super) struct LogCollector {
    deployment: Deployment,
    /// Log lengths by node and injection id.
    marks: Arc<Mutex<BTreeMap<String, BTreeMap<u64, Lengths>>>>,
}

impl LogCollector {
    pub(super) fn new(deployment: &Deployment) -> Self {
        Self { deployment: deployment.clone(), marks: Arc::default() }
    }

    /// Wraps a lane so that logs are measured between choosing and applying its faults.
    pub(super) fn watch(&self, lane: Box<dyn Lane>) -> Box<dyn Lane> {
        Box::new(Watched { lane, collector: self.clone() })
    }

    /// Measures the logs on the nodes of an injection. The analysis reports a missing measurement
    /// if it matters.
    async fn mark(&self, episode: &Episode) {
        let marking = on_each(&self.deployment.cluster, |remote| async move {
            let node = episode.nodes.iter().find(|node| ***node == *remote.node().name)?;
            let mut lengths = Lengths::new();
            for log in self.deployment.system.log_files(remote).await.ok()? {
                let (identity, lines) = measure(remote, &log).await?;
                // Files with the same first line are told apart by their names.
                lengths.insert(format!("{identity} {}", log.name), lines);
                lengths.insert(identity, lines);
            }
            self.marks.lock().await.entry(node.clone()).or_default().insert(episode.id, lengths);
            Some(())
        });
        let _ = timeout(MARK_LIMIT, marking).await;
    }

    /// Copies all logs to `nodes/<node>/`. Returns the copies and a message for each failure.
    pub(super) async fn collect(
        &self,
        dir: &RunDir,
        redactor: &Redactor,
    ) -> (Vec<CollectedLog>, Vec<String>) {
        let nodes = on_each(&self.deployment.cluster, |remote| async move {
            let mut results = Vec::new();
            let collecting = timeout(COLLECT_LIMIT, async {
                for log in self.deployment.system.log_files(remote).await? {
                    results.push(self.collect_file(remote, &log, dir, redactor).await);
                }
                anyhow::Ok(())
            });
            let finished =
                collecting.await.with_context(|| format!("not finished within {COLLECT_LIMIT:?}"));
            results.extend(finished.flatten().err().map(Err));
            results
        });
        let (mut logs, mut missing) = (Vec::new(), Vec::new());
        for (node, results) in nodes.await {
            for result in results {
                match result {
                    Ok(log) => logs.push(log),
                    Err(error) => {
                        missing.push(format!("logs of {node} could not be collected: {error}"))
                    }
                }
            }
        }
        (logs, missing)
    }

    async fn collect_file(
        &self,
        remote: &dyn Remote,
        log: &LogFile,
        dir: &RunDir,
        redactor: &Redactor,
    ) -> anyhow::Result<CollectedLog> {
        anyhow::ensure!(
            ![".gz", ".zst", ".xz", ".bz2", ".lz4", ".zip"]
                .iter()
                .any(|end| log.name.ends_with(end)),
            "{} is compressed, so it can be neither searched for crashes nor redacted; turn \
             compression off, or narrow `logs` in system.toml",
            log.path
        );
        let node = remote.node().name.to_string();
        let file = format!("nodes/{node}/{}", log.name);
        let marks = self.marks.lock().await.get(&node).cloned();
        let mut lines_before = BTreeMap::new();
        if let Some(marks) = marks
            && let Some((identity, _)) = measure(remote, log).await
        {
            let named = format!("{identity} {}", log.name);
            let length = |lengths: Lengths| {
                lengths.get(&named).or(lengths.get(&identity)).copied().unwrap_or(0)
            };
            lines_before.extend(marks.into_iter().map(|(id, lengths)| (id, length(lengths))));
        }
        download(remote, &log.path, &dir.file(&file), redactor).await?;
        Ok(CollectedLog { node, bytes: dir.file(&file).metadata()?.len(), file, lines_before })
    }
}

/// Returns the identity and the line count of a log on a node.
async fn measure(remote: &dyn Remote, log: &LogFile) -> Option<(String, u64)> {
    let script = format!("head -n 1 <{0} | cksum && wc -l <{0}", quote(&log.path));
    let output = remote.run(Command::new(script).idempotent()).await.ok()?;
    let (identity, lines) = output.split_once('\n')?;
    Some((identity.into(), lines.trim().parse().ok()?))
}

/// Downloads a file. Unredacted contents never enter the run directory.
async fn download(
    remote: &dyn Remote,
    from: &str,
    to: &Path,
    redactor: &Redactor,
) -> anyhow::Result<()> {
    if redactor.is_empty() {
        return Ok(remote.download(from, to).await?);
    }
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let staging = tempfile::Builder::new().permissions(private).tempdir()?;
    remote.download(from, &staging.path().join("log")).await?;
    let (to, redactor) = (to.to_owned(), redactor.clone());
    let redacting = tokio::task::spawn_blocking(move || {
        to.parent().map_or(Ok(()), fs::create_dir_all)?;
        let (mut input, mut line) =
            (BufReader::new(File::open(staging.path().join("log"))?), Vec::new());
        write_atomically(&to, |output| {
            while input.read_until(b'\n', &mut line)? > 0 {
                output.write_all(&redactor.bytes(&line))?;
                line.clear();
            }
            Ok(())
        })
    });
    Ok(redacting.await??)
}

/// A lane whose events pass through the collector. A lane applies a fault only after its
/// invocation has been acknowledged, so delaying the acknowledgement orders the measurement first.
struct Watched {
    lane: Box<dyn Lane>,
    collector: LogCollector,
}

#[async_trait::async_trait]
impl Lane for Watched {
    fn name(&self) -> String {
        self.lane.name()
    }

    fn load_control(&self) -> Option<deposed_core::LoadControl> {
        self.lane.load_control()
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<(), FaultError> {
        let Self { lane, collector } = *self;
        let activity = events.activity().clone();
        let intercept = EventSender::new(move |event| {
            let op = Op::new(event.kind, Process::Nemesis, &event.f, event.value.clone());
            let begun = episodes(&History::from_ops(Header::default(), [&op])).pop();
            let (events, collector) = (events.clone(), collector.clone());
            tokio::spawn(async move {
                if let Some(episode) = begun.filter(Episode::excuses_crash) {
                    collector.mark(&episode).await;
                }
                event.answer(events.record_nemesis(&op.f, op.kind, op.value).await);
            });
        });
        lane.drive(intercept.with_activity(activity), stop).await
    }
}
