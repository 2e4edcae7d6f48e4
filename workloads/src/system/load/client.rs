//! Rendering of the `[client]` section for one node.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use deposed_core::{
    ClientKind, Endpoint, MemberNames, Node, OpSet, Package, RETRIES_SETTING, ReadRecords,
    ServicePort, SystemSource, quote,
};

use super::options::SystemOptions;
use super::template::Renderer;
use crate::client::{
    BundledProgram, ClientSource, ClientSpec, FEATURES, KINDS, PRIMARIES, PROGRAMS, READY,
    ThroughService, own_timeout,
};
use crate::system::schema::{SystemFile, Template};
use crate::system::spanned::Spanned;

/// A client that `client.kind` can name.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    BuiltIn(ClientKind),
    Program(&'static BundledProgram),
}

impl Kind {
    fn all(extra: &[ClientKind]) -> impl Iterator<Item = Self> {
        let built_in = extra.iter().chain(KINDS).copied().map(Self::BuiltIn);
        built_in.chain(PROGRAMS.iter().map(Self::Program))
    }

    /// Looks up the client that a description names.
    pub(super) fn of(file: &SystemFile, extra: &[ClientKind]) -> Option<Self> {
        let name = file.client.kind.as_ref()?.get_ref();
        Self::all(extra).find(|kind| kind.name() == name)
    }

    const fn name(self) -> &'static str {
        match self {
            Self::BuiltIn(kind) => kind.name,
            Self::Program(program) => program.name,
        }
    }

    const fn supports(self) -> &'static [&'static str] {
        match self {
            Self::BuiltIn(kind) => kind.supports,
            Self::Program(program) => program.supports,
        }
    }

    const fn settings(self) -> &'static [&'static str] {
        match self {
            Self::BuiltIn(kind) => kind.settings,
            Self::Program(program) => program.settings,
        }
    }

    const fn namespace(self) -> Option<&'static str> {
        match self {
            Self::BuiltIn(kind) => kind.namespace,
            Self::Program(program) => Some(program.namespace),
        }
    }

    pub(super) const fn records(self) -> Option<ReadRecords> {
        match self {
            Self::BuiltIn(kind) => kind.records,
            Self::Program(_) => None,
        }
    }

    /// The package that the machine of the clients needs.
    pub(super) fn package(self) -> Option<Package> {
        match self {
            Self::BuiltIn(_) => None,
            Self::Program(program) => Some(Package { name: program.package.into(), program: None }),
        }
    }
}

/// The operations that the file declares, or else all those of its `kind`. A bundled client that can acknowledge
/// what it dequeues always does.
pub(super) fn supports(file: &SystemFile, extra: &[ClientKind]) -> OpSet {
    let of_kind = Kind::of(file, extra).map_or(&[][..], Kind::supports);
    let Some(declared) = &file.supports else {
        return of_kind.iter().map(|&op| op.to_owned()).collect();
    };
    let mut operations = declared.get_ref().clone();
    if operations.contains("dequeue") && of_kind.contains(&"ack") {
        operations.insert("ack".into());
    }
    operations
}

/// Returns whether a client is known to send single writes outside a transaction. The user's own has to say so.
pub(super) fn writes_in_one_request(file: &SystemFile, client: &ClientSpec) -> bool {
    let is_bundled = Kind::of(file, &[]).is_some();
    let has_short_locks = client.settings.get("short_locks").map_or(is_bundled, |on| on == "true");
    let has_own_statements =
        ["begin", "upsert"].iter().any(|&key| client.settings.contains_key(key));
    has_short_locks && !has_own_statements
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
    let (spec, service) = render_for(file, source, nodes, options, log.clone(), r)?;
    if file.containers.is_none() || r.node.client_addr.is_none() {
        return Some((spec, service));
    }
    let direct = Vec::from_iter(nodes.iter().map(|node| Node::new(node.name.clone(), node.addr)));
    r.define_nodes(&direct);
    let of_member = render_for(file, source, &direct, options, log, r);
    r.define_nodes(nodes);
    Some((spec, Arc::new(ThroughService { service, member: of_member?.1 })))
}

