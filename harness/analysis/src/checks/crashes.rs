//! Presents the crashes of a run as the anomalies of a checker.

use deposed_checkers::{Analysis, Anomaly, Budget, Checker, Guarantee};
use deposed_history::History;

use crate::{Crash, Crashes};

impl Checker for &Crashes {
    fn name(&self) -> &str {
        "crashes"
    }

    fn check(&self, _: &History, _: &Budget) -> Analysis {
        let anomaly_count = self.found.len() as u64 + self.unlisted;
        let mut summary = match anomaly_count {
            0 => "no crash".to_owned(),
            1 => "1 crash".to_owned(),
            count => format!("{count} crashes"),
        };
        if self.excused > 0 {
            summary += &format!(", besides {} that faults excuse", self.excused);
        }
        let anomalies = self.found.iter().map(anomaly).collect();
        Analysis {
            anomaly_count,
            ..Analysis::from_findings(self.name(), summary, anomalies, Vec::new())
        }
        .about(Guarantee::NoCrash)
    }
}

/// The anomaly's key is the message, or else the exit status.
fn anomaly(crash: &Crash) -> Anomaly {
    let Crash { kind, message, status, file, pattern, lines, .. } = crash;
    let evidence = match (lines.first(), file, pattern) {
        (Some(line), Some(file), Some(pattern)) => {
            format!("Line {} of {file} matches `{pattern}`, which marks a crash.", line.number)
        }
        (Some(line), Some(file), None) => {
            format!("Its last output begins at line {} of {file}.", line.number)
        }
        _ => "It logged nothing.".into(),
    };
    let key = message.clone().or(status.map(|status| status.to_string()));
    Anomaly { key, ..Anomaly::new(kind.clone(), crash.summary(), vec![evidence], Vec::new()) }
}
