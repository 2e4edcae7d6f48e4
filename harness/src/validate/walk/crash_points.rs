//! The moves that strike at a crash point.
//!
//! Most of a store's file operations are rare, and happen only in some situation, such as catching
//! up. A move arms a trigger for the first point that the ledger lacks, and then brings a situation
//! about. So the points need not be known in advance. Once the trigger has fired, the walk goes on as
//! after any other fault.

use deposed_core::scenario::{Condition, Load, Role, Step, Victim};
use deposed_core::{FaultFamily, Operation, PointCall};
use deposed_nemeses::Usage;
use rand::seq::IndexedRandom;

use super::dwell::Approach;
use super::{Fault, Made, Planner, Target};
use crate::validate::ledger::{Entry, Site};
use crate::validate::store::Layout;

/// A period in the life of one node, the victim, in which it does something that it rarely does.
#[derive(Debug, Clone, Copy)]
pub(in crate::validate) enum Situation<'a> {
    /// It does its background work under a full load.
    Serving(Victim),
    /// It starts after a short absence.
    Restart,
    /// It starts after so long an absence that it needs a snapshot.
    CatchUp,
    /// It needs a snapshot after a partition. Unlike one that starts, it takes commands meanwhile.
    Reconnect,
    /// It follows while the leader is replaced.
    Election,
    /// It leads, is cut off, and learns of its successor.
    StepDown,
    /// It runs an administrative operation. On an idle store, no later write covers up a loss.
    Operation { fault: &'a Fault, idle: bool },
}

/// The faults that strike at a crash point. The ledger counts the points of each action on their own.
#[derive(Clone, Copy)]
struct Action<'a> {
    fault: &'a Fault,
    /// A fault that strikes all nodes together, while `fault` holds the victim at its point.
    outage: Option<&'a Fault>,
}

impl Action<'_> {
    fn name(self) -> String {
        self.outage.map_or(self.fault.name.clone(), |outage| format!("{}-on-all", outage.name))
    }

    fn site(self, situation: Situation<'_>) -> Site {
        Site { fault: self.name(), situation: situation.name() }
    }
}

/// Returns the situations that can be brought about on a cluster.
pub(in crate::validate) fn situations(layout: &Layout) -> Vec<Situation<'_>> {
    let [can_kill, can_cut] =
        [FaultFamily::Crash, FaultFamily::Partition].map(|family| layout.plain(family).is_some());
    let (is_replicated, can_elect) = (layout.replicas > 1, layout.can_move_leader());
    let possible = [
        (Situation::Serving(Victim::Follower), true),
        (Situation::Serving(Victim::Leader), can_elect),
        (Situation::Restart, can_kill),
        (Situation::CatchUp, can_kill && is_replicated),
        (Situation::Reconnect, can_cut && is_replicated),
        (Situation::Election, can_kill && can_elect && layout.replicas > 2),
        (Situation::StepDown, can_cut && can_elect),
    ];
    let mut all = Vec::from_iter(possible.into_iter().filter(|it| it.1).map(|it| it.0));
    for fault in &layout.faults {
        if fault.operation.is_some() && fault.is_event && fault.targets != [Target::Default] {
            all.extend([false, true].map(|idle| Situation::Operation { fault, idle }));
        }
    }
    all
}

impl Situation<'_> {
    pub(in crate::validate) fn name(self) -> String {
        match self {
            Self::Serving(Victim::Leader) => "leading".into(),
            Self::Serving(_) => "serving".into(),
            Self::Restart => "restart".into(),
            Self::CatchUp => "catch-up".into(),
            Self::Reconnect => "reconnect".into(),
            Self::Election => "election".into(),
            Self::StepDown => "step-down".into(),
            Self::Operation { fault, idle: false } => fault.name.clone(),
            Self::Operation { fault, idle: true } => format!("{}-idle", fault.name),
        }
    }
}

