//! `deposed new --from`: the description of a store that Kubernetes, Docker or Podman is running.

use anyhow::anyhow;
use clap::builder::NonEmptyStringValueParser;
use deposed_core::{OrchestratorAccess, OrchestratorKind, visible};

use super::{is_plain_path, ports_table};
use crate::Failure;
use crate::cli::out;
use crate::cluster::containers::{Candidate, survey};

/// The place of a running store.
#[derive(Debug, clap::Args)]
pub(super) struct Running {
    /// Describe a store that runs in `kubernetes`, `docker` or `podman`. This only reads, and copies no secret
    #[arg(long, value_name = "ORCHESTRATOR", value_parser = parse_kind)]
    #[arg(requires_all = ["context", "namespace"], conflicts_with = "image")]
    from: Option<OrchestratorKind>,
    /// Its context or connection, or the URL of an engine. The current one is never taken
    #[arg(long, requires = "from", value_parser = NonEmptyStringValueParser::new())]
    context: Option<String>,
    /// The store's namespace or Compose project
    #[arg(long, visible_alias = "project", requires = "from", value_parser = NonEmptyStringValueParser::new())]
    namespace: Option<String>,
    /// The labels of its members [default: the largest group of like containers with volumes]
    #[arg(long, value_name = "LABELS", requires = "from")]
    selector: Option<String>,
}

fn parse_kind(word: &str) -> Result<OrchestratorKind, &'static str> {
    serde_json::from_value(word.into()).map_err(|_| {
        "expected kubernetes, docker or podman. For a Compose file, start its project, and pass \
         `--from docker --context default --project NAME`"
    })
}

/// The files for a running store.
pub(super) struct Described {
    pub(super) system: String,
    pub(super) cluster: String,
}

impl Running {
    /// Describes the store, if the flags name one, and prints the choice of its members. Clients get the
    /// `usual_port` of their protocol if the store has it.
    pub(super) fn describe(
        &self,
        name: &str,
        usual_port: Option<u16>,
    ) -> Result<Option<Described>, Failure> {
        let (Some(kind), Some(context), Some(namespace)) =
            (self.from, &self.context, &self.namespace)
        else {
            return Ok(None);
        };
        let access =
            OrchestratorAccess { context: context.clone(), ..OrchestratorAccess::default() };
        let selector = self.selector.as_deref().unwrap_or_default();
        let runtime = tokio::runtime::Runtime::new().map_err(Failure::infrastructure)?;
        let candidates = runtime.block_on(survey(kind, &access, namespace, selector));
        let candidates = candidates.map_err(Failure::infrastructure)?;
        let Some((store, others)) = candidates.split_first() else {
            return Err(Failure::usage(anyhow!(
                "found no running container in {namespace}: start the store, or check --context and --selector"
            )));
        };
        let names = |one: &Candidate| Vec::from_iter(one.names.clone()).join(", ");
        out(&visible(&format!("Members: {}\n", names(store))))?;
        for other in others {
            out(&visible(&format!(
                "Left out, unless --selector chooses them: {}\n",
                names(other)
            )))?;
        }
        let cluster = include_str!("../../../template/containers/cluster.toml");
        Ok(Some(Described {
            system: description(name, kind, namespace, store, usual_port),
            cluster: cluster.replace("@CONTEXT@", &literal(context.as_str())),
        }))
    }
}

fn literal(value: impl Into<toml::Value>) -> String {
    value.into().to_string()
}

pub(super) fn description(
    name: &str,
    kind: OrchestratorKind,
    namespace: &str,
    store: &Candidate,
    usual_port: Option<u16>,
) -> String {
    let (scope, up, down) = if kind == OrchestratorKind::Kubernetes {
        ("namespace", "kubectl apply -f manifests".into(), "kubectl delete -f manifests".into())
    } else {
        ("project", format!("{kind} compose up --detach"), format!("{kind} compose down --volumes"))
    };
    let mut table =
        vec![format!("orchestrator = \"{kind}\""), format!("{scope} = {}", literal(namespace))];
    table.extend(member_lines(store));
    let data = match Vec::from_iter(store.volumes.iter().filter(|path| is_plain_path(path)))[..] {
        [] => "# data = \"/data\"".into(),
        [only] => format!("data = \"{only}\""),
        ref all => Vec::from_iter(all.iter().map(|path| format!("# data = \"{path}\""))).join("\n"),
    };
    include_str!("../../../template/containers/system.toml")
        .replace("mystore", name)
        .replace("@SCOPE@", scope)
        .replace("@UP@", &up)
        .replace("@DOWN@", &down)
        .replace("@PORTS@", &ports_table(store.ports.clone(), usual_port))
        .replace("@DATA@", &data)
        .replace("@CONTAINERS@", &table.join("\n"))
}

/// Returns the lines of `[containers]` that lead to the members.
fn member_lines(store: &Candidate) -> Vec<String> {
    let mut lines = Vec::new();
    if !store.selector.is_empty() {
        lines.push(format!("selector = {}", literal(&*store.selector)));
    }
    if store.has_random_names {
        lines.push(format!("members = {}", store.names.len()));
    } else {
        lines.push(format!("members = {}", literal(Vec::from_iter(store.names.clone()))));
    }
    lines.extend(store.container.as_deref().map(|name| format!("container = {}", literal(name))));
    if !store.services.is_empty() {
        lines.push(
            "# Each client goes to its member, unless you name your application's Service.".into(),
        );
    }
    lines.extend(store.services.iter().map(|name| format!("# service = {name:?}")));
    lines
}
