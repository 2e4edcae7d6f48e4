//! Rendering of the services and files of one node.

use std::collections::BTreeMap;

use deposed_core::plan::ClusterPlan;
use deposed_core::{Readiness, Service, ServicePort, SystemSource, quote};
use minijinja::Value;

use super::image;
use super::options::SystemOptions;
use super::template::Renderer;
use crate::system::node_config::{Contents, NodeFile};
use crate::system::schema::{
    FileSection, IDENTIFIER_RULE, ReadySection, Scalar, ServiceSection, SystemFile, Template,
    is_identifier,
};
use crate::system::spanned::Spanned;

/// The default `start` of a service with an `image`.
const ENTRYPOINT: &str = "exec deposed_entrypoint";

/// Renders the services that run on the node, and all files. Defines the variables `ports` and
/// `services`, and also `data` and `log` if the system has just one service.
pub(super) fn render(
    file: &SystemFile,
    source: &SystemSource,
    options: &SystemOptions,
    r: &mut Renderer<'_>,
) -> (Vec<Service>, Vec<NodeFile>) {
    let sections = file.services();
    let ports = ports(file, r);
    let numbers = ports.iter().map(|(name, port)| (name.clone(), port.number()));
    r.define("ports", BTreeMap::from_iter(numbers));

    // Directories come first, because the commands of any service may refer to them.
    let mut services = Vec::new();
    let mut variables = BTreeMap::new();
    for (stage, (name, field, section)) in sections.iter().enumerate() {
        let subdirectory = if sections.len() > 1 { format!("/{name}") } else { String::new() };
        let mut service = Service::new(&file.name, r.node, name, "");
        service.is_container = file.containers.is_some();
        service.data = match &section.data {
            Some(data) => Some(r.path(&format!("{field}.data"), data)),
            None if service.is_container => None,
            None => {
                service.data.filter(|_| section.unit.is_none()).map(|data| data + &subdirectory)
            }
        };
        r.define("data", data_value(&service));
        if let Some(dir) = &file.logs.dir {
            service.log_dir = r.path("logs.dir", dir);
        }
        service.log_dir += &subdirectory;
        if service.is_container {
            // Members may share a host.
            service.log_dir += &format!("-{}", r.node.name);
        }
        service.ports = section.ports.keys().map(|name| ports[name]).collect();
        let bin = options.build_of(name).map_or("", |build| &build.node_bin);
        let directories = [
            ("data", data_value(&service)),
            ("log", service.log_dir.clone().into()),
            ("bin", bin.into()),
        ];
        variables.insert(service.name.clone(), Value::from(BTreeMap::from(directories)));
        // The volumes of a run's own lab are older than the run, but were made for it.
        let is_in_own_lab =
            service.is_container && !file.is_attached() && options.cluster == ClusterPlan::EMBEDDED;
        let allow_data_loss = options.allow_data_loss || is_in_own_lab;
        services.push(Service { stage, allow_data_loss, ..service });
    }
    r.define("services", variables);

    let mut present = Vec::new();
    let mut files = Vec::new();
    for (mut service, (_, field, section)) in services.into_iter().zip(&sections) {
        r.define("data", data_value(&service));
        if !service.is_container {
            r.define("log", service.log_dir.clone());
        }
        if r.has_role(section.role.as_ref()) {
            r.use_build(options.build_of(&service.name));
            let exports = commands(&mut service, field, section, r);
            readiness(&mut service, field, section, &ports, r);
            // Like a container's health check, that in an image has the service's environment.
            if section.image.is_some() {
                service.check_commands().for_each(|check| check.insert_str(0, &exports));
            }
            r.use_build(options.store.as_ref());
            let logs = section.logs.iter().chain(&file.logs.files).chain(&file.logs.audit);
            service.logs = logs.map(|pattern| r.path("logs", pattern)).collect();
            for declared in &section.files {
                let Some(mut own) = node_file("files", declared, source, r) else { continue };
                (own.owner, own.service) = (service.user.clone(), Some(service.name.clone()));
                if section.image.is_some() {
                    image::stage(&mut own, &declared.to, &service, r);
                }
                files.push(own);
            }
            present.push(service);
        }
    }
    if sections.len() > 1 {
        r.undefine("data");
        r.undefine("log");
    }
    files.extend(file.files.iter().filter_map(|section| node_file("files", section, source, r)));
    // No store can tell that a bit of its configuration has flipped.
    for service in &mut present {
        let Some(data) = &service.data else { continue };
        let inside =
            files.iter().filter_map(|file| file.path.strip_prefix(data)?.strip_prefix('/'));
        service.unverified.extend(inside.map(String::from));
    }
    let uploads = file.install.upload.iter();
    files.extend(uploads.filter_map(|section| node_file("install.upload", section, source, r)));
    (present, files)
}