impl<'a> Planner<'a> {
    /// Whether some situation may still have a point at which the store has never crashed.
    pub(super) fn has_untried_crash_points(&self) -> bool {
        let crash = self.request.layout.plain(FaultFamily::Crash);
        crash.filter(|fault| fault.at_crash_points).is_some_and(|fault| {
            situations(self.request.layout).iter().any(|situation| {
                let site = Site { fault: fault.name.clone(), situation: situation.name() };
                self.ledger.round(&site) == 0
            })
        })
    }

    /// Makes an excursion to a crash point, if this walk has any.
    pub(super) fn crash_point(&mut self) {
        if !self.request.with_crash_points {
            return;
        }
        let mut options = Vec::new();
        for action in self.actions() {
            for situation in situations(self.request.layout) {
                let site = action.site(situation);
                let round = self.ledger.round(&site);
                // A plain crash at every point comes before anything else at any.
                let is_swept = self.request.sweeps && action.fault.family == FaultFamily::Crash;
                let mut urgency = if is_swept { 30.0 } else { 1.0 };
                // The points of everyday work would fire first anywhere, and are cheapest to reach here.
                if round == 0 && matches!(situation, Situation::Serving(_)) {
                    urgency *= 4.0;
                }
                // A store has some new log line to offer in almost any situation, so few rounds end.
                // Without this, a validation may never get to some situations.
                urgency /= f64::from(self.ledger.visits(&site) + 1).powi(2);
                options.push((action, situation, round, urgency / f64::from(round + 1).powi(3)));
            }
        }
        let Ok(&(action, situation, round, _)) = options.choose_weighted(self.rng, |it| it.3)
        else {
            return;
        };
        let (mut made, family) = (self.provoke(action, situation), action.fault.family);
        // A short situation is brought about again, for the points that come later in it.
        if round == 0
            && !matches!(family, FaultFamily::Pause)
            && matches!(situation, Situation::Serving(_) | Situation::Operation { .. })
        {
            for _ in 1..self.count(2, if self.request.sweeps { 8 } else { 4 }) {
                self.heal_where(|_| true);
                for name in std::mem::take(&mut self.running) {
                    self.wait([Condition::Done(name)], self.patience());
                }
                self.wait([Condition::Ready(Role::Victim)], self.patience());
                made = self.provoke(action, situation);
            }
        }
        // Recovery has crash points too, and each costs only one more start.
        let needs_snapshot = matches!(situation, Situation::CatchUp | Situation::Reconnect);
        let is_start = needs_snapshot || matches!(situation, Situation::Restart);
        if family == FaultFamily::Crash && (is_start || self.chance(0.2)) {
            let links = match round {
                // That absence was costly, and the node still needs the snapshot after each crash.
                0 if needs_snapshot => self.count(16, 40),
                0 if self.request.sweeps => self.count(3, 16),
                _ => self.count(1, 5),
            };
            for _ in 1..links {
                let next = self.arm(action, Situation::Restart, false);
                self.bring_back(&made, &next);
                made = next;
            }
        }
        if let Some(outage) = action.outage {
            self.inject(outage, Target::All, "", None);
            return self.pause_briefly();
        }
        if family == FaultFamily::Pause && self.chance(0.6) {
            // The other threads go on, so the node may keep its role until one of its timeouts expires.
            self.set_load(Load::Normal);
            let time = self.time(0.7, 5.0);
            self.steps.push(Step::wait(Condition::Time(time)));
        } else if family == FaultFamily::Disk || self.chance(0.5) {
            self.dwell(&made, Approach::Usual);
        }
        // Healing a failed call restarts the node, which would undo any other fault on it.
        if family == FaultFamily::Disk {
            self.recover();
        }
        match situation {
            Situation::Operation { .. } => self.use_again(),
            _ => self.further_moves(0.5),
        }
    }

