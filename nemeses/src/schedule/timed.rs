//! An injection that lasts for a set time, as those of a lane do: inject, verify, hold, heal.

use std::time::Duration;

use deposed_core::{Choice, ClusterView, Effect, FaultError, Primary, Prolongation};
use deposed_history::{FaultAction, FaultEvent};

use super::driver::{Driver, Planned, TRIGGER_POLL_INTERVAL, conclude, not_applied};
use super::groups::{names, targeted};
use super::timing::Timing;
use crate::Result;

/// The time a fault stays active after a failover, so that both leaders get client requests.
const AFTER_FAILOVER: Duration = Duration::from_secs(2);
/// The writes that a new leader must acknowledge before its predecessor is let back.
const WRITES_THROUGH_SUCCESSOR: usize = 10;

/// How long a fault stays active.
pub(super) struct Hold {
    pub(super) duration: Duration,
    /// The primaries that the fault should depose. If there are any, it is held beyond `duration`,
    /// until one of them has a successor and clients have written through it.
    pub(super) deposes: Vec<Primary>,
}

/// Makes the injections of one lane, one after another.
pub(super) struct Injector<'a> {
    pub(super) driver: Driver<'a>,
    /// The primaries of all groups at the time of the last view.
    pub(super) primaries: Vec<Primary>,
    /// The number of injections so far.
    pub(super) injections: usize,
    /// Held while the run has to wait for this lane: until its first turn, its series or its replay
    /// is over.
    pub(super) prolongation: Option<Prolongation>,
}

impl<'a> Injector<'a> {
    /// Creates the injector, which keeps the run going within the overtime of the plan.
    pub(super) fn new(driver: Driver<'a>) -> Self {
        let timing = &driver.run.timing;
        let until = driver.start.into_std() + timing.latest_end();
        let prolongation = timing.has_overtime().then(|| driver.events.activity().prolong(until));
        Self { driver, primaries: Vec::new(), injections: 0, prolongation }
    }

    /// Returns the time since the start of the run.
    pub(super) fn now(&self) -> Duration {
        self.driver.start.elapsed()
    }

    /// Returns the timing of the current turn.
    pub(super) fn timing(&self) -> Timing {
        let timing = &self.driver.run.timing;
        if self.prolongation.is_some() { timing.with_overtime() } else { timing.clone() }
    }

    /// Returns whether the fault goes through the nodes in steps, as a rolling upgrade does.
    pub(super) fn is_series(&self) -> bool {
        self.driver.fault.nemesis.series().is_some()
    }

    /// Returns false if the last injection was a step of a series and was not proven. An operator
    /// would not take the next node down either.
    pub(super) fn may_go_on(&self) -> bool {
        let evidence = self.driver.evidence.as_ref();
        !self.is_series() || evidence.is_none_or(|evidence| evidence.effect == Effect::Proven)
    }

    /// Looks at the cluster: which nodes lead, and which are free for this fault.
    pub(super) async fn view(&mut self) -> ClusterView {
        let (run, footprint) = (self.driver.run, self.driver.fault.footprint());
        self.primaries = run.primaries().await;
        let in_use = self.driver.events.activity().last_primary();
        let turn = self.driver.index as usize + self.injections;
        let primaries = names(targeted(&self.primaries, in_use.as_deref(), turn));
        let (nodes, removed) = (run.cx.node_names(), run.removed.nodes());
        let mut available = run.locks.available(footprint, &nodes);
        // A node that has failed to join is no longer locked.
        available.retain(|node| footprint.is_on_links() || !removed.contains(node));
        ClusterView { nodes, available, primaries, removed, ..ClusterView::default() }
    }

    /// Locks the targets of `choice` for an injection that begins `at` that time.
    pub(super) fn lock(&self, choice: Choice, at: Duration) -> Result<Planned> {
        let Driver { run, fault, index, .. } = &self.driver;
        if !run.locks.try_lock(*index, fault.footprint(), &choice.nodes) {
            let nodes = choice.nodes.join(" ");
            return Err(FaultError::NoTarget(format!("another fault holds {nodes}")));
        }
        Ok(Planned { at, choice, primaries: names(&self.primaries), deviation: None })
    }

