//! Rendering of `[containers]`, and the refusal of whatever cannot work for a store in containers.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::IpAddr;

use deposed_core::{Containers, Node, OperatorSelector, OrchestratorKind, SystemSource};

use super::options::SystemOptions;
use super::template::Renderer;
use crate::system::schema::{
    ContainersSection, IDENTIFIER_RULE, Members, SystemFile, Template, is_identifier,
};
use crate::system::spanned::Spanned;

const MEMBERS_MAX: usize = 100;
/// The distance from a member's address to the one that leads from its host to the Service.
const SERVICE_OFFSET: u8 = 128;
/// The clients that connect to whatever addresses the store gives them, which the controller cannot reach.
const REDIRECTED_CLIENTS: [&str; 4] = ["kafka", "mongodb", "redis-cluster", "redis-sentinel"];

/// Returns the part of the table that has no templates.
pub(super) fn declare(file: &SystemFile, source: &SystemSource) -> Option<Containers> {
    let section = file.containers.as_ref()?;
    let dir = source.dir.clone().unwrap_or_default();
    Some(Containers {
        orchestrator: section.orchestrator,
        namespace: String::new(),
        selector: String::new(),
        members: match section.members.get_ref() {
            Members::Names(names) => names.clone(),
            Members::Count(count) => (1..=*count).map(|number| format!("m{number}")).collect(),
        },
        container: None,
        up: None,
        down: None,
        update: None,
        timeout: section.timeout.unwrap_or(Containers::TIMEOUT),
        service: None,
        operator: None,
        images: section.images.iter().map(|image| dir.join(image)).collect(),
        files: section.files.clone(),
        dir: source.dir.clone(),
    })
}

/// Returns the size of a lab: for Kubernetes, a host for each member and one for the control plane.
pub(super) const fn lab_hosts(containers: &Containers) -> usize {
    match containers.orchestrator {
        OrchestratorKind::Kubernetes => containers.members.len() + 1,
        OrchestratorKind::Docker | OrchestratorKind::Podman => 1,
    }
}

/// Checks the names of the members, without which nothing can be rendered.
pub(super) fn check_members(names: &[String]) -> Result<(), String> {
    if !(1..=MEMBERS_MAX).contains(&names.len()) {
        return Err(format!("a store has 1 to {MEMBERS_MAX} members"));
    }
    if let Some(name) = names.iter().find(|name| !is_identifier(name)) {
        return Err(format!("`{name}`: {IDENTIFIER_RULE}"));
    }
    if BTreeSet::from_iter(names).len() < names.len() {
        return Err("each member needs a name of its own".into());
    }
    Ok(())
}

/// Returns the members, with the loopback addresses of their relays. These depend on the `cluster`, so that one
/// controller can use several at once.
pub(super) fn members(containers: &Containers, cluster: &str) -> Vec<Node> {
    let mut hasher = DefaultHasher::new();
    cluster.hash(&mut hasher);
    let [x, y, ..] = hasher.finish().to_le_bytes();
    // The machine's own services use 127.0.0.0/16.
    let address = |last: u8| IpAddr::from([127, x.max(1), y, last]);
    let member = |(name, number): (&String, u8)| Node {
        client_addr: containers.service.as_ref().map(|_| address(number + SERVICE_OFFSET)),
        ..Node::new(name.as_str(), address(number))
    };
    containers.members.iter().zip(1..).map(member).collect()
}

/// Completes `containers` from the templates, which are the same for all members.
pub(super) fn render(
    at: &Spanned<ContainersSection>,
    containers: &mut Containers,
    r: &mut Renderer<'_>,
) {
    r.undefine("node");
    let is_kubernetes = at.orchestrator == OrchestratorKind::Kubernetes;
    let (key, scope, other) = match is_kubernetes {
        true => ("namespace", &at.namespace, &at.project),
        false => ("project", &at.project, &at.namespace),
    };
    containers.namespace = name(key, scope, r).unwrap_or_default();
    if containers.namespace.is_empty() || other.is_some() {
        let message = "needs `namespace` for Kubernetes, or `project` for Docker and Podman: \
                       deposed touches nothing outside it";
        r.error("containers", at, message);
    }
    if let Some(template) = at.selector.as_ref().filter(|text| !text.is_empty()) {
        containers.selector = selector("selector", template, is_kubernetes, r);
    } else if is_kubernetes {
        r.error("containers", at, "needs `selector`, the labels of the members, such as app=db");
    }
    containers.container = name("container", &at.container, r);
    containers.service = name("service", &at.service, r);
    if !is_kubernetes && (containers.container.is_some() || containers.service.is_some()) {
        r.error("containers", at, "`container` and `service` are for Kubernetes only");
    }
    containers.operator = at.operator.as_ref().map(|operator| OperatorSelector {
        selector: selector("operator.selector", &operator.selector, is_kubernetes, r),
        namespace: name("operator.namespace", &operator.namespace, r)
            .unwrap_or_else(|| containers.namespace.clone()),
    });
    if at.up.is_some() != at.down.is_some() {
        let message = "`up` and `down` require each other; leave both out to attach to a store \
                       that is running";
        r.error("containers", at, message);
    }
    containers.up = at.up.as_ref().map(|up| r.shell("containers.up", up));
    containers.down = at.down.as_ref().map(|down| r.shell("containers.down", down));
    containers.update = at.update.as_ref().map(|update| r.shell("containers.update", update));
}