    /// Strikes at a point of the present victim's everyday work, and returns whether any fault can.
    pub(super) fn strike_at_work(&mut self) -> bool {
        let mut actions = self.actions();
        actions.retain(|action| action.outage.is_none() && self.request.with_crash_points);
        let Some(&action) = actions.choose(self.rng) else { return false };
        let made = self.arm(action, Situation::Serving(Victim::Follower), false);
        let count = self.count(100, 1000);
        self.unless_fired(&made, Condition::Writes(count));
        self.pause_briefly();
        true
    }

    /// Perhaps has the setup strike at a point of one node's very first start. It is the first step.
    pub(super) fn interrupt_first_start(&mut self) {
        if !self.request.with_crash_points {
            return;
        }
        let mut options = Vec::new();
        for action in self.actions() {
            if action.fault.at_first_start && action.outage.is_none() {
                let site = Site { fault: action.name(), situation: Role::FirstStart.to_string() };
                // That start creates the files which any other finds, so a point that has been tried
                // elsewhere is still new here.
                let round = self.ledger.round(&site).max(1);
                // A walk has only one such start. The actions that leave files incomplete come first.
                let urgency = match (action.fault.family, action.fault.usage) {
                    (FaultFamily::Crash, _) | (FaultFamily::PowerLoss, Usage::AtCrashPoints) => 4.0,
                    _ => 1.0,
                };
                options.push((action.fault, site, round, urgency / f64::from(round).powi(3)));
            }
        }
        if let Ok((fault, site, round, _)) = options.choose_weighted(self.rng, |it| it.3).cloned() {
            let trigger = self.untried(&site, round);
            let spec = format!("{}:{}{trigger}", fault.name, Role::FirstStart);
            self.entries
                .insert(self.steps.len(), Entry::CrashPoint { site, round, is_first: true });
            self.steps.push(Step::inject(spec));
        }
    }

