//! Gathers the parts of a validation's scorecard. Its table and its verdict are decided in
//! [`deposed_analysis::validation`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use deposed_analysis::validation::{CheckedTrial, Column, Judgement, Scope, UnplayedBaseline};
use deposed_analysis::{
    Conditions, FindingRecord, FindingSummary, Gap, RunSummary, Severity, percentile,
};
use deposed_checkers::{AnomalyKind, Guarantee, Verdict};
use deposed_core::scenario::{Scenario, Step};
use deposed_core::{Effect, FaultFamily, FaultSpec, quote};
use deposed_nemeses::AT_CRASH_POINTS;
use deposed_report::scorecard::{
    self, CrashPointTable, Depth, Failovers, Omission, SCORECARD_SCHEMA, Scorecard,
};

use super::baseline::{self, ExperimentStatus};
use super::cluster::UsableFault;
use super::controls::ControlResults;
use super::coverage::Coverage;
use super::crash_points::{self, Site};
use super::findings::{FindingGroup, causes_in, group};
use super::manifest::Manifest;
use super::reduction::{Investigation, investigate};
use super::store::Store;
use crate::campaign::trial::{End, Purpose, Record, Topic};

/// The inputs of the scorecard of a validation, finished or not.
pub(super) struct Scoring<'a> {
    pub(crate) store: &'a Store,
    pub(crate) manifest: &'a Manifest,
    pub(crate) records: &'a [Record],
    pub(super) controls: Option<ControlResults>,
    /// The validation's directory, as the user would type it.
    pub(crate) path: &'a Path,
    /// The flags that `deposed run` needs besides a plan, such as the cluster.
    pub(crate) run_flags: &'a [String],
}