fn data_value(service: &Service) -> Value {
    service.data.clone().map_or(Value::UNDEFINED, Value::from)
}

pub(super) fn ports(file: &SystemFile, r: &mut Renderer<'_>) -> BTreeMap<String, ServicePort> {
    let mut ports = BTreeMap::new();
    for (_, field, section) in file.services() {
        for (name, port) in &section.ports {
            let field = format!("{field}.ports.{name}");
            let text = r.scalar(&field, port);
            let parsed = r
                .check(&field, port, text.parse::<ServicePort>().map_err(|error| error.to_string()))
                .unwrap_or(ServicePort::Tcp(1));
            if ports.insert(name.clone(), parsed).is_some_and(|other| other != parsed) {
                r.error(&field, port, "another service has a different port of this name");
            }
        }
    }
    ports
}

/// Returns a variable in a form that a shell can export. One with a name such as `node.name` travels inside
/// another, from which the agent unpacks it for a program in an image.
fn exportable(name: &str, value: &str) -> (String, String) {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain && name.starts_with(|c: char| !c.is_ascii_digit()) {
        return (name.to_owned(), value.to_owned());
    }
    let digits = String::from_iter(name.bytes().map(|byte| format!("{byte:02X}")));
    (format!("DEPOSED_VARIABLE_{digits}"), format!("{name}={value}"))
}

/// Returns the lines that export the `env` of the table `field`.
pub(super) fn exports(
    field: &str,
    env: &BTreeMap<String, Scalar>,
    has_image: bool,
    r: &mut Renderer<'_>,
) -> String {
    let mut exports = String::new();
    for (name, at) in env {
        let value = r.scalar(&format!("{field}.env.{name}"), at);
        let (exported, value) = exportable(name, &value);
        if exported != *name && !has_image {
            r.error(
                &format!("{field}.env"),
                at,
                format!("only an image can get a variable named `{name}`"),
            );
        }
        exports += &format!("export {exported}={}\n", quote(&value));
    }
    r.commands.extend((!exports.is_empty()).then(|| (format!("{field}.env"), exports.clone())));
    exports
}

