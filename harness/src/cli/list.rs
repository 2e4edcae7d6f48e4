//! `deposed list`: shows the contents of the registry.

use clap::ValueEnum;
use deposed_checkers::{Guarantees, MODELS};
use deposed_core::Obstacle;
use deposed_report::wrap;

use super::out;
use crate::{Failure, Registry, exit};

/// List the available systems, workloads, faults and models.
#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Show one topic in detail
    #[arg(value_enum)]
    topic: Option<Topic>,
    /// Show only this entry of the topic
    name: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Topic {
    Systems,
    Workloads,
    Faults,
    Models,
}

/// A name, its one-line description, and lines of detail.
type Entry = (String, String, Vec<String>);

pub(super) fn main(args: &Args, registry: &Registry) -> Result<u8, Failure> {
    let mut text = String::new();
    for &topic in
        Topic::value_variants().iter().filter(|&&topic| args.topic.is_none_or(|only| only == topic))
    {
        let (heading, mut entries) = match topic {
            Topic::Systems => ("systems (deposed run SYSTEM)", systems(registry)?),
            Topic::Workloads => ("workloads (--workload NAME)", workloads(registry)),
            Topic::Faults => ("faults (--faults FAULT[:TARGET],…)", faults(registry)),
            Topic::Models => ("models (deposed check FILE --model NAME)", models()),
        };
        if let Some(name) = &args.name {
            entries.retain(|entry| entry.0 == *name);
            if entries.is_empty() {
                return Err(Failure::nothing_selected(anyhow::anyhow!(
                    "`{name}` is not among the {heading}"
                )));
            }
        }
        text += &format!("{heading}\n");
        if args.topic.is_none() && matches!(topic, Topic::Faults | Topic::Models) {
            for row in entries.chunks(3) {
                text += row
                    .iter()
                    .map(|entry| format!("  {:<22}", entry.0))
                    .collect::<String>()
                    .trim_end();
                text.push('\n');
            }
        } else {
            for (name, about, details) in entries {
                text += &(wrap(&format!("  {name:<18} "), &about) + "\n");
                text.extend(
                    details
                        .iter()
                        .filter(|_| args.topic.is_some())
                        .map(|line| wrap("        ", line).replacen("  ", "", 1) + "\n"),
                );
            }
        }
        text.push('\n');
    }
    if args.topic.is_none() {
        text += "Options and details: deposed list systems|workloads|faults|models [NAME]\n";
    }
    out(&text)?;
    Ok(exit::VALID)
}

fn systems(registry: &Registry) -> Result<Vec<Entry>, Failure> {
    let entries = registry.systems.iter().map(|(name, system)| {
        let summary = system.summary()?;
        let info = &summary.info;
        let defaults = &summary.info.defaults;
        let runnable = registry.workloads.values().filter(|&workload| {
            Obstacle::whatever_the_guarantees(&**workload, &info.supports, summary.has_audit_log)
                .is_none()
        });
        let mut details = vec![format!(
            "workloads: {}",
            runnable.map(|workload| workload.name()).collect::<Vec<_>>().join(", ")
        )];
        details.extend(
            defaults.workload.iter().map(|workload| format!("default workload: {workload}")),
        );
        details.extend((!defaults.faults.is_empty()).then(|| {
            format!(
                "default faults: {}",
                Vec::from_iter(defaults.faults.iter().map(ToString::to_string)).join(",")
            )
        }));
        details.extend(
            summary.faults.iter().map(|fault| format!("--faults {}: {}", fault.name, fault.about)),
        );
        for (name, option) in &summary.options {
            let values = if option.values.is_empty() {
                String::new()
            } else {
                format!(" ({})", option.values.join(" | "))
            };
            let stress = option.stress.iter().map(|value| format!(" [stress: {value}]"));
            let others = option.alternatives.iter().map(|value| format!(" [alternative: {value}]"));
            let about = option.about.clone() + &String::from_iter(stress.chain(others));
            details.push(format!("--set {name}={}{values}: {about}", option.default));
        }
        Ok((name.clone(), info.about.clone(), details))
    });
    entries.collect()
}

fn workloads(registry: &Registry) -> Vec<Entry> {
    let entries = registry.workloads.values().map(|workload| {
        let checkers = workload.checkers(&Guarantees::default());
        let mut details = vec![
            format!("operations: {}", Vec::from_iter(workload.requires()).join(", ")),
            format!(
                "checkers: {}",
                checkers.iter().map(|checker| checker.name()).collect::<Vec<_>>().join(", ")
            ),
        ];
        details.extend(
            workload
                .options()
                .iter()
                .map(|option| format!("-o {}={}: {}", option.name, option.default, option.about)),
        );
        (workload.name().into(), workload.about().into(), details)
    });
    entries.collect()
}

fn faults(registry: &Registry) -> Vec<Entry> {
    let kinds = registry.nemeses.kinds();
    let entries = kinds.iter().map(|kind| {
        let details = match kinds.iter().find(|first| first.keywords().eq(kind.keywords())) {
            Some(first) if first.name != kind.name && kind.keywords().count() > 1 => {
                vec![format!("arguments as for {}", first.name)]
            }
            _ => kind.keywords().map(|(word, about)| format!(":{word:<18} {about}")).collect(),
        };
        (kind.name.to_string(), kind.about.to_string(), details)
    });
    entries.collect()
}

fn models() -> Vec<Entry> {
    MODELS.iter().map(|model| (model.name.into(), model.about.into(), Vec::new())).collect()
}