/// Renders a client that reaches the cluster at the addresses of `nodes`.
fn render_for(
    file: &SystemFile,
    source: &SystemSource,
    nodes: &[Node],
    options: &SystemOptions,
    log: String,
    r: &mut Renderer<'_>,
) -> Option<(ClientSpec, Arc<dyn Endpoint>)> {
    let at = &file.client;
    let section = file.client.get_ref();
    let mut supports = supports(file, &options.client_kinds);
    let settings = section
        .settings
        .iter()
        .map(|(name, value)| (name.clone(), r.text(&format!("client.settings.{name}"), value)));
    let mut settings: BTreeMap<String, String> = settings.collect();
    for (name, template) in &section.settings {
        check_relayed(file, &format!("client.settings.{name}"), template, &settings[name], r);
    }
    if section.kind.is_some() != section.run.is_empty() {
        r.error("client", at, "needs exactly one of `kind` and `run`");
        return None;
    }
    let op_timeout = section.op_timeout.unwrap_or(options.op_limit);
    let source = if section.kind.is_some() {
        let kind = checked_kind(file, &options.client_kinds, r)?;
        let addr = address(file, r)?;
        if file.is_attached() && !options.allow_data_loss {
            r.check("client", at, confined_to_run(kind, &settings, &options.run_id));
        }
        if kind.settings().contains(&"nodes") {
            let mut servers = r.nodes_with_role(section.role.as_ref());
            if file.containers.is_some() {
                servers.iter_mut().for_each(|member| member.client_addr = None);
            }
            settings.entry("nodes".into()).or_insert_with(|| node_list(&servers, r.node, addr));
        }
        if file.containers.is_some() && kind.settings().contains(&"short_locks") {
            settings.entry("short_locks".into()).or_insert("true".into());
        }
        match kind {
            Kind::BuiltIn(kind) => ClientSource::BuiltIn { kind, addr },
            Kind::Program(program) => {
                supports.extend(status_queries(file).map(str::to_owned));
                let argv = program.command(addr, own_timeout(op_timeout).as_millis(), &supports);
                ClientSource::Program { on_node: argv.clone(), argv, dir: None, log }
            }
        }
    } else {
        if supports.is_empty() {
            r.error("client", at, "a client program needs the top-level list `supports`");
        }
        if options.clients_on_nodes && section.on_nodes.is_empty() && file.containers.is_none() {
            r.error("client", at, "`--clients on-nodes` needs `on_nodes`, the command on a node");
        }
        supports.extend(status_queries(file).map(str::to_owned));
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
    let spec = ClientSpec {
        source,
        node: nodes.iter().find(|node| node.name == r.node.name)?.clone(),
        member_names: file.containers.is_some().then(MemberNames::default),
        nodes: nodes.to_vec(),
        settings,
        supports,
        op_timeout,
    };
    let endpoint = r.check("client", at, spec.endpoint().map_err(|error| error.to_string()))?;
    if endpoint.status_query().is_none() {
        let message =
            "`client = true` needs a client with a status query, which this one lacks; use `run`";
        for (_, field, service) in file.services() {
            for (key, check) in service.client_checks() {
                r.error(&format!("{field}.{key}"), check, message);
            }
        }
        if let Some(primaries) = file.primaries.as_ref().filter(|section| section.client) {
            r.error("primaries", primaries, message);
        }
    }
    Some((spec, endpoint))
}

/// The status queries that the file leaves to the client.
fn status_queries(file: &SystemFile) -> impl Iterator<Item = &'static str> {
    let services = file.services();
    let ready = services.iter().any(|(.., service)| service.client_checks().next().is_some());
    let primaries = file.primaries.as_ref().is_some_and(|section| section.client);
    ready.then_some(READY).into_iter().chain(primaries.then_some(PRIMARIES))
}

/// Fails unless the client's writes cannot touch the data that an attached store already has.
fn confined_to_run(
    kind: Kind,
    settings: &BTreeMap<String, String>,
    run_id: &str,
) -> Result<(), String> {
    let remedy = match kind.namespace() {
        Some(name) if settings.get(name).is_some_and(|value| value.contains(run_id)) => {
            return Ok(());
        }
        Some(name) => format!("put {{{{ run_id }}}} into the setting `{name}`, or pass"),
        None => "it has no key prefix, so use it only on data that you can spare, and pass".into(),
    };
    let name = kind.name();
    Err(format!("`{name}` could overwrite the attached store's data; {remedy} --allow-data-loss"))
}

