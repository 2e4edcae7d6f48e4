//! Descriptions of a plan: its settings, and the command that repeats it.

use std::collections::BTreeMap;
use std::time::Duration;

use deposed_checkers::Guarantee;
use deposed_core::plan::Plan;

use crate::text;

const LABEL_CHARS_MAX: usize = 80;

/// Names the system, its version and the options that the user set, or their number if they are many.
pub(crate) fn system_label(plan: &Plan) -> String {
    let version = plan.system_version().map_or(String::new(), |version| format!(" {version}"));
    let upgrade = plan.upgrade_version().map_or(String::new(), |version| format!(" → {version}"));
    let name = format!("{}{version}{upgrade}", plan.system.name);
    let options = behavioral_options(&plan.system.set);
    let label = [std::slice::from_ref(&name), &options[..]].concat().join(", ");
    if label.chars().count() <= LABEL_CHARS_MAX || options.is_empty() {
        return text::cut(&label, LABEL_CHARS_MAX);
    }
    let options = text::counted(options.len() as u64, "option");
    format!("{} with {options} set", text::cut(&name, LABEL_CHARS_MAX))
}

/// Formats options as `NAME=VALUE`, leaving out ports, paths and empty values.
pub(crate) fn behavioral_options(options: &BTreeMap<String, String>) -> Vec<String> {
    (options.iter())
        .filter(|(name, _)| name.rsplit(['-', '_']).next() != Some("port"))
        .filter(|(_, value)| !value.is_empty() && !value.starts_with('/'))
        .map(|(name, value)| format!("{name}={value}"))
        .collect()
}

/// Names the image of a build by its reference and its digest.
fn image(build: &deposed_core::StoreBuild) -> Option<String> {
    let reference = build.image.as_ref()?;
    let digest = format!("@sha256:{}", build.sha256);
    Some(format!("{}{digest}", reference.trim_end_matches(&digest)))
}

/// Names a build of the user's own by its checksum, since two of them may report one version.
fn checksum(build: &deposed_core::StoreBuild) -> Option<String> {
    (build.image.is_none() && build.version.is_none()).then(|| format!("{:.12}", build.sha256))
}

/// Lists every setting that can affect the results, apart from the seed.
pub(crate) fn all(plan: &Plan) -> BTreeMap<String, String> {
    let time = |time: Duration| text::duration(time.as_nanos() as u64);
    let system = &plan.system;
    let load = plan.load;
    let upgrade = system.upgrade.as_ref().filter(|_| plan.has_upgrade());
    let others = Vec::from_iter(system.other_images.values().filter_map(image));
    let fixed = [
        ("system", Some(system.name.clone())),
        ("version", plan.system_banner().map(Into::into)),
        ("image", system.build.as_ref().and_then(image)),
        ("other images", (!others.is_empty()).then(|| others.join(", "))),
        ("build", system.build.as_ref().and_then(checksum)),
        ("uploads", system.uploads_sha256.as_ref().map(|sha256| format!("{sha256:.12}"))),
        ("upgrade to", plan.upgrade_version()),
        ("upgrade image", upgrade.and_then(|upgrade| image(upgrade.build.as_ref()?))),
        ("upgrade build", upgrade.and_then(|upgrade| checksum(upgrade.build.as_ref()?))),
        ("workload", Some(plan.workload.name.clone())),
        ("faults", Some(faults(plan))),
        ("fault interval", plan.faults.interval.map(time)),
        ("fault duration", plan.faults.duration.map(time)),
        ("cluster", Some(plan.cluster.origin.clone())),
        ("nodes", Some(plan.cluster.nodes.len().to_string())),
        ("regions", plan.regions.as_ref().map(ToString::to_string)),
        ("clients", Some(load.concurrency.to_string())),
        ("clients on nodes", Some(load.on_nodes.to_string())),
        ("rate", Some(load.rate.map_or("unlimited".into(), |rate| format!("{rate}/s")))),
        (
            if plan.faults.scenario.is_some() { "time limit" } else { "time" },
            Some(time(plan.limits.time)),
        ),
        ("operation timeout", Some(time(plan.limits.op_timeout))),
    ];
    let mut all: BTreeMap<_, _> =
        fixed.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect();
    all.extend(system.options.iter().map(|(k, v)| (format!("option {k}"), v.clone())));
    all.extend(plan.workload.options.iter().map(|(k, v)| (format!("workload {k}"), v.to_string())));
    for (name, value) in serde_json::json!(system.guarantees).as_object().into_iter().flatten() {
        if concerns_workload(name, plan) {
            all.insert(format!("guarantee {name}"), value.to_string().replace('"', ""));
        }
    }
    all
}

