//! The lane that drives one fault through a run. In each round it waits for its turn, chooses
//! targets, decides how long to hold the fault, injects and heals it, and lets the store rest.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use deposed_core::{ClusterView, EventSender, Lane, Stop, TargetBias};
use serde_json::Value;

use super::coordinator::{Coordinator, POLL_INTERVAL};
use super::driver::{Driver, Planned};
use super::fault::Fault;
use super::groups::replaced;
use super::replay::replay;
use super::rotation::Rotation;
use super::timed::{Hold, Injector};
use super::timing::{QUICK_RESTART, Timing};
use crate::Result;

/// The [`Lane`] of one fault.
pub(crate) struct FaultLane {
    fault: Fault,
    run: Arc<Coordinator>,
    index: u32,
    seed: u64,
}

impl FaultLane {
    pub(crate) fn new(fault: Fault, run: Arc<Coordinator>, index: u32, seed: u64) -> Self {
        Self { fault, run, index, seed }
    }
}

#[async_trait]
impl Lane for FaultLane {
    fn name(&self) -> String {
        self.fault.spec.to_string()
    }

    async fn baseline(&mut self) -> Result<()> {
        self.fault.baseline(&self.run.cx).await
    }

    async fn drive(self: Box<Self>, events: EventSender, stop: Stop) -> Result<()> {
        let Self { mut fault, run, index, seed } = *self;
        let mut driver = Driver::new(&mut fault, &run, index, seed, events, stop);
        driver.record_plan().await;
        let mut lane = Injector::new(driver);
        match &run.replay {
            Some(schedule) => replay(&mut lane, schedule).await?,
            None => generate(&mut lane).await?,
        }
        lane.prolongation = None;
        lane.driver.await_stop().await;
        Ok(())
    }
}

/// One injection as it was drawn.
struct Round {
    planned: Planned,
    hold: Hold,
    /// The time from its planned end to the next start in this lane.
    gap: Duration,
    reach: Reach,
}

/// What an injection takes out of service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    /// A leader, or so many nodes that it cannot stay one.
    Leadership,
    /// Only a minority of followers.
    Followers,
    /// No leader is known.
    Unknown,
}

/// Injects randomly chosen faults until there is no time for another.
async fn generate(lane: &mut Injector<'_>) -> Result<()> {
    let run = lane.driver.run;
    let mut rotation = Rotation::new(lane.driver.fault.footprint().restarts_services());
    let mut next = run.timing.first_start(lane.driver.index);
    let mut obstacle = "the run ended before this fault's turn; raise --time".to_owned();
    while lane.driver.sleep_until(next).await {
        let timing = lane.timing();
        let _turn = run.take_turn(lane.is_series()).await;
        let view = view_with_leader(lane, &timing).await;
        let now = lane.now();
        if lane.driver.is_stopped() || !timing.fits(now) {
            break;
        }
        let round = match draw(lane, view, &mut rotation, &timing) {
            Ok(round) => round,
            Err(error) => {
                obstacle = error.to_string();
                // A fault may never find a target, so the run does not wait for it.
                if !lane.is_series() && !run.timing.fits(now) {
                    lane.prolongation = None;
                }
                next = lane.now() + POLL_INTERVAL;
                continue;
            }
        };
        lane.inject_and_heal(&round.planned, &round.hold).await?;
        rest(lane, round.reach, &timing).await;
        match lane.driver.fault.nemesis.series() {
            Some(series) if series.done >= series.length || !lane.may_go_on() => break,
            Some(series) => next = run.timing.next_in_series(series),
            None => {
                lane.prolongation = None;
                next = round.planned.at + round.hold.duration + round.gap;
            }
        }
    }
    if lane.injections == 0 {
        lane.driver.record_skipped(Value::Null, obstacle).await;
    }
    Ok(())
}

