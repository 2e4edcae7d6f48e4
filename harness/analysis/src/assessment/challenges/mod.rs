//! Reads from a history which injections challenged each guarantee.
//!
//! A challenge is a fault during which a store without the guarantee would have been caught. Only
//! a guarantee that was challenged is said to have held. Each has one definition, a function of a
//! [`FaultWindow`], because many checkers can convict under one guarantee. A checker that knows better
//! supplies its own in [`Figures::challenges`](deposed_checkers::Figures::challenges).
//!
//! A definition is first applied to the whole run. If it fails even there, the workload never
//! produced the operations that test the guarantee, and the run is `unknown`. If only the faults
//! missed those operations, the guarantee is not challenged and the run can still be `valid`: a
//! short run cannot make every situation, and a validation must.

mod accesses;
mod checkpoint;
mod data;
mod exclusion;
mod instruments;
mod liveness;
mod streams;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;
use std::slice;

use deposed_checkers::{Challenges, Guarantee};
use deposed_core::scenario::ReadBackRecord;
use deposed_core::{FaultFamily, SUSPENSION_OPTION, elections_in, wrong_times};
use deposed_history::disturbance::Disk;
use deposed_history::fencing::final_phase;
use deposed_history::{Disturbance, Effect, Injection, Position};

use self::accesses::{Access, Accesses};
use self::data::ReadBack;
use self::instruments::FailedInstruments;
pub(crate) use self::instruments::missing_instrument;
use self::window::{Challenged, FaultWindow, SPARED_LEADER, State, require};
use super::status::GuaranteeStatus;
use crate::column::Column;
use crate::stale_writes::stale_writes;
use crate::{Assessment, Gap, Interval, SECOND};

/// A function that decides whether a situation challenged one guarantee.
type Definition<'a> = Box<dyn Fn(&FaultWindow<'_>) -> Challenged + 'a>;

/// The operations and the proven injections of a run, prepared for all guarantees.
pub(crate) struct Scene<'a> {
    assessment: &'a Assessment<'a>,
    accesses: Vec<Access<'a>>,
    windows: Vec<FaultWindow<'a>>,
    failed_instruments: FailedInstruments,
}

impl<'a> Scene<'a> {
    pub(crate) fn new(assessment: &'a Assessment<'a>) -> Self {
        let proven = assessment.faults.iter().filter(|fault| fault.effect() == Effect::Proven);
        // What the store does to itself is a part of its answer to a fault, and so is a repair.
        let proven = proven.filter(|fault| fault.caused_by().is_none());
        let proven = proven.filter(|fault| !fault.may_be_unnoticed());
        let accesses = accesses::decode(assessment.run.history);
        let windows = Vec::from_iter(proven.map(|fault| FaultWindow::new(assessment, fault)));
        let failed_instruments = FailedInstruments::of(assessment, &accesses, &windows);
        Self { assessment, accesses, windows, failed_instruments }
    }

    /// Decides whether a guarantee that no anomaly breaks held, or was not challenged.
    pub(crate) fn weigh(&self, guarantee: Guarantee) -> GuaranteeStatus {
        let is_calm = self.assessment.faults.is_empty();
        if let Some(gap) = self.doubt(guarantee) {
            return GuaranteeStatus::not_tested(gap, false);
        }
        if is_calm && guarantee == Guarantee::Recovery {
            return GuaranteeStatus::not_challenged("no fault was injected");
        }
        let checks = self.assessment.analyses();
        let supplied =
            Vec::from_iter(checks.filter_map(|figures| figures.figures.challenges.get(&guarantee)));
        let accesses = self.accesses_of(guarantee);
        let definition = self.definition(guarantee, &accesses);
        if let Err(missing) = definition(&FaultWindow::WHOLE_RUN)
            && supplied.is_empty()
        {
            let gap = Gap::new(missing).advice(self.advice(guarantee));
            return GuaranteeStatus::not_tested(gap, self.is_required(guarantee));
        }

        let mut challenges = BTreeMap::<_, Vec<_>>::new();
        let mut missed = BTreeMap::new();
        for window in &self.windows {
            let Some(fault) = window.fault else { continue };
            if !Column::of(window.family, !fault.hits().is_empty()).can_challenge(guarantee) {
                continue;
            }
            let outcome = match &supplied[..] {
                [] => self.apply(&definition, guarantee, window),
                own => lists(own, fault),
            };
            match self.could_convict(guarantee, window, fault).and(outcome) {
                Ok(()) => challenges.entry(fault.fault.clone()).or_default().push(fault.id),
                Err(SPARED_LEADER) if missed.contains_key(&fault.fault) => {}
                Err(missing) => _ = missed.insert(fault.fault.clone(), missing.to_owned()),
            }
        }
        missed.retain(|fault, _| !challenges.contains_key(fault));
        if !challenges.is_empty() || is_calm && Column::NoFaults.can_challenge(guarantee) {
            return GuaranteeStatus::Held { challenges, missed };
        }
        match missed.iter().min_by_key(|(_, missing)| *missing == SPARED_LEADER) {
            Some((fault, missing)) => {
                GuaranteeStatus::NotChallenged { reason: format!("{fault}: {missing}"), missed }
            }
            None if is_calm => GuaranteeStatus::not_challenged("no fault was injected"),
            None => GuaranteeStatus::not_challenged("no fault that can break it took effect"),
        }
    }

