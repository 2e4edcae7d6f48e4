//! The environment that leads every client of an engine to the named context.
//!
//! A name is turned into its URL, since some clients, such as Compose 1, ignore `DOCKER_CONTEXT` and would take
//! the current context.

use std::path::Path;
use std::process::Command;

use deposed_core::{OrchestratorAccess, OrchestratorError, OrchestratorKind};
use serde_json::Value;

use crate::cluster::containers::tool::Tool;

/// The variables by which the user's shell may select another engine.
const SELECTING: [&str; 5] =
    ["DOCKER_HOST", "DOCKER_CONTEXT", "CONTAINER_HOST", "CONTAINER_CONNECTION", "BUILDX_BUILDER"];
const TLS: [&str; 3] = ["DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CERT_PATH"];

/// Returns the engine's program, with that environment.
pub(in crate::cluster::containers) fn pinned_tool(
    kind: OrchestratorKind,
    access: &OrchestratorAccess,
    dir: Option<&Path>,
) -> Result<Tool, OrchestratorError> {
    let context = access.context.as_str();
    let mut tool =
        SELECTING.iter().fold(Tool::new(&kind.to_string(), access, dir), Tool::env_remove);
    if !context.starts_with("tcp://") {
        tool = TLS.iter().fold(tool, Tool::env_remove);
    }
    if context.contains("://") {
        return Ok(with_url(tool, context));
    }
    let found = if kind == OrchestratorKind::Docker {
        let list = look_up(kind, access, &["context", "inspect", "--", context]);
        list.map(|list| with_context(tool, list.first()?))
    } else {
        let list = look_up(kind, access, &["system", "connection", "list", "--format=json"]);
        list.map(|list| with_connection(tool, list.iter().find(|one| one["Name"] == context)?))
    };
    found.and_then(|tool| tool.ok_or_else(|| "there is none".into())).map_err(|reason| {
        let fix = "name another, or the URL of the engine's socket, such as unix:///run/podman/podman.sock";
        OrchestratorError::new(format!("find the context `{context}` of {kind}"), format!("{reason}; {fix}"))
    })
}

/// Sets the variables of both engines, since each is used with the other's clients.
fn with_url(tool: Tool, url: &str) -> Tool {
    tool.env("DOCKER_HOST", url).env("CONTAINER_HOST", url)
}

fn with_context(mut tool: Tool, context: &Value) -> Option<Tool> {
    let endpoint = &context["Endpoints"]["docker"];
    if context["TLSMaterial"]["docker"].is_array() {
        let certificates = Path::new(context["Storage"]["TLSPath"].as_str()?).join("docker");
        let mode =
            if endpoint["SkipTLSVerify"] == true { "DOCKER_TLS" } else { "DOCKER_TLS_VERIFY" };
        tool = tool.env("DOCKER_CERT_PATH", certificates).env(mode, "1");
    }
    Some(with_url(tool, endpoint["Host"].as_str().filter(|url| !url.is_empty())?))
}

fn with_connection(mut tool: Tool, connection: &Value) -> Option<Tool> {
    if let Some(key) = connection["Identity"].as_str() {
        tool = tool.env("CONTAINER_SSHKEY", key);
    }
    Some(with_url(tool, connection["URI"].as_str()?))
}

/// Runs a query that reads only the user's own settings.
fn look_up(
    kind: OrchestratorKind,
    access: &OrchestratorAccess,
    args: &[&str],
) -> Result<Vec<Value>, String> {
    let mut command =
        Command::new(access.program.clone().unwrap_or_else(|| kind.to_string().into()));
    for name in SELECTING.iter().chain(&TLS) {
        command.env_remove(name);
    }
    let output =
        command.args(args).output().map_err(|error| format!("{kind} cannot start: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().into());
    }
    serde_json::from_slice(&output.stdout).map_err(|error| error.to_string())
}
