//! The phrases that the scorecard's page and its terminal form share.

use deposed_analysis::FailOn;
use deposed_analysis::Impact;
use deposed_analysis::validation::{Column, Judgement, TrialGap};
use deposed_checkers::Verdict;

use super::title::failure;
use super::{CrashPointTable, Depth, EntryResult, Scorecard, ScorecardFinding};
use crate::text::{count, counted, list, titles};

const DOUBTS_SHOWN: usize = 3;
/// The reason why an entry has no challenge, if no trial gives one.
pub(crate) const NO_TRIAL: &str = "no valid trial had such a fault at a moment that tests it";

impl Scorecard {
    /// Names the store with its version and the user's options: `nats 2.15.1 (sync=always)`.
    pub(crate) fn store(&self) -> String {
        let mut text = self.system.clone();
        text.extend(self.version.iter().map(|version| format!(" {version}")));
        let set = self.set.iter().map(|(name, value)| format!("{name}={value}"));
        // Most trials do not upgrade, so a finding must not seem to concern the second build.
        let upgrade = self.upgrade_to.iter().map(|version| format!("upgrade target {version}"));
        let details = Vec::from_iter(set.chain(upgrade));
        text.extend((!details.is_empty()).then(|| format!(" ({})", details.join(", "))));
        text
    }

    /// States the result and its scope, without a full stop.
    pub fn title(&self) -> String {
        let mut title = self.result();
        if let families @ [_, ..] = &self.judgement.unsupported_families[..] {
            title += &format!("; not tested on these nodes: {}", list(families));
        }
        title
    }

    /// Names the entries that the search could not fill, with one clause for each family of faults.
    pub fn unfilled(&self) -> Vec<(&str, String)> {
        let mut clauses = Vec::new();
        for family in &self.judgement.guarantees.families {
            let entries = self.judgement.unfilled.iter().filter(|entry| entry.family == *family);
            let titles = titles(entries.map(|entry| entry.guarantee));
            if !titles.is_empty() {
                clauses.push((&**family, format!("no challenge of {titles}")));
            }
        }
        clauses
    }

    /// States the worst finding, or else how much the store withstood.
    fn result(&self) -> String {
        let store = self.store();
        let challenges = counted(self.safety_challenges(), "challenge");
        let mut safe = format!("{store}: no safety violation in {challenges}");
        if let broken @ 1.. = self.waived_and_broken().count() as u64 {
            safe += &format!(", apart from {} that it waives", counted(broken, "guarantee"));
        }
        let doubt =
            self.judgement.doubts.first().filter(|doubt| doubt.gap.impact == Impact::Safety);
        let is_in_doubt = doubt.is_some();
        if let Some(doubt) = doubt {
            safe = format!("{store}: trial {} leaves its safety in doubt", doubt.trial);
        }
        if let Some(worst) = self.findings.first() {
            let what = format!("{}, which {}", failure(&worst.signature), worst.takes_phrase());
            return match worst.impact {
                Impact::Safety => format!("{store} {what}"),
                Impact::Availability if is_in_doubt => format!("{safe}, and it {what}"),
                Impact::Operations if is_in_doubt => format!("{safe}, and a node {what}"),
                Impact::Availability => format!("{safe}, but it {what}"),
                Impact::Operations => format!("{safe}; at worst, a node {what}"),
            };
        }
        match (self.verdict(), self.judgement.doubts.first()) {
            (_, Some(doubt)) => format!("{store} is in doubt: {}", clause(doubt)),
            (Verdict::Valid, _) => safe,
            _ => format!("{store} was not tested enough for a verdict, with {challenges} so far"),
        }
    }

    /// Says why the validation would not be `valid` even without its findings, if that is so.
    pub fn shortfall(&self) -> Option<String> {
        // A node that stays down is no news beside the finding that says why.
        let fail_on = if self.findings.is_empty() { FailOn::Any } else { FailOn::Availability };
        let doubt =
            self.judgement.doubts.first().filter(|doubt| fail_on.includes(doubt.gap.impact));
        match (self.judgement.verdict_apart_from_findings(fail_on), self.verdict(), doubt) {
            (Verdict::Valid, ..) => None,
            (_, Verdict::Unknown, _) => Some(self.title()),
            (.., Some(doubt)) => Some(clause(doubt)),
            _ => Some("apart from its findings, the store was not tested enough".into()),
        }
    }

