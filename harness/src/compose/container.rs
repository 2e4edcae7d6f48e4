//! The containers that a Compose file would start.

use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use deposed_core::ServicePort;
use indexmap::{IndexMap, IndexSet};
use regex::Regex;

use super::syntax::{ComposeFile, Service, Words, entries, text};

/// The value that stands in for every secret. A store in a lab works as well with this one.
const PLACEHOLDER: &str = "deposed-placeholder";
/// Keys that make no difference to a test.
const IRRELEVANT: [&str; 6] = ["restart", "logging", "labels", "tty", "stdin_open", "pull_policy"];
/// A mounted directory with more files than this is not configuration.
const FILES_MAX: usize = 50;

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
    pub(super) ports: Vec<ServicePort>,
    pub(super) data: Vec<String>,
    /// The mounted files by their path in the container: the path relative to the Compose file, and
    /// the mode, which lets any user of the image read it.
    pub(super) files: IndexMap<String, (PathBuf, u32)>,
    /// The services that it waits for, each with the `condition` or an empty string.
    pub(super) depends_on: IndexMap<String, String>,
    /// The settings that were not translated, as messages for the user.
    pub(super) omissions: Vec<String>,
}

/// Reads a Compose file with its `.env`, and adds what concerns no single service to `omissions`.
/// This process's environment is never read.
pub(crate) fn read(path: &Path, omissions: &mut Vec<String>) -> anyhow::Result<Vec<Container>> {
    let source = fs::read_to_string(path)?;
    let dir = std::path::absolute(path)?.with_file_name("").canonicalize()?;
    let dotenv = fs::read_to_string(dir.join(".env")).unwrap_or_default();
    let mut variables = HashMap::from_iter(assignments(&dotenv, omissions));
    variables.insert("PWD".into(), ".".into());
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
    let project = file.name.clone().or(dir.file_name().map(|name| name.to_string_lossy().into()));
    let project = project.unwrap_or_default().to_lowercase();

    let mut containers = Vec::new();
    for (name, at) in &file.services {
        // Services with the same `build` get the same image, so that they count as replicas.
        let builder = file.services.iter().find(|(_, other)| other.value.build == at.value.build);
        let built = format!("{project}-{}", builder.map_or(name, |(name, _)| name));
        let mut one = Container { service: name.clone(), image: built, ..Container::default() };
        let place = || format!("the service `{name}` at line {}", at.referenced.line());
        one.read_process(&at.value, &dir, &variables).with_context(place)?;
        one.read_network(&at.value);
        one.read_mounts(&at.value, &dir);
        containers.push(one);
    }
    Ok(containers)
}

