//! Finding the nodes that have a scenario's roles, in a cluster that faults have changed.

use std::cmp::Reverse;
use std::time::Duration;

use deposed_core::scenario::{Role, Roles, Victim};
use deposed_core::{EventSender, Primary, Remote, StateDetail, sample_states};
use futures_util::future::join_all;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

use super::replicas;
use crate::schedule::coordinator::Coordinator;
use crate::schedule::groups::{names, targeted};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time that a node gets to tell its position. One that is slower is starting or stuck.
pub(super) const POSITION_TIMEOUT: Duration = Duration::from_millis(500);

/// The roles of a running scenario. Every method takes the nodes that faults are `holding` out of
/// service. Those are not asked anything, since they would keep the scenario waiting.
pub(super) struct RoleAssignment<'a> {
    run: &'a Coordinator,
    events: EventSender,
    rng: ChaCha8Rng,
    /// Whether a fault has struck in this experiment. A follower is then chosen without waiting for a
    /// leader, so that it can be struck in the middle of an election.
    pub(super) is_disturbed: bool,
    /// The number of the group to target, in a store with several whose clients prefer none.
    pub(super) group: usize,
    /// The primaries of all groups at the last look.
    pub(super) primaries: Vec<Primary>,
    rule: Victim,
    replicas: Vec<String>,
    pub(super) roles: Roles,
    /// The nodes that were seen to lead, the latest last. No two neighbours are the same.
    leaders: Vec<String>,
    /// The nodes of the fault that was healed last.
    pub(super) returned: Vec<String>,
}

impl<'a> RoleAssignment<'a> {
    pub(super) fn new(
        run: &'a Coordinator,
        events: EventSender,
        rng: ChaCha8Rng,
        rule: Victim,
    ) -> Self {
        let replicas = replicas(run.cx.cluster.nodes(), &*run.cx.system);
        let (is_disturbed, group, primaries, roles, leaders, returned) = Default::default();
        Self {
            run,
            events,
            rng,
            is_disturbed,
            group,
            primaries,
            rule,
            replicas,
            roles,
            leaders,
            returned,
        }
    }

    /// Forgets all roles, and chooses a victim by a new rule.
    pub(super) async fn reassign(
        &mut self,
        rule: Victim,
        holding: &[String],
    ) -> Result<(), String> {
        (self.rule, self.roles) = (rule, Roles::default());
        self.assign(Role::Victim, holding).await
    }

    /// Gives a role its nodes, unless it keeps those that it has. The error says why it has none.
    pub(super) async fn assign(&mut self, role: Role, holding: &[String]) -> Result<(), String> {
        if !role.follows_events() && !self.roles.nodes(role).is_empty() {
            return Ok(());
        }
        if matches!(role, Role::Others | Role::Partners | Role::Spares) {
            Box::pin(self.assign(Role::Victim, holding)).await?;
        }
        let node = match role {
            Role::Others => {
                let others = self.without(self.roles.nodes(Role::Victim));
                self.roles.set(role, others);
                return Ok(());
            }
            Role::Partners | Role::Spares => {
                let preferred = [self.await_leaders(holding).await, self.without(holding)].concat();
                let members = self.members();
                self.roles.divide(&members, &preferred, &mut self.rng);
                return Ok(());
            }
            Role::Victim => self.find(self.rule, holding).await,
            Role::Leader | Role::Successor => self.find(Victim::Leader, holding).await,
            Role::FormerLeader => self.former_leader(holding, &[]).await,
            Role::FurthestBehind => self.find(Victim::FurthestBehind, holding).await,
            Role::Returned => self.find(Victim::Returned, holding).await,
            Role::FirstStart => None,
        };
        self.roles.set(role, Vec::from_iter(node.clone()));
        node.map(drop).ok_or_else(|| format!("no node can be `{role}` at this moment"))
    }

    async fn find(&mut self, rule: Victim, holding: &[String]) -> Option<String> {
        match rule {
            Victim::Leader => self.await_leaders(holding).await.into_iter().next(),
            Victim::Follower => {
                let leaders = match self.is_disturbed {
                    true => self.observe_leaders(holding).await,
                    false => self.await_leaders(holding).await,
                };
                let followers = self.without(&[holding, &leaders].concat());
                followers.choose(&mut self.rng).or(leaders.first()).cloned()
            }
            Victim::FormerLeader => self.former_leader(holding, holding).await,
            Victim::FurthestBehind => {
                self.lowest_position(holding).await.or_else(|| self.pick_returned(holding))
            }
            Victim::Returned => self.pick_returned(holding),
        }
    }

