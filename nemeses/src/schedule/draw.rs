//! Draws the experiments of a run from its list of faults. The same seed gives the same experiments.
//!
//! By default the faults take turns, and each turn is an experiment. With an interval, each fault keeps a
//! timeline of its own, and an experiment lasts for as long as any fault is active:
//!
//! ```text
//! partition   ├────┤       ├────┤          ├────┤
//! kill           ├─────┤             ├───┤
//! experiments └───1────┘   └─2──┘    └─3─┘ └─4──┘
//! ```
//!
//! A fault under which a guarantee is waived ends the judging of that guarantee, so such faults begin only once the
//! others have had their share of the time.

use std::time::Duration;

use deposed_core::scenario::{Condition, Experiment, Scenario, Step};
use deposed_core::{FaultFamily, Target, TargetBias, WaiverForecast};
use rand::SeedableRng;
use rand::seq::SliceRandom;
use rand_chacha::ChaCha8Rng;

use super::fault::Fault;
use super::rotation::Rotation;
use super::timing::{QUICK_RESTART, Timing};

/// The most injections of a run. They last for days.
const INJECTIONS_MAX: usize = 100_000;

/// A storm needs many elections, so it lasts this many times as long as a fault that needs one.
const STORM_LENGTH: u32 = 5;

/// Draws more experiments than a run on this many `nodes` has time for.
///
/// # Errors
/// If the run is so long that they would not fit into its plan.
pub(crate) fn draw(
    faults: &[Fault],
    timing: &Timing,
    forecast: &WaiverForecast,
    nodes: usize,
    seed: u64,
) -> Result<Scenario, String> {
    let turns = timing.end.div_duration_f64(timing.shortest_turn()).ceil() as usize;
    if turns > INJECTIONS_MAX {
        return Err(format!(
            "that may be over {INJECTIONS_MAX} injections; divide --time among several runs"
        ));
    }
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut sources = Vec::from_iter(faults.iter().map(|fault| Source::new(fault, forecast)));
    // A list that names nodes is a script, and keeps its order.
    if faults.iter().all(|fault| fault.spec.named_nodes().is_empty()) {
        if timing.takes_turns() {
            sources.shuffle(&mut rng);
        }
        for source in &mut sources {
            let effect = source.fault.footprint().effect;
            let ends_all = forecast.exceeds_tolerance(source.fault.spec.target.as_ref(), effect);
            source.promises_ended =
                if ends_all { usize::MAX } else { forecast.count_ended(effect) };
        }
        sources.sort_by_key(|source| source.promises_ended);
    }
    // An upgrade begins first, so that the other faults meet a mixed cluster.
    sources.sort_by_key(|source| source.series_length.is_none());
    let mut drawing = Drawing { timing, rng, injections: 0 };
    let experiments = if timing.takes_turns() {
        drawing.turns(sources, turns)
    } else {
        group(drawing.timeline(sources, nodes))
    };
    Ok(Scenario { name: "faults".into(), experiments, ..Scenario::default() })
}

/// One fault of the list, and how far it has got.
struct Source<'a> {
    fault: &'a Fault,
    rotation: Rotation,
    series_length: Option<usize>,
    injections: usize,
    /// The number of guarantees that may not be judged after it.
    promises_ended: usize,
}

impl<'a> Source<'a> {
    fn new(fault: &'a Fault, forecast: &WaiverForecast) -> Self {
        let footprint = fault.footprint();
        let is_too_much = forecast.exceeds_tolerance(Some(&Target::Majority), footprint.effect);
        let rotation = Rotation::new(footprint.restarts_services() && !is_too_much);
        let series_length = fault.nemesis.series().map(|series| series.length);
        Self { fault, rotation, series_length, injections: 0, promises_ended: 0 }
    }

    /// Returns the time of the next step of a series, unless this is none or it is over.
    fn next_in_series(&self, timing: &Timing) -> Option<Duration> {
        let length = self.series_length.filter(|&length| self.injections < length)?;
        Some(timing.next_in_series(self.injections, length))
    }
}

/// Counts the faults at the start of a list that begin no probe. It is 0 if none of the others would either.
fn count_judged(sources: &[Source<'_>]) -> usize {
    sources.iter().position(|source| source.promises_ended > 0).unwrap_or(0)
}

/// One injection as it was drawn.
struct Drawn<'a> {
    fault: &'a Fault,
    name: String,
    prefer: TargetBias,
    duration: Duration,
    /// Whether it is healed before anything can have timed out.
    is_quick: bool,
}