    fn definition<'s>(
        &'s self,
        guarantee: Guarantee,
        accesses: &'s Accesses<'s>,
    ) -> Definition<'s> {
        let assessment = self.assessment;
        let until = assessment.waivers.judged_until(guarantee);
        // Only the end of a resource's log shows that a write is missing from it.
        let has_log = until == u64::MAX && data::has_resource_log(assessment.run.history);
        match guarantee {
            Guarantee::Durability | Guarantee::Fifo => {
                let reads = ReadBack::new(accesses, has_log);
                Box::new(move |window| reads.durability(window))
            }
            // A write that a fault interrupts may be applied again, or in another place.
            Guarantee::WritesOnce | Guarantee::LogOrder => {
                let reads = ReadBack::new(accesses, has_log);
                Box::new(move |window| reads.writes_once(window))
            }
            // The reads of a stream may lag. A transaction that a fault interrupts may be torn.
            Guarantee::Isolation if streams::are_all_sends(accesses) => {
                let reads = ReadBack::new(accesses, has_log);
                Box::new(move |window| reads.writes_once(window))
            }
            Guarantee::Delivery => {
                let last_deliveries = streams::last_deliveries(assessment.run.history, until);
                Box::new(move |window| streams::delivery(accesses, &last_deliveries, window))
            }
            Guarantee::ZombieFencing => {
                let mut commits = streams::zombie_commits(assessment.run.history);
                commits.retain(|time| time.to <= until);
                Box::new(move |window| streams::zombie_fencing(&commits, window))
            }
            Guarantee::LinearizableReads
            | Guarantee::Linearizability
            | Guarantee::Isolation
            | Guarantee::CounterBounds => Box::new(|window| data::fresh_reads(accesses, window)),
            Guarantee::Integrity => Box::new(|window| data::integrity(accesses, window)),
            Guarantee::ChangeEvents => {
                let open = data::subscriptions(accesses, assessment.run.plan.load.concurrency);
                Box::new(move |window| data::watches(accesses, &open, window))
            }
            Guarantee::MutualExclusion => {
                let holds = exclusion::holds(accesses);
                Box::new(move |window| exclusion::locks(accesses, &holds, window))
            }
            Guarantee::Fencing => {
                let history = assessment.run.history;
                let writes = stale_writes(history).into_iter();
                let mut times =
                    Vec::from_iter(writes.map(|write| Interval::of_operation(history, write)));
                times.retain(|time| time.to <= until);
                // A leader that is powered off in time cannot use its token. That says nothing about those of locks.
                let has_locks = self.is_promised(Guarantee::MutualExclusion);
                let is_by_power = move |window: &FaultWindow<'_>| {
                    let kept = accesses.kept_from_old_leader(window);
                    has_log && !has_locks && kept.iter().any(|access| !access.is_read())
                };
                Box::new(move |window| {
                    let is_challenge = match window.fault {
                        Some(_) => is_by_power(window),
                        None => self.windows.iter().any(is_by_power),
                    };
                    if is_challenge { Ok(()) } else { exclusion::fencing(&times, window) }
                })
            }
            Guarantee::OneLeader => {
                Box::new(|window| exclusion::one_leader(accesses, &assessment.timeline, window))
            }
            // A replica that has missed nothing has no reason to differ.
            Guarantee::Convergence => Box::new(|window| {
                require(accesses.changes(window).next().is_some(), data::NO_CHANGE)?;
                liveness::convergence(assessment, window)
            }),
            Guarantee::Recovery => {
                Box::new(|window| liveness::recovery(assessment, accesses, window))
            }
            Guarantee::Progress => {
                Box::new(|window| liveness::progress(assessment, accesses, window))
            }
            Guarantee::NoCrash => {
                Box::new(|window| liveness::no_crash(assessment, accesses, window))
            }
            Guarantee::Damage => Box::new(|window| {
                let is_corrupted = |disturbance: Disturbance| disturbance.disk == Disk::Corrupted;
                require(
                    window.fault.is_none_or(|fault| fault.has(is_corrupted)),
                    "it left no damaged data to serve",
                )?;
                liveness::served_since(accesses, window)
            }),
            Guarantee::LeaseExpiry | Guarantee::Other => Box::new(|window| {
                liveness::served_since(accesses, window)?;
                require(
                    window.fault.is_none(),
                    "its checker does not say which faults challenge it",
                )
            }),
        }
    }

    /// Applies a definition. A wrong clock makes a node serve stale data only once that node is out
    /// of touch, so it challenges such guarantees together with a partition or a pause.
    fn apply(
        &self,
        definition: &Definition<'_>,
        guarantee: Guarantee,
        window: &FaultWindow<'_>,
    ) -> Challenged {
        use Guarantee::{CounterBounds, Isolation, Linearizability, LinearizableReads, OneLeader};
        let needs_outage = matches!(
            guarantee,
            LinearizableReads | Linearizability | Isolation | CounterBounds | OneLeader
        );
        if window.family != FaultFamily::Clock || !needs_outage {
            return definition(window);
        }
        let outages = self.windows.iter().filter(|other| {
            matches!(other.state, State::CutOff | State::Paused) && window.coincides_with(other)
        });
        let alone = Err("a wrong clock tests it only while its node is cut off or paused");
        outages.map(definition).reduce(Result::or).unwrap_or(alone)
    }

    /// Rules out the injections under which no store would have been convicted.
    fn could_convict(
        &self,
        guarantee: Guarantee,
        window: &FaultWindow<'_>,
        fault: &Injection,
    ) -> Challenged {
        self.failed_instruments.allow(guarantee, window)?;
        let until = self.assessment.waivers.judged_until(guarantee);
        let mut decided = fault.healed.map_or(u64::MAX, |healed| healed.time);
        if matches!(guarantee, Guarantee::Recovery | Guarantee::Convergence) {
            decided = checkpoint::recovery_from(self.assessment, fault)
                .map_or(decided, |passed| passed.ended_ns);
        }
        require(decided <= until, "the guarantee was no longer promised")?;
        require(elections_in(fault) != Some(0), "no election was seen in it")?;
        // A pause endangers safety by what the node does when it resumes.
        let is_liveness = matches!(guarantee, Guarantee::Recovery | Guarantee::Progress);
        require(
            is_liveness || !window.ended_in_kill,
            "the node was killed before it could resume",
        )?;
        // The checker of leases does not know which node keeps their time.
        require(guarantee != Guarantee::LeaseExpiry || !window.spared_leader, SPARED_LEADER)?;

        let system = &self.assessment.run.plan.system;
        // A store that declares a bound is tested near it. Any other has timers to outrun.
        let least_ns = if system.guarantees.clock_error_ms > 0 {
            system.guarantees.clock_error_ms * 1_000_000 / 2
        } else {
            system.failover_time.map_or(SECOND, |time| time.as_nanos() as u64)
        };
        let errors = wrong_times(slice::from_ref(fault), window.during.to).into_values().flatten();
        let largest = errors.map(deposed_core::WrongTime::error_ns).max();
        require(largest.is_none_or(|ns| ns >= least_ns), "the clock was hardly wrong")
    }

    /// Returns the accesses of the workloads that exist to test a guarantee, or else all.
    fn accesses_of(&self, guarantee: Guarantee) -> Accesses<'_> {
        let history = self.assessment.run.history;
        let workloads = &self.assessment.run.plan.workload;
        // The final reads overlap no other transaction, and never go to a replica.
        let end = final_phase(history).filter(|_| guarantee == Guarantee::Isolation);
        let waivers = &self.assessment.waivers;
        let until = waivers.judged_until(guarantee);
        // The final reads lie in the probe. After the read-back before it, only a read that has to be fresh shows a loss.
        let needs_fresh_reads = guarantee == Guarantee::Durability && until < u64::MAX;
        let read_back = waivers.read_back_before_probe(history).filter(ReadBackRecord::is_complete);
        let read_back_until = read_back.map_or(0, |record| record.ended.time);
        let fresh_until = waivers.judged_until(Guarantee::LinearizableReads);
        let counts = |access: &&Access<'_>| {
            let tested = workloads.guarantees_of(history.op(access.call.invocation()).workload());
            let is_fresh =
                tested.contains(&Guarantee::LinearizableReads) && access.time.to <= fresh_until;
            access.call.invocation() < end.unwrap_or(Position::NEVER)
                && access.time.to <= until
                && (!self.is_promised(guarantee) || tested.contains(&guarantee))
                && (is_fresh || !needs_fresh_reads || access.time.to <= read_back_until)
        };
        Accesses::new(history, self.accesses.iter().filter(counts).collect())
    }

    /// Returns why a guarantee cannot be said to have held, although no setting of a run would help.
    fn doubt(&self, guarantee: Guarantee) -> Option<Gap> {
        match guarantee {
            Guarantee::Convergence => liveness::uncompared_replicas(self.assessment),
            Guarantee::Progress => {
                let (_, stall) = self.assessment.recovery.stalls().next()?;
                Some(Gap::new(stall.describe()))
            }
            _ => None,
        }
    }

    fn is_promised(&self, guarantee: Guarantee) -> bool {
        self.assessment.run.plan.workload.guarantees.contains(&guarantee)
    }

    /// Returns whether the plan was meant to produce operations that test a guarantee.
    fn is_required(&self, guarantee: Guarantee) -> bool {
        let run = self.assessment.run;
        let timeline = &self.assessment.timeline;
        let sends_stale_tokens = if run.plan.workload.tests_failover {
            // A primary that a lease or a power switch stops in time never sends one.
            !timeline.failovers.is_empty() && !data::has_resource_log(run.history)
        } else {
            run.plan.workload.options.get(SUSPENSION_OPTION) != Some(&0)
        };
        match guarantee {
            Guarantee::Recovery => true,
            Guarantee::Fencing => self.is_promised(guarantee) && sends_stale_tokens,
            _ => self.is_promised(guarantee),
        }
    }

    /// Says how to get the operations that test a guarantee.
    fn advice(&self, guarantee: Guarantee) -> &'static str {
        let run = self.assessment.run;
        match guarantee {
            Guarantee::Durability | Guarantee::WritesOnce => {
                "collect the resource's log, or use a workload that reads"
            }
            Guarantee::Fencing if !run.plan.workload.tests_failover => {
                "raise --time to many leases; a lock must be freed when its holder is suspended, \
                 and a client must report a refusal as `stale-token`"
            }
            Guarantee::Fencing if data::has_resource_log(run.history) => {
                "use --faults pause:primaries; a leader that stops in time sends no such write"
            }
            Guarantee::Fencing => "collect the resource's log",
            Guarantee::ZombieFencing => {
                "use at least three clients; they must report a fenced commit as `stale-token`"
            }
            _ => "see the errors of its operations, or raise --time or --rate",
        }
    }
}

/// Returns whether any checker lists an injection among its challenges.
fn lists<'c>(supplied: &[&'c Challenges], fault: &Injection) -> Result<(), &'c str> {
    if supplied.iter().any(|challenge| challenge.injections.contains(&fault.id)) {
        return Ok(());
    }
    Err(&supplied[0].missing)
}