    async fn former_leader(&mut self, holding: &[String], excluded: &[String]) -> Option<String> {
        let present = self.observe_leaders(holding).await;
        self.leaders
            .iter()
            .rfind(|node| !present.contains(node) && !excluded.contains(node))
            .cloned()
    }

    fn pick_returned(&mut self, holding: &[String]) -> Option<String> {
        let mut free = self.without(holding);
        free.retain(|node| self.returned.contains(node));
        free.choose(&mut self.rng).cloned()
    }

    /// Returns the replica with the lowest position, unless all have the same. One that does not
    /// answer has the lowest.
    async fn lowest_position(&self, holding: &[String]) -> Option<String> {
        let source = self.run.cx.system.state_source()?;
        let ask = |remote| async move {
            let sampling = sample_states(source, vec![remote], StateDetail::Position, &self.events);
            let states = timeout(POSITION_TIMEOUT, sampling).await.unwrap_or_default();
            (states.first().map(|state| state.position), remote.node().name.to_string())
        };
        let replicas =
            self.free_remotes(holding).into_iter().filter(|remote| source.covers(*remote));
        let positions = join_all(Vec::from_iter(replicas.map(ask))).await;
        let lowest = positions.iter().min()?;
        let highest = positions.iter().max()?;
        (lowest.0 < highest.0).then(|| lowest.1.clone())
    }

    /// Like [`Self::observe_leaders`], but waits for as long as an election may take if no node
    /// leads and one could.
    pub(super) async fn await_leaders(&mut self, holding: &[String]) -> Vec<String> {
        let deadline = Instant::now() + self.run.timing.failover_limit;
        // The standby of a pair takes over on its own.
        let may_elect = self.run.cx.system.primaries().is_some()
            && self.without(holding).len() * 2 >= self.members().len();
        loop {
            let leaders = self.observe_leaders(holding).await;
            if !leaders.is_empty() || !may_elect || Instant::now() >= deadline {
                return leaders;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the [leaders](Self::leaders), and remembers the first.
    pub(super) async fn observe_leaders(&mut self, holding: &[String]) -> Vec<String> {
        self.primaries = self.ask_primaries(holding).await;
        let leaders = self.targeted_leaders(&self.primaries, holding);
        leaders.first().into_iter().for_each(|leader| self.note_leader(leader));
        leaders
    }

    pub(super) fn note_leader(&mut self, node: &String) {
        if self.leaders.last() != Some(node) {
            self.leaders.push(node.clone());
        }
    }

    /// Returns the node that was last seen to lead.
    pub(super) fn last_leader(&self) -> Option<&String> {
        self.leaders.last()
    }

    /// Returns the nodes that lead the group which clients use, highest epoch first.
    pub(super) async fn leaders(&self, holding: &[String]) -> Vec<String> {
        self.targeted_leaders(&self.ask_primaries(holding).await, holding)
    }

    /// Returns the primaries by group, highest epoch first.
    async fn ask_primaries(&self, holding: &[String]) -> Vec<Primary> {
        let cx = &self.run.cx;
        let Some(source) = cx.system.primaries() else { return Vec::new() };
        let remotes = self.free_remotes(holding);
        let asking = Vec::from_iter(remotes.iter().map(|remote| source.ask(&cx.cluster, *remote)));
        let answers = join_all(asking).await;
        let mut primaries =
            Primary::merge(remotes.iter().map(|remote| remote.node()).zip(&answers));
        primaries.sort_by_key(|primary| (primary.group.clone(), Reverse(primary.epoch)));
        primaries
    }

    fn targeted_leaders(&self, primaries: &[Primary], holding: &[String]) -> Vec<String> {
        let in_use = self.events.activity().last_primary();
        let mut leaders = names(targeted(primaries, in_use.as_deref(), self.group));
        // The others may still name a leader that is gone.
        leaders.retain(|node| !holding.contains(node));
        leaders
    }

    pub(super) fn free_remotes(&self, holding: &[String]) -> Vec<&'a dyn Remote> {
        let all = self.run.cx.cluster.remotes().iter().map(|remote| &**remote);
        all.filter(|remote| holding.iter().all(|node| *node != *remote.node().name)).collect()
    }

    /// Returns the replicas that no change of membership has removed.
    pub(super) fn members(&self) -> Vec<String> {
        self.without(&self.run.shared.removed.nodes())
    }

    fn without(&self, nodes: &[String]) -> Vec<String> {
        self.replicas.iter().filter(|node| !nodes.contains(node)).cloned().collect()
    }
}
