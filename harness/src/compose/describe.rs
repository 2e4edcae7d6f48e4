//! The text of the `system.toml` for a layout.

use std::path::Path;

use deposed_core::{ServicePort, quote};
use deposed_workloads::ImageConfig;
use indexmap::{IndexMap, IndexSet};
use serde_json::json;

use super::container::{Container, port};
use super::layout::Layout;
use super::project::MountedFile;

/// Returns the description of the system `name`, and all that was not translated, beginning with
/// `omissions`. `project` leads from the description's directory to that of the Compose file.
pub(crate) fn describe(
    name: &str,
    layout: &Layout,
    (image, config): &(String, ImageConfig),
    project: &Path,
    mut omissions: Vec<String>,
) -> (String, Vec<String>) {
    let Layout { replicas, init } = layout;
    omissions.extend(replicas.iter().chain(init).flat_map(|one| one.omissions.clone()));
    let mut body = assign("image", image) + &assign("start", &start(replicas));
    match each(replicas, |one| one.user.clone()) {
        Some(users) => body += &assign("user", &by_node(&users, literal)),
        None => {
            omissions.extend(replicas.iter().flat_map(|one| &one.user).map(|_| "`user`".to_owned()))
        }
    }
    let volumes = replicas.iter().flat_map(|one| &one.data).chain(&config.volumes);
    let volumes = IndexSet::<_>::from_iter(volumes.map(|it| literal(it.trim_end_matches('/'))));
    match &Vec::from_iter(volumes)[..] {
        [] => omissions.push("no volume: set `image_data`, or disk faults miss the data".into()),
        [only] => body += &assign("image_data", only),
        several => body += &format!("image_data = {}\n", toml::Value::from(several.to_vec())),
    }
    body += &ports(replicas, config, &mut omissions);
    body += &readiness(layout, &mut omissions);
    body += "\n[service.env]\n";
    for name in replicas[0].env.keys() {
        if let Some(values) = each(replicas, |one| one.env.get(name).cloned()) {
            let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            let key = if is_bare { name.clone() } else { json!(name).to_string() };
            body += &assign(&key, &by_node(&values, literal));
        }
    }
    body += &files(layout, project);
    if let Some(job) = init {
        let script = exports(job.env.iter()) + &command("", std::slice::from_ref(&job.command));
        body += &format!("\n[init]\n{}", assign("run", &script));
    }

    let omissions = omissions.iter().map(|omission| omission.replace(char::is_control, " "));
    let omissions = Vec::from_iter(IndexSet::<_>::from_iter(omissions));
    let hosts = replicas.iter().map(|one| Vec::from_iter(one.hosts.iter().cloned()).join(" "));
    let text = format!(
        include_str!("../../template/compose/system.toml"),
        omissions =
            String::from_iter(omissions.iter().map(|it| format!("# Not translated: {it}\n"))),
        name = name,
        hosts = toml::Value::from(Vec::from_iter(hosts)),
        nodes = replicas.len(),
        body = body,
    );
    (text, omissions)
}

/// Returns a value of each replica, if all have one.
fn each<T>(replicas: &[Container], value: impl Fn(&Container) -> Option<T>) -> Option<Vec<T>> {
    replicas.iter().map(value).collect()
}

/// Returns the start command. It exports the variables that only some replicas have, since an empty
/// variable is not the same as none.
fn start(replicas: &[Container]) -> String {
    let is_shared = |name: &String| replicas.iter().all(|one| one.env.contains_key(name));
    let own = replicas.iter().map(|one| exports(one.env.iter().filter(|(it, _)| !is_shared(it))));
    let commands = Vec::from_iter(replicas.iter().map(|one| one.command.clone()));
    branches(own) + &command("exec ", &commands)
}

/// Returns the line of `ports`. The first TCP port is taken to be the one for clients.
fn ports(replicas: &[Container], config: &ImageConfig, omissions: &mut Vec<String>) -> String {
    let exposed = config.exposed_ports.iter().filter_map(|text| port(text));
    let ports = Vec::from_iter(replicas.iter().flat_map(|one| one.ports.clone()).chain(exposed));
    let client = ports.iter().find(|port| matches!(port, ServicePort::Tcp(_)));
    if client.is_none() {
        omissions.push("no port: correct `ports`".into());
    }
    let mut entries =
        IndexSet::from([format!("client = {}", client.map_or(7000, |it| it.number()))]);
    for port in ports.iter().filter(|port| Some(*port) != client) {
        entries.insert(match port {
            ServicePort::Tcp(number) => format!("tcp{number} = {number}"),
            udp => format!("udp{0} = \"udp/{0}\"", udp.number()),
        });
    }
    format!("ports = {{ {} }}\n", Vec::from_iter(entries).join(", "))
}

