//! Tells the part of a run that matters most, in a few dated sentences.
//!
//! That part is one fault and the failover that it caused: the ones behind the main finding, or else the costliest.
//! Each sentence states what the history shows, and quotes the store's own log if that tells of the same step.

use deposed_analysis::{FailoverCost, Interval, Milestone, NEARBY, SECOND, Term};
use deposed_core::Span;
use deposed_core::scenario::{ReadBackRecord, Repair};
use deposed_history::disturbance::{ControlPlane, Links};
use deposed_history::orchestrator::Action;
use deposed_history::{Effect, Injection, leadership};

use super::journal::{group_and_epoch, log_name};
use super::{Report, assumptions};
use crate::text::{self, counted, duration, fault};

/// The time by which a poll can lag behind the log line of the same step, or precede it.
const LOG_DISTANCE: u64 = 5 * SECOND;
/// The time into a read-back from which the story explains why a loss is proven so late.
const LATE_PROOF: u64 = 5 * SECOND;
const QUOTE_CHARS_MAX: usize = 160;
/// The number of repairs that get a sentence each.
const REPAIRS_MAX: usize = 3;
/// The same for the moves of a Service, and for the other actions of the orchestrator.
const ACTIONS_MAX: usize = 4;

/// The subject of a story.
pub(crate) struct Episode<'r> {
    pub(crate) fault: Option<&'r Injection>,
    pub(crate) failover: Option<&'r FailoverCost>,
    /// The time from its beginning to the next failover, or else to the end of the run.
    time: Interval,
}

/// One sentence of a story.
pub(crate) struct StoryLine {
    /// Nanoseconds since the start of the run.
    pub(crate) time: u64,
    pub(crate) text: String,
    pub(crate) quote: Option<Quote>,
}

/// A line of a store's log.
pub(crate) struct Quote {
    time: u64,
    /// The name of the log, such as `n1/etcd`.
    pub(crate) log: String,
    pub(crate) text: String,
}

impl StoryLine {
    fn new(time: u64, text: impl Into<String>) -> Self {
        Self { time, text: text.into(), quote: None }
    }
}