    /// Performs one injection, from announcing it to releasing its lock.
    pub(super) async fn inject_and_heal(&mut self, planned: &Planned, hold: &Hold) -> Result<()> {
        let choice = &planned.choice;
        self.injections += 1;
        let (event, name) = self.driver.announce(planned).await;
        let effect = match self.driver.inject(choice, &name).await {
            Ok(()) => {
                self.await_trigger(choice, &name).await;
                self.hold(planned, hold, &event, &name).await
            }
            Err(error) => self.record_failure(planned, &event, &error).await,
        };
        if effect == Effect::Skipped {
            self.driver.remove(choice, &name).await?;
        } else {
            let evidence = self.driver.undo(choice, &event, &name).await;
            self.driver.recover(choice, &event, &name, evidence).await?;
        }
        self.driver.run.locks.unlock(self.driver.index);
        Ok(())
    }

    /// Records that a fault could not be applied, and returns what that means for its effect.
    async fn record_failure(
        &mut self,
        planned: &Planned,
        event: &FaultEvent,
        error: &FaultError,
    ) -> Effect {
        let evidence = not_applied(error);
        let effect = evidence.effect;
        self.driver.record(event, FaultAction::Inject, Some(evidence)).await;
        // It may have taken effect, so a replay has to try it too.
        if effect != Effect::Skipped {
            self.driver.save_for_replay(planned, Duration::ZERO).await;
        }
        effect
    }

    /// Waits until a fault that was only armed has struck, for as long as no other needs a turn.
    async fn await_trigger(&mut self, choice: &Choice, name: &str) {
        let run = self.driver.run;
        let limit = run.timing.trigger_wait().map(|wait| self.now() + wait);
        // An error shows again in the evidence.
        while let Ok(false) = self.driver.fault.nemesis.has_fired(&run.cx, choice, name).await
            && limit.is_none_or(|limit| self.now() < limit)
            && self.driver.sleep(TRIGGER_POLL_INTERVAL).await
        {
            // A trigger may never fire, so the run does not wait for it.
            if limit.is_none() && !run.timing.fits(self.now()) {
                self.prolongation = None;
            }
        }
    }

    /// Keeps an applied fault active, and records evidence at the start and at the end. Returns the
    /// first conclusion, at once if the fault turns out to have been skipped.
    async fn hold(
        &mut self,
        planned: &Planned,
        hold: &Hold,
        event: &FaultEvent,
        name: &str,
    ) -> Effect {
        let (run, choice) = (self.driver.run, &planned.choice);
        let (applied_at, outages) = (self.now(), run.locks.outages(&choice.nodes));
        let mut evidence = conclude(self.driver.fault.nemesis.verify(&run.cx, choice, name).await);
        if let Some(deviation) = &planned.deviation {
            evidence.summary += &format!(" (replay {deviation})");
        }
        let effect = evidence.effect;
        self.driver.record(event, FaultAction::Inject, Some(evidence)).await;
        if effect == Effect::Skipped {
            return effect;
        }

        let mut end = applied_at + hold.duration;
        if !hold.deposes.is_empty() {
            end = end.max(self.outlast_failover(&hold.deposes, applied_at, event.id).await);
        }
        self.driver.sleep_until(end).await;

        self.driver.save_for_replay(planned, end.min(self.now()) - applied_at).await;
        // A node that was powered off meanwhile cannot report: the first evidence stands.
        if run.locks.outages(&choice.nodes) == outages {
            let evidence = conclude(self.driver.fault.nemesis.verify(&run.cx, choice, name).await);
            self.driver.record(event, FaultAction::Hold, Some(evidence)).await;
        }
        effect
    }

    /// Waits until one of `former` has a successor and clients have written through it: only then
    /// has the old leader anything to overwrite. Returns the run time at which the fault may end.
    async fn outlast_failover(&mut self, former: &[Primary], since: Duration, id: u64) -> Duration {
        let (run, timing) = (self.driver.run, self.timing());
        let cx = &run.cx;
        let Some(source) = cx.system.primaries() else { return since };
        let mut successor = None;
        let election =
            async { successor = Some(source.await_successor(&cx.cluster, former).await) };
        // A store that does not fail over at all costs the run only one long wait.
        let is_patient = self.prolongation.is_some() && !run.has_missed_failover();
        let limits = if is_patient { timing.patient() } else { timing.clone() };
        self.driver.wait(since + limits.failover_wait(since, id), election).await;
        let elected = self.now();
        let Some(successor) = successor else {
            run.miss_failover();
            return elected;
        };

        let limit = elected + timing.failover_wait(elected, id);
        let (activity, former) = (self.driver.events.activity().clone(), names(former));
        let successor = Some(&*successor.node.name);
        self.driver
            .wait(limit, activity.writes_through(successor, &former, WRITES_THROUGH_SUCCESSOR))
            .await;
        self.now().max(limit.min(elected + AFTER_FAILOVER))
    }
}
