//! The text of the `system.toml` for a layout.

use std::collections::BTreeMap;
use std::path::Path;

use deposed_core::{ServicePort, quote};
use deposed_lab::MAX_NODES;
use deposed_workloads::{ImageConfig, exportable};
use indexmap::{IndexMap, IndexSet};
use serde_json::json;

use super::addresses::MARK;
use super::container::Container;
use super::jobs::Job;
use super::layout::{Layout, Tier};
use super::ports::TierPorts;
use super::project::{Contents, MountedFile};

/// The name of an image, and its configuration as far as that is known.
pub(crate) type Image = (String, ImageConfig);

/// A Compose file as a description.
pub(crate) struct Translated {
    pub(crate) text: String,
    /// All that was not translated.
    pub(crate) omissions: Vec<String>,
    /// All that the file does not say, and was guessed.
    pub(crate) guesses: Vec<String>,
}

/// Returns the description of the system `name`. Its omissions begin with
/// `omissions`. `images` has each image by its name in the Compose file.
/// `project` leads from the description's directory to that
/// of the Compose file.
pub(crate) fn describe(
    name: &str,
    layout: &Layout,
    images: &BTreeMap<&str, Image>,
    project: &Path,
    mut omissions: Vec<String>,
) -> Translated {
    let Layout { tiers, init, .. } = layout;
    omissions.extend(layout.containers().flat_map(|one| one.omissions.clone()));
    let mut guesses = layout.guesses.clone();
    let store = &tiers[layout.store];
    let ports = Vec::from_iter(store.replicas.iter().map(|one| &one.ports));
    let ports = TierPorts::of(&ports, &images[&*store.model().image].1.exposed_ports);
    if let Some(port) = ports.clients.first().filter(|_| ports.all.len() > 1) {
        guesses.push(format!("the port of {} for clients is {port}", store.name));
    }
    guesses.iter_mut().for_each(|guess| *guess = guess.replace(char::is_control, " "));
    let mut remarks =
        String::from_iter(guesses.iter().map(|guess| format!("# Guessed: {guess}\n")));
    let mut body = roles(layout);
    for (position, tier) in tiers.iter().enumerate() {
        body += &service(layout, position, &images[&*tier.model().image], project, &mut omissions);
    }
    for job in init {
        body += &init_step(name, layout, job, &images[&*job.container.image].0, project);
    }
    let nodes = layout.nodes().count();
    if nodes > MAX_NODES.into() {
        omissions.push(format!("the size of {nodes} nodes, since a lab has at most {MAX_NODES}"));
    }

    let omissions = omissions.iter().map(|omission| omission.replace(char::is_control, " "));
    let omissions = Vec::from_iter(IndexSet::<_>::from_iter(omissions));
    remarks.extend(omissions.iter().map(|omission| format!("# Not translated: {omission}\n")));
    let hosts = layout.nodes().map(|one| Vec::from_iter(one.hosts.iter().cloned()).join(" "));
    let replicas = assign("replicas", &layout.data_tier().name);
    let text = format!(
        include_str!("../../template/compose/system.toml"),
        remarks = remarks,
        name = name,
        hosts = toml::Value::from(Vec::from_iter(hosts)),
        replicas = if tiers.len() > 1 {
            format!("# The nodes that hold the data.\n{replicas}")
        } else {
            String::new()
        },
        nodes = nodes,
        body = body,
        client_role = role(layout, &tiers[layout.store]),
    );
    Translated { text, omissions, guesses }
}

/// Returns the table `[roles]`, if there are several tiers.
fn roles(layout: &Layout) -> String {
    let role = |tier: &Tier| {
        let nodes = Vec::from_iter(tier.first_node..tier.first_node + tier.replicas.len());
        assign(&tier.name, &format!("node.index in {nodes:?}"))
    };
    match &layout.tiers[..] {
        [_] => String::new(),
        tiers => format!("\n[roles]\n{}", String::from_iter(tiers.iter().map(role))),
    }
}

/// Returns the line that confines a table to a tier, if there are several.
fn role(layout: &Layout, tier: &Tier) -> String {
    if layout.tiers.len() > 1 { assign("role", &tier.name) } else { String::new() }
}

