//! The wording for a rolling upgrade.

use deposed_analysis::BuildPeriod;
use deposed_history::Build;

use super::Report;
use crate::text::{self, duration};

impl Report<'_> {
    /// Names one of the run's two builds by its version.
    pub(crate) fn build_label(&self, build: Build) -> String {
        let plan = self.run.plan;
        let version = match build {
            Build::Old => plan.system_version().map(str::to_owned),
            Build::New => plan.upgrade_version(),
        };
        version.map_or_else(|| format!("the {build} build"), |version| text::cut(&version, 60))
    }

    /// Says which nodes changed their build, and for how long the builds were mixed.
    pub(crate) fn upgrade_sentence(&self) -> Option<String> {
        let upgrade = self.upgrade.as_ref()?;
        let [old, new] = [Build::Old, Build::New].map(|build| self.build_label(build));
        let nodes = |moves: usize, is_proven: bool| {
            let did = |periods: &[BuildPeriod]| {
                periods.get(moves).is_some_and(|period| period.is_proven == is_proven)
            };
            let nodes = upgrade.periods.iter().filter(|(_, periods)| did(periods));
            let names = Vec::from_iter(nodes.map(|(node, _)| node.clone()));
            match names.len() {
                0 => None,
                count if count > 1 && count == upgrade.periods.len() => Some("every node".into()),
                _ => Some(text::list(&names)),
            }
        };
        let mut parts = Vec::new();
        parts.extend(nodes(1, true).map(|nodes| format!("{nodes} moved from {old} to {new}")));
        parts.extend(
            nodes(1, false)
                .map(|node| format!("{node} was not seen to run {new} after it left {old}")),
        );
        parts.extend(nodes(2, true).map(|nodes| format!("{nodes} rolled back")));
        parts.extend(nodes(2, false).map(|node| format!("{node} was not seen to run {old} again")));
        if let Some(last) = upgrade.mixed.last() {
            let time = duration(upgrade.mixed_ns(self.counts.span_ns));
            let end = if last.to == u64::MAX { ", until the run ended" } else { "" };
            parts.push(format!("the cluster ran mixed versions for {time}{end}"));
        }
        let is_late =
            |period: &BuildPeriod| period.is_proven && period.time.from > self.timeline.load_end;
        let late = upgrade.periods.iter().find(|(_, periods)| periods.iter().any(is_late));
        parts.extend(
            late.map(|(node, _)| format!("the load had ended before the step on {node} did")),
        );
        let status = if upgrade.is_complete() { "completed" } else { "not completed" };
        let details =
            if parts.is_empty() { String::new() } else { format!(": {}", parts.join("; ")) };
        Some(format!("The upgrade was {status}{details}."))
    }
}