impl Scoring<'_> {
    /// Builds the scorecard. `interrupted` is the reason why the validation has not run to its end.
    pub(crate) fn scorecard(&self, elapsed: Duration, interrupted: Option<String>) -> Scorecard {
        let plan = &self.manifest.plan;
        let groups = group(self.records, self.store);
        let findings = Vec::from_iter(groups.iter().map(|group| self.describe(group)));
        let ids = scorecard::table_ids(&findings);
        let trials =
            self.records.iter().filter_map(|record| result(self.store, record, &groups, &ids));
        let trials = Vec::from_iter(trials);
        let mut judgement = Judgement::new(&self.scope(), &trials, interrupted);
        for ((group, finding), id) in groups.iter().zip(&findings).zip(&ids) {
            let ended = group.ended_by_probes();
            for (trial, columns) in group.possible_columns(finding.reduced) {
                let uses_power_switch = self.store.uses_power_switch;
                judgement.guarantees.suspect(id, &ended, &columns, trial, uses_power_switch);
            }
        }
        let mut hosts = Vec::new();
        if !plan.cluster.is_embedded() {
            hosts.extend(
                plan.cluster.machines().iter().map(|node| format!("{} ({})", node.name, node.addr)),
            );
        }
        let unmet_needs = self.runs().flat_map(|run| run.unsupported.keys());
        let unsupported_faults =
            unmet_needs.filter(|need| !need.ends_with(AT_CRASH_POINTS)).cloned().collect();
        Scorecard {
            schema: SCORECARD_SCHEMA,
            system: plan.system.name.clone(),
            upgrade_to: self
                .runs()
                .find_map(|run| run.upgraded_to.clone())
                .or(plan.upgrade_version()),
            version: self
                .runs()
                .find_map(|run| run.version.clone())
                .or(plan.system.version.clone()),
            build: self.runs().find_map(|run| run.build.clone()),
            set: plan.system.set.clone(),
            hosts,
            regions: plan.regions.clone(),
            unsupported_faults,
            deposed: plan.deposed.clone(),
            started: plan.created,
            budget_seconds: self.manifest.clock.budget.as_secs(),
            elapsed_seconds: elapsed.as_secs(),
            trials: trials.len() as u64,
            judgement,
            findings,
            declared: plan.system.guarantees.clone(),
            declined_faults: plan.system.declined_faults.clone(),
            has_client_retries: plan.system.has_client_retries,
            has_service: self.store.has_service,
            alternatives: self.alternatives(),
            waived_anomalies: self.waived_anomalies(),
            failovers: self.failovers(),
            timers: plan.system.timers.clone(),
            depth: self.depth(),
            left_out: self.left_out(),
        }
    }

    fn describe(&self, finding: &FindingGroup<'_>) -> scorecard::ScorecardFinding {
        let investigation = investigate(finding, self.records, self.store);
        let remedy = investigation.remedy(finding, self.records, self.store);
        let Investigation { simplest: record, reduction, .. } = investigation;
        let (_, rounds) = record.round();
        let played = steps_that_show(finding, record).unwrap_or_default();
        let suspects = finding.suspects_shared_with(finding.later_occurrences());
        let names_all = record.number != finding.first.number
            || suspects.iter().all(|suspect| self.store.is_bulk_load(&suspect.fault));
        let is_suspect =
            |name: &str| names_all || suspects.iter().any(|suspect| suspect.fault == name);
        // A step that moves the leadership may have needed no pause, and a bulk load is no fault.
        let applied =
            Vec::from_iter(record.checked_run().into_iter().flat_map(|run| run.applied()));
        let has_struck = |name: &str| applied.iter().any(|injection| injection.fault == name);
        let family = |name: &str| {
            let is_cause = is_suspect(name) && has_struck(name) && !self.store.is_bulk_load(name);
            is_cause.then(|| self.store.family_of(name))
        };
        let causes = Vec::from_iter(played.steps().filter_map(Step::cause));
        let faults = distinct(causes.iter().filter(|spec| family(&spec.kind).is_some()));
        // Causes were added before their consequences.
        let symptoms =
            distinct(finding.occurrences.iter().map(|(_, violation)| &violation.signature.anomaly));
        let found_after = finding.first.outcome.as_ref().map(|outcome| outcome.ended_after);
        let config = &record.trial.config;
        let workload = match (&finding.main.workload, &config.workloads[..]) {
            (Some(workload), _) | (None, [workload]) => workload.clone(),
            _ => "mixed".into(),
        };
        let run = format!("trials/{:04}", record.number);
        let plan = format!("--plan={}", self.path.join(&run).display());
        let flags = [&plan].into_iter().chain(self.run_flags).map(|flag| quote(flag));
        let seen = finding.violation_in(record).unwrap_or(finding.main);
        let described = scorecard::ScorecardFinding {
            summary: self.summarize(finding, record, &faults),
            title: String::new(),
            takes: finding.faults_needed(self.store),
            symptoms,
            occurrence: record.outcome.iter().map(|outcome| example(seen, &outcome.run)).collect(),
            first_trial: finding.key().trial,
            position_in_trial: finding.key().position,
            found_after_seconds: found_after.unwrap_or_default().as_secs(),
            workload,
            nodes: config.nodes,
            faults,
            rounds,
            families: finding.suspects().iter().map(|column| column.title().into()).collect(),
            settings: config.settings.clone(),
            reduced: reduction.is_complete,
            repeats: reduction.recurrences,
            with_defaults: reduction.with_defaults,
            remedy: remedy.map(|remedy| remedy.result()),
            report: Some(format!("{run}/report.html")),
            command: format!("deposed run {}", Vec::from_iter(flags).join(" ")),
        };
        scorecard::ScorecardFinding {
            title: described.word_title(&played, seen, family),
            ..described
        }
    }

    /// Summarizes a finding that is put down to some faults of its `simplest` trial.
    fn summarize(
        &self,
        finding: &FindingGroup<'_>,
        simplest: &Record,
        faults: &[FaultSpec],
    ) -> FindingSummary {
        let with_family = |name: &str| (name.to_owned(), self.store.family_of(name));
        let faults = BTreeMap::from_iter(faults.iter().map(|spec| with_family(&spec.kind)));
        let conditions = |record: &Record| {
            // Stress values are drawn anew for every trial, so no mark would ever hold for them again.
            let mut settings = record.trial.config.settings.clone();
            settings.retain(|name, value| self.store.is_alternative(name, value));
            Conditions { workload: None, settings, faults: faults.clone() }
        };
        let mut seen_under = BTreeSet::from([finding.first, simplest].map(conditions));
        for (record, violation) in finding.later_occurrences() {
            let mut own = conditions(record);
            let causes = causes_in(record, violation);
            // An occurrence that had none of those faults was merged on a guess, and may be another defect.
            if !faults.is_empty()
                && !causes.iter().any(|cause| own.has_fault_like(&cause.fault, cause.family))
            {
                let mut suspects =
                    record.played().map_or(causes, |played| played.suspects(violation));
                suspects.retain(|suspect| !self.store.is_bulk_load(&suspect.fault));
                own.faults = suspects.iter().map(|suspect| with_family(&suspect.fault)).collect();
            }
            seen_under.insert(own);
        }
        FindingSummary {
            impact: finding.impact(self.store),
            sightings: 1 + distinct(finding.later_occurrences().map(|(record, _)| &record.number))
                .len(),
            seen_under,
            ..FindingSummary::new(finding.signature(), Severity::Violation)
        }
    }

    fn alternatives(&self) -> Vec<String> {
        let checked = self.records.iter().filter(|record| record.verdict().is_some());
        let mut tried =
            BTreeSet::from_iter(checked.flat_map(|record| &record.trial.config.settings));
        tried.retain(|(name, value)| self.store.is_alternative(name, value));
        tried.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    fn waived_anomalies(&self) -> BTreeMap<String, BTreeMap<String, u64>> {
        let mut by_waiver = BTreeMap::<_, BTreeMap<_, _>>::new();
        for record in self.records.iter().filter(|record| record.verdict().is_some()) {
            for finding in record.checked_run().iter().flat_map(|run| &run.findings) {
                if let Some(waiver) = &finding.waiver
                    && !is_waived_by_workload(self.store, record, finding)
                {
                    let counts = by_waiver.entry(waiver.clone()).or_default();
                    *counts.entry(finding.signature.anomaly.clone()).or_default() += finding.count;
                }
            }
        }
        by_waiver
    }

    /// Returns what can be tested here. Only a `valid` trial can show that something cannot.
    fn scope(&self) -> Scope {
        let valid = || self.checked().filter(|(verdict, _)| *verdict == Verdict::Valid);
        let works =
            |need: &String| valid().all(|(_, outcome)| !outcome.unsupported.contains_key(need));
        let columns = self.columns(works);
        let unsupported = &self.columns(|_| true) - &columns;
        let count = |status| baseline::experiments(status, self.store, self.records).len() as u64;
        let baseline = UnplayedBaseline {
            open: count(ExperimentStatus::Open),
            failed: count(ExperimentStatus::Failed),
        };
        Scope { unsupported, baseline, ..scope(self.store, columns, &self.coverage()) }
    }

    /// Returns the columns of the faults whose needs are met.
    fn columns(&self, works: impl Fn(&String) -> bool) -> BTreeSet<Column> {
        let mut columns = BTreeSet::from([Column::NoFaults]);
        for fault in &self.store.clusters[0].faults {
            if fault.has_column() && works(&fault.name) {
                columns.insert(Column::Family(fault.family));
            }
            if fault.at_crash_points && works(&format!("{}{AT_CRASH_POINTS}", fault.name)) {
                columns.insert(Column::CrashPoints);
            }
        }
        if self.shows_no_crash_points() {
            columns.remove(&Column::CrashPoints);
        }
        columns
    }

    /// Whether every site has been surveyed without the store passing any point.
    fn shows_no_crash_points(&self) -> bool {
        let coverage = self.coverage();
        let sites = Site::all(&self.store.clusters[0]);
        !sites.is_empty() && sites.iter().all(|site| coverage.has_no_points(&site.name()))
    }

    fn coverage(&self) -> Coverage {
        self.manifest.earlier.clone().with(self.records)
    }

    fn crash_point_table(&self, coverage: &Coverage) -> CrashPointTable {
        let cluster = &self.store.clusters[0].usable(self.records);
        let rows = crash_points::rows(cluster, coverage, self.store.timers);
        let done = rows.iter().filter(|row| coverage.attempts(&row.name).finished > 0);
        let open = rows.iter().filter(|row| coverage.attempts(&row.name).is_open());
        let sites = Site::all(cluster).into_iter().map(Site::name);
        CrashPointTable {
            points: BTreeSet::from_iter(rows.iter().map(|row| &row.point)).len() as u64,
            rows: rows.len() as u64,
            rows_done: done.count() as u64,
            rows_open: open.clone().count() as u64,
            open_seconds: open.map(|row| row.time).sum::<Duration>().as_secs(),
            unsurveyed: sites.filter(|site| coverage.attempts(site).finished == 0).collect(),
        }
    }

    fn failovers(&self) -> Option<Failovers> {
        let baseline = self.records.iter().filter(|record| {
            matches!(record.trial.purpose, Purpose::Baseline | Purpose::Challenges)
        });
        let outcomes = baseline.filter_map(Record::checked_run);
        let outcomes = outcomes.filter(|outcome| !outcome.failover_ns.is_empty());
        let mut times =
            Vec::from_iter(outcomes.clone().flat_map(|outcome| &outcome.failover_ns).copied());
        times.sort_unstable();
        Some(Failovers {
            count: times.len() as u64,
            median_ns: percentile(&times, 50)?,
            longest_ns: *times.last()?,
            lost_writes: outcomes.filter_map(lost_writes).reduce(|a, b| a + b),
        })
    }

    fn depth(&self) -> Depth {
        let coverage = self.coverage();
        let all = self.runs().flat_map(|run| &run.injections);
        let moves = self
            .faults()
            .flat_map(|fault| fault.targets.iter().map(|&target| fault.move_name(target)));
        let moves = BTreeSet::from_iter(moves);

        let sizes = self
            .records
            .iter()
            .filter(|record| record.verdict().is_some())
            .map(|record| record.trial.config.nodes);
        Depth {
            injections: all.filter(|injection| injection.effect == Effect::Proven).count() as u64,
            moves_tried: coverage.proven(Topic::Move).filter(|tried| moves.contains(*tried)).count()
                as u64,
            moves: moves.len() as u64,
            experiments: self.records.iter().map(Record::finished_experiments).sum::<usize>()
                as u64,
            operator_calls: self.records.iter().map(Record::operator_calls).sum::<usize>() as u64,
            crash_points: self.crash_point_table(&coverage),
            flips: coverage.flips(),
            cluster_sizes: BTreeSet::from_iter(sizes).into_iter().collect(),
            continues_earlier: !self.manifest.earlier.counts.is_empty(),
        }
    }

    /// Lists what the validation has not tested, and why.
    fn left_out(&self) -> Vec<Omission> {
        let mut omissions =
            Vec::from_iter(self.controls.iter().flat_map(ControlResults::omissions));
        omissions.extend_from_slice(&self.store.left_out);
        omissions.extend(self.faults_left_out());
        let unanswered =
            baseline::experiments(ExperimentStatus::Unanswered, self.store, self.records);
        omissions.extend(omission("experiment", unanswered, "not finished in two trials"));
        omissions.extend(omission("workload", self.workloads_left_out(), "in no conclusive trial"));
        omissions.extend(self.spoiled_trials());
        omissions.extend(self.blind_spots());
        omissions
    }

    fn faults_left_out(&self) -> Vec<Omission> {
        let mut unsupported = BTreeSet::new();
        let mut by_reason = BTreeMap::<_, BTreeSet<_>>::new();
        for (fault, reason) in self.runs().flat_map(|run| &run.unsupported) {
            if unsupported.insert(fault) {
                by_reason.entry(reason).or_default().insert(fault.clone());
            }
        }
        let mut unproven = BTreeSet::new();
        let mut untried = BTreeSet::new();
        for fault in self.faults().filter(|fault| !unsupported.contains(&fault.name)) {
            let all = self.runs().flat_map(|run| &run.injections);
            let own = Vec::from_iter(all.filter(|injection| injection.fault == fault.name));
            if own.is_empty() {
                untried.insert(fault.name.clone());
            } else if own.iter().all(|injection| injection.effect != Effect::Proven) {
                unproven.insert(fault.name.clone());
            }
        }
        let mut omissions = Vec::new();
        for (reason, faults) in by_reason {
            omissions.extend(omission("fault", faults, reason));
        }
        omissions.extend(omission("fault", unproven, "tried, but never seen to take effect"));
        omissions.extend(omission("fault", untried, "not reached in the time"));
        omissions
    }

    fn workloads_left_out(&self) -> BTreeSet<String> {
        let mut names =
            BTreeSet::from_iter(self.store.workloads.iter().map(|workload| workload.name.clone()));
        for record in self.records.iter().filter(|record| record.is_conclusive()) {
            names.retain(|name| !record.trial.config.workloads.contains(name));
        }
        names
    }

    fn spoiled_trials(&self) -> Vec<Omission> {
        let mut by_reason = BTreeMap::<_, BTreeSet<_>>::new();
        for record in self.records {
            if let Some(reason) = why_spoiled(record) {
                by_reason.entry(reason).or_default().insert(record.number.to_string());
            }
        }
        by_reason
            .into_iter()
            .filter_map(|(reason, trials)| omission("trial", trials, reason))
            .collect()
    }

    /// Lists what more time would not have tested either.
    fn blind_spots(&self) -> Vec<Omission> {
        let mut omissions = Vec::new();
        let mut omit =
            |what: &str, why: &str| omissions.push(Omission { what: what.into(), why: why.into() });
        let unseen = "the store showed none; writes through mmap or io_uring are invisible, \
                      and those to files under `logs` do not count";
        if self.shows_no_crash_points() {
            omit("crash points", unseen);
        } else if self.scope().writes_unseen {
            omit("crash points amid clients' writes", unseen);
        }
        if self.faults().any(|fault| fault.family == FaultFamily::PowerLoss) {
            let why = "the disk model keeps an unsynced directory entry once any file is synced, \
                       and keeps overwritten blocks when their sync fails";
            omit("some losses on disk", why);
        }
        if self.manifest.plan.system.orchestrator.is_some() {
            omit(
                "restarts within storms, and crash points of the first start",
                "the orchestrator decides when a container starts",
            );
        }
        let waits = Vec::from_iter(self.records.iter().flat_map(Record::snapshot_waits));
        if !waits.is_empty() && !waits.contains(&true) {
            let why = "every wait for enough writes was given up, so perhaps no node needed a \
                       snapshot; lower `snapshot_after` together with the store's `stress` values";
            omit("catching up from a snapshot", why);
        }
        omissions
    }

    /// The runs of the trials that have a verdict.
    fn runs(&self) -> impl Iterator<Item = &RunSummary> {
        self.checked().map(|(_, run)| run)
    }

    fn faults(&self) -> impl Iterator<Item = &UsableFault> {
        self.store.clusters[0].faults.iter()
    }

    /// The trials that have a verdict.
    fn checked(&self) -> impl Iterator<Item = (Verdict, &RunSummary)> {
        self.records.iter().filter_map(|record| Some((record.verdict()?, record.checked_run()?)))
    }
}