/// Returns the tables of the service of one tier.
fn service(
    layout: &Layout,
    position: usize,
    (image, config): &Image,
    project: &Path,
    omissions: &mut Vec<String>,
) -> String {
    let tier = &layout.tiers[position];
    let is_store = position == layout.store;
    let replicas = &tier.replicas;
    let is_alone = layout.tiers.len() == 1;
    let table = if is_alone { "service".into() } else { format!("services.{}", tier.name) };
    let mut lacks = Vec::new();
    let mut body = format!("\n[{table}]\n{}", role(layout, tier));
    if !is_store && tier.model().image != layout.data_tier().model().image {
        body += "auxiliary = true\n";
    }
    body += &(assign("image", image) + &assign("start", &start(tier)));
    match each(replicas, |one| one.user.clone()) {
        Some(users) => body += &assign("user", &by_node(tier, &users, literal)),
        None => {
            lacks.extend(replicas.iter().flat_map(|one| &one.user).map(|_| "`user`".to_owned()))
        }
    }
    let volumes = replicas.iter().flat_map(|one| &one.data).chain(&config.volumes);
    let volumes =
        IndexSet::<_>::from_iter(volumes.map(|volume| literal(volume.trim_end_matches('/'))));
    match &Vec::from_iter(volumes)[..] {
        [] => lacks.push("no volume: set `image_data`, or disk faults miss the data".into()),
        [only] => body += &assign("image_data", only),
        several => body += &format!("image_data = {}\n", toml::Value::from(several.to_vec())),
    }
    let main_port = if is_store { "client" } else { &tier.name };
    body += &ports(tier, config, main_port, &mut lacks);
    let concerns_tier = |job: &&Job| {
        job.after_tiers == position + 1
            || job.after_tiers > position && tier.is_needed_by(&job.container)
    };
    let jobs = Vec::from_iter(layout.init.iter().filter(concerns_tier).map(|job| &job.container));
    body += &readiness(tier, &jobs, main_port, &mut lacks);
    let of_tier = |lack: String| if is_alone { lack } else { format!("for {}, {lack}", tier.name) };
    omissions.extend(lacks.into_iter().map(of_tier));
    body + &env(tier, &table) + &files(tier, &table, project)
}

/// Returns the tables of a job of the system `name`.
fn init_step(name: &str, layout: &Layout, job: &Job, image: &str, project: &Path) -> String {
    let Job { container, after_tiers, is_check } = job;
    let alone =
        Tier { name: container.service.clone(), replicas: vec![container.clone()], first_node: 0 };
    let mut body = format!("\n# The service {:?}.\n[[init]]\n", alone.name);
    body += &role(layout, &layout.tiers[after_tiers.saturating_sub(1)]);
    if let Some(next) = layout.tiers.get(*after_tiers) {
        body += &assign("before", if layout.tiers.len() > 1 { &next.name } else { name });
    }
    body += &assign("image", image);
    body.extend(container.user.iter().map(|user| assign("user", &literal(user))));
    let run = command(&alone, "", std::slice::from_ref(&container.command));
    body += &assign("run", &if *is_check { format!("until {run}; do sleep 1; done") } else { run });
    body + &env(&alone, "init") + &files(&alone, "init", project)
}

/// Returns the table of the variables that all replicas have.
fn env(tier: &Tier, table: &str) -> String {
    let mut lines = String::new();
    for name in tier.model().env.keys() {
        if let Some(values) = each(&tier.replicas, |one| one.env.get(name).cloned()) {
            let is_bare = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            let key = if is_bare { name.clone() } else { json!(name).to_string() };
            lines += &assign(&key, &by_node(tier, &values, literal));
        }
    }
    if lines.is_empty() { lines } else { format!("\n[{table}.env]\n{lines}") }
}

/// Returns a value of each replica, if all have one.
fn each<T>(replicas: &[Container], value: impl Fn(&Container) -> Option<T>) -> Option<Vec<T>> {
    replicas.iter().map(value).collect()
}

/// Returns the start command. It exports the variables that only some replicas have, since an empty
/// variable is not the same as none.
fn start(tier: &Tier) -> String {
    let replicas = &tier.replicas;
    let is_shared = |name: &String| replicas.iter().all(|one| one.env.contains_key(name));
    let own = replicas
        .iter()
        .map(|one| exports(one.env.iter().filter(|(variable, _)| !is_shared(variable))));
    let commands = Vec::from_iter(replicas.iter().map(|one| one.command.clone()));
    branches(tier, own) + &command(tier, "exec ", &commands)
}

/// Returns the line of `ports`, in which that for clients has the name `main`.
fn ports(tier: &Tier, config: &ImageConfig, main: &str, omissions: &mut Vec<String>) -> String {
    let replicas = Vec::from_iter(tier.replicas.iter().map(|one| &one.ports));
    let TierPorts { all, clients, is_guess } = TierPorts::of(&replicas, &config.exposed_ports);
    let value = match clients[..] {
        [] => {
            omissions.push("no port: correct `ports`".into());
            "7000".into()
        }
        [first, ..] if clients.iter().all(|&port| port == first) => first.to_string(),
        // The ports of a service are also rendered for the nodes of other roles.
        [first, ..] => format!("\"{{{{ {clients:?}[{}] | default({first}) }}}}\"", index(tier)),
    };
    if is_guess {
        omissions.push(format!("which port is for clients: check `ports.{main}`"));
    }
    let mut entries = IndexSet::from([format!("{main} = {value}")]);
    for port in all.iter().filter(|port| clients.iter().all(|&own| ServicePort::Tcp(own) != **port))
    {
        entries.insert(match port {
            ServicePort::Tcp(number) => format!("tcp{number} = {number}"),
            udp => format!("udp{0} = \"udp/{0}\"", udp.number()),
        });
    }
    format!("ports = {{ {} }}\n", Vec::from_iter(entries).join(", "))
}

