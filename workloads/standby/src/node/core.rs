//! A node's synchronous state machine, protected by one lock.
//!
//! Log indices start at 1. Replication follows Raft (Ongaro and Ousterhout 2014, figure 2). With an
//! observer, its token is the term and `prepare` replaces the vote.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::clock::wall_ns;
use crate::journal::{self, Journal};
use crate::lease::{Granted, Lease};
use crate::state::{Op, Outcome, State};
use crate::wire::Entry;
use crate::{Acks, Clock, Config, Failover, Mistake, OnStale, Reads, Reply};

/// The maximum number of entries per message.
const ENTRIES_MAX: usize = 500;

/// Raft's persistent state, apart from the log.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct HardState {
    term: u64,
    voted_for: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RaftRole {
    Follower,
    Candidate,
    Leader,
}

/// The replication progress of a follower.
#[derive(Debug, Clone)]
struct Progress {
    /// The position to send next.
    next: u64,
    /// The highest index known to be replicated.
    matched: u64,
    /// The send time of the latest message that the follower confirmed.
    confirmed: Option<Instant>,
}

/// A line of `led.jsonl`: a wall-clock period in which the node considered itself the leader. A later
/// line with the same start replaces it.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct LeaderPeriod {
    node: String,
    token: u64,
    from_wall_ns: u64,
    /// The time at which it stepped down, or at which it still led.
    wall_ns: u64,
    /// The time since its lease had expired, at that point.
    over_ns: u64,
}

/// A write to the volume that was acknowledged before it was delivered.
#[derive(Debug, Clone)]
pub(super) struct Undelivered {
    pub(super) token: u64,
    pub(super) id: String,
    pub(super) value: Value,
}

pub(super) struct Core {
    config: Config,
    journal: Journal,
    hard_state_path: PathBuf,
    hard_state: HardState,
    role: RaftRole,
    log: Vec<Entry>,
    commit: u64,
    pub(super) state: State,
    /// The leader, as far as this node knows.
    pub(super) leader: Option<String>,
    /// The last contact with the leader. A starting node must assume that this was just now.
    last_contact: Instant,
    /// While leading: the token, and the wall-clock time of the takeover.
    leading: Option<(u64, u64)>,
    led: Journal,
    /// The leader lease.
    pub(super) lease: Lease,
    /// The lease to serve reads as a follower.
    pub(super) read_lease: Lease,
    pub(super) undelivered: VecDeque<Undelivered>,

    // Leader state, reset at every takeover.
    /// The index of this leader's first entry.
    led_from: u64,
    followers: BTreeMap<String, Progress>,
    /// Pending reads need followers to confirm a message sent at or after this time.
    confirm_from: Option<Instant>,
    /// The followers with read leases, without which nothing may commit.
    readers: BTreeMap<String, Granted>,
    /// The expiry of any read leases granted by the previous leader.
    settled: Option<Granted>,
    /// The indices whose outcomes clients are waiting for.
    waiting: BTreeSet<u64>,
    outcomes: BTreeMap<u64, Outcome>,
    /// For each lock, the index of its last renewal and its expiry.
    lock_ends: BTreeMap<String, (u64, Duration)>,
    /// The in-memory token counter of [`Mistake::TokensRestart`].
    locks_granted: u64,
}

impl Core {
    pub(super) fn open(config: &Config) -> io::Result<Self> {
        let hard_state_path = config.data.join("promises.json");
        let hard_state = journal::load(&hard_state_path)?.unwrap_or_default();
        let (journal, log) = Journal::open(config.data.join("log.jsonl"))?;
        let (led, _) = Journal::open::<LeaderPeriod>(config.data.join("led.jsonl"))?;
        Ok(Self {
            config: config.clone(),
            journal,
            leading: None,
            led,
            hard_state_path,
            hard_state,
            role: RaftRole::Follower,
            log,
            commit: 0,
            state: State::default(),
            leader: None,
            last_contact: Instant::now(),
            lease: Lease::new(config),
            read_lease: Lease::new(config),
            undelivered: VecDeque::new(),
            led_from: 0,
            followers: BTreeMap::new(),
            confirm_from: None,
            readers: BTreeMap::new(),
            settled: None,
            waiting: BTreeSet::new(),
            outcomes: BTreeMap::new(),
            lock_ends: BTreeMap::new(),
            locks_granted: 0,
        })
    }