    /// Explains why the search is incomplete, in whole sentences.
    pub(crate) fn caveats(&self) -> Vec<String> {
        let Judgement { interrupted, unplayed_baseline, untested_families, doubts, .. } =
            &self.judgement;
        let mut sentences =
            Vec::from_iter(interrupted.iter().map(|by| format!("The search was stopped by {by}.")));
        for (count, why) in [
            (unplayed_baseline.open, "The search did not reach"),
            (unplayed_baseline.failed, "Trials that failed prevented"),
        ] {
            let experiments = counted(count, "experiment");
            sentences.extend((count > 0).then(|| format!("{why} {experiments} of the baseline.")));
        }
        if !untested_families.is_empty() {
            sentences.push(format!("No valid trial had: {}.", untested_families.join(", ")));
        }
        let open = self.judgement.unchallenged();
        let open = Vec::from_iter(
            open.filter(|entry| !untested_families.iter().any(|own| own == entry.1)),
        );
        for (guarantee, family, why) in open.iter().take(DOUBTS_SHOWN) {
            let title = guarantee.title();
            sentences.push(if *family == Column::NoFaults.title() {
                let why = why.unwrap_or("no valid trial had a workload for it");
                format!("\"{title}\" was not tested without faults: {why}.")
            } else {
                format!("\"{title}\" was not challenged by {family}: {}.", why.unwrap_or(NO_TRIAL))
            });
        }
        if let more @ 1.. = open.len().saturating_sub(DOUBTS_SHOWN) {
            sentences.push(format!("The table shows {more} more such entries."));
        }
        let needs_time =
            unplayed_baseline.open > 0 || self.judgement.unchallenged().next().is_some();
        if self.verdict() == Verdict::Unknown && needs_time {
            sentences.push("To test the rest, use --resume with a larger --budget.".into());
        }
        // The title of an `unknown` validation names the first doubt.
        let named = usize::from(self.verdict() == Verdict::Unknown);
        for (gaps, skipped, label) in [
            (doubts, named, "In doubt"),
            (&self.judgement.seen_once, 0, "Unexplained"),
            (&self.judgement.stalls, 0, "Not counted as a violation"),
        ] {
            let shown = gaps.iter().take(DOUBTS_SHOWN).skip(skipped);
            sentences.extend(shown.map(|gap| format!("{label}: {}.", clause(gap))));
            if let more @ 1.. = gaps.len().saturating_sub(DOUBTS_SHOWN) {
                sentences.push(format!("{label}: {more} more."));
            }
        }
        let is_mixed = |(_, family, entry): (_, &str, &EntryResult)| {
            family == Column::Mixes.title()
                && matches!(entry, EntryResult::Violated { .. } | EntryResult::InDoubt { .. })
        };
        if self.judgement.guarantees.entries().any(is_mixed) {
            sentences.push(
                "What happened under random mixes may need only one of the families of faults, even \
                 one under which the guarantee held in other trials."
                    .into(),
            );
        }
        sentences
    }