    fn actions(&self) -> Vec<Action<'a>> {
        let mut actions = Vec::new();
        for &fault in self.request.faults.iter().filter(|fault| fault.at_crash_points) {
            actions.push(Action { fault, outage: None });
            if fault.family == FaultFamily::Pause
                && self.request.layout.replicas > 1
                && let Some(outage) = self.plain(FaultFamily::PowerLoss)
            {
                actions.push(Action { fault, outage: Some(outage) });
            }
        }
        actions
    }

    /// Arms an action on a victim and takes that through a situation, or until the fault strikes.
    fn provoke(&mut self, action: Action<'a>, situation: Situation<'a>) -> Made<'a> {
        let layout = self.request.layout;
        let victim = match situation {
            Situation::Serving(victim) => victim,
            Situation::StepDown => Victim::Leader,
            Situation::Election => Victim::Follower,
            Situation::Operation { fault, .. } => match fault.targets[..] {
                [Target::Node(only)] => only,
                _ if layout.can_move_leader() && self.chance(0.4) => Victim::Leader,
                _ => Victim::Follower,
            },
            _ if layout.can_move_leader() && self.chance(0.3) => Victim::Leader,
            _ => Victim::Follower,
        };
        self.steps.push(Step::Victim(victim));
        let plain = |family| layout.plain(family).expect("the situation is possible");
        let target = Target::Node(victim);
        match situation {
            Situation::Serving(_) => {
                let made = self.arm(action, situation, true);
                self.set_load(Load::Full);
                let count = self.count(200, 2000);
                self.unless_fired(&made, Condition::Writes(count));
                made
            }
            Situation::Restart | Situation::CatchUp | Situation::Reconnect => {
                let absence = match situation {
                    Situation::Reconnect => self.any_partition(),
                    _ => plain(FaultFamily::Crash),
                };
                let absence = self.inject(absence, target, "", None);
                match situation {
                    Situation::Restart if layout.replicas == 1 => {}
                    Situation::Restart => self.await_writes(1, 30),
                    _ => self.outrun_log(),
                }
                self.set_load(Load::Normal);
                // With the spares down, a later swap makes the victim's own data decide.
                if layout.replicas > 2
                    && layout.plain(FaultFamily::Crash).is_some()
                    && self.chance(0.3)
                {
                    self.kill_role(Role::Spares);
                }
                let made = self.arm(action, situation, true);
                self.bring_back(&absence, &made);
                made
            }
            Situation::Election => {
                let made = self.arm(action, situation, true);
                self.kill_role(Role::Successor);
                self.unless_fired(&made, Condition::Failover);
                self.settle(&made)
            }
            Situation::StepDown => {
                let made = self.arm(action, situation, true);
                let cut = self.inject(plain(FaultFamily::Partition), target, "", None);
                self.unless_fired(&made, Condition::Failover);
                self.heal_where(|it| it.name == cut.name);
                self.settle(&made)
            }
            Situation::Operation { fault: operation, idle } => {
                if idle {
                    self.set_load(Load::Idle);
                    self.wait([Condition::Drained], self.failovers(1));
                }
                // The operation needs something to work on.
                for earlier in [Operation::Load, Operation::Delete] {
                    if Some(earlier) < operation.operation && (idle || self.chance(0.5)) {
                        self.run_operations(earlier, Role::Victim);
                    }
                }
                let made = self.arm(action, situation, true);
                let running = self.inject(operation, target, "", None);
                self.unless_fired(&made, Condition::Done(running.name));
                self.settle(&made)
            }
        }
    }

    fn arm(&mut self, action: Action<'a>, situation: Situation<'_>, is_first: bool) -> Made<'a> {
        let site = action.site(situation);
        let round = self.ledger.round(&site);
        let trigger = self.untried(&site, round);
        // Log lines are many, and only mark the gaps between file operations. Kills try those first.
        if round == 0 && action.fault.family != FaultFamily::Crash {
            let lines = self.ledger.seen.iter().filter(|point| point.call == PointCall::Log);
            self.tried.entry(site.fault.clone()).or_default().extend(lines.cloned());
        }
        let entry = Entry::CrashPoint { site, round, is_first };
        self.inject(action.fault, Target::Node(Victim::Follower), &trigger, Some(entry))
    }

    /// Returns the trigger for the points that a site lacks in a round, with a leading space.
    fn untried(&mut self, site: &Site, round: u32) -> String {
        let (list, points) = self.ledger.list(site, round);
        // A crash before a call is much like one after the call before it, so that side comes later.
        let side = if round > 0 && round.is_multiple_of(2) { "before" } else { "after" };
        let trigger = format!(" {side} untried {list}");
        self.tried.insert(list, points);
        trigger
    }

    /// Ends the victim's absence, and waits until it serves or the armed fault strikes.
    fn bring_back(&mut self, absence: &Made<'a>, armed: &Made<'a>) {
        self.heal_where(|it| it.name == absence.name);
        let fired = Condition::Fired(armed.name.clone());
        self.wait([fired, Condition::Ready(Role::Victim)], self.patience());
        self.settle(armed);
    }

    /// Leaves time for the work that a store does after it has answered.
    fn settle(&mut self, armed: &Made<'a>) -> Made<'a> {
        let time = self.time(0.1, 0.5);
        self.wait([Condition::Fired(armed.name.clone())], time);
        self.last = Some(armed.clone());
        armed.clone()
    }

    fn unless_fired(&mut self, armed: &Made<'a>, condition: Condition) {
        self.wait([Condition::Fired(armed.name.clone()), condition], self.failovers(3));
    }

    fn kill_role(&mut self, role: Role) {
        let fault = self.request.layout.plain(FaultFamily::Crash).expect("the store can be killed");
        self.take_away(fault, role);
    }

    /// Connections that merely stall deliver what a node has missed, and those that are reset do not.
    fn any_partition(&mut self) -> &'a Fault {
        let mut cuts = Vec::from_iter(&self.request.layout.faults);
        cuts.retain(|it| {
            it.family == FaultFamily::Partition && matches!(it.usage, Usage::Links(_))
        });
        cuts.choose(self.rng).expect("the situation is possible")
    }
}
