//! Validation and rendering of a `system.toml` for a cluster. All errors are reported together.

mod client;
mod containers;
mod faults;
mod image;
mod init;
mod manual;
mod options;
mod services;
mod shell;
mod template;

use std::collections::BTreeMap;

use deposed_agent::deployment::HostNames;
use deposed_checkers::Guarantees;
use deposed_core::{Node, NodeState, RETRIES_SETTING, SystemInfo, SystemSource};

use super::described::{DescribedSystem, SystemSummary};
use super::node_config::{Contents, NodeConfig, PrimaryQuery, StateCommands};
use super::schema::{IDENTIFIER_RULE, SystemFile, Template, is_identifier, locate};
use super::source::LoadError;
use super::spanned::Spanned;
pub use image::{DeclaredImages, check_takes_image, declared_images};
pub use options::SystemOptions;
use template::Renderer;

/// Parses the part of a description that depends on neither nodes nor options.
///
/// # Errors
/// [`LoadError::Invalid`] with the position of the first error in its syntax or structure.
pub fn describe_source(source: &SystemSource) -> Result<SystemSummary, LoadError> {
    Ok(summarize(&SystemFile::parse(source)?, source, &SystemOptions::default()))
}

/// Renders a description for `nodes`. Needs neither the nodes nor the files to upload, so a system
/// can be rebuilt from a plan on another machine. A store in containers is rendered for its
/// [members](DescribedSystem::nodes) instead.
///
/// # Errors
/// [`LoadError::Invalid`] if the description does not parse, or with all errors in its templates
/// and in `options`.
pub fn load_source(
    source: &SystemSource,
    nodes: &[Node],
    options: &SystemOptions,
) -> Result<DescribedSystem, LoadError> {
    let file = SystemFile::parse(source)?;
    let (values, mut errors) = options::resolve(&file, &options.set);
    errors.extend(declared_images(source).err().map(|error| error.to_string()));
    let mut summary = summarize(&file, source, options);
    let mut members = None;
    if let Some((at, declared)) = file.containers.as_ref().zip(summary.info.containers.as_mut()) {
        containers::check_members(&declared.members).map_err(|message| {
            let message = format!("containers.members: {message}");
            LoadError::Invalid(vec![locate(source, at.members.span().start, &message)])
        })?;
        let without_service = containers::members(declared, &options.cluster);
        let mut r = Renderer::new(&file, &without_service, 0, &values, options);
        containers::render(at, declared, &mut r);
        containers::refuse_the_rest(&file, at, options, &mut r);
        errors.extend(r.errors.iter().map(|(offset, message)| locate(source, *offset, message)));
        members = Some(containers::members(declared, &options.cluster));
    }
    let nodes = members.as_deref().unwrap_or(nodes);
    let mut guarantees = Guarantees::default();
    let mut configs = Vec::new();
    let mut statements = Vec::new();
    let mut protections = Vec::new();
    let mut timers = Vec::new();
    let mut nodes_by_error = BTreeMap::<_, Vec<&str>>::new();
    let new_build = options.upgrade.as_ref().and_then(|upgrade| upgrade.build.clone());
    let upgraded = new_build.map(|build| SystemOptions { store: Some(build), ..options.clone() });
    for (index, node) in nodes.iter().enumerate() {
        let mut r = Renderer::new(&file, nodes, index, &values, options);
        render_shared(&file, &mut summary.info, &mut guarantees, &mut r);
        statements = manual::statements(&file, &mut r);
        protections = manual::protections(&file, &mut r);
        timers = manual::timers(&file, &mut r);
        let mut config = render_node(&file, source, nodes, options, &mut summary, &mut r);
        if let Some((config, options)) = config.as_mut().zip(upgraded.as_ref()) {
            let mut again = Renderer::new(&file, nodes, index, &values, options);
            if let Some(new) = render_node(&file, source, nodes, options, &mut summary, &mut again)
            {
                config.add_new_build(new, &NodeState::new(&summary.info.name, node));
            }
            r.errors.extend(again.errors);
        }
        configs.extend(config);
        summary.info.uses_power_switch |= r.uses_power_switch();
        for error in r.errors {
            nodes_by_error.entry(error).or_default().push(&node.name);
        }
    }
    for ((offset, mut message), names) in nodes_by_error {
        if names.len() < nodes.len() {
            message += &format!(" (on {})", names.join(", "));
        }
        errors.push(locate(source, offset, &message));
    }
    let mut refuse = |message: &str| errors.push(format!("{}: {message}", source.label));
    if let Some(min) = file.min_nodes.filter(|min| nodes.len() < *min) {
        refuse(&format!("the store needs at least {min} nodes, not {}", nodes.len()));
    }
    let installs = |config: &NodeConfig| !config.files.is_empty() || !config.install.is_empty();
    if summary.info.attached
        && (configs.iter().any(installs)
            || !summary.info.packages.is_empty()
            || options.store.is_some()
            || options.upgrade.is_some())
    {
        refuse(
            "a system with a `unit`, or with [containers] and no `up`, is tested as it is deployed, so it cannot have [install], files, --upgrade-to, --store-image, --store-version or --store-path",
        );
    }
    if !configs.is_empty() && configs.len() == nodes.len() {
        if configs.iter().all(|config| !config.serves_clients) {
            refuse("no node has the role that [client] names");
        }
        if configs.iter().flat_map(|config| &config.init).count() < file.init.len() {
            refuse("no node has the role that [init] names");
        }
    }
    if !errors.is_empty() {
        return Err(LoadError::Invalid(errors));
    }
    summary.info.secrets = options::secrets(&file, &values, &configs);
    let mut retries =
        configs.iter().filter_map(|config| config.client.settings.get(RETRIES_SETTING));
    summary.info.has_client_retries = retries.any(|value| value == "true");
    summary.info.writes_may_strand_locks = file.containers.is_some()
        && !configs.iter().all(|config| client::writes_in_one_request(&file, &config.client));
    let files = configs.iter().flat_map(|config| &config.files).filter(|_| source.dir.is_some());
    summary.info.uploads.extend(files.filter_map(|file| match &file.contents {
        Contents::Upload(from) => Some(from.clone()),
        Contents::Text(_) => None,
    }));
    Ok(DescribedSystem {
        summary,
        options: values,
        guarantees,
        statements,
        protections,
        timers,
        starts_build: file.starts_build(),
        rewritten_logs: file.logs.rewritten.clone(),
        audit_logs: file.logs.audit.iter().map(|path| file_name(path).into()).collect(),
        nodes: configs,
        may_install: options.install,
        store: options.store.clone(),
        other_images: options.other_images.clone(),
        upgrade: options.upgrade.clone(),
        image_programs: image::programs(&file),
        records: client::Kind::of(&file, &options.client_kinds).and_then(client::Kind::records),
    })
}

fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

fn summarize(file: &SystemFile, source: &SystemSource, options: &SystemOptions) -> SystemSummary {
    let texts = |all: &[Spanned<String>]| all.iter().map(|text| text.to_string()).collect();
    let containers = containers::declare(file, source);
    let mut defaults = file.defaults.clone();
    defaults.nodes = defaults.nodes.or(containers.as_ref().map(containers::lab_hosts));
    let info = SystemInfo {
        name: file.name.get_ref().clone(),
        about: file.about.clone(),
        supports: client::supports(file, &options.client_kinds),
        packages: file.install.packages.clone(),
        client_package: client::Kind::of(file, &options.client_kinds)
            .and_then(client::Kind::package),
        declined_faults: file.declines.clone(),
        client_files: file.client.files.clone(),
        crash_patterns: texts(&file.logs.crash),
        shutdown_patterns: texts(&file.logs.shutdown),
        defaults,
        containers,
        min_nodes: file.min_nodes,
        lab_disk_gib: file.lab_disk_gib,
        op_timeout: file.client.op_timeout,
        stress: options::stress(file),
        alternatives: options::alternatives(file),
        secrets: options::secrets(file, &options.set, &[]),
        unauthenticated: file.unauthenticated,
        attached: file.is_attached(),
        allow_data_loss: options.allow_data_loss,
        ..SystemInfo::default()
    };
    let faults = faults::declare(file);
    let membership = faults::declare_membership(file);
    let recovery_procedure = faults::declare_recovery(file);
    let records = client::Kind::of(file, &options.client_kinds).and_then(client::Kind::records);
    let has_audit_log = records.is_some() || !file.logs.audit.is_empty();
    let options = file.options.clone();
    SystemSummary { info, has_audit_log, options, faults, membership, recovery_procedure }
}