/// Returns whether a setting of the guarantees matters to a run. Those of locks and tokens often do not.
fn concerns_workload(setting: &str, plan: &Plan) -> bool {
    let is_about = |guarantee: &Guarantee| guarantee.settings().contains(&setting);
    let is_of_locks =
        setting != "lease" && [Guarantee::MutualExclusion, Guarantee::Fencing].iter().any(is_about);
    !is_of_locks || plan.workload.guarantees.iter().any(is_about)
}

fn faults(plan: &Plan) -> String {
    let mut specs = Vec::from_iter(plan.fault_specs().iter().map(ToString::to_string));
    if plan.faults.faults_are_optional() {
        // A trial of a search has dozens, which differ only in their targets.
        specs = plan.fault_specs().iter().map(|spec| spec.kind.clone()).collect();
        specs.sort_unstable();
        specs.dedup();
    }
    if specs.is_empty() { "none".into() } else { specs.join(", ") }
}

/// Describes the cluster, the load and the faults. A scenario ends before its time limit, so its
/// length is `load_ns`.
pub(crate) fn test_description(plan: &Plan, load_ns: u64) -> String {
    let limit_ns = plan.limits.time.as_nanos() as u64;
    let length = text::duration(if plan.faults.scenario.is_some() { load_ns } else { limit_ns });
    format!(
        "{}; {} workload with {} for {length}; faults: {}.",
        text::counted(plan.cluster.nodes.len() as u64, "node"),
        plan.workload.name,
        text::counted(plan.load.concurrency as u64, "client"),
        faults(plan),
    )
}

/// Returns the original command with its seed and without its output directory. A run that was
/// not defined by flags alone is repeated from its plan.
pub(crate) fn command(plan: &Plan) -> String {
    let is_flag = |word: &str, flag| word.split('=').next() == Some(flag);
    let mut arguments = plan.argv.iter().skip(1);
    if plan.argv.get(1).is_none_or(|c| c != "run") || plan.argv.iter().any(|w| is_flag(w, "--plan"))
    {
        return format!("deposed run --plan {}", plan.id);
    }
    let mut words = vec!["deposed".to_owned()];
    while let Some(word) = arguments.next() {
        if ["--run-dir", "--results", "--seed"].iter().any(|flag| is_flag(word, flag)) {
            if !word.contains('=') {
                arguments.next();
            }
        } else if !word.is_empty()
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_=,:.".contains(c))
        {
            words.push(word.clone());
        } else {
            words.push(deposed_core::quote(word));
        }
    }
    format!("{} --seed {}", words.join(" "), plan.seed)
}

/// Returns the command that tries one of the system's protections, on the store of a run.
pub(crate) fn protection_command(plan: &Plan, protection: &str) -> String {
    let system = &plan.system;
    let mut words =
        vec![if system.locator.is_empty() { system.name.clone() } else { system.locator.clone() }];
    words.extend(system.version.iter().map(|version| format!("--store-version={version}")));
    words.extend(system.path.iter().map(|path| format!("--store-path={}", path.display())));
    words.extend(system.image.iter().map(|image| format!("--store-image={image}")));
    words.extend(system.set.iter().map(|(name, value)| format!("--set={name}={value}")));
    words.push(format!("--protections={protection}"));
    let words = Vec::from_iter(words.iter().map(|word| deposed_core::quote(word)));
    format!("deposed compare {}", words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_limit_of_a_scenario_is_not_its_length() {
        let mut plan = Plan::new("toy", 1);
        let load_ns = 8_000_000_000;
        plan.limits.time = Duration::from_secs(90);
        assert!(test_description(&plan, load_ns).contains(" for 90 s;"));
        plan.faults.scenario = Some(Default::default());
        assert!(test_description(&plan, load_ns).contains(" for 8 s;"));
    }
}