/// Looks at the cluster. A lane that has the turn first waits for a missing leader.
///
/// A former leader that rejoins can force an election seconds after it was healed. A lane that gave
/// up its turn for that would meet the same election in every round.
async fn view_with_leader(lane: &mut Injector<'_>, timing: &Timing) -> ClusterView {
    let mut view = lane.view().await;
    let deadline = lane.now() + timing.failover_limit;
    while timing.takes_turns()
        && view.primaries.is_empty()
        && lane.driver.run.has_seen_leader()
        && lane.now() < deadline
        && timing.fits(lane.now() + POLL_INTERVAL * 2)
        && lane.driver.sleep(POLL_INTERVAL).await
    {
        view = lane.view().await;
    }
    view
}

/// Chooses and locks the targets of the next injection, and draws its times.
fn draw(
    lane: &mut Injector<'_>,
    mut view: ClusterView,
    rotation: &mut Rotation,
    timing: &Timing,
) -> Result<Round> {
    view.bias = rotation.current();
    // A failed attempt uses no random numbers, so waiting does not change later choices.
    let mut rng = lane.driver.rng.clone();
    let choice = lane.driver.fault.nemesis.choose(&view, &mut rng)?;
    let planned = lane.lock(choice, lane.now())?;
    let (duration, gap) = (timing.draw_duration(&mut rng), timing.draw_gap(&mut rng));
    rotation.advance(&mut rng);
    lane.driver.rng = rng;

    let disabled = lane.driver.disabled_nodes(&view, &planned.choice);
    let leaders = replaced(&lane.primaries, &disabled);
    let hits_majority = disabled.len() * 2 > view.nodes.len();
    let reach = if view.primaries.is_empty() {
        Reach::Unknown
    } else if hits_majority || !leaders.is_empty() {
        Reach::Leadership
    } else {
        Reach::Followers
    };
    let hold = if timing.exact_duration {
        Hold { duration, deposes: Vec::new() }
    } else {
        fit_hold(lane, &view, Hold { duration, deposes: leaders }, hits_majority, timing)
    };
    Ok(Round { planned, hold, gap, reach })
}

/// Fits a drawn hold to what the fault hits, so that the store has to react to it.
fn fit_hold(
    lane: &Injector<'_>,
    view: &ClusterView,
    Hold { duration, mut deposes }: Hold,
    hits_majority: bool,
    timing: &Timing,
) -> Hold {
    let kind = &lane.driver.fault.kind;
    // A pair has no majority to lose: when it is split, the standby takes over.
    let is_split_pair = view.nodes.len() == 2 && !lane.driver.fault.footprint().restarts_services();
    let can_fail_over = !hits_majority || is_split_pair;
    if !can_fail_over || !timing.takes_turns() {
        deposes.clear();
    }
    let duration = if kind.instantaneous {
        Duration::ZERO
    } else if view.bias == TargetBias::Majority && hits_majority {
        QUICK_RESTART
    } else if lane.driver.fault.footprint().restarts_services() && !deposes.is_empty() {
        duration
    } else {
        // A leader that lives on needs time to notice the fault, even after its successor has.
        duration.max(timing.detection_wait(lane.now(), lane.driver.run.next_id()))
    };
    Hold { duration, deposes }
}

/// Lets the store recover before the turn passes on, or before the next step of a series.
async fn rest(lane: &mut Injector<'_>, reach: Reach, timing: &Timing) {
    if !timing.takes_turns() {
        // The lanes overlap, so only a series has anything to wait for.
        if lane.is_series() {
            lane.driver.sleep(timing.rest).await;
        }
        return;
    }
    if reach == Reach::Leadership {
        let (run, deadline) = (lane.driver.run, lane.now() + timing.failover_limit);
        lane.driver.wait(deadline, run.await_primaries(&lane.primaries)).await;
    }
    // Followers only have to catch up, which the next fault may as well disturb.
    let rest = if reach == Reach::Followers { timing.rest / 2 } else { timing.rest };
    lane.driver.sleep(rest).await;
}