    pub(super) const fn term(&self) -> u64 {
        self.hard_state.term
    }

    pub(super) fn last_index(&self) -> u64 {
        self.log.len() as u64
    }

    fn term_at(&self, index: u64) -> u64 {
        let at = usize::try_from(index).expect("a position in memory");
        at.checked_sub(1).and_then(|at| self.log.get(at)).map_or(0, |entry| entry.term)
    }

    /// Returns the term and index of the last entry, by which logs are compared.
    pub(super) fn end(&self) -> (u64, u64) {
        (self.term_at(self.last_index()), self.last_index())
    }

    pub(super) fn status(&self) -> Reply {
        let (last_term, last_index) = self.end();
        Reply::Status {
            node: self.config.name.clone(),
            leads: self.leads().is_some(),
            term: self.term(),
            last_index,
            last_term,
            commit: self.commit,
        }
    }

    /// Returns whether the node is in the leader role, even if its lease has expired.
    pub(super) fn is_leader(&self) -> bool {
        self.role == RaftRole::Leader
    }

    /// Returns the node's token if it is the leader and any required lease is valid.
    pub(super) fn leads(&self) -> Option<u64> {
        let may = self.config.failover != Failover::Lease || self.lease.valid();
        (self.is_leader() && may).then_some(self.term())
    }

    /// Steps down if `term` is newer than the node's own.
    pub(super) fn step_down_for(&mut self, term: u64) {
        if self.is_leader() && term > self.term() {
            self.demote(None);
        }
    }

    fn demote(&mut self, leader: Option<String>) {
        self.log_leadership();
        self.leading = None;
        self.role = RaftRole::Follower;
        self.leader = leader;
        self.lease.end();
        self.outcomes.clear();
        self.waiting.clear();
        // A silent leader keeps its acknowledged writes, to deliver if it leads again.
        if self.config.on_stale == OnStale::Disconnect {
            self.undelivered.clear();
        }
    }

    /// Logs the leadership so far. Wall-clock leases are skipped, because their true expiry is
    /// unknown.
    pub(super) fn log_leadership(&mut self) {
        let Some((token, from_wall_ns)) = self.leading else { return };
        let over = match (self.config.failover, self.config.clock) {
            (Failover::Lease, Clock::Wall) => None,
            (Failover::Lease, _) => self.lease.expired_for(),
            _ => Some(Duration::ZERO),
        };
        let Some(over) = over else { return };
        let over_ns = u64::try_from(over.as_nanos()).unwrap_or(u64::MAX);
        let node = self.config.name.clone();
        let led = LeaderPeriod { node, token, from_wall_ns, wall_ns: wall_ns(), over_ns };
        self.led.append(&[led]);
    }

    fn persist_term(&mut self, term: u64, voted_for: Option<String>) {
        let hard_state = HardState { term, voted_for };
        journal::store(&self.hard_state_path, &hard_state);
        if term != self.hard_state.term {
            self.read_lease.end();
        }
        self.hard_state = hard_state;
    }

    // The log of a follower.

