//! A log of the clock offsets sampled during a fault.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::{Value, json};

use crate::clock::vdso::Reading;
use crate::lease::uptime;

pub(crate) const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum number of samples in an observation.
const READINGS_MAX: usize = 400;

impl Reading {
    /// Formats a fresh reading as in [`Readings::figures`].
    pub(crate) fn figure(&self) -> Value {
        json!([0, self.offset_ns, self.error_ns])
    }
}

/// The readings of one injection, oldest first.
pub(crate) struct Readings {
    path: PathBuf,
}

impl Readings {
    /// Returns the log that belongs to a cell.
    pub(crate) fn beside(cell: &Path) -> Self {
        Self { path: cell.with_extension("readings") }
    }

    /// Appends a sample. Errors are ignored so that a full disk does not end the fault.
    pub(crate) fn record(&self, offset_ns: i64, error_ns: u64) {
        let Ok(now) = uptime() else { return };
        let line = json!([now.as_millis() as u64, offset_ns, error_ns]);
        let file = File::options().create(true).append(true).open(&self.path);
        let _ = file.and_then(|mut file| writeln!(file, "{line}"));
    }

    /// Returns the samples, followed by `latest`, as `[age_ms, offset_ns, error_ns]`.
    pub(crate) fn figures(&self, latest: Option<Reading>) -> Vec<Value> {
        let now = uptime().unwrap_or_default().as_millis() as u64;
        let text = fs::read_to_string(&self.path).unwrap_or_default();
        let lines = text.lines().filter_map(|line| serde_json::from_str(line).ok());
        let taken: Vec<(u64, i64, u64)> = lines.collect();
        // Thin out a long log evenly, keeping the last sample.
        let step = taken.len().div_ceil(READINGS_MAX).max(1);
        let last = taken.len().saturating_sub(1);
        let chosen = taken.iter().enumerate().filter(|(i, _)| (last - i).is_multiple_of(step));
        chosen
            .map(|(_, (at, offset, error))| json!([now.saturating_sub(*at), offset, error]))
            .chain(latest.map(|reading| reading.figure()))
            .collect()
    }

    pub(crate) fn remove(&self) -> crate::Result<()> {
        crate::sys::files::remove(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_logs_are_thinned_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let readings = Readings::beside(&dir.path().join("a.cell"));
        assert!(readings.figures(None).is_empty());
        for number in 0..1001 {
            readings.record(number, 5);
        }
        let latest = Reading { at_ns: 9, offset_ns: 2000, error_ns: 7 };
        assert_eq!(readings.figures(Some(latest)).last(), Some(&json!([0, 2000, 7])));
        let figures = readings.figures(None);
        assert!(figures.len() <= READINGS_MAX && figures.len() > READINGS_MAX / 2);
        assert_eq!(figures.last().unwrap()[1], 1000);
        assert!(figures.windows(2).all(|two| two[0][1].as_i64() < two[1][1].as_i64()));
        assert!(figures.windows(2).all(|two| two[0][0].as_u64() >= two[1][0].as_u64()));
        readings.remove().unwrap();
        readings.remove().unwrap();
        assert!(readings.figures(None).is_empty());
    }
}
