//! The input of a child process. It arrives as one line of JSON on the standard input, which other users cannot
//! read. So consent and secrets come from the parent, and never from a command line or a directory.

use std::path::PathBuf;
use std::time::Duration;

use deposed_agent::claim::Claimant;
use deposed_core::plan::Plan;
use serde::{Deserialize, Serialize};

use super::strategy::Kind;
use super::{Comparison, Notifications, Places, Validation};
use crate::plan::Keep;

#[derive(Serialize, Deserialize)]
pub(crate) struct Input {
    pub(crate) task: Task,
    /// The directory of the trial or, for a worker, of the campaign.
    pub(crate) dir: PathBuf,
    pub(crate) results: PathBuf,
    /// The hosts that the parent has chosen, and the user's consent.
    pub(crate) places: Places,
    pub(crate) settings: Settings,
}

/// The choices of one execution that are never stored.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) claimant: Claimant,
    /// The values for the options that a trial's plan has in redacted form.
    pub(crate) secret_options: Vec<(String, String)>,
    /// Whether hosts are healed before each trial, and whether one that hangs may then be power-cycled.
    pub(crate) heals: bool,
    pub(crate) may_power_cycle: bool,
    pub(crate) keep: Keep,
    pub(crate) keep_for: Duration,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Run(Box<RunTask>),
    /// The controls of a description's instruments.
    Controls(Box<RunTask>),
    Validate(Box<Validation>),
    Compare(Box<Comparison>),
    /// Checks the history that a killed run has left.
    Check,
    /// Heals the cluster, and lists the stores that this has removed in a file.
    Heal {
        list: PathBuf,
    },
    /// Works as a task of a Slurm job array. The list has, for each task, the series that it takes trials from.
    Work {
        kind: Kind,
        series: Vec<Vec<usize>>,
    },
    /// Waits for the input to end, and then reports the death of a suite's execution. A further line dismisses it.
    Deathwatch {
        suite: String,
        notifications: Notifications,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RunTask {
    /// On hosts, a plan for a lab gets all of them, and any other as many as it has nodes.
    pub(crate) plan: Plan,
    /// Those of the plan, which does not serialize them.
    pub(crate) secrets: Vec<String>,
    /// Whether it is a trial of a validation or a comparison. Its store has then been fetched, it gets no reports
    /// if it is valid, and it ends if the store has never served.
    pub(crate) is_of_search: bool,
    /// Whether an interrupt leaves it the time for its final reads, once it has finished an experiment.
    pub(crate) may_wind_up: bool,
    /// Whether its cluster has another size than the user's.
    pub(crate) is_resized: bool,
}

impl RunTask {
    pub(crate) fn new(plan: Plan) -> Self {
        Self { secrets: plan.secrets.clone(), plan, ..Self::default() }
    }
}