    /// Sums up the coverage in a few lines, each with a label.
    pub(crate) fn depth_lines(&self) -> [(&'static str, String); 3] {
        let Depth { injections, moves, moves_tried, .. } = self.depth;
        let sizes = Vec::from_iter(self.depth.cluster_sizes.iter().map(ToString::to_string));
        let mut trials =
            format!("{} in {}", counted(self.trials, "trial"), clock_time(self.elapsed_seconds));
        if !sizes.is_empty() {
            trials +=
                &format!(", on {} node{}", list(&sizes), if sizes == ["1"] { "" } else { "s" });
        }
        let earlier =
            if self.depth.continues_earlier { ", counting earlier validations" } else { "" };
        let mut faults = format!(
            "{}, {}; at least {moves_tried} of {moves} combinations of a fault and a target{earlier}",
            counted(self.depth.experiments, "finished experiment"),
            counted(injections, "proven injection"),
        );
        if self.depth.operator_calls > 0 {
            faults +=
                &format!("; an operator was needed {}", counted(self.depth.operator_calls, "time"));
        }
        if !self.depth.flips.is_empty() {
            let flips = self.depth.flips.values().copied();
            faults += &format!(
                "; {} in {} of file, at least {} in each",
                counted(flips.clone().map(u64::from).sum(), "flipped bit"),
                counted(flips.len() as u64, "kind"),
                flips.min().unwrap_or(0),
            );
        }
        let points = self.depth.crash_points.describe(earlier);
        [("Trials", trials), ("Faults", faults), ("Crash points", points)]
    }

    /// Returns the number by which the page refers to the finding with one of the [`table_ids`](super::table_ids), from 1.
    pub(crate) fn number_of(&self, id: &str) -> Option<usize> {
        Some(super::table_ids(&self.findings).iter().position(|own| own == id)? + 1)
    }
}

/// Says what a trial could not judge, without the raw error.
pub(crate) fn clause(TrialGap { trial, gap, once_in }: &TrialGap) -> String {
    let rate = once_in.map(|tries| format!(" (seen once in {tries} tries)"));
    format!("in trial {trial}, {}{}", gap.brief(), rate.unwrap_or_default())
}

impl CrashPointTable {
    fn describe(&self, earlier: &str) -> String {
        let mut text = format!(
            "{} of {} done for {}{earlier}",
            count(self.rows_done),
            counted(self.rows, "row"),
            counted(self.points, "crash point")
        );
        if let given_up @ 1.. = self.rows - self.rows_done - self.rows_open {
            text += &format!("; {} given up", count(given_up));
        }
        if self.rows_open > 0 {
            let time = clock_time(self.open_seconds);
            text += &format!("; the rest would take one job {time}, with --resume --budget full");
        }
        if !self.unsurveyed.is_empty() {
            text += &format!("; not yet listed: {}", list(&self.unsurveyed));
        }
        text
    }
}

impl ScorecardFinding {
    /// Lists the workload and the faults: `set workload on 3 nodes; kill:victim after rename log.#`.
    pub(crate) fn conditions(&self) -> String {
        let faults = if self.faults.is_empty() { "no fault".into() } else { list(&self.faults) };
        let rounds = match self.rounds {
            0 | 1 => String::new(),
            rounds => format!(", up to {rounds} times in a row"),
        };
        let nodes = counted(self.nodes as u64, "node");
        format!("{} workload on {nodes}; {faults}{rounds}", self.workload)
    }

    /// Says which settings the finding had, and whether it occurs without them.
    pub(crate) fn settings_phrase(&self) -> String {
        let set =
            Vec::from_iter(self.settings.iter().map(|(name, value)| format!("{name}={value}")));
        let set = set.join(", ");
        let rate = self.with_defaults;
        match (rate.hits, rate.runs) {
            _ if set.is_empty() => "none changed by the search".into(),
            (_, 0) => format!("{set}; whether it also occurs with the defaults is not known"),
            (0, runs) => {
                format!("{set}; not seen with the defaults in {}", counted(runs.into(), "run"))
            }
            _ => format!("{set}; also occurs with the defaults, in {rate}"),
        }
    }

    /// Says how bad it is and what it takes: `safety; takes one ordinary fault`.
    pub(crate) fn weight(&self) -> String {
        format!("{}; {}", self.impact, self.takes_phrase())
    }

    fn takes_phrase(&self) -> String {
        match &self.families[..] {
            [_, ..] if !self.reduced => {
                format!("was seen under {} (cause not narrowed down)", list(&self.families))
            }
            _ => format!("takes {}", self.takes.phrase()),
        }
    }

    /// Says how often the finding recurred.
    pub(crate) fn rate_phrase(&self) -> String {
        let repeats = match (self.repeats.hits, self.repeats.runs) {
            (_, 0) => "not tried again".into(),
            (0, runs) => format!("did not recur in {}", counted(runs.into(), "run")),
            _ => format!("recurred in {}", self.repeats),
        };
        match self.sightings {
            0 => repeats,
            trials => format!("seen in {}; on its own, {repeats}", counted(trials as u64, "trial")),
        }
    }
}

/// Formats seconds as `45 s`, `3 min 20 s` or `2 h 5 min`.
pub(crate) fn clock_time(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, 0) => format!("{minutes} min"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, 0, _) => format!("{hours} h"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
}