/// Returns the steps of a trial that are worth naming as the way to a finding.
fn steps_that_show(finding: &FindingGroup<'_>, record: &Record) -> Option<Scenario> {
    let played = record.played()?;
    let violation = finding.violation_in(record);
    if matches!(record.trial.purpose, Purpose::Reduction { .. }) {
        let (round, _) = record.round();
        return played.within(0..round, violation);
    }
    // A trial of the search has many experiments, of which only the one around the violation matters.
    let violation = violation.unwrap_or(finding.main);
    played.within(played.experiments_around(violation, 0), Some(violation))
}

/// Describes a finding in one run. The run's title has the figures, but only of its worst anomaly.
fn example(found: &FindingRecord, run: &RunSummary) -> String {
    let anomaly = &found.signature.anomaly;
    if run.findings.first().is_none_or(|worst| worst.signature == found.signature) {
        return run.title.clone();
    }
    format!("{} of {anomaly}", deposed_report::counted(found.count, "case"))
}

/// Returns each item once, in the order of first appearance.
fn distinct<'a, T: Ord + Clone + 'a>(items: impl Iterator<Item = &'a T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| seen.insert(*item)).cloned().collect()
}

/// Returns the omission of some things of one kind, unless there are none.
fn omission(noun: &str, names: BTreeSet<String>, why: &str) -> Option<Omission> {
    if names.is_empty() {
        return None;
    }
    Some(Omission::of(noun, &Vec::from_iter(names), Gap::new(why).reason))
}