    /// Handles Raft's AppendEntries.
    pub(super) fn follow(
        &mut self,
        term: u64,
        leader: String,
        prev_index: u64,
        prev_term: u64,
        entries: Vec<Entry>,
        commit: u64,
    ) -> Reply {
        if term < self.term() {
            return Reply::Stale { token: self.term() };
        }
        if term > self.term() {
            self.persist_term(term, None);
        }
        if self.role != RaftRole::Follower || self.leader.as_ref() != Some(&leader) {
            self.demote(Some(leader));
        }
        self.last_contact = Instant::now();
        if prev_index > self.last_index() || self.term_at(prev_index) != prev_term {
            let index = self.last_index().min(prev_index.saturating_sub(1));
            return Reply::Position { fits: false, index };
        }
        let matched = prev_index + entries.len() as u64;
        let known = (prev_index + 1..).zip(&entries);
        let known = known.take_while(|(at, entry)| self.term_at(*at) == entry.term).count();
        if known < entries.len() {
            self.truncate(prev_index + known as u64);
            self.extend(&entries[known..]);
        }
        self.commit_up_to(commit.min(matched));
        Reply::Position { fits: true, index: matched }
    }

    /// Truncates the log after an index.
    fn truncate(&mut self, index: u64) {
        if index == self.last_index() {
            return;
        }
        self.log.truncate(usize::try_from(index).expect("a position in memory"));
        self.journal.replace(&self.log);
        // Committed entries are rolled back only with `--acks local`.
        if self.commit > index {
            self.state = State::default();
            let commit = std::mem::take(&mut self.commit).min(index);
            self.commit_up_to(commit);
        }
    }

    fn extend(&mut self, entries: &[Entry]) {
        self.journal.append(entries);
        self.log.extend_from_slice(entries);
    }

    fn commit_up_to(&mut self, index: u64) {
        while self.commit < index {
            self.commit += 1;
            let entry = &self.log[usize::try_from(self.commit - 1).expect("in memory")];
            let outcome = self.state.apply(self.commit, &entry.op);
            if let (Op::Acquire { lock, .. } | Op::Renew { lock, .. }, true) =
                (&entry.op, self.role == RaftRole::Leader)
            {
                let lock = lock.clone();
                self.lock_end(&lock);
            }
            if self.waiting.remove(&self.commit) {
                self.outcomes.insert(self.commit, outcome);
            }
        }
    }

    /// Returns whether the log is committed up to an index.
    pub(super) fn all_committed(&self, up_to: u64) -> bool {
        self.commit >= up_to
    }

    // Becoming the leader.

    /// Returns whether the current leader is known to be alive.
    fn leader_is_alive(&self) -> bool {
        if self.is_leader() {
            self.has_exclusive_leadership()
        } else {
            self.last_contact.elapsed() < self.config.term()
        }
    }

    /// Handles a vote or pre-vote request.
    pub(super) fn vote(
        &mut self,
        term: u64,
        candidate: &str,
        end: (u64, u64),
        pre_vote: bool,
    ) -> Reply {
        let free = term > self.term()
            || (term == self.term()
                && self.hard_state.voted_for.as_ref().is_none_or(|name| name == candidate));
        let granted = free && end >= self.end() && !self.leader_is_alive();
        if granted && !pre_vote {
            if self.is_leader() {
                self.demote(None);
            }
            self.persist_term(term, Some(candidate.to_owned()));
            self.last_contact = Instant::now();
        }
        Reply::Voted { granted, term: self.term() }
    }

    /// Returns the term to campaign for, if the election timeout has passed.
    pub(super) fn next_term(&self, timeout: Duration) -> Option<u64> {
        (!self.is_leader() && self.last_contact.elapsed() > timeout).then(|| self.term() + 1)
    }

    /// Becomes a candidate for a term, unless the state has changed since the pre-vote.
    pub(super) fn campaign(&mut self, term: u64) -> bool {
        if self.term() + 1 != term || self.is_leader() {
            return false;
        }
        self.persist_term(term, Some(self.config.name.clone()));
        self.role = RaftRole::Candidate;
        self.leader = None;
        self.last_contact = Instant::now();
        true
    }

    /// Becomes the leader, if still a candidate for this term.
    pub(super) fn elected(&mut self, term: u64) {
        if self.role == RaftRole::Candidate && self.term() == term {
            self.take_over();
        }
    }

