//! The containers that a Compose file would start.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::{fs, io};

use anyhow::{Context, bail, ensure};
use indexmap::{IndexMap, IndexSet};
use regex::Regex;

use super::addresses::{self, MARK};
use super::ports::Ports;
use super::project::{Contents, MountedFile, Project, Source};
use super::syntax::{ComposeFile, Service, Words, entries, text};

/// The value that stands in for every secret. A store in a lab works as well with this one.
const PLACEHOLDER: &str = "deposed-placeholder";
/// The length of a word such as `enterprise`, which a key is longer than.
const EDITION_MAX: usize = 12;
/// The most containers that one service is taken to have.
const SCALE_MAX: usize = 64;
/// Keys that make no difference to a test.
const IRRELEVANT: [&str; 5] = ["logging", "labels", "tty", "stdin_open", "pull_policy"];

/// The container of a Compose service.
#[derive(Clone, Default)]
pub(crate) struct Container {
    pub(super) service: String,
    /// The name of the image, which for a `build` is the one that Compose gives it.
    pub(crate) image: String,
    pub(crate) is_built: bool,
    /// Whether Compose starts it only on request.
    pub(super) has_profile: bool,
    /// The names that lead to it, its own host name first.
    pub(super) hosts: IndexSet<String>,
    /// The words that start it, beginning with `deposed_entrypoint` or `deposed_image`.
    pub(super) command: Vec<String>,
    /// The same for its health check.
    pub(super) health: Option<Vec<String>>,
    pub(super) user: Option<String>,
    pub(super) env: IndexMap<String, String>,
    pub(super) ports: Ports,
    /// The fixed address that it has in Compose's network.
    pub(super) address: Option<String>,
    pub(super) data: Vec<String>,
    /// The named volumes and the directories that are mounted there.
    pub(super) volumes: Vec<String>,
    /// The sources of all its mounts, each with whether it can write there.
    pub(super) sources: IndexMap<String, bool>,
    /// The mounted files by their path in the container.
    pub(super) files: IndexMap<String, MountedFile>,
    /// The services that it waits for, each with the `condition` or an empty string.
    pub(super) depends_on: IndexMap<String, String>,
    /// The words in its command, its variables, its links and its mounted files, any of which may name a host.
    pub(super) words: HashSet<String>,
    /// The settings that were not translated, as messages for the user.
    pub(super) omissions: Vec<String>,
}

