//! The progress of a suite. It comes from the directory, and so works for every executor.

use std::time::{Duration, Instant};

use deposed_report::dashboard::HEARTBEAT;
use indicatif::HumanDuration;

use super::night::SuiteDir;
use super::publish::write_dashboard;
use crate::campaign::{CampaignEvent, Campaigns};

/// A line for each finished cell, the remaining time, and a dashboard that is kept up to date.
pub(super) struct Progress<'a> {
    campaigns: &'a Campaigns,
    jobs: usize,
    /// The numbers of the unfinished cells, as of the last update.
    pending: Vec<usize>,
    /// The state that the dashboard shows, the time at which it was written, and how long that took.
    shown: (String, Instant, Duration),
}

impl<'a> Progress<'a> {
    pub(super) fn new(campaigns: &'a Campaigns, dir: &SuiteDir, jobs: usize) -> Self {
        let pending = Vec::from_iter(dir.pending().iter().map(|cell| cell.number));
        let total = dir.manifest.cells.len();
        campaigns.note(&format!(
            "running {} of {total} cells in {}",
            pending.len(),
            dir.path.display()
        ));
        let mut progress = Self {
            campaigns,
            jobs,
            pending,
            shown: (String::new(), Instant::now(), Duration::ZERO),
        };
        // If this process is killed, the dashboard must not go on showing the previous night.
        progress.update(dir);
        progress
    }

    pub(super) fn update(&mut self, dir: &SuiteDir) {
        let total = dir.manifest.cells.len();
        let mut running = String::new();
        let mut left = Duration::ZERO;
        let (mut planned, mut took) = (Duration::from_secs(1), Duration::from_secs(1));
        for (cell, records) in dir.cells() {
            let state = dir.manifest.evaluate(cell, records);
            if !state.finished {
                left += cell.estimate();
                running.extend(
                    records
                        .iter()
                        .filter(|record| record.outcome.is_none())
                        .map(|_| format!(" {}", cell.name)),
                );
                continue;
            }
            planned += cell.estimate();
            took += records.iter().map(|record| record.cost()).sum::<Duration>();
            if self.pending.contains(&cell.number) {
                self.pending.retain(|&number| number != cell.number);
                let (done, status) = (total - self.pending.len(), state.status.as_str());
                self.campaigns
                    .note(&format!("{done}/{total} {status} {}: {}", cell.name, state.detail));
            }
        }
        let done = total - self.pending.len();
        let left = HumanDuration(left.mul_f64(took.div_duration_f64(planned)) / self.jobs as u32);
        let status = &format!("{done}/{total} about {left} left {running}");
        (self.campaigns.listener)(CampaignEvent::Progress {
            done: done as f64 / total as f64,
            status,
            is_notable: false,
        });

        let (shown, written, cost) = &self.shown;
        // A large archive takes seconds to read, which must not slow the cells down.
        let has_news = status != shown && written.elapsed() >= 5 * *cost;
        if has_news || HEARTBEAT.to_std().is_ok_and(|heartbeat| written.elapsed() >= heartbeat) {
            let start = Instant::now();
            if let Err(error) = write_dashboard(&self.campaigns.results, &|_| {}) {
                self.campaigns.note(&error.to_string());
            }
            self.shown = (status.clone(), Instant::now(), start.elapsed());
        }
    }
}