/// Renders the name of an object. `None` if it is absent or empty.
fn name(key: &str, template: &Option<Template>, r: &mut Renderer<'_>) -> Option<String> {
    let template = template.as_ref()?;
    let field = format!("containers.{key}");
    let name = Some(r.text(&field, template)).filter(|name| !name.is_empty())?;
    if !is_identifier(&name) {
        r.error(&field, template, format!("`{name}`: {IDENTIFIER_RULE}"));
    }
    Some(name)
}

fn selector(key: &str, template: &Template, is_kubernetes: bool, r: &mut Renderer<'_>) -> String {
    let field = format!("containers.{key}");
    let text = r.text(&field, template).trim().to_owned();
    let checked = if text.is_empty() || text.starts_with('-') {
        Err("needs labels, such as app=db".to_owned())
    } else if !is_kubernetes && (text.contains(['!', '(']) || text.contains("==")) {
        Err("an engine selects only by KEY and KEY=VALUE, with commas between".to_owned())
    } else {
        Ok(())
    };
    r.check(&field, template, checked);
    text
}

/// Reports the keys and flags that would be ignored, or would act on something else than the user means.
pub(super) fn refuse_the_rest(
    file: &SystemFile,
    at: &Spanned<ContainersSection>,
    options: &SystemOptions,
    r: &mut Renderer<'_>,
) {
    let in_manifests = "the store's manifests or Compose file decide that";
    let by_members = "`members` gives the size of the store";
    let by_relay = "each client already connects from its member's host";
    let has_init_image = file.init.iter().any(|step| step.image.is_some());
    let has_early_init = file.init.iter().any(|step| step.before.is_some());
    let changes_members = file
        .membership
        .as_ref()
        .is_some_and(|section| section.remove.is_some() || section.add.is_some());
    for (is_set, key, reason) in [
        (file.hosts.is_some(), "`hosts`", in_manifests),
        (file.builds.is_some(), "[builds]", in_manifests),
        (!file.files.is_empty(), "[[files]]", in_manifests),
        (!file.install.upload.is_empty(), "`install.upload`", in_manifests),
        (!file.install.run.is_empty(), "`install.run`", "put the command into `up` or [init]"),
        (file.logs.dir.is_some(), "`logs.dir`", "the container's output is followed"),
        (
            !file.logs.audit.is_empty(),
            "`logs.audit`",
            "the logs of a container are merged into one",
        ),
        (file.min_nodes.is_some(), "`min_nodes`", by_members),
        (has_init_image, "`init.image`", "[init] runs in a member's container"),
        (has_early_init, "`init.before`", "put the command into `up`"),
        (changes_members, "`membership.remove` and `membership.add`", by_members),
        (!file.client.on_nodes.is_empty(), "`client.on_nodes`", by_relay),
        (options.clients_on_nodes, "`--clients on-nodes`", by_relay),
        (file.services().len() > 1, "several services", "a member is one container"),
    ] {
        if is_set {
            r.error("containers", at, format!("excludes {key}: {reason}"));
        }
    }
    if let Some(kind) = &file.client.kind
        && REDIRECTED_CLIENTS.contains(&kind.as_str())
    {
        let message = "this client follows the addresses that the store gives it, and cannot \
                       reach those of containers; use `redis` through a Service, or a client program";
        r.error("client.kind", kind, message);
    }
    for (_, field, service) in file.services() {
        let keys = [
            ("role", service.role.is_some()),
            ("unit", service.unit.is_some()),
            ("image", service.image.is_some()),
            ("image_data", service.image_data.is_some()),
            ("start", service.start.is_some()),
            ("bootstrap", service.bootstrap.is_some()),
            ("repeat_bootstrap", service.repeat_bootstrap),
            ("rejoin", service.rejoin.is_some()),
            ("rejoin_on_peer", service.rejoin_on_peer.is_some()),
            ("stop", service.stop.is_some()),
            ("stacks", service.stacks.is_some()),
            ("env", !service.env.is_empty()),
            ("user", service.user.is_some()),
            ("capabilities", !service.capabilities.is_empty()),
            ("files", !service.files.is_empty()),
            ("sequential", service.sequential),
            ("auxiliary", service.auxiliary),
        ];
        for (key, _) in keys.into_iter().filter(|(_, is_set)| *is_set) {
            let message =
                format!("remove `{key}`: with [containers], the orchestrator runs the store");
            r.error(&field, service, message);
        }
        if service.ports.is_empty() {
            r.error(&field, service, "needs `ports`: clients reach a container on no others");
        }
    }
}