/// Says why a trial has told nothing about the store, if that is so.
fn why_spoiled(record: &Record) -> Option<&str> {
    match record.end()? {
        // A reduction tries what may be too little, such as a partition of one node.
        End::Unsupported { .. } if matches!(record.trial.purpose, Purpose::Reduction { .. }) => {
            None
        }
        End::Unsupported { reason } | End::Failed { reason } | End::NeverServed { reason } => {
            Some(reason)
        }
        _ if record.was_starved() => {
            Some("the machine was too busy to tell whether the store recovered in time")
        }
        End::Checked { verdict: Verdict::Unknown } => {
            let run = record.checked_run().filter(|run| run.unjudged.is_empty())?;
            Some(run.gaps.first().map_or(&run.title, |gap| &gap.reason))
        }
        _ => None,
    }
}

/// Returns the least number of writes that a trial lost, in all its workloads, if any can tell.
fn lost_writes(outcome: &RunSummary) -> Option<u64> {
    let is_loss =
        |finding: &&FindingRecord| AnomalyKind::from(finding.signature.anomaly.as_str()).is_loss();
    let seen = outcome.findings.iter().filter(is_loss).map(|loss| loss.count).max();
    outcome.lost_writes.or(seen)
}

/// Returns whether an anomaly was waived only because its resource ignores tokens, which says nothing about the
/// fencing that the store promises.
fn is_waived_by_workload(store: &Store, record: &Record, found: &FindingRecord) -> bool {
    let is_in_trial = |name| record.trial.config.workloads.contains(name);
    found.waiver == Some(Guarantee::Fencing.name())
        && !store.waived.contains(&Guarantee::Fencing)
        && store.workloads.iter().any(|own| own.ignores_tokens && is_in_trial(&own.name))
}