/// Returns the lines of `ready` and `sequential`.
fn readiness(
    tier: &Tier,
    init: &[&Container],
    main_port: &str,
    omissions: &mut Vec<String>,
) -> String {
    let replicas = &tier.replicas;
    let awaits_health = |one: &Container| {
        let mut conditions =
            replicas.iter().filter_map(|replica| one.depends_on.get(&replica.service));
        conditions.any(|condition| condition == "service_healthy")
    };
    // `[init]` waits until the store is ready, but the store may be healthy only after it.
    let checks = each(replicas, |one| one.health.clone());
    let checks = checks.filter(|_| init.iter().copied().all(awaits_health));
    if checks.is_none() && replicas.iter().any(|one| one.health.is_some()) {
        omissions
            .push("`healthcheck`, which a replica lacks or which may need [init] first".into());
    }
    let ready = match checks {
        Some(commands) => assign("ready.run", &command(tier, "", &commands)),
        None => assign("ready.port", main_port),
    };
    let sequential = if replicas.iter().any(awaits_health) { "sequential = true\n" } else { "" };
    format!("{ready}ready.within = \"2m\"\n{sequential}")
}

/// Returns the tables of `files`, which unlike uploads leave the node's own alone.
fn files(tier: &Tier, table: &str, project: &Path) -> String {
    let replicas = &tier.replicas;
    let mut entries = IndexMap::new();
    let all = replicas.iter().enumerate();
    let all = all.flat_map(|(index, one)| one.files.iter().map(move |file| (index, file)));
    for (index, (to, MountedFile { contents, mode })) in all {
        let (key, value) = match contents {
            Contents::File(from) => ("from", project.join(from).display().to_string()),
            Contents::Text(text) => ("content", text.clone()),
        };
        entries.entry((to, key, mode)).or_insert(vec![String::new(); replicas.len()])[index] =
            value;
    }
    let mut text = String::new();
    for ((to, key, mode), values) in entries {
        let contents = assign(key, &by_node(tier, &values, literal));
        let to = assign("to", &literal(to));
        text += &format!("\n[[{table}.files]]\n{contents}{to}mode = \"{mode:04o}\"\n");
    }
    text
}

/// Returns a script that runs each node's command. Commands of the same length are merged word by
/// word, and each long option gets a line of its own.
fn command(tier: &Tier, prefix: &str, commands: &[Vec<String>]) -> String {
    if commands.iter().any(|words| words.len() != commands[0].len()) {
        return branches(tier, commands.chunks(1).map(|one| command(tier, prefix, one) + "\n"));
    }
    let mut script = format!("{prefix}{}", commands[0][0]);
    for (at, first) in commands[0].iter().enumerate().skip(1) {
        script += if first.starts_with("--") { " \\\n    " } else { " " };
        script +=
            &by_node(tier, &Vec::from_iter(commands.iter().map(|words| words[at].clone())), word);
    }
    script
}

fn exports<'a>(variables: impl Iterator<Item = (&'a String, &'a String)>) -> String {
    let variables = variables.map(|(name, value)| exportable(name, value));
    variables.map(|(name, value)| format!("export {name}={}\n", word(&value))).collect()
}

/// Returns a template that gives each node its lines.
fn branches(tier: &Tier, scripts: impl Iterator<Item = String>) -> String {
    let branch = |(at, script)| format!("{{% if node.index == {at} %}}\n{script}{{% endif %}}\n");
    (tier.first_node..).zip(scripts).filter(|(_, script)| !script.is_empty()).map(branch).collect()
}

/// Returns a template that gives each node its value. `write` writes one that all have.
fn by_node(tier: &Tier, values: &[String], write: fn(&str) -> String) -> String {
    if values.iter().all(|value| *value == values[0]) {
        return write(&values[0]);
    }
    let values = Vec::from_iter(values.iter().map(|value| expression(value)));
    format!("{{{{ [{}][{}] }}}}", values.join(","), index(tier))
}

/// Returns the expression for the position of a node in its tier.
fn index(tier: &Tier) -> String {
    match tier.first_node {
        0 => "node.index".into(),
        first => format!("node.index - {first}"),
    }
}

/// Returns the expression for `text`, which may contain some between marks.
fn expression(text: &str) -> String {
    let part = |(at, part): (usize, &str)| match at % 2 {
        0 => json!(part).to_string(),
        _ => part.to_owned(),
    };
    let mut parts = Vec::from_iter(text.split(MARK).enumerate().map(part));
    if parts.len() > 1 {
        parts.retain(|part| part != r#""""#);
    }
    parts.join(" ~ ")
}

/// Returns a template for `text`, which may contain the store's own `{{ }}`.
fn literal(text: &str) -> String {
    let has_tag = ["{{", "{%", "{#"].iter().any(|tag| text.contains(tag));
    if has_tag || text.contains(MARK) {
        format!("{{{{ {} }}}}", expression(text))
    } else {
        text.into()
    }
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
