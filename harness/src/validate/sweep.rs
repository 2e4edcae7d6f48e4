//! The sweep: a fault at each crash point of each episode.
//!
//! An episode is first run once to list its crash points. Each point then gets trials of its own.
//! The episodes share the time equally, and within one the order is:
//!
//! 1. the first call of every point before any second call;
//! 2. after a call, and only later before it, which mostly equals the moment after the previous one;
//! 3. rare points before those that the store passes all the time, which timed faults hit anyway;
//! 4. calls that change which files exist, then log lines, then writes and syncs.
//!
//! Last come the points that appear only while the store recovers from one of those trials. Trying
//! each distinct place once follows Sieve (Chen et al., USENIX ATC 2025).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_checkers::Guarantee;
use deposed_core::scenario::Scenario;
use deposed_core::{CrashPoint, FaultPlan, PointCall, Trigger, When};
use deposed_history::SeenPoint;

use super::episodes::Episode;
use super::store::{Store, StoreWorkload};
use super::trial::{Family, Purpose, Recipe, Record, Trial, Window};

/// The upper limit for a scenario, in failover times and beyond them.
const LIMIT: (u32, Duration) = (8, Duration::from_secs(60));
/// A point that an episode passes more often than this is part of the store's steady work.
const RARE_MAX: u64 = 8;
const OPS_PER_REGISTER: u64 = 6;
/// The longest life of a file that holds no data, in milliseconds.
const PROBE_MS: u64 = 30;
/// The number of times that a window is listed before it counts as having no crash points.
const LIST_ATTEMPTS: u32 = 2;

/// The trials of one window, in the order in which to run them.
pub(super) struct Queue {
    pub(super) window: Window,
    /// The points that were listed in the window.
    pub(super) points: Vec<SeenPoint>,
    /// Each trial, and whether it belongs to the first pass: a listing, or a fault after a first call.
    pub(super) trials: Vec<(Purpose, bool)>,
    episode: Episode,
}

impl Queue {
    /// Builds the trial for one of the queue's purposes.
    pub(super) fn trial(&self, store: &Store, purpose: &Purpose) -> Option<Trial> {
        let scenario = match purpose {
            Purpose::Crash { trigger, variant, .. } => {
                self.episode.trials(trigger).into_iter().nth(*variant)?
            }
            _ => self.episode.watch(),
        };
        let recipe = recipe(store, self.window.nodes, scenario)?;
        Some(Trial { purpose: purpose.clone(), family: Family::CrashPoints, recipe })
    }
}

/// Returns a queue for each episode, followed by one for each recovery that can be listed by now.
pub(super) fn queues(store: &Store, records: &[Record]) -> Vec<Queue> {
    let listed = listings(records);
    let mut windows_of = BTreeMap::<&CrashPoint, usize>::new();
    for (_, points) in listed.iter().filter(|(window, _)| window.after.is_none()) {
        points.iter().for_each(|seen| *windows_of.entry(&seen.point).or_default() += 1);
    }
    let queue = |window: Window, episode: Episode, mut points: Vec<SeenPoint>| {
        let probes = probe_files(&points);
        points.sort_by_key(|seen| {
            let shared = windows_of.get(&seen.point).copied().unwrap_or(0);
            let is_probe = probes.contains(&seen.point.subject);
            (is_probe, seen.count > RARE_MAX, call_rank(seen.point.call), shared, seen.first_ms)
        });
        let trials = purposes(&window, &episode, &points, listed.contains_key(&window));
        Queue { window, points, trials, episode }
    };

    let mut queues = Vec::new();
    for (nodes, episode) in &store.episodes {
        let window = Window { episode: episode.name.clone(), nodes: *nodes, after: None };
        let points = listed.get(&window).map_or_else(Vec::new, |points| points.to_vec());
        queues.push(queue(window, episode.clone(), points));
    }
    let mut known: BTreeSet<&CrashPoint> = windows_of.keys().copied().collect();
    for (window, trigger) in records.iter().filter_map(survived_kill) {
        let Some(parent) = queues.iter().find(|queue| queue.window == *window) else { continue };
        let (episode, after) = (parent.episode.recovery(trigger), Some(trigger.clone()));
        let window = Window { after, ..window.clone() };
        let points = listed.get(&window).copied().unwrap_or_default().iter();
        let new = points.filter(|seen| known.insert(&seen.point)).cloned().collect();
        queues.push(queue(window, episode, new));
    }
    queues
}

