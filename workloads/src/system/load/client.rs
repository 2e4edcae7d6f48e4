//! Rendering of the `[client]` section for one node.

use std::collections::BTreeMap;
use std::sync::Arc;

use deposed_core::{ClientKind, Endpoint, Node, OpSet, SystemSource, quote};

use super::options::SystemOptions;
use super::template::Renderer;
use crate::client::{ClientSource, ClientSpec, FEATURES, KINDS, PRIMARIES, READY};
use crate::system::schema::SystemFile;

/// Looks up the client that `client.kind` names.
pub(super) fn kind(file: &SystemFile, extra: &[ClientKind]) -> Option<ClientKind> {
    let name = file.client.get_ref().kind.as_ref()?.get_ref();
    extra.iter().chain(KINDS).find(|kind| kind.name == name).copied()
}

/// The operations that the file declares, or else all those of its built-in client.
pub(super) fn supports(file: &SystemFile, extra: &[ClientKind]) -> OpSet {
    match &file.supports {
        Some(declared) => declared.get_ref().clone(),
        None => kind(file, extra)
            .iter()
            .flat_map(|kind| kind.supports)
            .map(|&op| op.to_owned())
            .collect(),
    }
}

/// Renders the client, or returns `None` after recording an error. `log` is the file for the
/// standard error of a client program that runs on the node.
pub(super) fn render(
    file: &SystemFile,
    source: &SystemSource,
    nodes: &[Node],
    options: &SystemOptions,
    log: String,
    r: &mut Renderer<'_>,
) -> Option<(ClientSpec, Arc<dyn Endpoint>)> {
    let (at, section) = (&file.client, file.client.get_ref());
    let mut supports = supports(file, &options.client_kinds);
    let settings = section
        .settings
        .iter()
        .map(|(name, value)| (name.clone(), r.text(&format!("client.settings.{name}"), value)));
    let settings = settings.collect();
    if section.kind.is_some() != section.run.is_empty() {
        r.error("client", at, "needs exactly one of `kind` and `run`");
        return None;
    }
    let source = if section.kind.is_some() {
        built_in(file, &options.client_kinds, r)?
    } else {
        if supports.is_empty() {
            r.error("client", at, "a client program needs the top-level list `supports`");
        }
        if options.clients_on_nodes && section.on_nodes.is_empty() {
            r.error("client", at, "`--clients on-nodes` needs `on_nodes`, the command on a node");
        }
        supports.extend(probes(file).map(str::to_owned));
        let on_node =
            Vec::from_iter(section.on_nodes.iter().map(|word| r.text("client.on_nodes", word)));
        if options.clients_on_nodes {
            let words = Vec::from_iter(on_node.iter().map(|word| quote(word)));
            r.commands.push(("client.on_nodes".into(), words.join(" ")));
        }
        ClientSource::Program {
            argv: section.run.iter().map(|word| r.text("client.run", word)).collect(),
            dir: source.dir.clone(),
            on_node,
            log,
        }
    };
    if let ClientSource::BuiltIn { kind, .. } = &source
        && file.is_attached()
        && !options.allow_data_loss
    {
        r.check("client", at, confined_to_run(kind, &settings, &options.run_id));
    }
    let op_timeout = section.op_timeout.unwrap_or(options.op_limit);
    let spec = ClientSpec {
        source,
        node: r.node.clone(),
        nodes: nodes.to_vec(),
        settings,
        supports,
        op_timeout,
    };
    let endpoint = r.check("client", at, spec.endpoint().map_err(|error| error.to_string()))?;
    if endpoint.probe().is_none() {
        let message =
            "`client = true` needs a client with a status probe, which this one lacks; use `run`";
        for (_, field, service) in file.services() {
            if let Some(ready) =
                service.get_ref().ready.as_ref().filter(|ready| ready.get_ref().client)
            {
                r.error(&format!("{field}.ready"), ready, message);
            }
        }
        if let Some(primaries) = file.primaries.as_ref().filter(|section| section.get_ref().client)
        {
            r.error("primaries", primaries, message);
        }
    }
    Some((spec, endpoint))
}

/// The status probes that the file leaves to the client.
fn probes(file: &SystemFile) -> impl Iterator<Item = &'static str> {
    let services = file.services();
    let mut checks = services.iter().filter_map(|(.., service)| service.get_ref().ready.as_ref());
    let ready = checks.any(|check| check.get_ref().client);
    let primaries = file.primaries.as_ref().is_some_and(|section| section.get_ref().client);
    ready.then_some(READY).into_iter().chain(primaries.then_some(PRIMARIES))
}

/// Fails unless the client's writes cannot touch the data that an attached store already has.
fn confined_to_run(
    kind: &ClientKind,
    settings: &BTreeMap<String, String>,
    run_id: &str,
) -> Result<(), String> {
    let remedy = match kind.namespace {
        Some(name) if settings.get(name).is_some_and(|value| value.contains(run_id)) => {
            return Ok(());
        }
        Some(name) => format!("put {{{{ run_id }}}} into the setting `{name}`, or pass"),
        None => "it has no key prefix, so use it only on data that you can spare, and pass".into(),
    };
    let name = kind.name;
    Err(format!("`{name}` could overwrite the attached store's data; {remedy} --allow-data-loss"))
}

fn built_in(file: &SystemFile, extra: &[ClientKind], r: &mut Renderer<'_>) -> Option<ClientSource> {
    let section = file.client.get_ref();
    let name = section.kind.as_ref()?;
    let kind = kind(file, extra).ok_or_else(|| {
        if let Some((kind, feature)) = FEATURES.iter().find(|(kind, _)| kind == name.get_ref()) {
            return format!("this build lacks the client `{kind}`: add the feature `{feature}`");
        }
        let known: OpSet = extra.iter().chain(KINDS).map(|kind| kind.name.to_owned()).collect();
        format!("unknown client `{}`; use {}", name.get_ref(), Vec::from_iter(known).join(", "))
    });
    let kind = r.check("client.kind", name, kind)?;
    for (setting, value) in &section.settings {
        if !kind.settings.contains(&setting.as_str()) {
            let message = format!("unknown setting `{setting}`; use {}", kind.settings.join(", "));
            r.error("client.settings", value, message);
        }
    }
    if let Some(declared) = &file.supports {
        for op in declared.get_ref().iter().filter(|op| !kind.supports.contains(&op.as_str())) {
            r.error("supports", declared, format!("the client does not implement `{op}`"));
        }
    }
    let endpoint =
        section.endpoint.as_ref().ok_or("needs `endpoint`, the address to connect to".into());
    let endpoint = r.check("client", &file.client, endpoint)?;
    let text = r.text("client.endpoint", endpoint);
    let addr = text
        .parse()
        .map_err(|_| format!("`{text}` is not an address with a port, such as 10.0.0.1:2379"));
    Some(ClientSource::BuiltIn { kind, addr: r.check("client.endpoint", endpoint, addr)? })
}
