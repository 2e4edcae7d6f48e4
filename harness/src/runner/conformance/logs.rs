//! The store's logs after a step has failed.

use std::collections::{BTreeMap, BTreeSet};

use deposed_agent::files::ReadFile;
use deposed_agent::watch::FileQuery;
use deposed_core::excerpt;
use regex::Regex;

use crate::runner::deployment::{Deployment, on_each};

const ERROR_LINES_MAX: usize = 8;
/// The words for an error, and the letters for one in the logs of MongoDB and of glog.
const ERROR: &str = r#"(?i)\b(error|err|fatal|panic|severe|\w*exception|traceback|not found|denied)\b|(?-i)"s":"[EF]"|^[EF]\d{4} "#;

/// Returns the ends of all logs of each node, each under a line with its path.
pub(super) async fn read(Deployment { cluster, system }: &Deployment) -> BTreeMap<String, String> {
    on_each(cluster, |remote| async move {
        let services = system.services(remote.node());
        // The logs in a container are merged into its service's file.
        let others =
            services.iter().filter(|one| !one.is_container).flat_map(|one| one.logs.clone());
        let paths = others.chain(services.iter().map(|one| one.log_file()));
        let files =
            remote.ask(FileQuery { patterns: paths.collect(), ..FileQuery::default() }).await;
        let mut text = String::new();
        for path in BTreeSet::from_iter(files.map(|report| report.matches).unwrap_or_default()) {
            let end = remote
                .ask(ReadFile { path: path.clone().into(), offset: None, length: 1 << 20 })
                .await;
            let end = end.map_or_else(
                |error| error.to_string(),
                |end| String::from_utf8_lossy(&end.0).into(),
            );
            text += &format!("==> {path} <==\n{end}\n");
        }
        text.trim_end().to_owned()
    })
    .await
}

/// Returns the lines that show a crash, and then those that speak of an error. Of lines that differ only in
/// their numbers, the first stands for all.
pub(super) fn error_lines(
    logs: &BTreeMap<String, String>,
    crash_patterns: &[String],
) -> Vec<String> {
    let patterns = crash_patterns.iter().map(String::as_str).chain([ERROR]);
    let mut seen = BTreeSet::new();
    let mut lines = Vec::new();
    for pattern in patterns.filter_map(|pattern| Regex::new(pattern).ok()) {
        for (node, log) in logs {
            for line in
                log.lines().filter(|line| pattern.is_match(line) && !line.starts_with("==> "))
            {
                if lines.len() < ERROR_LINES_MAX
                    && seen.insert(line.replace(|c: char| c.is_ascii_digit(), ""))
                {
                    lines.push(format!("{node}: {}", excerpt(line.trim(), 300)));
                }
            }
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crashes_come_first_and_a_repeated_error_once() {
        let log = "==> /var/log/error.log <==\n1 started\n2 ERROR no peer 1\n3 ERROR no peer 2\nBUG in x\nno errors";
        let logs = ["n1", "n2"].map(|node| (node.to_owned(), log.to_owned())).into();
        assert_eq!(error_lines(&logs, &["^BUG".into()]), ["n1: BUG in x", "n1: 2 ERROR no peer 1"]);
    }
}