impl Container {
    fn read_process(
        &mut self,
        service: &Service,
        dir: &Path,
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
        let test = match &service.healthcheck.test {
            Some(Words::Line(script)) => vec!["CMD-SHELL".into(), script.clone()],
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
            match fs::read_to_string(dir.join(&file)) {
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
        self.omissions.extend(keys.map(|key| format!("`{key}`")));
        Ok(())
    }

    fn read_network(&mut self, service: &Service) {
        let names = service.hostname.iter().chain([&self.service]).chain(&service.container_name);
        self.hosts.extend(names.cloned());
        for network in entries(service.networks.as_ref()).values() {
            self.hosts.extend(network["aliases"].as_array().into_iter().flatten().map(text));
            if let Some(address) = network["ipv4_address"].as_str() {
                self.omissions.push(format!("the address {address}: use the host name instead"));
            }
        }
        for entry in service.ports.iter().chain(&service.expose) {
            let text = match entry.get("target") {
                Some(target) => format!("{}/{}", text(target), text(&entry["protocol"])),
                None => text(entry),
            };
            match port(&text) {
                Some(port) => self.ports.push(port),
                None => self.omissions.push(format!("the ports {text}")),
            }
        }
    }

    fn read_mounts(&mut self, service: &Service, dir: &Path) {
        let config_path = Regex::new(r"/(etc|conf|config|certs?|scripts)(/|$)|\.\w+$");
        let config_path = config_path.expect("the pattern is valid");
        for volume in &service.volumes {
            let line = text(volume);
            let (source, target, is_read_only) = match line.split(':').collect::<Vec<_>>()[..] {
                _ if volume.is_object() => {
                    (text(&volume["source"]), text(&volume["target"]), volume["read_only"] == true)
                }
                [source, target] => (source.into(), target.into(), false),
                [source, target, mode] => (source.into(), target.into(), mode.contains("ro")),
                _ => (String::new(), line.clone(), false),
            };
            let target = target.trim_end_matches('/');
            let is_bind = source.starts_with(['.', '/', '~']) || volume["type"] == "bind";
            let is_config =
                is_bind && (dir.join(&source).is_file() || config_path.is_match(target));
            if is_config || is_read_only || volume["type"] == "tmpfs" {
                self.mount_files(if is_bind { &source } else { "" }, target, dir);
                continue;
            }
            if is_bind && fs::read_dir(dir.join(&source)).is_ok_and(|mut it| it.next().is_some()) {
                self.omissions.push(format!("the files in {source}, since {target} starts empty"));
            }
            self.data.push(target.into());
        }
    }

    /// Mounts a file, or those of a directory. What has an absolute path is the machine's own.
    fn mount_files(&mut self, source: &str, target: &str, dir: &Path) {
        let mut pending = vec![(PathBuf::from(source), target.to_owned())];
        pending.retain(|_| !source.is_empty() && !source.starts_with(['/', '~']));
        let mut files = IndexMap::new();
        while let Some((from, to)) = pending.pop().filter(|_| files.len() <= FILES_MAX) {
            for entry in fs::read_dir(dir.join(&from)).into_iter().flatten().flatten() {
                let name = entry.file_name();
                pending.push((from.join(&name), format!("{to}/{}", name.display())));
            }
            if let Some(file) = dir.join(&from).metadata().ok().filter(fs::Metadata::is_file) {
                files.insert(to, (from, 0o644 | (file.permissions().mode() & 0o111)));
            }
        }
        if (1..=FILES_MAX).contains(&files.len()) {
            files.sort_keys();
            self.files.extend(files);
        } else {
            self.omissions.push(format!("the mount at {target}"));
        }
    }
}

/// Parses the container's side of `[[ADDRESS:]HOST:]PORT[/PROTOCOL]`.
pub(super) fn port(text: &str) -> Option<ServicePort> {
    let number = text.rsplit(':').next()?.split('/').next()?.parse().ok()?;
    Some(if text.ends_with("/udp") { ServicePort::Udp(number) } else { ServicePort::Tcp(number) })
}

/// Parses the lines `NAME=VALUE` of an environment file. Whatever looks like a secret is replaced.
fn assignments(lines: &str, omissions: &mut Vec<String>) -> IndexMap<String, String> {
    let [assignment, secret_name, login] = [
        r#"(?m)^[ \t]*(?:export )?([\w.-]+) *= *(?:"([^"]*)"|'([^']*)'|(.*?)(?: +#.*)?\r?$)"#,
        r"(?i)pass|pwd|secret|token|credential|cookie|licen[cs]e|(^|_|api|access)(keys?|auth)(_|$)",
        r"(://[^/\s:@]*:)[^/\s,]+@",
    ]
    .map(|pattern| Regex::new(pattern).expect("the pattern is valid"));
    let mut variables = IndexMap::new();
    for (_, [name, value]) in assignment.captures_iter(lines).map(|found| found.extract()) {
        let is_switch = ["", "true", "false", "yes", "no"].contains(&value);
        let public = if secret_name.is_match(name) && !is_switch {
            PLACEHOLDER.into()
        } else {
            login.replace_all(value, format!("${{1}}{PLACEHOLDER}@"))
        };
        if public != value {
            omissions.push(format!("the secret in {name}, for which `{PLACEHOLDER}` stands"));
        } else if value.contains('$') {
            omissions.push(format!("the variables in the value of {name}"));
        }
        variables.insert(name.to_owned(), public.into_owned());
    }
    variables
}