/// Reads a Compose file with its `.env`, and adds what concerns no single service to `omissions`.
/// Neither this process's environment nor anything outside the file's directory is read.
pub(crate) fn read(path: &Path, omissions: &mut Vec<String>) -> anyhow::Result<Vec<Container>> {
    let source = fs::read_to_string(path)?;
    let project = Project::of(path)?;
    let dotenv = project.read(".env").unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            omissions.push(format!(".env: {error}"));
        }
        String::new()
    });
    let mut variables = HashMap::from_iter(assignments(&dotenv, omissions));
    variables.insert("PWD".into(), ".".into());
    let name = ComposeFile::parse(&source, variables.clone()).ok().and_then(|file| file.name);
    let name = name.unwrap_or_else(|| project.name()).to_lowercase();
    let prefix = variables.entry("COMPOSE_PROJECT_NAME".into()).or_insert(name).clone();
    // Comments and `$$` are matched only to be passed over.
    for found in
        Regex::new(r"(?m)^\s*#.*|\$\$|\$\{(\w+)\}|\$([A-Za-z_]\w*)")?.captures_iter(&source)
    {
        let name = found.get(1).or(found.get(2)).map(|name| name.as_str());
        if let Some(name) = name.filter(|name| !variables.contains_key(*name)) {
            omissions.push(format!("${name} is not set in .env, so it is empty"));
        }
    }
    let file = ComposeFile::parse(&source, variables.clone())?;
    omissions.extend(file.include.iter().map(|_| "`include`".to_owned()));
    for extension in ["yaml", "yml"] {
        let extra = path.with_extension(format!("override.{extension}"));
        let name = extra.file_name().unwrap_or_default().display();
        omissions.extend(
            extra.exists().then(|| format!("{name}, which Compose would merge with this file")),
        );
    }
    for (kind, definitions) in [("volume", &file.volumes), ("network", &file.networks)] {
        for (name, definition) in definitions.iter().flatten() {
            let keys = definition.as_object().into_iter().flat_map(|table| table.keys());
            let keys =
                keys.filter(|key| !["name", "driver", "ipam", "labels"].contains(&key.as_str()));
            omissions.extend(keys.map(|key| format!("`{key}` of the {kind} {name}")));
        }
    }
    if file.networks.as_ref().is_some_and(|networks| networks.len() > 1) {
        omissions.push("that there are several networks: every node reaches all others".into());
    }

    let mut containers = Vec::new();
    for (name, at) in &file.services {
        // Services with the same `build` get the same image, so that they count as replicas.
        let builder = file.services.iter().find(|(_, other)| other.value.build == at.value.build);
        let built = match at.value.build.as_ref().and_then(|build| build["tags"][0].as_str()) {
            Some(tag) => tag.to_owned(),
            None => format!("{prefix}-{}", builder.map_or(name, |(name, _)| name)),
        };
        let mut one = Container { service: name.clone(), image: built, ..Container::default() };
        let place = || format!("the service `{name}` at line {}", at.referenced.line());
        one.read_process(&at.value, &project, &variables).with_context(place)?;
        one.read_network(&at.value, &file);
        one.read_mounts(&at.value, &project);
        one.read_configs(&at.value, &file, &project);
        one.read_settings(&at.value, &project);
        addresses::advertise_node(&mut one, &at.value);
        containers.extend(one.scaled(&at.value, &prefix));
    }
    // Compose also names each container after the project.
    let words = HashSet::<String>::from_iter(containers.iter().flat_map(|one| one.words.clone()));
    for one in containers.iter_mut().filter(|one| !one.hosts[0].starts_with(&format!("{prefix}-")))
    {
        let names = ['-', '_'].map(|c| format!("{prefix}{c}{}{c}1", one.service));
        one.hosts.extend(names.into_iter().filter(|name| words.contains(name)));
    }
    Ok(containers)
}

impl Container {
    /// Whether its settings contain a host name of another container.
    pub(super) fn names(&self, other: &Self) -> bool {
        other.hosts.iter().chain(&other.address).any(|host| self.words.contains(host))
    }

    /// Whether it starts only after another container.
    pub(super) fn waits_for(&self, other: &Self) -> bool {
        self.depends_on.contains_key(&other.service)
    }

    /// Whether it waits for another container, or names it.
    pub(super) fn refers_to(&self, other: &Self) -> bool {
        self.waits_for(other) || self.names(other)
    }

    /// Returns as many containers as the service asks for. Its name leads to all of them.
    fn scaled(mut self, service: &Service, project: &str) -> Vec<Self> {
        let keys =
            service.deploy.keys().filter(|key| !["replicas", "mode"].contains(&key.as_str()));
        self.omissions.extend(keys.map(|key| format!("`deploy.{key}`")));
        let count = service.deploy.get("replicas").or(service.scale.as_ref());
        let count = count.and_then(|count| text(count).parse().ok()).unwrap_or(1).min(SCALE_MAX);
        let numbered = |number| {
            let mut one = self.clone();
            if count > 1 {
                one.hosts.shift_insert(0, format!("{project}-{}-{number}", self.service));
            }
            one
        };
        (1..=count).map(numbered).collect()
    }

