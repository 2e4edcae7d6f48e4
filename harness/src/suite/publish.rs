//! Writes the summaries and the dashboard, and delivers notifications.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use deposed_report::dashboard::{Night, Triage, dashboard};

use super::dir::{SUITES_DIR, SuiteDir, write, write_json};
use crate::Failure;
use crate::run_dir::io_failure;

const UNSENT: &str = "notification.unsent";
const SENT: &str = "notification.sent";

/// The nights of all suites in a results directory.
pub(crate) struct Archive<'a> {
    results: &'a Path,
    /// By suite, oldest first.
    nights: BTreeMap<String, Vec<Night>>,
}

impl<'a> Archive<'a> {
    /// Reads all executions except shards, which count once they are merged.
    pub(crate) fn load(results: &'a Path, warn: &dyn Fn(&str)) -> Self {
        let mut nights: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for dir in SuiteDir::all(&results.join(SUITES_DIR), warn) {
            if dir.manifest.shard.is_none() {
                nights.entry(dir.manifest.name.clone()).or_default().push(dir.night());
            }
        }
        Self { results, nights }
    }

    pub(crate) fn triage(&self) -> Vec<Triage<'_>> {
        self.nights.values().filter_map(|nights| Triage::new(nights)).collect()
    }

    /// Writes the dashboard and returns its path, or `None` if there is nothing to show.
    pub(crate) fn write_dashboard(&self) -> Result<Option<PathBuf>, Failure> {
        let (path, suites) = (self.results.join("dashboard.html"), self.triage());
        if suites.is_empty() {
            Ok(None)
        } else {
            write(&path, &dashboard(&suites)).map(|()| Some(path))
        }
    }

    /// Writes the summaries of one execution and returns the one for the terminal. With `notify`,
    /// also queues a notification of its changes.
    pub(crate) fn write_summaries(
        &self,
        dir: &SuiteDir,
        notify: bool,
        warn: &dyn Fn(&str),
    ) -> Result<String, Failure> {
        let all = self.nights.get(&dir.manifest.name).into_iter().flatten();
        let earlier = all.filter(|night| night.started < dir.manifest.started);
        let nights: Vec<_> = earlier.cloned().chain([dir.night()]).collect();
        let triage = Triage::new(&nights).expect("the execution itself is among the nights");
        write_json(&dir.path.join("summary.json"), triage.latest)?;
        write(&dir.path.join("summary.md"), &triage.markdown(true))?;
        write(&dir.path.join("junit.xml"), &triage.junit())?;
        write(&dir.path.join("metrics.prom"), &triage.metrics())?;
        if let Some(path) = std::env::var_os("GITHUB_STEP_SUMMARY") {
            let file = File::options().create(true).append(true).open(path);
            if let Err(error) =
                file.and_then(|mut file| file.write_all(triage.markdown(false).as_bytes()))
            {
                warn(&format!("append to GITHUB_STEP_SUMMARY: {error}"));
            }
        }
        let sent = fs::read_to_string(dir.path.join(SENT)).unwrap_or_default();
        if let Some(text) = triage.notification().filter(|text| notify && *text != sent) {
            write(&dir.path.join(UNSENT), &text)?;
        }
        Ok(triage.terminal())
    }

    /// Posts a suite's queued notifications in order. After a failure, the rest stay queued.
    pub(crate) fn deliver(&self, suite: &str, url: &str) -> anyhow::Result<()> {
        #[allow(deprecated, reason = "ring is the provider that the store clients already link")]
        let provider = rustls::crypto::ring::default_provider();
        let tls = ureq::tls::TlsConfig::builder()
            .unversioned_rustls_crypto_provider(provider.into())
            .build();
        let config = ureq::config::Config::builder()
            .tls_config(tls)
            .timeout_global(Some(Duration::from_secs(15)));
        // A redirect would repeat the request without its body.
        let agent = config.max_redirects(0).build().new_agent();
        for night in self.nights.get(suite).into_iter().flatten() {
            let queued = self.results.join(&night.path).join(UNSENT);
            let Ok(text) = fs::read_to_string(&queued) else { continue };
            let body = serde_json::json!({ "text": text }).to_string();
            let post = || agent.post(url).content_type("application/json").send(&body);
            let response = post().or_else(|_| {
                std::thread::sleep(Duration::from_secs(1));
                post()
            })?;
            anyhow::ensure!(response.status().is_success(), "http status: {}", response.status());
            fs::rename(&queued, queued.with_file_name(SENT))
                .map_err(io_failure("rename", &queued))?;
        }
        Ok(())
    }
}
