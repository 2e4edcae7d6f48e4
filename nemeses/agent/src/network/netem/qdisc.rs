//! Reading and changing queueing disciplines with `tc`.

use serde::Deserialize;

use crate::sys::tool::Tool;
use crate::{AgentError, Result};

/// An entry in the output of `tc -j -s qdisc show`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct Qdisc {
    /// `netem`, `fq_codel` …
    pub(super) kind: String,
    /// The handle, which is `0:` for a default qdisc.
    pub(super) handle: String,
    #[serde(default)]
    pub(super) root: bool,
    #[serde(default)]
    pub(super) packets: u64,
    /// The current queue length.
    #[serde(default, rename = "qlen")]
    pub(super) held: u64,
    #[serde(default)]
    pub(super) drops: u64,
}

/// Lists a device's qdiscs. A device that no longer exists has none.
pub(super) fn of(device: &str) -> Result<Vec<Qdisc>> {
    if !std::path::Path::new("/sys/class/net").join(device).exists() {
        return Ok(Vec::new());
    }
    let output = Tool::new("tc").args(["-j", "-s", "qdisc", "show", "dev", device]).run()?;
    read(&output).map_err(|error| AgentError::new(format!("read the queues of {device}"), error))
}

fn read(output: &str) -> serde_json::Result<Vec<Qdisc>> {
    serde_json::from_str(output)
}

/// Runs `tc` commands in order, stopping at the first failure.
pub(super) fn change(commands: &[String]) -> Result<()> {
    Tool::new("tc").args(["-batch", "-"]).input(commands.join("\n") + "\n").run().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tc_json() {
        let output = r#"[{"kind":"prio","handle":"de05:","root":true,"refcnt":2,
            "options":{"bands":2,"priomap":[0,0]},"bytes":0,"packets":7,"drops":0},
            {"kind":"netem","handle":"de11:","parent":"de05:2","options":{"limit":1000,
            "delay":{"delay":0.05,"jitter":0,"correlation":0}},"bytes":9,"packets":5,"drops":3,"qlen":4}]"#;
        let prio = Qdisc {
            kind: "prio".into(),
            handle: "de05:".into(),
            root: true,
            packets: 7,
            held: 0,
            drops: 0,
        };
        let netem = Qdisc {
            kind: "netem".into(),
            handle: "de11:".into(),
            root: false,
            packets: 5,
            held: 4,
            drops: 3,
        };
        assert_eq!(read(output).unwrap(), [prio, netem]);
        let untouched = r#"[{"kind":"noqueue","handle":"0:","root":true,"options":{}}]"#;
        assert_eq!(read(untouched).unwrap()[0].handle, "0:");
    }
}