    /// Promises to reject leaders with tokens below this one.
    pub(super) fn prepare(&mut self, token: u64) -> Reply {
        // Deliberate mistake: restarted tokens are accepted.
        if token < self.term() && !self.config.has(Mistake::TokensRestart) {
            return Reply::Stale { token: self.term() };
        }
        if token != self.term() {
            self.persist_term(token, None);
            self.demote(None);
        }
        self.status()
    }

    /// Becomes the leader under a token from the observer.
    pub(super) fn promote(&mut self, token: u64) -> Reply {
        if token != self.term() {
            return Reply::Stale { token: self.term() };
        }
        if !self.is_leader() {
            self.take_over();
        }
        self.status()
    }

    fn take_over(&mut self) {
        self.role = RaftRole::Leader;
        self.leading = Some((self.term(), wall_ns()));
        self.leader = Some(self.config.name.clone());
        self.lease.end();
        let progress = Progress { next: self.last_index() + 1, matched: 0, confirmed: None };
        let others = self.config.others();
        self.followers = others.map(|peer| (peer.name.clone(), progress.clone())).collect();
        self.confirm_from = None;
        self.readers.clear();
        self.settled =
            (self.config.reads == Reads::FollowerLease).then(|| Granted::now(&self.config));
        self.lock_ends.clear();
        self.locks_granted = 0;
        self.led_from = self.last_index() + 1;
        self.append(Op::Nothing);
    }

    // The log of the leader.

    fn append(&mut self, op: Op) -> u64 {
        self.extend(&[Entry { term: self.term(), op }]);
        self.advance();
        self.last_index()
    }

    /// Appends a write whose outcome a client will wait for, and returns its index.
    pub(super) fn submit(&mut self, op: Op) -> u64 {
        self.waiting.insert(self.last_index() + 1);
        self.append(op)
    }

    /// Returns the outcome of a write: `None` while it is pending, an error if leadership was lost.
    pub(super) fn outcome(&mut self, term: u64, index: u64) -> Option<Result<Outcome, ()>> {
        if !self.is_leader() || self.term() != term {
            return Some(Err(()));
        }
        self.outcomes.remove(&index).map(Ok)
    }

    /// Stops tracking the outcome of a write.
    pub(super) fn forget(&mut self, index: u64) {
        self.waiting.remove(&index);
        self.outcomes.remove(&index);
    }

    /// Returns whether the leader has committed an entry of its own term, and so all earlier ones.
    pub(super) fn is_settled(&self) -> bool {
        self.commit >= self.led_from
    }

    /// Returns the commit index and the next message for a follower.
    pub(super) fn entries_for(&self, follower: &str) -> Option<(u64, crate::Request)> {
        let progress = self.followers.get(follower).filter(|_| self.is_leader())?;
        let prev_index = progress.next - 1;
        let from = usize::try_from(prev_index).expect("a position in memory");
        let to = self.log.len().min(from + ENTRIES_MAX);
        let entries = crate::Request::Entries {
            term: self.term(),
            leader: self.config.name.clone(),
            prev_index,
            prev_term: self.term_at(prev_index),
            entries: self.log[from..to].to_vec(),
            commit: self.commit,
        };
        Some((self.commit, entries))
    }

    /// Returns whether a follower needs a message, given the last commit index sent to it.
    pub(super) fn has_news_for(&self, follower: &str, sent_commit: u64) -> bool {
        let behind = |progress: &Progress| {
            progress.next <= self.last_index() || progress.confirmed < self.confirm_from
        };
        self.is_leader()
            && (sent_commit < self.commit || self.followers.get(follower).is_some_and(behind))
    }

    /// Handles a follower's reply to a message of `term` that was sent at `sent`.
    pub(super) fn handle_follower_reply(
        &mut self,
        follower: &str,
        term: u64,
        sent: Instant,
        reply: &Reply,
    ) {
        if !self.is_leader() || self.term() != term {
            return;
        }
        let Some(progress) = self.followers.get_mut(follower) else { return };
        if let Reply::Position { fits, index } = *reply {
            progress.confirmed = progress.confirmed.max(Some(sent));
            if fits {
                progress.matched = progress.matched.max(index);
            }
            progress.next = index + 1;
            self.advance();
        }
    }

