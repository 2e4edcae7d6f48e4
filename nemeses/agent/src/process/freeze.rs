//! Suspending a service with the cgroup freezer, which signals can neither reveal nor undo.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::sys::cgroup::{Cgroup, Controller, Version};
use crate::sys::process::wait_until;
use crate::{Observation, Primitive, Process, Result, StateDir};

/// Freezes the processes of one service, and any that they have forked since they were listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Freeze {
    /// The processes, main process first.
    pub processes: Vec<Process>,
}

fn set_frozen(group: &Cgroup, frozen: bool) -> Result<()> {
    match group.version {
        Version::V2 => group.write("cgroup.freeze", if frozen { "1" } else { "0" }),
        Version::V1 => group.write("freezer.state", if frozen { "FROZEN" } else { "THAWED" }),
    }
}

fn is_frozen(group: &Cgroup) -> bool {
    match group.version {
        Version::V2 => group.counter("cgroup.events", "frozen ") == 1,
        Version::V1 => group.read("freezer.state") == "FROZEN",
    }
}

impl Primitive for Freeze {
    type Undo = Cgroup;

    fn plan(&self, state: &StateDir) -> Result<Cgroup> {
        Cgroup::plan(Controller::Freezer, &self.processes, state)
    }

    fn apply(&self, group: &Cgroup) -> Result<()> {
        group.create()?;
        group.move_processes_in()?;
        set_frozen(group, true)?;
        wait_until(Duration::from_secs(3), || is_frozen(group));
        Ok(())
    }

    fn prove(&self, group: &Cgroup) -> Result<Observation> {
        let (holds, pids) = (is_frozen(group), group.members());
        let summary = if holds {
            format!("{} frozen", pids.len())
        } else {
            "the cgroup is not frozen".into()
        };
        Ok(Observation { holds, summary, figures: json!({ "pids": pids }) })
    }

    fn undo(group: &Cgroup) -> Result<()> {
        if group.dir.exists() {
            set_frozen(group, false)?;
        }
        group.remove()
    }

    fn prove_undone(group: &Cgroup) -> Result<Observation> {
        let holds = !group.dir.exists();
        let summary = if holds { "thawed" } else { "the cgroup still exists" };
        Ok(Observation { holds, summary: summary.into(), figures: json!({}) })
    }
}
