//! The campaigns that follow up a failed run: its [reduction], which the [reducer] guides and a [remedy] ends, and
//! its plain [repetition].

mod reducer;
pub(crate) mod reduction;
pub(crate) mod remedy;
pub(crate) mod repetition;
mod result;

use std::collections::BTreeSet;

use anyhow::anyhow;
use deposed_analysis::{Results, Severity, Signature};

pub(crate) use self::reducer::{Answer, Origin, Reduction, Unshared};
pub(crate) use self::result::Shrunk;
use crate::Failure;
use crate::campaign::dir::CampaignDir;
use crate::campaign::strategy::Strategy;
use crate::campaign::trial::Record;
use crate::campaign::{Engine, Jobs};
use crate::plan::{Design, Plan, Test, is_same_store};

/// Selects a finding by its anomaly's name or its id, or else the first.
pub(crate) fn select_finding(
    results: &Results,
    wanted: Option<&str>,
) -> Result<Signature, Failure> {
    let findings = results.findings.iter().filter(|found| found.severity != Severity::Permitted);
    let all = Vec::from_iter(findings.map(|found| &found.signature));
    let is_wanted = |signature: &Signature| {
        let forms = [signature.clone(), signature.clone().without_crash_point()];
        wanted.is_none_or(|wanted| forms.iter().any(|form| form.matches(wanted)))
    };
    let selected = all.iter().copied().find(|signature| is_wanted(signature));
    selected.cloned().map(Signature::without_crash_point).ok_or_else(|| {
        let names = Vec::from_iter(all.iter().map(|one| format!("{} ({})", one.anomaly, one.id())));
        Failure::nothing_selected(match &names[..] {
            [] => anyhow!("this run found no anomaly: pass a run that has a finding"),
            _ => anyhow!("--finding must be one of this run's anomalies: {}", names.join(", ")),
        })
    })
}

/// Fetches the store of a plan that is to be run again, and has the trials get the secrets that `design` gave it.
fn prepare(engine: &mut Engine<'_>, plan: &Plan, design: &Design) -> Result<Test, Failure> {
    let test = engine.campaigns.resolve(plan.clone())?;
    engine.campaigns.install(&engine.clusters, test.system.info())?;
    engine.settings.secret_options.clone_from(&design.set);
    Ok(test)
}

/// Returns whether the trials of one resolved plan are trials of the other.
fn is_same_test(a: &Plan, b: &Plan) -> bool {
    let test = |plan: &Plan| (plan.seed, plan.workload.clone(), plan.faults.clone(), plan.load);
    is_same_store(a, b) && test(a) == test(b) && a.limits == b.limits
}

/// Runs a campaign of one series, and tells the user of each trial that ends.
fn run_and_list<S: Strategy>(
    engine: &Engine<'_>,
    dir: &mut CampaignDir<S>,
    describe: impl Fn(&S, &Record) -> String,
) -> Result<(), Failure> {
    let mut listed = BTreeSet::new();
    engine.campaigns.note(&format!("trials in {}", dir.path.join("trials").display()));
    engine.run(dir, Jobs::One, |dir| {
        for record in &dir.records[0] {
            if let Some(outcome) = &record.outcome
                && listed.insert(record.number)
            {
                let why =
                    outcome.failure().map(|failure| format!(": {failure}")).unwrap_or_default();
                let result = describe(&dir.manifest, record);
                engine.campaigns.note(&format!("{:04}  {result}{why}", record.number));
            }
        }
    })
}

const fn in_words(has_recurred: Option<bool>) -> &'static str {
    match has_recurred {
        Some(true) => "recurred",
        Some(false) => "did not recur",
        None => "could not tell",
    }
}
