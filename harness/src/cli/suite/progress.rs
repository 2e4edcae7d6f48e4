//! Shows a suite's progress by watching its directory, which works for every executor.

use std::thread;
use std::time::{Duration, Instant};

use deposed_report::dashboard::HEARTBEAT;
use indicatif::{HumanDuration, ProgressBar, ProgressStyle};

use crate::cli::note;
use crate::suite::dir::SuiteDir;
use crate::suite::manifest::Cell;

/// A line for each finished cell and, on a terminal, a bar with the remaining time.
pub(super) struct Progress<'a> {
    dir: &'a SuiteDir,
    bar: ProgressBar,
}

impl<'a> Progress<'a> {
    pub(super) fn new(dir: &'a SuiteDir) -> Self {
        let style = ProgressStyle::with_template(" {bar:24} {pos}/{len} {wide_msg}")
            .expect("the template is valid");
        Self { dir, bar: ProgressBar::new(dir.manifest.cells.len() as u64).with_style(style) }
    }

    pub(super) fn note(&self, line: &str) {
        self.bar.suspend(|| note(&line.replace(char::is_control, " ")));
    }

    /// Runs `work` on another thread and reports on the cells until it returns. `refresh` is
    /// called when cells have started or ended, and at least once in every [`HEARTBEAT`].
    pub(super) fn show_while<T: Send>(
        &self,
        jobs: usize,
        refresh: &dyn Fn(),
        work: impl FnOnce() -> T + Send,
    ) -> T {
        let dir = self.dir;
        let bar = &self.bar;
        let mut pending = dir.pending();
        let total = dir.manifest.cells.len();
        bar.set_position((total - pending.len()) as u64);
        self.note(&format!("running {} of {total} cells in {}", pending.len(), dir.path.display()));
        let estimate = |cells: &[&Cell]| cells.iter().map(|cell| cell.estimate()).sum::<Duration>();
        let planned = estimate(&pending);
        let mut expected_end = planned / jobs as u32;
        thread::scope(|scope| {
            let work = scope.spawn(work);
            let mut ended = false;
            let mut shown = None;
            let mut refreshed = Instant::now();
            let mut cost = Duration::ZERO;
            while !ended {
                thread::sleep(Duration::from_millis(500));
                ended = work.is_finished();
                let mut running = Vec::new();
                let before = pending.len();
                pending.retain(|cell| {
                    if dir.is_running(cell) {
                        running.push(cell.name.as_str());
                        return true;
                    }
                    let state = dir.evaluate(cell);
                    if state.finished {
                        bar.inc(1);
                        self.note(&format!(
                            "{}/{total} {} {}: {}",
                            bar.position(),
                            state.status.as_str(),
                            cell.name,
                            state.detail
                        ));
                    }
                    !state.finished
                });
                if pending.len() < before {
                    // Extrapolate, counting the cells of the other jobs as half done.
                    let in_progress = estimate(&pending[..running.len().saturating_sub(1)]) / 2;
                    let done = planned - estimate(&pending) + in_progress;
                    expected_end = bar.elapsed().mul_f64(planned.div_duration_f64(done));
                }
                let left = HumanDuration(expected_end.saturating_sub(bar.elapsed()));
                bar.set_message(format!("about {left} left  {}", running.join(" ")));
                let state = Some((running, pending.len()));
                let age = refreshed.elapsed();
                // A large archive takes seconds to read, which must not slow the cells down.
                let is_due = (state != shown && age >= 5 * cost)
                    || HEARTBEAT.to_std().is_ok_and(|heartbeat| age >= heartbeat);
                if is_due && !ended {
                    let start = Instant::now();
                    refresh();
                    (shown, refreshed, cost) = (state, Instant::now(), start.elapsed());
                }
            }
            bar.finish_and_clear();
            work.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
