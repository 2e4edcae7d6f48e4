//! The user's choices for a system, and which of them are secret.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use deposed_core::{ClientKind, StoreBuild, UpgradePlan};

use crate::system::node_config::NodeConfig;
use crate::system::schema::{ScalarValue, SystemFile, SystemOption};

/// The inputs for loading a system, besides its description and the nodes.
#[derive(Debug, Clone)]
pub struct SystemOptions {
    /// The values given with `--set`, by option name.
    pub set: BTreeMap<String, String>,
    /// The runner's timeout for one operation.
    pub op_limit: Duration,
    /// Whether missing packages may be installed on the nodes.
    pub install: bool,
    /// Whether clients run on the nodes instead of the controller.
    pub clients_on_nodes: bool,
    /// Whether data directories that deposed did not create may be emptied or damaged.
    pub allow_data_loss: bool,
    /// The build to test instead of the installed one.
    pub store: Option<StoreBuild>,
    /// The images of the services that do not run in the store's, by the service's name.
    pub other_images: BTreeMap<String, StoreBuild>,
    /// A second build, to which nodes can be switched.
    pub upgrade: Option<UpgradePlan>,
    /// Clients for `client.kind`, in addition to the built-in ones.
    pub client_kinds: Vec<ClientKind>,
    /// The template variable `run_id`, which keeps the keys of runs on an attached store apart.
    pub run_id: String,
    /// A text that tells the cluster from the others of this controller, such as the path of its file.
    pub cluster: String,
}

impl SystemOptions {
    /// Returns the build whose programs the commands of a service find first.
    pub(super) fn build_of(&self, service: &str) -> Option<&StoreBuild> {
        self.other_images.get(service).or(self.store.as_ref())
    }
}

impl Default for SystemOptions {
    fn default() -> Self {
        Self {
            set: BTreeMap::new(),
            op_limit: Duration::from_secs(5),
            install: true,
            clients_on_nodes: false,
            allow_data_loss: false,
            store: None,
            other_images: BTreeMap::new(),
            upgrade: None,
            client_kinds: Vec::new(),
            cluster: String::new(),
            run_id: std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros().to_string(),
        }
    }
}

/// Returns the value of every option, and the errors in `set`.
pub(super) fn resolve(
    file: &SystemFile,
    set: &BTreeMap<String, String>,
) -> (BTreeMap<String, String>, Vec<String>) {
    let system = file.name.get_ref();
    let mut values = BTreeMap::new();
    let mut errors = Vec::new();
    for (name, option) in &file.options {
        let value = set.get(name).unwrap_or(&option.default);
        if !option.values.is_empty() && !option.values.contains(value) {
            let permitted = option.values.join(" or ");
            errors.push(format!("{system}: option `{name}` must be {permitted}, not `{value}`"));
        } else if *value != option.default && value.contains(char::is_control) {
            // A line break would add a directive to a configuration file.
            errors.push(format!("{system}: option `{name}` must not contain control characters"));
        }
        let is_permitted = |value| option.values.is_empty() || option.values.contains(value);
        if !option.stress.iter().all(is_permitted) {
            errors.push(format!("{system}: `stress` of option `{name}` is not among its `values`"));
        }
        if !option.alternatives.iter().filter(|value| !value.contains("{{")).all(is_permitted) {
            errors.push(format!(
                "{system}: `alternatives` of option `{name}` are not all among its `values`"
            ));
        }
        values.insert(name.clone(), value.clone());
    }
    for name in set.keys().filter(|name| !file.options.contains_key(*name)) {
        let known = file.options.keys().cloned().reduce(|list, name| list + ", " + &name);
        errors.push(format!(
            "{system} has no option `{name}`; it has {} (for an option of the workload, use -o)",
            known.as_deref().unwrap_or("none")
        ));
    }
    (values, errors)
}

/// Returns the `stress` value of each option that has one.
pub(super) fn stress(file: &SystemFile) -> BTreeMap<String, String> {
    let options = file.options.iter();
    options.filter_map(|(name, option)| Some((name.clone(), option.stress.clone()?))).collect()
}

/// Returns the `alternatives` of each option that has some.
pub(super) fn alternatives(file: &SystemFile) -> BTreeMap<String, Vec<String>> {
    let options = file.options.iter().filter(|(_, option)| !option.alternatives.is_empty());
    options.map(|(name, option)| (name.clone(), option.alternatives.clone())).collect()
}

/// Collects the values of secret options, of client settings and environment variables that are
/// named like secrets, and the passwords in connection strings.
pub(super) fn secrets(
    file: &SystemFile,
    values: &BTreeMap<String, String>,
    nodes: &[NodeConfig],
) -> Vec<String> {
    let mut secret = BTreeSet::new();
    let mut public = BTreeSet::new();
    for (name, option) in &file.options {
        let enumerated = !option.values.is_empty();
        if is_secret(name, option) {
            secret.extend([&option.default].into_iter().chain(values.get(name)));
        } else if enumerated || option.secret.is_some() {
            public.extend(values.get(name));
        }
    }
    for (name, value) in nodes.iter().flat_map(|node| &node.client.settings) {
        // For built-in clients, `token` selects the kind of fencing token.
        let fencing = name == "token" && file.client.kind.is_some();
        if is_secret_name(name) && !fencing && !public.contains(value) {
            secret.insert(value);
        }
    }
    let mut secret: BTreeSet<&str> = secret.into_iter().map(String::as_str).collect();
    let settings = nodes.iter().flat_map(|node| node.client.settings.values());
    let defaults = file.options.values().filter(|option| option.secret.is_none());
    let mut texts: Vec<&String> =
        values.values().chain(settings).chain(defaults.map(|option| &option.default)).collect();
    let of_services = file.services().into_iter().map(|(.., service)| &service.env);
    for env in of_services.chain(file.init.iter().map(|step| &step.env)) {
        for (name, value) in env {
            // A template takes its secrets from options. A cluster token only names a cluster.
            let ScalarValue::Template(value) = value.get_ref() else { continue };
            if !value.contains("{{") && !value.contains("{%") && !name.ends_with("CLUSTER_TOKEN") {
                secret.extend(is_secret_name(name).then_some(value.as_str()));
                texts.push(value);
            }
        }
    }
    let embedded =
        regex::Regex::new(r"(?i)://[^/\s:@]*:([^/\s,]+)@|\bpassword=(?:'([^']+)'|([^\s&;']+))")
            .expect("the pattern is valid");
    for text in texts.into_iter().filter(|text| !public.contains(text)) {
        let passwords = embedded.captures_iter(text).map(|found| found.extract::<1>().1[0]);
        secret.extend(passwords.filter(|password| !public.contains(&password.to_string())));
    }
    secret.into_iter().filter(|value| !value.is_empty()).map(Into::into).collect()
}

pub(super) fn is_secret(name: &str, option: &SystemOption) -> bool {
    option.secret.unwrap_or(option.values.is_empty() && is_secret_name(name))
}

fn is_secret_name(name: &str) -> bool {
    const SUFFIXES: &str = "password passwd passphrase pwd secret token credential credentials \
                            apikey accesskey secretkey privatekey requirepass";
    let name = name.to_lowercase();
    let joined = name.replace(['-', '_', '.'], "");
    SUFFIXES.split(' ').any(|suffix| joined.ends_with(suffix))
        || name.rsplit(['-', '_', '.']).next() == Some("pass")
}