/// Returns the scope of a table with some columns.
pub(super) fn scope(store: &Store, columns: BTreeSet<Column>, coverage: &Coverage) -> Scope {
    let site = Site::taking_writes(&store.clusters[0]).name();
    let guarantees = store.guarantees();
    let waived = store.waived.clone();
    let writes_unseen = coverage.has_no_points(&site);
    Scope {
        columns,
        guarantees,
        waived,
        waived_under: store.probes.by_family.clone(),
        writes_unseen,
        ..Scope::default()
    }
}

/// Returns the judgement of a scorecard, without the ids of its findings.
pub(super) fn judgement(store: &Store, scope: &Scope, records: &[Record]) -> Judgement {
    let trials =
        Vec::from_iter(records.iter().filter_map(|record| result(store, record, &[], &[])));
    Judgement::new(scope, &trials, None)
}

/// Returns what the judgement needs of a trial that has a verdict. Each violation refers to the
/// finding that it was counted for.
fn result<'a>(
    store: &Store,
    record: &'a Record,
    groups: &[FindingGroup<'_>],
    ids: &[String],
) -> Option<CheckedTrial<'a>> {
    let verdict = record.verdict()?;
    let run = record.checked_run()?;
    let id = |found: &FindingRecord| {
        let own = groups.iter().zip(ids).find(|(group, _)| group.has(found));
        own.map_or_else(|| found.signature.id(), |(_, id)| id.clone())
    };
    Some(CheckedTrial {
        number: record.number,
        verdict,
        promises_less: store.has_alternatives(&record.trial.config.settings)
            || run.findings.iter().any(|found| is_waived_by_workload(store, record, found)),
        was_alone: record.trial.is_alone,
        replay_of: record.replay_of(),
        replayed_experiment: record.replayed_experiment(),
        rounds: record.replay_of().map_or(1, |_| record.rounds_played()),
        is_unreplicated: store.is_unreplicated(record.trial.config.nodes),
        run,
        finding_ids: run.findings.iter().map(id).collect(),
    })
}