    /// Advances the commit index as far as replication and read leases allow.
    pub(super) fn advance(&mut self) {
        if !self.is_leader() || self.settled.as_ref().is_some_and(|until| !until.over()) {
            return;
        }
        let local = self.config.acks == Acks::Local && self.config.failover != Failover::Quorum;
        let mut upto = if local {
            self.last_index()
        } else {
            let mut matched: Vec<u64> = self.followers.values().map(|f| f.matched).collect();
            matched.push(self.last_index());
            matched.sort_unstable();
            matched[matched.len() - self.config.majority()]
        };
        self.readers.retain(|_, granted| !granted.over());
        for reader in self.readers.keys() {
            upto = upto.min(self.followers.get(reader).map_or(0, |f| f.matched));
        }
        if upto > self.commit && self.term_at(upto) == self.term() {
            self.commit_up_to(upto);
        }
    }

    /// Asks every follower to confirm a message sent at or after `moment`.
    pub(super) fn confirm_from(&mut self, moment: Instant) {
        self.confirm_from = self.confirm_from.max(Some(moment));
    }

    /// Counts the nodes, including this one, that confirmed a message sent at or after `moment`.
    pub(super) fn confirmed_since(&self, moment: Instant) -> usize {
        1 + self.followers.values().filter(|f| f.confirmed >= Some(moment)).count()
    }

    /// Returns whether no other node can lead yet. Followers refuse votes for a term after
    /// confirming.
    fn has_exclusive_leadership(&self) -> bool {
        let lately = self.config.term().saturating_sub(self.config.margin());
        match self.config.failover {
            Failover::Quorum => {
                let from = Instant::now().checked_sub(lately);
                from.is_some_and(|from| self.confirmed_since(from) >= self.config.majority())
            }
            Failover::Timeout | Failover::Lease => self.leads().is_some(),
        }
    }

    /// Grants a read lease to a follower that has every committed entry.
    pub(super) fn grant_read_lease(&mut self, node: &str, term: u64) -> bool {
        let current = self.followers.get(node).is_some_and(|f| f.matched >= self.commit);
        let granted = self.is_leader()
            && self.term() == term
            && self.has_exclusive_leadership()
            && self.is_settled()
            && current;
        if granted {
            self.readers.insert(node.to_owned(), Granted::now(&self.config));
        }
        granted
    }

    // Locks.

    /// Returns the expiry of a lock on the leader's clock.
    fn lock_end(&mut self, lock: &str) -> Option<Duration> {
        let holder = self.state.locks.get(lock)?;
        let known = self.lock_ends.get(lock).filter(|(renewed, _)| *renewed == holder.renewed);
        let end = known.map_or_else(
            || self.config.clock.now() + Duration::from_millis(holder.ttl_ms),
            |(_, end)| *end,
        );
        self.lock_ends.insert(lock.to_owned(), (holder.renewed, end));
        Some(end)
    }

    /// Returns the index of a lock's last acquire or renewal, if the lock has expired.
    pub(super) fn expired(&mut self, lock: &str) -> Option<u64> {
        let end = self.lock_end(lock)?;
        let over = self.config.clock.now() >= end;
        over.then(|| self.state.locks.get(lock).map(|holder| holder.renewed)).flatten()
    }

    /// Returns a faulty token for the next lock if a mistake is enabled. The correct token is the
    /// log index.
    pub(super) fn mistaken_token(&mut self) -> Option<u64> {
        self.locks_granted += 1;
        // Deliberate mistake: the counter restarts with each leader.
        if self.config.has(Mistake::TokensRestart) {
            return Some(self.locks_granted);
        }
        // Deliberate mistake: all grants in a term share a token.
        self.config.has(Mistake::SharedToken).then(|| self.term())
    }
}