/// Renders the service's commands. Returns the lines that export its `env`.
fn commands(
    service: &mut Service,
    field: &str,
    at: &Spanned<ServiceSection>,
    r: &mut Renderer<'_>,
) -> String {
    let section = at.get_ref();
    if !is_identifier(&service.name) {
        r.error(field, at, IDENTIFIER_RULE);
    }
    let exports = exports(field, &section.env, section.image.is_some(), r);
    if let Some(template) = &section.rejoin_on_peer {
        let this = r.node;
        let field = format!("{field}.rejoin_on_peer");
        for (index, member) in r.nodes.iter().enumerate().filter(|(_, node)| *node != this) {
            let command = r.command_about((index, member), &field, template);
            service.rejoin_on_peer.insert(member.name.to_string(), exports.clone() + &command);
        }
    }
    let mut command = |key: &str, template: &Option<Template>| {
        Some(exports.clone() + &r.command(&format!("{field}.{key}"), template.as_ref()?))
    };
    let entrypoint =
        section.image.as_ref().map(|image| Spanned::new(image.span(), ENTRYPOINT.into()));
    service.start = command("start", &section.start)
        .or_else(|| command("start", &entrypoint))
        .unwrap_or_default();
    service.bootstrap = command("bootstrap", &section.bootstrap);
    service.repeat_bootstrap = section.repeat_bootstrap;
    service.rejoin = command("rejoin", &section.rejoin);
    service.stop = command("stop", &section.stop);
    service.stacks = command("stacks", &section.stacks);
    service.user = section.user.as_ref().map(|user| r.text(&format!("{field}.user"), user));
    for capability in &section.capabilities {
        let name = capability.get_ref();
        let field = format!("{field}.capabilities");
        if name.starts_with("cap_") || !name.chars().all(|c| c.is_ascii_lowercase() || c == '_') {
            r.error(&field, capability, format!("`{name}` is not a name such as net_admin"));
        } else if section.user.is_none() {
            r.error(&field, capability, "needs `user`, since root has all capabilities");
        }
        service.capabilities.push(name.clone());
    }
    service.unverified.clone_from(&section.unverified);
    service.sequential = section.sequential;
    service.supervised = section.supervised;
    service.auxiliary = section.auxiliary;

    if let Some(unit) = &section.unit {
        let name = r.text(&format!("{field}.unit"), unit);
        if !is_identifier(&name.replace('@', "_")) {
            r.error(&format!("{field}.unit"), unit, format!("`{name}` is not the name of a unit"));
        }
        service.unit = Some(format!("{}.service", name.trim_end_matches(".service")));
        let managed =
            [&section.start, &section.bootstrap, &section.rejoin, &section.stop, &section.user];
        if managed.iter().any(|key| key.is_some())
            || section.stacks.is_some()
            || section.rejoin_on_peer.is_some()
            || section.image.is_some()
            || !exports.is_empty()
            || !section.files.is_empty()
        {
            r.error(
                field,
                at,
                "`unit` excludes start, bootstrap, rejoin, stop, stacks, user, env, files and image",
            );
        }
    } else if section.start.is_none() && section.image.is_none() && !service.is_container {
        r.error(field, at, "needs `start`, `image`, or `unit` to attach to a systemd unit");
    }
    exports
}

fn readiness(
    service: &mut Service,
    field: &str,
    section: &Spanned<ServiceSection>,
    ports: &BTreeMap<String, ServicePort>,
    r: &mut Renderer<'_>,
) {
    let Some(at) = &section.ready else {
        return r.error(field, section, "needs `ready`, such as { port = \"NAME\" }");
    };
    let default = service.ready_timeout;
    let mut load = |key: &str, at: &Spanned<ReadySection>| {
        let field = format!("{field}.{key}");
        let ReadySection { run, port, client, within } = at.get_ref();
        let check = match (run, port, client) {
            (Some(run), None, false) => Ok(Readiness::Command(r.command(&field, run))),
            (None, Some(port), false) if ports.contains_key(port) => {
                Ok(Readiness::Port(ports[port]))
            }
            (None, Some(port), false) => Err(format!("`{port}` is not listed in `ports`")),
            (None, None, true) => Ok(Readiness::Client),
            _ => Err("needs exactly one of `run`, `port` and `client`".to_owned()),
        };
        Some((r.check(&field, at, check)?, within.unwrap_or(default)))
    };
    if let Some(ready) = load("ready", at) {
        (service.ready, service.ready_timeout) = ready;
    }
    service.joined = section.joined.as_ref().and_then(|at| load("joined", at));
}

/// Renders a file that is listed under `field`. `None` if this node does not get it.
pub(super) fn node_file(
    field: &str,
    section: &FileSection,
    source: &SystemSource,
    r: &mut Renderer<'_>,
) -> Option<NodeFile> {
    let path = r.path(&format!("{field}.to"), &section.to);
    let contents = match (&section.content, &section.from) {
        (Some(content), None) => {
            let first_line = content.lines().next().unwrap_or_default();
            let shebang = first_line.starts_with("#!")
                && first_line.split(' ').any(|word| word.ends_with("sh"));
            let is_script = shebang || path.ends_with(".sh");
            let render = if is_script { Renderer::shell } else { Renderer::text };
            Contents::Text(render(r, &format!("{field}.content"), content))
        }
        (None, Some(from)) => {
            let from = r.text(&format!("{field}.from"), from);
            if from.is_empty() {
                return None;
            }
            Contents::Upload(source.dir.clone().unwrap_or_default().join(from))
        }
        _ => {
            r.error(field, &section.to, "needs exactly one of `content` and `from`");
            return None;
        }
    };
    let mode = section.mode.0;
    Some(NodeFile { path, in_image: None, contents, mode, owner: None, service: None })
}