impl Drawn<'_> {
    fn inject(&self) -> Step {
        let fault = self.fault.spec.clone();
        let name = self.name.clone();
        Step::Inject { fault, name, prefer: self.prefer, is_optional: false }
    }

    /// Returns the step with which the injection ends.
    fn end(&self) -> Step {
        if self.fault.kind.instantaneous {
            Step::wait(Condition::Done(self.name.clone()))
        } else {
            Step::heal(&self.name)
        }
    }
}

struct Drawing<'a> {
    timing: &'a Timing,
    rng: ChaCha8Rng,
    injections: usize,
}

impl Drawing<'_> {
    fn next_of<'f>(&mut self, source: &mut Source<'f>) -> Drawn<'f> {
        let fault = source.fault;
        let prefer = source.rotation.current();
        source.rotation.advance(&mut self.rng);
        source.injections += 1;
        self.injections += 1;
        let hits_majority =
            matches!(fault.spec.target, None | Some(Target::Majority | Target::All));
        let is_storm = fault.kind.family() == FaultFamily::Storm;
        let is_quick = prefer == TargetBias::Majority
            && hits_majority
            && !self.timing.exact_duration
            && !is_storm;
        let mut duration =
            if is_quick { QUICK_RESTART } else { self.timing.draw_duration(&mut self.rng) };
        if is_storm && !self.timing.exact_duration {
            duration *= STORM_LENGTH;
        }
        Drawn {
            fault,
            name: format!("{}-{}", fault.kind.name, self.injections),
            prefer,
            duration,
            is_quick,
        }
    }

    /// Deals at least `count` turns round robin. The steps of a series come in between, when they are due.
    fn turns(&mut self, sources: Vec<Source<'_>>, count: usize) -> Vec<Experiment> {
        let (mut series, mut others): (Vec<_>, Vec<_>) =
            sources.into_iter().partition(|source| source.series_length.is_some());
        let mut experiments = Vec::new();
        let mut expected_start = self.timing.warm_up;
        let mut dealt = 0;
        let judged = count_judged(&others);
        let expected_turns = self.timing.end.div_duration_f64(self.timing.usual_turn()) as usize;
        // The last round of these goes on into the first of all faults.
        let judged_turns = (expected_turns / others.len().max(1)).saturating_sub(1) * judged;
        loop {
            let due = series.first().and_then(|series| series.next_in_series(self.timing));
            let has_turns_left =
                !others.is_empty() && dealt < count.max(judged_turns + others.len());
            let (source, not_before) = match due {
                Some(due) if !has_turns_left => (&mut series[0], Some(due)),
                Some(due) if due <= expected_start => (&mut series[0], None),
                _ if has_turns_left => {
                    let next = if dealt < judged_turns {
                        dealt % judged
                    } else {
                        (dealt - judged_turns) % others.len()
                    };
                    dealt += 1;
                    (&mut others[next], None)
                }
                _ => return experiments,
            };
            let drawn = self.next_of(source);
            let not_before = not_before.or(experiments.is_empty().then_some(self.timing.warm_up));
            experiments.push(Experiment {
                name: drawn.fault.spec.to_string(),
                is_optional: true,
                setup: Vec::from_iter(
                    not_before.map(|time| Step::wait(Condition::At(in_ms(time)))),
                ),
                strike: self.turn(&drawn),
                ..Experiment::default()
            });
            expected_start += self.timing.usual_turn();
        }
    }

    fn turn(&self, drawn: &Drawn<'_>) -> Vec<Step> {
        let mut steps = vec![drawn.inject()];
        if !drawn.fault.kind.instantaneous {
            let fired = vec![Condition::Fired(drawn.name.clone())];
            let within = Some(in_ms(self.timing.trigger_wait()));
            let is_optional = !drawn.fault.footprint().has_trigger;
            steps.push(Step::Wait { any: fired, within, is_optional });
            steps.push(sleep(drawn.duration));
            if !self.timing.exact_duration && !drawn.is_quick {
                steps.push(Step::wait(Condition::Noticed(drawn.name.clone())));
            }
        }
        steps.push(drawn.end());
        // A former leader is most dangerous when it has just returned, so the load goes on for a while.
        steps.push(sleep(self.timing.rest).optional());
        steps
    }

    /// Returns the injections of all faults, each with its start and its end.
    fn timeline<'f>(&mut self, mut sources: Vec<Source<'f>>, nodes: usize) -> Vec<Timed<'f>> {
        let timing = self.timing;
        let judged = count_judged(&sources);
        let judged_time = timing.end.mul_f64(judged as f64 / sources.len() as f64) / 2;
        let first_start = |index: usize| {
            let delay = if index < judged { Duration::ZERO } else { judged_time };
            Some(timing.first_start(index as u32) + delay)
        };
        let mut due = Vec::from_iter((0..sources.len()).map(first_start));
        let mut timeline: Vec<Timed<'_>> = Vec::new();
        while let Some((planned, index)) =
            (0..due.len()).filter_map(|at| Some((due[at]?, at))).min()
        {
            let source = &mut sources[index];
            let mut drawn = self.next_of(source);
            if !timing.exact_duration && !drawn.is_quick {
                drawn.duration = drawn.duration.max(timing.detection_wait(planned, u64::MAX));
            }
            let mut start = planned;
            let recent = &timeline[timeline.len().saturating_sub(due.len() * 4)..];
            while let Some(obstacle) =
                recent.iter().find(|other| other.is_in_the_way(&drawn, start, nodes))
            {
                start = obstacle.end;
            }
            let end = start + drawn.duration;
            let must_come = source.injections == 1 || source.series_length.is_some();
            if must_come || timing.fits(start) {
                timeline.push(Timed { drawn, start, end });
            }
            due[index] = match source.series_length {
                Some(_) => source.next_in_series(timing),
                None => {
                    Some(end + timing.draw_gap(&mut self.rng)).filter(|&next| timing.fits(next))
                }
            };
        }
        timeline
    }
}