/// Renders and validates the fields that apply to the whole cluster.
fn render_shared(
    file: &SystemFile,
    info: &mut SystemInfo,
    guarantees: &mut Guarantees,
    r: &mut Renderer<'_>,
) {
    for (key, patterns) in
        [("logs.crash", &file.logs.crash), ("logs.shutdown", &file.logs.shutdown)]
    {
        for pattern in patterns {
            if let Err(error) = regex::Regex::new(pattern) {
                r.error(key, pattern, error.to_string().lines().last().unwrap_or_default());
            }
        }
    }
    for path in &file.logs.audit {
        if file_name(path).contains(['{', '*', '?', '[']) {
            let message = "the file's own name must be literal, without a template or a pattern";
            r.error("logs.audit", path, message);
        }
    }
    if let Some(template) = &file.failover_time {
        info.failover_time = r.duration("failover_time", template);
    }
    if let Some(template) = &file.longest_timer {
        info.longest_timer = r.duration("longest_timer", template);
    }
    if let Some(template) = &file.snapshot_after {
        let text = r.text("snapshot_after", template);
        let count = text.trim().parse().map_err(|_| format!("`{text}` is not a number of writes"));
        info.snapshot_after = r.check("snapshot_after", template, count);
    }
    for (name, values) in &mut info.alternatives {
        let field = format!("options.{name}.alternatives");
        for value in values.iter_mut() {
            *value = r.text(&field, &Template::new(0..0, value.clone()));
        }
        // A template leaves out what this build of the store does not have. A literal may well be empty.
        let mut sources = file.options[name].alternatives.iter();
        values.retain(|value| sources.next().is_some_and(String::is_empty) || !value.is_empty());
    }
    info.alternatives.retain(|_, values| !values.is_empty());
    // Locks that guard no resource cannot fence anybody.
    if info.supports.contains("acquire") && !info.supports.contains("fenced-write") {
        guarantees.fencing = false;
    }
    for (name, value) in &file.guarantees {
        let field = format!("guarantees.{name}");
        let text = r.scalar(&field, &Spanned::new(value.span(), value.to_scalar()));
        // Jinja capitalizes booleans.
        let text = match text.trim() {
            "True" => "true",
            "False" => "false",
            other => other,
        };
        r.check(&field, value, guarantees.set(name, text).map_err(|error| error.to_string()));
    }
}

fn host_names(file: &SystemFile, nodes: &[Node], r: &mut Renderer<'_>) -> Option<HostNames> {
    let hosts = file.hosts.as_ref()?;
    let count = hosts.len();
    let mut names = hosts.iter().flat_map(|group| group.split(' '));
    if count != nodes.len() {
        r.error("hosts", hosts, format!("names {count} nodes, but there are {}", nodes.len()));
    } else if let Some(name) = names.find(|name| !is_identifier(name)) {
        r.error("hosts", hosts, format!("`{name}`: {IDENTIFIER_RULE}"));
    }
    let named = nodes.iter().zip(hosts.get_ref());
    let mut own = named.clone().find(|(node, _)| *node == r.node)?.1.split(' ');
    // `hostname` refuses the `_` that the name of a container may have.
    let own = own.find(|name| !name.contains('_')).unwrap_or(&r.node.name).to_owned();
    let lines = named.map(|(node, names)| format!("{} {names}\n", node.addr)).collect();
    Some(HostNames { own, lines })
}

fn render_node(
    file: &SystemFile,
    source: &SystemSource,
    nodes: &[Node],
    options: &SystemOptions,
    summary: &mut SystemSummary,
    r: &mut Renderer<'_>,
) -> Option<NodeConfig> {
    let (mut services, mut files) = services::render(file, source, options, r);
    image::place(file, options, &mut services, &mut files, r);
    let install = file.install.run.iter().map(|run| r.command("install.run", run)).collect();
    let init = init::render(file, source, options, &mut files, r);
    let version = file.version.as_ref().map(|version| r.command("version", version));
    let primaries = file.primaries.as_ref().filter(|at| r.has_role(at.role.as_ref()));
    let primaries = primaries.and_then(|at| match (&at.run, at.client) {
        (Some(run), false) => Some(PrimaryQuery::Command(r.command("primaries.run", run))),
        (None, true) => Some(PrimaryQuery::Client),
        _ => r.check("primaries", at, Err("needs exactly one of `run` and `client`".into())),
    });
    let state = file.state.as_ref().filter(|state| r.has_role(state.role.as_ref()));
    let state = state.map(|state| StateCommands {
        position: r.command("state.position", &state.position),
        digest: state.digest.as_ref().map(|digest| r.command("state.digest", digest)),
        linearizable: state.linearizable,
    });
    let is_replica =
        r.has_role(file.replicas.as_ref()) && services.iter().any(|service| !service.auxiliary);
    let membership = summary.membership.as_mut().filter(|_| is_replica);
    let recovery = summary.recovery_procedure.as_mut().filter(|_| is_replica);
    let fault_commands = faults::render(file, nodes, &mut summary.faults, membership, recovery, r);
    let serves_clients = r.has_role(file.client.role.as_ref());
    let client_log = services.first_mut().map_or("/dev/null".to_owned(), |service| {
        let log = format!("{}/clients.log", service.log_dir);
        service.logs.extend((!service.is_container).then(|| log.clone()));
        log
    });
    let (client, endpoint) = client::render(file, source, nodes, options, client_log, r)?;
    Some(NodeConfig {
        node_status_query: Default::default(),
        starting: Default::default(),
        new_build: Default::default(),
        commands: std::mem::take(&mut r.commands),
        services,
        files,
        hosts: host_names(file, nodes, r),
        install,
        init,
        version,
        primaries,
        state,
        fault_commands,
        serves_clients,
        is_replica,
        client,
        endpoint,
    })
}