/// Looks up the client that `client.kind` names, and checks that it has the settings and operations of the file.
fn checked_kind(file: &SystemFile, extra: &[ClientKind], r: &mut Renderer<'_>) -> Option<Kind> {
    let section = file.client.get_ref();
    let name = section.kind.as_ref()?;
    let kind = Kind::of(file, extra).ok_or_else(|| {
        if let Some((kind, feature)) = FEATURES.iter().find(|(kind, _)| kind == name.get_ref()) {
            return format!("this build lacks the client `{kind}`: add the feature `{feature}`");
        }
        let known: OpSet = Kind::all(extra).map(|kind| kind.name().to_owned()).collect();
        format!("unknown client `{}`; use {}", name.get_ref(), Vec::from_iter(known).join(", "))
    });
    let kind = r.check("client.kind", name, kind)?;
    for (setting, value) in &section.settings {
        if !kind.settings().contains(&setting.as_str()) {
            let message = match setting.as_str() {
                RETRIES_SETTING => {
                    format!("the driver of `{}` has no retries to leave on", kind.name())
                }
                _ => format!("unknown setting `{setting}`; use {}", kind.settings().join(", ")),
            };
            r.error("client.settings", value, message);
        }
    }
    if let Some(declared) = &file.supports {
        for op in declared.iter().filter(|op| !kind.supports().contains(&op.as_str())) {
            r.error("supports", declared, format!("the client does not implement `{op}`"));
        }
    }
    Some(kind)
}

/// Renders `client.endpoint`. The default is the node's port `client`.
fn address(file: &SystemFile, r: &mut Renderer<'_>) -> Option<SocketAddr> {
    let services = file.services();
    let has_port = services.iter().any(|(.., service)| service.ports.contains_key("client"));
    let default = Spanned::new(
        file.client.span(),
        "{{ node.client_addr | host }}:{{ ports.client }}".to_owned(),
    );
    let endpoint = file.client.endpoint.as_ref().or(has_port.then_some(&default));
    let missing =
        "needs `endpoint`, the address to connect to, or a service with a port named `client`";
    let endpoint = r.check("client", &file.client, endpoint.ok_or(missing.into()))?;
    let text = r.text("client.endpoint", endpoint);
    let addr = text
        .parse()
        .map_err(|_| format!("`{text}` is not an address with a port, such as 10.0.0.1:2379"));
    let addr: SocketAddr = r.check("client.endpoint", endpoint, addr)?;
    if file.containers.is_some() && ![r.node.addr, r.node.client_addr()].contains(&addr.ip()) {
        let message = "with [containers], the address must be {{ node.client_addr }}; to go \
                       through a Service, name it in `containers.service`";
        r.error("client.endpoint", endpoint, message);
    }
    check_relayed(file, "client.endpoint", endpoint, &text, r);
    Some(addr)
}

/// Reports a member's address in `text` whose port has no relay. It would lead to a server of the controller itself.
fn check_relayed(file: &SystemFile, field: &str, at: &Template, text: &str, r: &mut Renderer<'_>) {
    if file.containers.is_none() {
        return;
    }
    let ports = super::services::ports(file, r);
    let words = text.split(|c: char| !c.is_ascii_digit() && c != '.' && c != ':');
    for addr in words.filter_map(|word| word.parse::<SocketAddr>().ok()) {
        let port = ServicePort::Tcp(addr.port());
        let is_member =
            r.nodes.iter().any(|node| [node.addr, node.client_addr()].contains(&addr.ip()));
        if is_member && !ports.values().any(|one| *one == port) {
            r.error(field, at, format!("add its port {port} to the service's `ports`"));
            return;
        }
    }
}

/// Returns the default of the setting `nodes`: all `servers`, reached as `own` is at `endpoint`.
fn node_list(servers: &[Node], own: &Node, endpoint: SocketAddr) -> String {
    let is_peer_address = endpoint.ip() == own.addr;
    let entry = |node: &Node| {
        let ip = node.client_addr.filter(|_| !is_peer_address).unwrap_or(node.addr);
        format!("{}={}", node.name, SocketAddr::new(ip, endpoint.port()))
    };
    Vec::from_iter(servers.iter().map(entry)).join(",")
}