/// Returns the lines of `ready` and `sequential`.
fn readiness(Layout { replicas, init }: &Layout, omissions: &mut Vec<String>) -> String {
    let awaits_health = |one: &Container| {
        let mut conditions = replicas.iter().filter_map(|it| one.depends_on.get(&it.service));
        conditions.any(|condition| condition == "service_healthy")
    };
    // `[init]` waits until the store is ready, but the store may be healthy only after it.
    let checks = each(replicas, |one| one.health.clone());
    let checks = checks.filter(|_| init.as_ref().is_none_or(awaits_health));
    if checks.is_none() && replicas.iter().any(|one| one.health.is_some()) {
        omissions
            .push("`healthcheck`, which a replica lacks or which may need [init] first".into());
    }
    let ready = match checks {
        Some(commands) => assign("ready.run", &command("", &commands)),
        None => assign("ready.port", "client"),
    };
    let sequential = if replicas.iter().any(awaits_health) { "sequential = true\n" } else { "" };
    format!("{ready}ready.within = \"2m\"\n{sequential}")
}

/// Returns the service's `files`, which unlike uploads leave the node's own alone. The first node runs
/// `[init]`, and so has that job's files as well.
fn files(Layout { replicas, init }: &Layout, project: &Path) -> String {
    let mut entries = IndexMap::new();
    let of_job = init.iter().flat_map(|job| &job.files);
    let of_job = of_job.filter(|(to, _)| !replicas[0].files.contains_key(*to));
    let of_replicas = replicas.iter().enumerate();
    let of_replicas =
        of_replicas.flat_map(|(index, one)| one.files.iter().map(move |file| (index, file)));
    for (index, (to, MountedFile { from, mode })) in of_replicas.chain(of_job.map(|file| (0, file)))
    {
        let sources = entries.entry((to, mode)).or_insert(vec![String::new(); replicas.len()]);
        sources[index] = project.join(from).display().to_string();
    }
    let mut text = String::new();
    for ((to, mode), sources) in entries {
        let (from, to) = (assign("from", &by_node(&sources, literal)), assign("to", &literal(to)));
        text += &format!("\n[[service.files]]\n{from}{to}mode = \"{mode:04o}\"\n");
    }
    text
}

/// Returns a script that runs each node's command. Commands of the same length are merged word by
/// word, and each long option gets a line of its own.
fn command(prefix: &str, commands: &[Vec<String>]) -> String {
    if commands.iter().any(|words| words.len() != commands[0].len()) {
        return branches(commands.chunks(1).map(|one| command(prefix, one) + "\n"));
    }
    let mut script = format!("{prefix}{}", commands[0][0]);
    for (at, first) in commands[0].iter().enumerate().skip(1) {
        script += if first.starts_with("--") { " \\\n    " } else { " " };
        script += &by_node(&Vec::from_iter(commands.iter().map(|words| words[at].clone())), word);
    }
    script
}

fn exports<'a>(variables: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    variables.map(|(name, value)| format!("export {}={}\n", word(name), word(value))).collect()
}

/// Returns a template that gives each node its lines.
fn branches(scripts: impl Iterator<Item = String>) -> String {
    let branch = |(at, script)| format!("{{% if node.index == {at} %}}\n{script}{{% endif %}}\n");
    scripts.enumerate().filter(|(_, script)| !script.is_empty()).map(branch).collect()
}

/// Returns a template that gives each node its value. `write` writes one that all have.
fn by_node(values: &[String], write: fn(&str) -> String) -> String {
    if values.iter().all(|value| *value == values[0]) {
        return write(&values[0]);
    }
    format!("{{{{ {}[node.index] }}}}", json!(values))
}

/// Returns a template for `text`, which may contain the store's own `{{ }}`.
fn literal(text: &str) -> String {
    let has_tag = ["{{", "{%", "{#"].iter().any(|tag| text.contains(tag));
    if has_tag { format!("{{{{ {} }}}}", json!(text)) } else { text.into() }
}

/// Returns a template for `text` as one word of a shell command. There, a tag needs no quotes.
fn word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:,=@+".contains(c));
    if literal(text) != text || (is_plain && !text.is_empty()) {
        literal(text)
    } else {
        quote(text)
    }
}

/// Returns the TOML line `key = "value"`.
fn assign(key: &str, value: &str) -> String {
    format!("{key} = {}\n", toml::Value::from(value))
}