/// An injection on the timeline.
struct Timed<'a> {
    drawn: Drawn<'a>,
    start: Duration,
    end: Duration,
}

impl Timed<'_> {
    /// Returns whether another injection that would begin at `start` is sure to conflict with this one.
    fn is_in_the_way(&self, next: &Drawn<'_>, start: Duration, nodes: usize) -> bool {
        let own = self.drawn.fault;
        let other = next.fault;
        let named = other.spec.named_nodes();
        let shares_node = nodes == 1
            || [own, other].iter().any(|fault| fault.hits_all_nodes())
            || own.spec.named_nodes().iter().any(|node| named.contains(node));
        let conflicts = [own, other].iter().any(|fault| fault.nemesis.series().is_some())
            || shares_node && own.footprint().crowds(other.footprint());
        conflicts && self.start < start + next.duration && start < self.end
    }
}

/// Divides a timeline into experiments wherever no fault is active.
fn group(timeline: Vec<Timed<'_>>) -> Vec<Experiment> {
    let mut events = Vec::new();
    for timed in &timeline {
        events.push((timed.start, true, &timed.drawn));
        events.push((timed.end, false, &timed.drawn));
    }
    events.sort_by_key(|&(time, is_start, _)| (time, is_start));
    let mut experiments: Vec<Experiment> = Vec::new();
    let mut active = 0;
    let mut previous = Duration::ZERO;
    for (time, is_start, drawn) in events {
        if active == 0 {
            let setup = vec![Step::wait(Condition::At(in_ms(time)))];
            experiments.push(Experiment { is_optional: true, setup, ..Experiment::default() });
        }
        let strike = &mut experiments.last_mut().expect("one was just added").strike;
        if active > 0 {
            strike.push(sleep(time - previous));
        }
        if is_start {
            // One fault that finds no target must not end those that it overlaps.
            strike.push(drawn.inject().optional());
            active += 1;
        } else {
            // An operation may be able to end only once the faults around it have been healed.
            strike.extend((!drawn.fault.kind.instantaneous || active == 1).then(|| drawn.end()));
            active -= 1;
        }
        previous = time;
    }
    experiments
}

fn sleep(time: Duration) -> Step {
    Step::wait(Condition::Time(in_ms(time)))
}

fn in_ms(time: Duration) -> Duration {
    Duration::from_millis(time.as_millis() as u64)
}