impl Report<'_> {
    /// Returns the time in which the logs may tell of the failover in the report's story, if it has one.
    pub fn story_window(&self) -> Option<Span> {
        let episode = self.episode()?;
        episode.failover.map(|_| episode.time.into())
    }

    /// Selects the subject of the story. A run without any fault, failover or finding has none.
    pub(crate) fn episode(&self) -> Option<Episode<'_>> {
        let finding = self.main_finding();
        let failovers = &self.timeline.failovers;
        let is_undated = finding.is_some_and(|finding| self.has_several_suspects(finding));
        let failover = match finding {
            _ if is_undated => None,
            Some(finding) if finding.is_loss() && !self.timeline.lost.is_empty() => {
                let with_losses = failovers.iter().filter(|failover| !failover.lost.is_empty());
                let at_loss = finding.faults_at_loss(&self.faults);
                let is_at_loss = |position: usize| {
                    at_loss.is_empty() || at_loss.contains(&&self.faults[position])
                };
                with_losses
                    .filter(|failover| failover.fault.is_none_or(is_at_loss))
                    .max_by_key(|failover| failover.lost.len())
            }
            Some(finding) => finding.times.first().and_then(|&time| self.failover_around(time)),
            None => failovers.iter().max_by_key(|failover| failover.outage.map(Interval::length)),
        };
        let fault = match (failover, finding) {
            _ if is_undated => None,
            (Some(failover), _) => failover.fault.map(|position| &self.faults[position]),
            (None, Some(finding)) => self.faults_behind(finding).first().copied(),
            (None, None) => self.faults.first(),
        };
        if fault.is_none() && failover.is_none() && finding.is_none() {
            return None;
        }
        let mut time = Interval { from: fault.map_or(0, |fault| fault.begin.time), to: u64::MAX };
        if let Some(FailoverCost { change, .. }) = failover {
            let mut later = failovers.iter().map(|failover| &failover.change);
            let next =
                later.find(|next| next.time > change.time && next.to.group == change.to.group);
            time.to = next.map_or(u64::MAX, |next| next.earliest);
            if fault.is_none() {
                time.from = change.earliest.saturating_sub(LOG_DISTANCE);
            }
        }
        Some(Episode { fault, failover, time })
    }

    /// Returns the last failover that was under way at a time, or shortly before it.
    fn failover_around(&self, time: u64) -> Option<&FailoverCost> {
        self.timeline.failovers.iter().rfind(|failover| {
            let at = failover.change.time;
            let fault = failover.fault.map(|position| Interval::of_fault(&self.faults[position]));
            let period = fault.unwrap_or(Interval { from: at, to: at });
            period.from <= time && time <= period.to.max(at).saturating_add(NEARBY)
        })
    }

    /// Returns about ten sentences at most, in order of time.
    pub(crate) fn story(&self, episode: &Episode<'_>) -> Vec<StoryLine> {
        let mut lines = Vec::new();
        if let Some(failover) = episode.failover {
            lines.extend(self.first_term(failover));
        }
        lines.extend(self.interventions(episode));
        lines.extend(self.orchestration(episode));
        lines.extend(self.outage(episode));
        if let Some(failover) = episode.failover {
            lines.push(self.takeover(episode, failover));
            lines.extend(self.lost_writes(failover));
            lines.extend(self.old_leader_goes_on(episode, failover));
            lines.extend(self.old_leader_finds_out(episode, failover));
            lines.extend(self.discard(episode, failover));
        }
        lines.extend(self.first_evidence(episode));
        // A short story gets its frame.
        if lines.len() < 5 {
            let plan = self.run.plan;
            let clients = counted(plan.load.concurrency as u64, "client");
            lines.insert(
                0,
                StoryLine::new(
                    0,
                    format!("The {} workload begins, with {clients}.", plan.workload.name),
                ),
            );
            lines.push(StoryLine::new(self.timeline.load_end, "The load ends."));
        }
        lines.sort_by_key(|line| line.time);
        lines
    }

    /// Tells what deposed did: the episode's fault, the one whose healing the main finding follows, and the repairs.
    fn interventions(&self, episode: &Episode<'_>) -> Vec<StoryLine> {
        let finding = self.main_finding();
        let healing = finding.and_then(|finding| self.healing_before(finding));
        let repairs = finding.map(|finding| self.repairs_before(finding)).unwrap_or_default();
        let mut lines = Vec::new();
        for fault in self.faults.iter().filter(|fault| !repairs.contains(fault)) {
            let followed =
                healing.as_ref().filter(|healing| healing.id == fault.id).zip(fault.heal);
            if fault.is_by_orchestrator() || followed.is_none() && episode.fault != Some(fault) {
                continue;
            }
            lines.push(StoryLine::new(fault.begin.time, self.strike(fault)));
            if let Some((healing, heal)) = followed {
                let what = if healing.is_clock_jump {
                    "The clock jumps back to the right time"
                } else {
                    "The fault is healed"
                };
                lines.push(StoryLine::new(heal.time, format!("{what}, and the anomaly follows.")));
            } else if let Some(healed) = fault.healed.filter(|_| fault.is_healed()) {
                lines.push(StoryLine::new(healed.time, "The fault is healed."));
            }
        }
        if let Some(finding) = finding.filter(|finding| self.has_several_suspects(finding)) {
            let suspects = self.faults_behind(finding);
            let (count, kinds) = (suspects.len(), fault::kinds(&suspects));
            let text = format!(
                "The first of {count} faults ({kinds}) begins. Any of them may be the cause."
            );
            lines.push(StoryLine::new(suspects[0].begin.time, text));
        }
        let (earlier, latest) = repairs.split_at(repairs.len().saturating_sub(REPAIRS_MAX));
        if let Some(first) = earlier.first() {
            let text =
                format!("deposed makes {} from here on.", counted(repairs.len() as u64, "repair"));
            lines.push(StoryLine::new(first.begin.time, text));
        }
        lines.extend(
            latest.iter().map(|repair| StoryLine::new(repair.begin.time, self.strike(repair))),
        );
        lines
    }

    /// Tells what the orchestrator did from the episode's fault until the next, above all to the Service.
    fn orchestration(&self, episode: &Episode<'_>) -> Vec<StoryLine> {
        let settled = episode.failover.map_or(episode.time.from, |failover| failover.change.time);
        let mut planned = self.faults.iter().filter(|fault| fault.caused_by().is_none());
        let next = planned.find(|fault| fault.begin.time > settled);
        let end = next.map_or(u64::MAX, |next| next.begin.time).min(episode.time.to);
        let clients_service = self.run.plan.system.service.as_ref();
        let (mut moves, mut labels, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for dated in &self.timeline.orchestrator {
            let Ok(time) = u64::try_from(dated.to_ns) else { continue };
            let lines = match &dated.action {
                _ if !(episode.time.from..end).contains(&time) => continue,
                Action::Routed { service, by, .. }
                    if clients_service.map_or(by.is_some(), |own| own == service) =>
                {
                    &mut moves
                }
                Action::Labelled { .. } => &mut labels,
                Action::Killed { .. } | Action::Wiped { .. } | Action::Placed { .. } => &mut others,
                Action::Host { is_ready: false, .. } => &mut others,
                // Under a fault that kills, the new process is held until the healing.
                Action::Started { member, .. } if self.is_own_restart(member, time) => &mut others,
                _ => continue,
            };
            // The last move is always told, or the story could leave the Service without a member.
            if matches!(dated.action, Action::Routed { .. }) {
                lines.truncate(ACTIONS_MAX - 1);
            }
            if lines.len() < ACTIONS_MAX {
                lines.push(StoryLine::new(time, text::orchestrator::describe(dated) + "."));
            }
        }
        others.extend(if moves.is_empty() { labels } else { moves });
        others
    }

    fn is_own_restart(&self, member: &str, time: u64) -> bool {
        let mut outages = self.faults.iter().filter(|fault| fault.is_by_orchestrator());
        outages.any(|outage| outage.nodes == [member] && Interval::of_fault(outage).to == time)
    }

    /// Returns the terms of a failover's old leader.
    fn old_terms(&self, failover: &FailoverCost) -> impl DoubleEndedIterator<Item = &Term> {
        let old = &failover.change.from;
        self.timeline.terms.iter().filter(|term| term.node == old.node && term.group == old.group)
    }

    fn first_term(&self, failover: &FailoverCost) -> Option<StoryLine> {
        let term = self.old_terms(failover).rfind(|term| term.time.from < failover.change.time)?;
        let old = &failover.change.from;
        Some(StoryLine::new(term.time.from, format!("{} leads{}.", old.node, group_and_epoch(old))))
    }

    fn strike(&self, injection: &Injection) -> String {
        let hit = Vec::from_iter(injection.hit_nodes().into_iter().map(String::from));
        let nodes = text::cut(&text::list(&hit), 80);
        let verb = if hit.len() == 1 { "is" } else { "are" };
        let is_cut_off = |node: &String| {
            let disturbance = injection.disturbance_on(node);
            disturbance.links == Links::CutOff && !disturbance.is_partial
        };
        let what = if Repair::is_procedure(injection) {
            format!("deposed runs [recover] on {nodes}")
        } else if hit.is_empty() {
            format!("The fault {} begins", injection.fault)
        } else if let Some(what) = strike_on_control_plane(injection, &hit[0], &nodes) {
            what
        } else if hit.iter().all(is_cut_off) {
            format!("{nodes} {verb} cut off from the other nodes")
        } else if injection
            .has(|disturbance| matches!(disturbance.links, Links::Cut | Links::CutOff))
        {
            format!("Some links of {nodes} are cut, by {}", fault::spec_without_nodes(injection))
        } else if let Some(participle) = fault::participle(&[injection]) {
            format!("{nodes} {verb} {participle}")
        } else {
            format!("{} begins on {nodes}", fault::spec_without_nodes(injection))
        };
        let doubt =
            if injection.effect() == Effect::Proven { "" } else { ", but that is not proven" };
        format!("{what}{doubt}.")
    }

    fn outage(&self, episode: &Episode<'_>) -> Option<StoryLine> {
        let outage = match episode.failover {
            // Two leaders can hand over without a wait that is worth a sentence.
            Some(failover) => failover.outage.filter(|wait| self.outages.contains(wait))?,
            None => {
                let fault = Interval::of_fault(episode.fault?);
                let during = self.outages.iter().filter(|outage| outage.overlaps(fault));
                *during.max_by_key(|outage| outage.length())?
            }
        };
        let is_bound = self.metrics.counts_lost_writes || outage.to == self.timeline.load_end;
        let bound = if is_bound { "at least " } else { "" };
        let timers = assumptions::changed_timers(&self.run.plan.system.timers);
        let timers = timers.map(|timers| format!(", with {timers}")).unwrap_or_default();
        let text = format!("No write survives for {bound}{}{timers}.", duration(outage.length()));
        // The last write before a fault may precede it by a moment, which would put the effect before its cause.
        let after_fault = outage.from.max(episode.time.from);
        let time = if after_fault - outage.from < SECOND / 20 { after_fault } else { outage.from };
        Some(StoryLine::new(time, text))
    }

    fn takeover(&self, episode: &Episode<'_>, failover: &FailoverCost) -> StoryLine {
        let change = &failover.change;
        let mut text =
            format!("{} is seen to have taken over{}", change.to.node, group_and_epoch(&change.to));
        if let Some(fault) = episode.fault {
            text += &format!(
                ", {} after the fault began",
                duration(change.time.saturating_sub(fault.begin.time))
            );
        }
        let quote = self.quote_near(Milestone::Promotion, &change.to.node, change.time);
        StoryLine { time: change.time, text: text + ".", quote }
    }

    /// Returns the words before the number of writes that a failover has lost, if that is not exact.
    pub(crate) fn bound_of_losses(&self) -> &'static str {
        match self.metrics.lost_writes_max {
            Some(_) => "up to ",
            None if self.metrics.counts_lost_writes => "at least ",
            None => "",
        }
    }

    fn lost_writes(&self, failover: &FailoverCost) -> Option<StoryLine> {
        let first = *failover.lost.first()?;
        let last = *failover.lost.last()?;
        let bound = self.bound_of_losses();
        let writes = counted(failover.lost.len() as u64, "write");
        let old = &failover.change.from.node;
        let is_by_old = |write: &deposed_analysis::Write| write.node == *old;
        let mut own = self
            .timeline
            .lost
            .values()
            .filter(|write| failover.lost.binary_search(&write.time).is_ok());
        // A reply that names no server is known only by the node of its client.
        let who = if own.all(is_by_old) { old } else { "The store" };
        let mut text = format!("{who} acknowledges {bound}{writes} that will be lost");
        if last > failover.change.time {
            text +=
                &format!(", until {} after the takeover", duration(last - failover.change.time));
        } else if last > first {
            text += &format!(", over {}", duration(last - first));
        }
        Some(StoryLine::new(first, text + "."))
    }

    /// Tells what the old leader did beside its successor, the most harmful first.
    fn old_leader_goes_on(
        &self,
        episode: &Episode<'_>,
        failover: &FailoverCost,
    ) -> Option<StoryLine> {
        let old = &failover.change.from.node;
        let new = &failover.change.to.node;
        let is_own_group =
            |overlap: &&deposed_analysis::LeaderOverlap| overlap.group == failover.change.to.group;
        let overlap = self.timeline.leader_overlaps.iter().filter(is_own_group).find(|overlap| {
            overlap.time.overlaps(episode.time)
                && overlap.time.length() > 0
                && overlap.nodes.contains(old)
        });
        // The windows do not say in which group they were.
        let is_own_window = |window: &Interval| match failover.change.to.group {
            None => window.overlaps(episode.time),
            Some(_) => overlap.is_some_and(|overlap| overlap.time.overlaps(*window)),
        };
        let mut dual = self.timeline.dual_leaders.iter();
        if let Some(window) = dual.find(|window| is_own_window(window)) {
            let text = format!("Two nodes serve as leader for {}.", duration(window.length()));
            return Some(StoryLine::new(
                window.from.max(failover.change.time.min(window.to)),
                text,
            ));
        }
        let fenced = self.timeline.fenced.values().filter(|write| write.node == *old);
        let fenced = Vec::from_iter(
            fenced.map(|write| write.time).filter(|&at| episode.time.distance(at) == 0),
        );
        if let Some(&first) = fenced.iter().min() {
            let writes = counted(fenced.len() as u64, "write");
            return Some(StoryLine::new(
                first,
                format!("The resource refuses {writes} sent through {old}."),
            ));
        }
        let overlap = overlap?;
        let has_writes = overlap.writes.iter().any(|(node, _)| node == old);
        let effect =
            if has_writes || !overlap.is_named { "" } else { ", but acknowledges no write" };
        let length = duration(overlap.time.length());
        Some(StoryLine::new(
            overlap.time.from,
            format!("{old} reports leading beside {new} for {length}{effect}."),
        ))
    }

    fn old_leader_finds_out(
        &self,
        episode: &Episode<'_>,
        failover: &FailoverCost,
    ) -> Option<StoryLine> {
        let old = &failover.change.from.node;
        let end = self.old_terms(failover).rfind(|term| term.time.from < episode.time.to)?.time.to;
        let polls = leadership(self.run.history);
        let has_answered = polls.iter().any(|poll| poll.time == end && !poll.silent.contains(old));
        // A status query fails on a node that is paused or down just as on one that has stepped down.
        let is_out = episode.fault.is_some_and(|fault| {
            let disturbance = fault.disturbance_on(old);
            Interval::of_fault(fault).distance(end) == 0
                && disturbance.processes != Default::default()
        });
        if !has_answered || is_out || end > episode.time.to {
            let quote = self.quotes(Milestone::Demotion, old).min_by_key(|quote| quote.time)?;
            let text = format!("Its log suggests that {old} finds out now.");
            return Some(StoryLine { time: quote.time, text, quote: Some(quote) });
        }
        let mut text = format!("{old} no longer reports leading");
        if end > failover.change.time {
            text += &format!(", {} after it was replaced", duration(end - failover.change.time));
        }
        let quote = self.quote_near(Milestone::Demotion, old, end);
        // The poll lags behind the log, in which the next step may follow at once.
        let time = quote.as_ref().map_or(end, |quote| quote.time.min(end));
        Some(StoryLine { time, text: text + ".", quote })
    }

    fn discard(&self, episode: &Episode<'_>, failover: &FailoverCost) -> Option<StoryLine> {
        let last_lost = *failover.lost.last()?;
        let old = &failover.change.from.node;
        let quotes = self.quotes(Milestone::Discard, old);
        let later = quotes.filter(|quote| last_lost <= quote.time && quote.time <= episode.time.to);
        let quote = later.min_by_key(|quote| quote.time)?;
        let text = format!("Its log suggests that {old} now discards those writes.");
        Some(StoryLine { time: quote.time, text, quote: Some(quote) })
    }

    /// Dates the main finding by its witness.
    fn first_evidence(&self, episode: &Episode<'_>) -> Option<StoryLine> {
        let finding = self.main_finding()?;
        if finding.is_loss() {
            // A witness begins with its lost write, which may belong to another failover.
            let lost = episode
                .failover
                .and_then(|failover| failover.lost.first().zip(failover.lost.last()));
            let is_own = |span: &&Interval| {
                lost.is_none_or(|(&first, &last)| {
                    first.saturating_sub(SECOND) <= span.from && span.from <= last
                })
            };
            let time = finding.spans.iter().filter(is_own).map(|span| span.to).min()?;
            return Some(self.proof_of_loss(time));
        }
        let summary = text::sentence(&text::cut(&finding.examples.first()?.summary, 200));
        let crash = self.run.crashes.found.iter().find(|crash| crash.kind == *finding.kind);
        let time = match crash {
            Some(crash) => u64::try_from(crash.time_ns?).ok()?,
            None => finding.spans.first()?.to,
        };
        Some(StoryLine::new(time, summary))
    }

    /// Tells of the read that proves a loss. It may be the last of many that have missed the data.
    fn proof_of_loss(&self, time: u64) -> StoryLine {
        let mut text = String::from("A read proves that acknowledged data has vanished.");
        for ReadBackRecord { began, ended, .. } in ReadBackRecord::all(self.run.history) {
            if (began.time + LATE_PROOF..=ended.time).contains(&time) {
                text += &format!(
                    " The read-back began {} earlier, and gives missing data time to reappear.",
                    duration(time - began.time)
                );
            }
        }
        StoryLine::new(time, text)
    }

    fn quote_near(&self, milestone: Milestone, node: &str, time: u64) -> Option<Quote> {
        let near =
            self.quotes(milestone, node).filter(|quote| quote.time.abs_diff(time) <= LOG_DISTANCE);
        near.min_by_key(|quote| quote.time.abs_diff(time))
    }

    fn quotes(&self, milestone: Milestone, node: &str) -> impl Iterator<Item = Quote> {
        let mut quotes = Vec::new();
        for log in self.milestones.iter().filter(|log| log.node == node) {
            for line in log.lines.iter().filter(|line| Milestone::of(&line.text) == Some(milestone))
            {
                let Some(time) = line.time_ns.and_then(|time| u64::try_from(time).ok()) else {
                    continue;
                };
                let text = text::cut(line.text.trim(), QUOTE_CHARS_MAX);
                quotes.push(Quote { time, log: log_name(log), text });
            }
        }
        quotes.into_iter()
    }
}

/// Describes a fault on the hosts of some `nodes` or on their orchestrator, by its effect on the `first`.
fn strike_on_control_plane(injection: &Injection, first: &str, nodes: &str) -> Option<String> {
    let effect = injection.disturbance_on(first);
    let hosts = if first == nodes { "The host" } else { "Each host" };
    Some(match effect.control_plane {
        ControlPlane::Intact | ControlPlane::CutOff => return None,
        ControlPlane::HostCutOff if effect.links == Links::Intact => {
            format!("{hosts} of {nodes} is cut off from the API server")
        }
        ControlPlane::HostCutOff => {
            format!("{hosts} of {nodes} is cut off from the other hosts and the API server")
        }
        ControlPlane::ApiServerPaused => "The API server is paused".into(),
        ControlPlane::ApiServerSlow => "The API server is slowed down".into(),
        ControlPlane::OperatorPaused => "The operator is paused".into(),
        ControlPlane::OperatorSlow => "The operator is slowed down".into(),
    })
}
