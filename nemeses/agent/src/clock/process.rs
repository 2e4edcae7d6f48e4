//! A change to the clocks of the processes that a [`Timekeeper`](super::Timekeeper) has taken on.

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::change::ClockChange;
use super::page::{ClockKind, Setting};
use super::timekeeper::KeptClocks;
use crate::{Observation, Primitive, Result, StateDir};

/// Moves the clocks of the store's processes.
///
/// The undo sets the wall clock right, as a time server would. The other clocks get their true rate,
/// but keep what they have lost or gained: a monotonic clock never jumps.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Clock {
    /// The name of the active timekeeper of the processes.
    pub timekeeper: String,
    /// The change to apply.
    #[serde(flatten)]
    pub change: ClockChange,
}

impl Clock {
    /// Returns the kinds of clock that the change moves.
    fn moved(&self) -> Vec<ClockKind> {
        let is_moved =
            |kind: &ClockKind| !self.change.applied_to(*kind, Setting::default()).is_true();
        ClockKind::ALL.into_iter().filter(is_moved).collect()
    }
}

impl Primitive for Clock {
    type Undo = KeptClocks;

    fn plan(&self, state: &StateDir) -> Result<KeptClocks> {
        Ok(KeptClocks::new(state, &self.timekeeper))
    }

    fn apply(&self, clocks: &KeptClocks) -> Result<()> {
        clocks.update(|kind, now| self.change.applied_to(kind, now))
    }

    fn prove(&self, clocks: &KeptClocks) -> Result<Observation> {
        let processes = clocks.processes();
        let mut holds = true;
        let mut parts = Vec::new();
        let mut figures = json!({ "asked": self.change });
        for kind in self.moved() {
            let setting = clocks.setting(kind)?;
            holds &= !setting.is_true() && setting == self.change.applied_to(kind, setting);
            let offset_ns = clocks.offset_ns(kind)?;
            let readers =
                processes.iter().filter(|process| clocks.was_misled(process.pid, kind)).count();
            let name = kind.name();
            // No process runs during a standstill.
            let read = match self.change {
                ClockChange::Standstill { .. } => String::new(),
                _ => format!(" (read by {readers})"),
            };
            parts.push(format!("{name} clock {}{read}", seconds(offset_ns)));
            figures[name] = json!({ "offset_ns": offset_ns, "readers": readers });
        }
        let summary = match processes.len() {
            0 => "the store is not running".into(),
            _ if !holds => "no offset is set".into(),
            1 => format!("{} in 1 process: {}", self.change, parts.join(", ")),
            count => format!("{} in {count} processes: {}", self.change, parts.join(", ")),
        };
        Ok(Observation { holds: holds && !processes.is_empty(), summary, figures })
    }

    fn undo(clocks: &KeptClocks) -> Result<()> {
        if !clocks.exist() {
            return Ok(());
        }
        clocks.update(|kind, now| match kind {
            ClockKind::Wall => Setting::default(),
            ClockKind::Monotonic | ClockKind::Boot => Setting { rate: 0, ..now },
        })
    }

    /// The figure `kept_ns` is the offset that the monotonic clock keeps. `needs_timekeeper` says whether the
    /// processes would notice the end of their timekeeper.
    fn prove_undone(clocks: &KeptClocks) -> Result<Observation> {
        let mut holds = true;
        let mut kept_ns = 0;
        let mut has_moved_file_time = false;
        if clocks.exist() {
            let monotonic = clocks.setting(ClockKind::Monotonic)?;
            holds = clocks.setting(ClockKind::Wall)?.is_true() && monotonic.rate == 0;
            kept_ns = monotonic.offset_ns;
            has_moved_file_time = clocks.have_moved_file_time()?;
        }
        let summary = match kept_ns {
            _ if !holds => "the clocks are still wrong".into(),
            0 if has_moved_file_time => "the clocks are true, and files keep their times".into(),
            0 => "the clocks are true".into(),
            _ => format!("the monotonic clock stays at {} until a restart", seconds(kept_ns)),
        };
        let needs_timekeeper = kept_ns != 0 || has_moved_file_time;
        let figures = json!({ "kept_ns": kept_ns, "needs_timekeeper": needs_timekeeper });
        Ok(Observation { holds, summary, figures })
    }
}

/// Formats an offset: `-600.000 s`.
fn seconds(offset_ns: i64) -> String {
    format!("{:+.3} s", offset_ns as f64 / 1e9)
}
