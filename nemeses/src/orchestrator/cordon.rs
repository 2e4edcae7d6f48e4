//! The cordon of a host that is drained.
//!
//! No agent can undo it, since none has the user's credentials. So its record is an annotation of the node, which
//! is set and removed in the same write as the cordon. A guard process removes both if the controller dies, and
//! the next run or `deposed heal` does if the guard dies too. A cordon without the annotation is somebody else's.

use std::process::Stdio;

use deposed_core::{FaultError, Orchestrator};
use serde_json::{Value, json};
use tokio::process::{Child, Command};

use crate::Result;
use crate::kubernetes::{get, kubectl};

/// The annotation, whose value differs from cordon to cordon.
const ANNOTATION: &str = "deposed-cordon";
/// The attempts of a guard, 2 s apart. The cordon may still be on its way, and the API server paused.
const GUARD_ATTEMPTS: u32 = 30;

/// A cordon that may have been set. Dropping it lets the guard remove it.
pub(super) struct Cordon {
    /// The host's name in Kubernetes.
    node: String,
    token: String,
    guard: Child,
}

impl Cordon {
    /// Starts the guard, and changes nothing yet.
    pub(super) fn guard(
        orchestrator: &dyn Orchestrator,
        node: String,
        injection: &str,
    ) -> Result<Self> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let token = format!("{injection}-{}", now.as_nanos());
        let patch = removal(&token);
        let undo = orchestrator.command_line(&[
            "patch",
            "node",
            &node,
            "--request-timeout=20s",
            "--type=json",
            "--patch",
            &patch,
        ]);
        let script = format!(
            r#"trap '' HUP INT TERM; read -r _; for _ in $(seq {GUARD_ATTEMPTS}); do "$@" && exit; sleep 2; done"#
        );
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &script, ANNOTATION]).arg(undo.get_program()).args(undo.get_args());
        command.envs(undo.get_envs().filter_map(|(name, value)| Some((name, value?))));
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let spawned = command.spawn();
        let guard =
            spawned.map_err(|error| FaultError::Unsupported(format!("start a shell: {error}")))?;
        Ok(Self { node, token, guard })
    }

    /// Cordons the host, unless somebody else has.
    pub(super) async fn set(&self, orchestrator: &dyn Orchestrator) -> Result<()> {
        let node = get(orchestrator, &["node", &self.node]).await?;
        if node["spec"]["unschedulable"] == true {
            return Ok(());
        }
        // With the version, the write fails if somebody has cordoned the host since.
        let version = &node["metadata"]["resourceVersion"];
        let patch = json!({
            "metadata": { "resourceVersion": version, "annotations": { ANNOTATION: self.token } },
            "spec": { "unschedulable": true },
        });
        let args = ["patch", "node", &self.node, "--type=merge", "--patch", &patch.to_string()];
        kubectl(orchestrator, &args).await.map(drop)
    }

    pub(super) async fn is_in_effect(&self, orchestrator: &dyn Orchestrator) -> Result<bool> {
        Ok(get(orchestrator, &["node", &self.node]).await?["spec"]["unschedulable"] == true)
    }

    /// Removes the cordon if it is this one, and says what came of it.
    pub(super) async fn remove(&mut self, orchestrator: &dyn Orchestrator) -> Result<String> {
        if token_of(&get(orchestrator, &["node", &self.node]).await?) == Some(&self.token) {
            let patch = removal(&self.token);
            kubectl(orchestrator, &["patch", "node", &self.node, "--type=json", "--patch", &patch])
                .await?;
        }
        let _ = self.guard.kill().await;
        let is_cordoned = self.is_in_effect(orchestrator).await?;
        Ok(format!(
            "{} {}",
            self.node,
            if is_cordoned { "keeps somebody else's cordon" } else { "takes pods again" }
        ))
    }
}

fn token_of(node: &Value) -> Option<&str> {
    node["metadata"]["annotations"][ANNOTATION].as_str()
}

/// Returns the JSON patch (RFC 6902) that removes one cordon, and fails on any other.
fn removal(token: &str) -> String {
    let path = format!("/metadata/annotations/{ANNOTATION}");
    let patch = json!([
        { "op": "test", "path": path, "value": token },
        { "op": "remove", "path": path },
        { "op": "add", "path": "/spec/unschedulable", "value": false },
    ]);
    patch.to_string()
}

/// Returns the JSON patch that removes deposed's cordon from a node of Kubernetes, if that object has one.
pub fn cordon_removal(node: &Value) -> Option<String> {
    token_of(node).map(removal)
}