/// The crash points of each window that has been listed with success.
fn listings(records: &[Record]) -> BTreeMap<Window, &[SeenPoint]> {
    let listing = |record: &Record| match (&record.trial.purpose, &record.outcome) {
        (Purpose::List { window, .. }, Some(outcome)) if !outcome.points.is_empty() => {
            Some(window.clone())
        }
        _ => None,
    };
    records.iter().filter_map(|r| Some((listing(r)?, &*r.outcome.as_ref()?.points))).collect()
}

/// The window and trigger of a trial that interrupted a file operation and found nothing.
fn survived_kill(record: &Record) -> Option<(&Window, &Trigger)> {
    let Purpose::Crash { window, trigger, variant: 0 } = &record.trial.purpose else { return None };
    let is_first_pass =
        window.after.is_none() && trigger.when == When::After && trigger.nth.get() == 1;
    let survived =
        !record.outcome.as_ref()?.fired.is_empty() && record.violations().next().is_none();
    (is_first_pass && survived && trigger.call != PointCall::Log).then_some((window, trigger))
}

fn purposes(
    window: &Window,
    episode: &Episode,
    points: &[SeenPoint],
    is_listed: bool,
) -> Vec<(Purpose, bool)> {
    if !is_listed {
        let list = |attempt| Purpose::List { window: window.clone(), attempt };
        return (0..LIST_ATTEMPTS).map(|attempt| (list(attempt), window.after.is_none())).collect();
    }
    let (mut purposes, mut variants) = (Vec::new(), BTreeMap::new());
    for (when, nth) in [(When::After, 1), (When::Before, 1), (When::After, 2), (When::After, 3)] {
        for seen in points.iter().filter(|seen| seen.count >= u64::from(nth)) {
            // Writing a log line changes nothing that a restart sees.
            if seen.point.call == PointCall::Log && when == When::Before {
                continue;
            }
            let trigger = seen.point.trigger(when, nth);
            let first_pass = (when, nth) == (When::After, 1) && window.after.is_none();
            let count =
                *variants.entry(trigger.call).or_insert_with(|| episode.trials(&trigger).len());
            purposes.extend((0..count).map(|variant| {
                let (window, trigger) = (window.clone(), trigger.clone());
                (Purpose::Crash { window, trigger, variant }, first_pass)
            }));
        }
    }
    purposes
}

/// Ranks calls by how much a crash next to them changes what the restarted store finds.
fn call_rank(call: PointCall) -> u8 {
    match call {
        PointCall::Rename => 0,
        PointCall::Create | PointCall::Unlink | PointCall::Truncate | PointCall::Mkdir => 1,
        // It stands for the progress that a store makes inside one file.
        PointCall::Log => 2,
        PointCall::Write => 3,
        // A kill after a sync leaves the same files as one after the write.
        PointCall::Sync => 4,
    }
}

/// Returns the files that are removed as soon as they are created, as in a test of permissions.
fn probe_files(points: &[SeenPoint]) -> BTreeSet<String> {
    let of = |call| points.iter().filter(move |seen| seen.point.call == call);
    let is_probe = |created: &&SeenPoint| {
        of(PointCall::Unlink).any(|removed| {
            removed.point.subject == created.point.subject
                && (created.first_ms..created.first_ms + PROBE_MS).contains(&removed.first_ms)
        })
    };
    of(PointCall::Create).filter(is_probe).map(|seen| seen.point.subject.clone()).collect()
}

/// Returns the workload that best shows a lost write and leaves the deployment usable.
pub(super) fn workload(store: &Store) -> Option<&StoreWorkload> {
    store.workloads.iter().min_by_key(|workload| {
        (!workload.repeatable, !workload.guarantees.contains(&Guarantee::Durability))
    })
}

fn recipe(store: &Store, nodes: usize, scenario: Scenario) -> Option<Recipe> {
    let mut recipe = store.recipe(workload(store)?);
    // The next write to a register hides the loss of the last, unless the key is retired by then.
    if recipe.workload == "register" {
        recipe.workload_options.insert("ops-per-key".into(), OPS_PER_REGISTER);
    }
    Some(Recipe {
        nodes,
        faults: FaultPlan { scenario: Some(scenario), ..FaultPlan::default() },
        time: store.failover_time * LIMIT.0 + LIMIT.1,
        ..recipe
    })
}
