//! Makes the outcome of an execution known: on the terminal, in files, and to the webhook.

use deposed_analysis::nightly::{Night, Triage};
use deposed_report::dashboard::{notification, problem_notification, terminal};

use crate::cli::{ResultsArgs, note, out, sudo};
use crate::suite::dir::{SUITES_DIR, SuiteDir};
use crate::suite::manifest::Manifest;
use crate::suite::publish::{Archive, Webhook, write_dashboard, write_summaries};
use crate::{Failure, exit};

#[derive(Debug, clap::Args)]
pub(super) struct PublishArgs {
    /// Post problems, and changes since the previous execution, to this Slack-compatible webhook
    #[arg(long, value_name = "URL", env = "DEPOSED_WEBHOOK", hide_env_values = true)]
    webhook: Option<String>,
    /// The address at which the results directory is served, for links in messages [default: its path]
    #[arg(long, value_name = "URL", env = "DEPOSED_RESULTS_URL")]
    results_url: Option<String>,
    #[command(flatten)]
    pub(super) results: ResultsArgs,
}

impl PublishArgs {
    /// Publishes and prints an execution that has ended, perhaps with a problem. Returns its exit code.
    pub(super) fn publish(&self, dir: &SuiteDir, problem: Option<String>) -> u8 {
        let (code, text) = self.write_and_notify(dir, problem);
        match out(&format!("\n{text}")) {
            Err(failure) if code != exit::INVALID => failure.code(),
            _ => code,
        }
    }

    /// Records an execution that could not start, so that the previous one stops counting as the
    /// latest. Returns the failure.
    pub(super) fn record_failure(&self, manifest: Manifest, failure: Failure) -> Failure {
        let results = &self.results.results;
        // A mistyped name would otherwise stay on the dashboard forever.
        let is_typo = failure.code() == exit::NOTHING_SELECTED
            && !results.join(SUITES_DIR).join(&manifest.name).exists();
        let command = format!("suite {}", manifest.name);
        let Some(dir) = (!is_typo).then(|| SuiteDir::create(results, manifest).ok()).flatten()
        else {
            return self.alert(&command, failure);
        };
        let _owner = sudo::UserOwned::new(&dir.path);
        self.write_and_notify(&dir, Some(failure.to_string()));
        failure
    }

    /// Tells the webhook of a failure that belongs to no execution. Returns the failure.
    pub(super) fn alert(&self, command: &str, failure: Failure) -> Failure {
        let text = problem_notification(command, &failure.to_string());
        if let Some(Err(error)) = self.webhook().map(|webhook| webhook.post(&text)) {
            note(&format!("the webhook failed: {error}"));
        }
        failure
    }

    fn webhook(&self) -> Option<Webhook<'_>> {
        self.webhook.as_deref().filter(|url| !url.is_empty()).map(Webhook)
    }

    /// Returns the exit code and the text for the terminal. No step depends on the success of
    /// another, because a full disk fails all but the webhook.
    fn write_and_notify(&self, dir: &SuiteDir, problem: Option<String>) -> (u8, String) {
        let results = &self.results.results;
        let recorded = dir.set_problem(problem.as_deref());
        let mut nights = Archive::load(results, &note).nights_until(dir);
        let last = nights.len() - 1;
        nights[last].problem = problem;
        let summarized = write_summaries(dir, &triage(&nights));
        let dashboard = write_dashboard(results, &|_| {});

        let mut paths = String::new();
        if summarized.is_ok() {
            paths += &format!(" summary    {}\n", dir.path.join("summary.md").display());
        }
        paths.extend(
            dashboard.iter().flatten().map(|path| format!(" dashboard  {}\n", path.display())),
        );
        if let Err(error) = recorded.and(summarized).and(dashboard) {
            note(&error.to_string());
            nights[last].problem.get_or_insert(format!("the results could not be stored: {error}"));
        }

        let triage = triage(&nights);
        let path = std::path::absolute(results).unwrap_or_else(|_| results.clone());
        let base = self.results_url.clone().unwrap_or_else(|| path.display().to_string());
        if let Some(webhook) = self.webhook()
            && let Err(error) = webhook.notify(dir, notification(&triage, &base))
        {
            note(&format!("the webhook failed: {error}"));
        }
        (dir.exit_code(triage.latest.status()), terminal(&triage) + &paths)
    }
}

fn triage(nights: &[Night]) -> Triage<'_> {
    Triage::new(nights).expect("the execution itself is among the nights")
}