    /// Searches the command, the variables and the mounted files for hosts and ports.
    fn read_settings(&mut self, service: &Service, project: &Project) {
        let mut settings = vec![self.command[1..].join(" ")];
        settings.extend(self.env.iter().map(|(name, value)| format!("{name}={value}")));
        settings.extend(self.files.values().filter_map(|file| match &file.contents {
            Contents::File(path) => project.read(path.to_str()?).ok(),
            Contents::Text(text) => Some(text.clone()),
        }));
        for text in settings.iter().chain(&service.links) {
            let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c));
            self.words.extend(words.map(String::from));
        }
        let hosts = Vec::from_iter(self.hosts.iter().chain(&self.address).map(String::as_str));
        self.ports =
            Ports::of(service, &self.image, &hosts, &settings.join("\n"), &mut self.omissions);
    }

    fn read_process(
        &mut self,
        service: &Service,
        project: &Project,
        variables: &HashMap<String, String>,
    ) -> anyhow::Result<()> {
        self.is_built = service.build.is_some();
        match &service.image {
            Some(image) => self.image.clone_from(image),
            None => ensure!(
                self.is_built,
                "it needs an `image` or a `build`; to resolve `extends`, translate the output of \
                 `docker compose config --no-interpolate`"
            ),
        }
        let program = if service.entrypoint.is_some() { "image" } else { "entrypoint" };
        self.command.push(format!("deposed_{program}"));
        for words in service.entrypoint.iter().chain(&service.command) {
            self.command.extend(words.split()?);
        }
        // An empty entry point only removes that of the image.
        if program == "image" && self.command.get(1).is_some_and(String::is_empty) {
            self.command.remove(1);
        }
        let test = match &service.healthcheck.test {
            Some(Words::Line(script)) => vec!["CMD-SHELL".into(), script.replace(MARK, "")],
            Some(list) => list.split()?,
            None => Vec::new(),
        };
        let in_image = |words: &[&str]| Some(words.iter().map(|&word| word.into()).collect());
        self.health = match &Vec::from_iter(test.iter().map(String::as_str))[..] {
            _ if service.healthcheck.disable => None,
            [] | ["NONE", ..] => None,
            ["CMD", words @ ..] => in_image(&[&["deposed_image"], words].concat()),
            ["CMD-SHELL", script, ..] => in_image(&["deposed_image", "/bin/sh", "-c", script]),
            _ => bail!("`healthcheck.test` must begin with CMD, CMD-SHELL or NONE"),
        };

        for file in service.env_file.iter().flat_map(Words::split).flatten() {
            match project.read(&file) {
                Ok(lines) => self.env.extend(assignments(&lines, &mut self.omissions)),
                Err(error) => self.omissions.push(format!("`env_file` {file}: {error}")),
            }
        }
        for (name, value) in entries(service.environment.as_ref()) {
            match if value.is_null() { variables.get(&name).cloned() } else { Some(text(&value)) } {
                Some(value) => drop(self.env.insert(name, value)),
                None => self.omissions.push(format!("{name}, which is not set in .env")),
            }
        }
        self.user.clone_from(&service.user);
        self.has_profile = !service.profiles.is_empty();
        let depends_on = entries(service.depends_on.as_ref()).into_iter();
        self.depends_on = depends_on.map(|(name, how)| (name, text(&how["condition"]))).collect();

        let keys = service.others.keys();
        let keys = keys.filter(|key| !key.starts_with("x-") && !IRRELEVANT.contains(&key.as_str()));
        for key in keys {
            match key.as_str() {
                "restart" if service.others[key] == "no" => {}
                "restart" => {
                    self.omissions.push("`restart`: here a process that exits is a finding".into())
                }
                _ => self.omissions.push(format!("`{key}`")),
            }
        }
        Ok(())
    }

    fn read_network(&mut self, service: &Service, file: &ComposeFile) {
        let names = service.hostname.iter().chain([&self.service]).chain(&service.container_name);
        self.hosts.extend(names.cloned());
        for network in entries(service.networks.as_ref()).values() {
            self.hosts.extend(network["aliases"].as_array().into_iter().flatten().map(text));
            if let Some(address) = network["ipv4_address"].as_str() {
                self.address = Some(address.into());
                self.omissions.push("fixed addresses, other than in commands and variables".into());
            }
        }
        for link in file.services.values().flat_map(|other| &other.value.links) {
            let alias = link.split_once(':').filter(|(target, _)| *target == self.service);
            self.hosts.extend(alias.map(|(_, alias)| alias.to_owned()));
        }
    }

    fn read_configs(&mut self, service: &Service, file: &ComposeFile, project: &Project) {
        for entry in &service.configs {
            let name = text(entry.get("source").unwrap_or(entry));
            let target = entry.get("target").map_or(name.clone(), text);
            let target = format!("/{}", target.trim_start_matches('/'));
            let config = file.configs.get(&name).filter(|_| !target.contains(".."));
            if let Some(source) = config.and_then(|config| config.get("file")) {
                self.files.extend(project.mount(&text(source), &target, &mut self.omissions));
            } else if let Some(content) = config.and_then(|config| config.get("content")) {
                let contents = Contents::Text(text(content));
                self.files.insert(target, MountedFile { contents, mode: 0o644 });
            } else {
                self.omissions.push(format!("the config {name}"));
            }
            let keys = ["uid", "gid", "mode"].into_iter().filter(|key| entry.get(key).is_some());
            self.omissions.extend(keys.map(|key| format!("`{key}` of the config {name}")));
        }
    }

    fn read_mounts(&mut self, service: &Service, project: &Project) {
        let config_path = Regex::new(r"/(etc|conf|config|certs?|scripts)(/|$)|\.\w+$");
        let config_path = config_path.expect("the pattern is valid");
        for volume in &service.volumes {
            let line = text(volume);
            let (source, target, is_read_only) = match line.split(':').collect::<Vec<_>>()[..] {
                _ if volume.is_object() => {
                    (text(&volume["source"]), text(&volume["target"]), volume["read_only"] == true)
                }
                [source, target] => (source.into(), target.into(), false),
                [source, target, mode] => {
                    (source.into(), target.into(), mode.split(',').any(|flag| flag == "ro"))
                }
                _ => (String::new(), line.clone(), false),
            };
            let target = target.trim_end_matches('/');
            if !source.is_empty() {
                self.sources.insert(source.trim_end_matches('/').into(), !is_read_only);
            }
            let is_bind = source.starts_with(['.', '/', '~']) || volume["type"] == "bind";
            let found = is_bind.then(|| project.source(&source));
            let is_config = found == Some(Source::File) || is_bind && config_path.is_match(target);
            if !target.starts_with('/') || target.split('/').any(|name| name == "..") {
                self.omissions
                    .push(format!("the mount at {target}: it needs a plain absolute path"));
            } else if is_config || is_bind && is_read_only {
                self.files.extend(project.mount(&source, target, &mut self.omissions));
            } else if is_read_only || volume["type"] == "tmpfs" {
                self.omissions.push(format!("the mount at {target}"));
            } else {
                if found == Some(Source::Other) {
                    self.omissions
                        .push(format!("the files in {source}, since {target} starts empty"));
                }
                self.data.push(target.into());
                self.volumes.extend(Some(source).filter(|source| !source.is_empty()));
            }
        }
    }
}

/// Parses the lines `NAME=VALUE` of an environment file. Whatever looks like a secret is replaced.
fn assignments(lines: &str, omissions: &mut Vec<String>) -> IndexMap<String, String> {
    let [assignment, secret_name, setting_name, login] = [
        r#"(?m)^[ \t]*(?:export )?([\w.-]+) *= *(?:"([^"]*)"|'([^']*)'|(.*?)(?: +#.*)?\r?$)"#,
        r"(?i)pass|pwd|secret|token|credential|cookie|licen[cs]e|(^|_|api|access)(keys?|auth)(_|$)",
        r"(?i)^(num|max|min)_|_(file|path|dir|method|mechanism|plugin|protocol|type|mode|ttl|timeout)$",
        r"(://[^/\s:@]*:)[^/\s,]+@",
    ]
    .map(|pattern| Regex::new(pattern).expect("the pattern is valid"));
    let mut variables = IndexMap::new();
    for (_, [name, value]) in assignment.captures_iter(lines).map(|found| found.extract()) {
        let is_switch = ["", "true", "false", "yes", "no"].contains(&value);
        let is_edition = name.to_lowercase().ends_with("license")
            && value.len() <= EDITION_MAX
            && value.chars().all(|c| c.is_ascii_lowercase());
        let is_setting = is_switch || is_edition || setting_name.is_match(name);
        let public = if secret_name.is_match(name) && !is_setting {
            PLACEHOLDER.into()
        } else {
            login.replace_all(value, format!("${{1}}{PLACEHOLDER}@"))
        };
        if public != value {
            omissions.push(format!("the secret in {name}, for which `{PLACEHOLDER}` stands"));
        } else if value.contains('$') {
            omissions.push(format!("the variables in the value of {name}"));
        }
        variables.insert(name.to_owned(), public.replace(MARK, ""));
    }
    variables
}
